"""The compatibility of Protobuf schemas. One run of protoc compiles all old messages, and one all new ones."""

import base64
import json
from functools import cache

import pytest

from tautolog.client.schemas import protobuf
from tautolog.client.schemas.registry import Schema
from tautolog.registry.protobuf_compatibility import read_problem
from tautolog.testing.schema_registry.registry import SchemaRegistry

CHANGES = [
    ("optional int32 a = 1;", "optional uint64 renamed = 1; optional string b = 2;", None),
    ("optional string a = 1; optional bool b = 2;", "repeated bytes a = 1;", None),
    ("optional int32 a = 1;", "optional State a = 1; enum State { NEW = 0; }", None),
    ("map<string, int32> a = 1;", "map<string, int64> renamed = 1;", None),
    ("optional int32 a = 1;", "oneof choice { int32 a = 1; int32 b = 2; }", None),
    ("oneof choice { int32 a = 1; int32 b = 2; }", "oneof renamed { int32 a = 1; int32 b = 2; }", None),
    ("oneof c { int32 a = 1; int32 b = 2; }", "oneof c { int32 a = 1; } optional int32 b = 2;", None),
    ("oneof c { int32 a = 1; int32 b = 2; }", "oneof renamed { int32 a = 1; }", "ONEOF_FIELD_REMOVED"),
    ("optional int32 a = 1;", "optional sint32 a = 1;", "FIELD_KIND_CHANGED"),
    ("optional float a = 1;", "optional double a = 1;", "FIELD_KIND_CHANGED"),
    ("map<string, int32> a = 1;", "map<string, string> a = 1;", "FIELD_KIND_CHANGED"),
    ("optional int32 a = 1;", "repeated int32 a = 1;", "FIELD_NUMERIC_LABEL_CHANGED"),
    ("", "required int32 a = 1;", "REQUIRED_FIELD_ADDED"),
    ("required int32 a = 1;", "", "REQUIRED_FIELD_REMOVED"),
    ("message Item {}", "", "MESSAGE_REMOVED"),
    ("message A {} optional A a = 1;", "message A {} message B {} optional B a = 1;", "FIELD_NAMED_TYPE_CHANGED"),
    ("oneof choice { int32 a = 1; int32 b = 2; }", "oneof choice { int32 a = 1; }", "ONEOF_FIELD_REMOVED"),
    (
        "optional int32 a = 1; optional int32 b = 2;",
        "oneof c { int32 a = 1; int32 b = 2; }",
        "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
    ),
]


@cache
def compiled(side):
    messages = " ".join(f"message Case{number} {{ {change[side]} }}" for number, change in enumerate(CHANGES))
    return protobuf.descriptor(Schema("PROTOBUF", f'syntax = "proto2"; package shop; {messages}', {}))


def schema(side, number, package="shop"):
    file = type(compiled(side))(package=package, message_type=[compiled(side).message_type[number]])
    return [base64.b64encode(file.SerializeToString()).decode()]


@pytest.mark.parametrize("number", range(len(CHANGES)))
def test_change_of_a_message(number):
    problem = read_problem(schema(1, number), schema(0, number))
    assert (problem and problem.split()[0]) == CHANGES[number][2]


def test_another_package_is_incompatible():
    assert read_problem(schema(0, 0, "store"), schema(0, 0)) == "PACKAGE_CHANGED from 'shop' to 'store'"


@pytest.mark.slow
def test_default_level_is_enforced_also_in_references():
    def register_price(version):
        references = [{"name": "money.proto", "subject": "money", "version": version}]
        text = 'syntax = "proto3"; import "money.proto"; message Price { Money sum = 1; }'
        body = json.dumps({"schemaType": "PROTOBUF", "schema": text, "references": references}).encode()
        return json.loads(registry._respond("POST", "/subjects/prices/versions", body).body)

    registry = SchemaRegistry(None)
    for kind in ("int32", "string", "int64"):
        registry.register("money", f'syntax = "proto3"; message Money {{ {kind} cents = 1; }}', "PROTOBUF")
    assert register_price(1)["version"] == 1
    assert "FIELD_KIND_CHANGED at Money.cents" in register_price(2)["message"]
    assert register_price(3)["version"] == 2
