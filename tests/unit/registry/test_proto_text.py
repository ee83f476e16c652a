"""A descriptor is printed as a text that protoc compiles to the same descriptor."""

import base64
from importlib.resources import files

import pytest

from tautolog.client.schemas import protobuf
from tautolog.client.schemas.registry import Schema
from tautolog.registry import formats

pytestmark = pytest.mark.slow

PROTO_3 = r"""syntax = "proto3"; package a.b;
import public "google/protobuf/timestamp.proto"; import "confluent/meta.proto";
option java_package = "x\"y"; option optimize_for = SPEED;
enum Top { option allow_alias = true; A = 0; B = 0 [deprecated = true]; C = -1; reserved 5 to max; reserved "D"; }
message Order {
  message First {}
  map<string, First> firsts = 1;
  message Second { repeated int32 numbers = 1 [packed = false]; }
  oneof payment { string card = 2 [json_name = "c"]; Second second = 3; }
  map<int64, Top> tops = 4;
  optional google.protobuf.Timestamp at = 5 [(confluent.field_meta) = { doc: "wann?" tags: ["a", "b"] }];
  message Third {}
  reserved 7, 9 to 11; reserved "old";
}
service Shop { rpc Buy(stream Order) returns (Order) { option deprecated = true; } rpc See(Order) returns (stream Order); }
"""
PROTO_2 = r"""syntax = "proto2"; import "google/protobuf/descriptor.proto";
extend google.protobuf.FieldOptions { repeated string label = 5000; }
message Old {
  required string text = 1 [default = "ä\n\"", (label) = "a", (label) = "b"];
  optional bytes raw = 2 [default = "\000\377"];
  optional double far = 3 [default = -inf];
  repeated group Part = 4 { optional bool on = 1 [default = true]; }
  oneof either { int32 number = 5; }
  extensions 100 to max;
  extend Old { optional int32 more = 100; }
}
"""
EDITION = """edition = "2023"; option features.field_presence = IMPLICIT;
message New { New inner = 1 [features.message_encoding = DELIMITED]; reserved gone; }
"""
LARGE = (files("grpc_tools") / "_proto/google/protobuf/struct.proto").read_text(encoding="utf-8")


@pytest.mark.parametrize("text", [PROTO_3, PROTO_2, EDITION, LARGE], ids=["3", "2", "edition", "struct"])
def test_printed_text_is_the_same_schema(text):
    shown, descriptor = formats.read(Schema("PROTOBUF", text, {}))
    assert shown == text
    printed, same = formats.read(Schema("PROTOBUF", descriptor, {}))
    assert "message " in printed
    assert formats.read(Schema("PROTOBUF", printed.removeprefix(protobuf.PRINTED), {}))[1] == same == descriptor


def test_reader_finds_a_nested_message_by_the_index_in_the_descriptor():
    from io import BytesIO

    file = protobuf.descriptor(Schema("PROTOBUF", PROTO_3, {}))
    printed, _ = formats.read(Schema("PROTOBUF", base64.b64encode(file.SerializeToString()).decode(), {}))
    second = BytesIO(bytes([4, 0, 4]))  # the indexes 0 and 2, where the entry of a map has the index 1
    assert protobuf.reader(Schema("PROTOBUF", printed, {}))(second, BytesIO(b"\x08\x07")).value == {"numbers": [7]}
