"""A value of a schema registry reaches a typed handler and `consume` as it was written.

The schemas, the classes and the values are drawn. The library of each format writes the bytes.
"""

import base64
import dataclasses
import datetime as dt
import functools
import json
import math
import uuid
from decimal import Decimal
from io import BytesIO
from typing import Annotated, Any, Literal, NamedTuple, Union

import fastavro
import jsonschema
import pydantic
import pytest
from google.protobuf import descriptor_pool, json_format, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from support.classes import as_attrs, as_dataclass, as_model
from support.sizes import size
from tautolog.client.schemas import protobuf
from tautolog.client.schemas.decoder import Decoder
from tautolog.client.schemas.registry import Schema
from tautolog.worker import Reject
from tautolog.worker.values.validation import Validator

examples = settings(deadline=None, max_examples=size(60, 2000), suppress_health_check=list(HealthCheck))
TEXTS = st.text(st.characters(codec="utf-8"), max_size=3)
INT32 = st.integers(-(2**31), 2**31 - 1)
INT64 = st.integers(-(2**63), 2**63 - 1)


class OneSchema(NamedTuple):
    """A registry that has this schema under each id."""

    stored: Schema

    def schema(self, _schema_id, _subject):
        return self.stored


def decode(schema_format, schema, data):
    return Decoder(OneSchema(Schema(schema_format, schema, {}))).value("orders", b"\0\0\0\0\1" + data)


def typed(kind, decoded):
    return Validator(kind, {}).from_registry(decoded.content)


def union_of(kinds):
    return Union[tuple(kinds)]  # noqa: UP007  # `|` takes no tuple


class Value(NamedTuple):
    """One value, as the writer gives it, as a handler must get it, and as `consume` must print it."""

    written: Any
    handled: Any
    printed: Any


class Kind(NamedTuple):
    schema: Any
    hint: Any
    values: st.SearchStrategy[Value]


def scalar(schema, hint, values, printed=lambda value: value):
    return Kind(schema, hint, values.map(lambda value: Value(value, value, printed(value))))


def listed(item, schema):
    def combined(items):
        return Value(*([value[part] for value in items] for part in range(3)))

    return Kind(schema, list[item.hint], st.lists(item.values, max_size=2).map(combined))


def by_name(values):
    return Value(*({name: value[part] for name, value in values.items()} for part in range(3)))


def mapped(item, schema):
    return Kind(schema, dict[str, item.hint], st.dictionaries(TEXTS, item.values, max_size=2).map(by_name))


def record_values(cls, fields):
    values = st.fixed_dictionaries({name: field.values for name, field in fields.items()}).map(by_name)
    return values.map(lambda value: value._replace(handled=cls(**value.handled)))


def hints_of(fields):
    return {name: field.hint for name, field in fields.items()}


def printed_float(number):
    return number if math.isfinite(number) else json.dumps(number)


def printed_bytes(data):
    return base64.b64encode(data).decode()


def logical(base, name, hint, values):
    return scalar({"type": base, "logicalType": name}, hint, values, lambda value: value.isoformat())


def in_millis(moment):
    return moment.replace(microsecond=moment.microsecond // 1000 * 1000)


def amount(cents):
    """fastavro refuses to write more digits than the precision, so it gets the bytes."""
    exact = Decimal(f"{cents}E-2")
    return Value(cents.to_bytes(20, signed=True), exact, f"{exact:f}")


MOMENTS = st.datetimes(timezones=st.just(dt.UTC))
AVRO_SCALARS = [
    scalar("null", type(None), st.none()),
    scalar("boolean", bool, st.booleans()),
    scalar("int", int, INT32),
    scalar("long", int, INT64),
    scalar("float", float, st.floats(width=32, allow_nan=False), printed_float),
    scalar("double", float, st.floats(allow_nan=False), printed_float),
    scalar("string", str, TEXTS),
    scalar("bytes", bytes, st.binary(max_size=3), printed_bytes),
    scalar({"type": "string", "logicalType": "uuid"}, uuid.UUID, st.uuids(), str),
    scalar({"type": "long", "logicalType": "timestamp-nanos"}, int, INT64),
    logical("int", "date", dt.date, st.dates()),
    logical("int", "time-millis", dt.time, st.times().map(in_millis)),
    logical("long", "time-micros", dt.time, st.times()),
    logical("long", "timestamp-millis", dt.datetime, MOMENTS.map(in_millis)),
    logical("long", "timestamp-micros", dt.datetime, MOMENTS),
    logical("long", "local-timestamp-micros", dt.datetime, st.datetimes()),
    Kind(
        {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2},
        Decimal,
        st.integers(-(10**40), 10**40).map(amount),
    ),
]


class AvroKinds:
    """Draws types with unique names. `family` makes their classes."""

    def __init__(self, draw, family):
        self.draw = draw
        self.family = family
        self.count = 0

    def name(self):
        self.count += 1
        return f"Type{self.count}"

    def any(self, depth):
        shape = self.draw(
            st.sampled_from(["scalar", "enum", "fixed", "record", "array", "map", "union"][: 7 if depth else 3])
        )
        if shape == "scalar":
            return self.draw(st.sampled_from(AVRO_SCALARS))
        if shape == "enum":
            schema = {"type": "enum", "name": self.name(), "symbols": ["A", "B"]}
            return scalar(schema, Literal["A", "B"], st.sampled_from("AB"))
        if shape == "fixed":
            schema = {"type": "fixed", "name": self.name(), "size": 2}
            return scalar(schema, bytes, st.binary(min_size=2, max_size=2), printed_bytes)
        if shape == "record":
            return self.record({name: self.any(depth - 1) for name in ("type", "metadata")})
        if shape == "union":
            return self.union()
        item = self.any(depth - 1)
        if shape == "array":
            return listed(item, {"type": "array", "items": item.schema})
        return mapped(item, {"type": "map", "values": item.schema})

    def record(self, fields):
        name = self.name()
        cls = self.family(name, hints_of(fields), {})
        listed_fields = [{"name": field, "type": kind.schema} for field, kind in fields.items()]
        return Kind(
            {"type": "record", "name": f"shop.{name}", "fields": listed_fields}, cls, record_values(cls, fields)
        )

    def union(self):
        """Its records often have the same fields, and the classes are in another order."""
        kind = self.draw(st.sampled_from(AVRO_SCALARS))
        field_names = self.draw(st.lists(st.sampled_from(["a", "ab"]), min_size=1, max_size=3))
        records = [self.record(dict.fromkeys(names, kind)) for names in field_names]

        def chosen(record, names):
            name = record.schema["name"]
            shown = {"@type": name} if field_names.count(names) > 1 else {}
            return record.values.map(lambda value: Value((name, value.written), value.handled, shown | value.printed))

        hint = union_of([*self.draw(st.permutations([record.hint for record in records])), None])
        values = st.one_of(*map(chosen, records, field_names), st.just(Value(None, None, None)))
        return Kind(["null", *(record.schema for record in records)], hint, values)


@examples
@given(st.data(), st.sampled_from([as_model, as_dataclass, as_attrs]))
def test_avro_arrives_as_written(data, family):
    kinds = AvroKinds(data.draw, family)
    kind = kinds.union() if data.draw(st.booleans()) else kinds.record({"a": kinds.any(2), "b": kinds.any(1)})
    value, written = data.draw(kind.values), BytesIO()
    fastavro.schemaless_writer(written, fastavro.parse_schema(kind.schema), value.written)
    decoded = decode("AVRO", json.dumps(kind.schema), written.getvalue())
    assert json.loads(decoded.json) == value.printed
    assert typed(kind.hint, decoded) == value.handled


PROTOBUF_SCALARS = [
    *(scalar(name, int, INT32) for name in ("int32", "sint32", "sfixed32")),
    *(scalar(name, int, INT64) for name in ("int64", "sint64", "sfixed64")),
    *(scalar(name, int, st.integers(0, 2**64 - 1)) for name in ("uint64", "fixed64")),
    scalar("double", float, st.floats(allow_nan=False)),
    scalar("bool", bool, st.booleans()),
    scalar("string", str, TEXTS),
    scalar("bytes", bytes, st.binary(max_size=3)),
    scalar("bytes", bytes, st.binary(min_size=1, max_size=3)),
]


def add_message(draw, file, family, name, items):
    """Add a message whose fields are single, repeated or maps. The `schema` of a kind is the name of its type."""
    message = file.message_type.add(name=name)

    def add_field(owner, field_name, number, type_name, label="optional"):
        field = owner.field.add(name=field_name, number=number, label=f"LABEL_{label.upper()}")
        if type_name.startswith("."):
            field.type = FieldDescriptorProto.TYPE_MESSAGE
            field.type_name = type_name
        else:
            field.type = FieldDescriptorProto.Type.Value(f"TYPE_{type_name.upper()}")

    fields = {}
    for number, item in enumerate(items, 1):
        field_name = f"field{number}"
        shape = draw(st.sampled_from(["optional", "repeated", "map"]))
        if shape == "map":
            entry = message.nested_type.add(name=f"Field{number}Entry", options={"map_entry": True})
            add_field(entry, "key", 1, "string")
            add_field(entry, "value", 2, item.schema)
            add_field(message, field_name, number, f".shop.{name}.{entry.name}", "repeated")
            fields[field_name] = mapped(item, None)
        else:
            add_field(message, field_name, number, item.schema, shape)
            fields[field_name] = listed(item, None) if shape == "repeated" else item
    cls = family(name, hints_of(fields), {})
    return Kind(f".shop.{name}", cls, record_values(cls, fields))


@examples
@given(st.data(), st.sampled_from([as_model, as_dataclass, as_attrs]))
def test_protobuf_arrives_as_written(data, family):
    file = FileDescriptorProto(name="shop.proto", package="shop", syntax="proto3")
    scalars = st.lists(st.sampled_from(PROTOBUF_SCALARS), min_size=1, max_size=3)
    part = add_message(data.draw, file, family, "Part", data.draw(scalars))
    items = [*data.draw(scalars), part]
    events = [add_message(data.draw, file, family, name, items) for name in ("Paid", "Cancelled")]
    index = data.draw(st.sampled_from([0, 1]))
    value = data.draw(events[index].values)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    message_class = message_factory.GetMessageClass(pool.FindMessageTypeByName(events[index].schema[1:]))
    message = message_class(**value.written)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(protobuf, "_compile", lambda *_: [file])  # protoc needs a process for each schema
        decoded = decode("PROTOBUF", "AAAA", bytes([2, 2 * (index + 1)]) + message.SerializeToString())
    assert json_format.Parse(decoded.json, message_class()) == message
    assert decoded.name == message.DESCRIPTOR.full_name
    assert typed(union_of(event.hint for event in events), decoded) == value.handled
    with pytest.raises(Reject, match=f"it was written as {decoded.name}"):
        typed(events[1 - index].hint, decoded)


def json_number(hint, schema_type, numbers):
    """`written` is the text of the value."""
    return Kind({"type": schema_type}, hint, numbers.map(lambda number: Value(str(number), number, None)))


JSON_SCALARS = [
    json_number(int, "integer", st.integers(-(10**30), 10**30)),
    json_number(float, "number", st.floats(allow_nan=False, allow_infinity=False)),
    json_number(Decimal, "number", INT64.map(lambda number: Decimal(f"{number}.123456789012345678901"))),
    json_number(Decimal, "number", st.decimals(allow_nan=False, allow_infinity=False)),
    json_number(Decimal, "number", st.builds("{}e{}".format, INT32, st.integers(-400, 400)).map(Decimal)),
    Kind({"type": "string"}, str, TEXTS.map(lambda text: Value(json.dumps(text, ensure_ascii=False), text, None))),
    Kind({"type": "boolean"}, bool, st.booleans().map(lambda flag: Value(json.dumps(flag), flag, None))),
]


def json_text(written):
    if isinstance(written, dict):
        return "{\n" + ",".join(f"{json.dumps(name)} :{json_text(part)}" for name, part in written.items()) + "}"
    return f"[ {','.join(map(json_text, written))}]" if isinstance(written, list) else written


@examples
@given(st.data(), st.sampled_from([as_model, as_dataclass, as_attrs]))
def test_json_arrives_as_written(data, family):
    def record(fields):
        cls = family("Row", hints_of(fields), {})
        properties = {name: field.schema for name, field in fields.items()}
        return Kind({"properties": properties, "required": list(fields)}, cls, record_values(cls, fields))

    def wrapped(item):
        array = listed(item, {"items": item.schema})
        return st.sampled_from([item, array, mapped(item, {"additionalProperties": item.schema})])

    fields = st.sampled_from(JSON_SCALARS).flatmap(wrapped)
    kind = record({"a": data.draw(fields), "b": data.draw(wrapped(record({"c": data.draw(fields)})))})
    value = data.draw(kind.values)
    text = json_text(value.written)
    assert jsonschema.Draft7Validator(kind.schema).is_valid(json.loads(text))
    decoded = decode("JSON", json.dumps(kind.schema), text.encode())
    assert json.loads(decoded.json, parse_float=str) == json.loads(text, parse_float=str)
    assert typed(kind.hint, decoded) == value.handled


def avro_event(name, **fields):
    listed_fields = [{"name": field, "type": kind} for field, kind in ({"order_id": "int"} | fields).items()]
    return {"type": "record", "name": f"shop.{name}", "fields": listed_fields}


def event_class(name, **hints):
    return as_model(name, {"order_id": int} | hints, {})


def test_record_of_its_own_schema_gets_the_class_of_its_name_or_none():
    paid, cancelled = event_class("Paid"), event_class("Cancelled")
    decoded = decode("AVRO", json.dumps(avro_event("Cancelled")), b"\x0e")
    assert typed(paid | cancelled, decoded) == cancelled(order_id=7)
    with pytest.raises(Reject, match=r"Paid: Value error, it was written as shop\.Cancelled; Cancelled\.why: Field"):
        typed(paid | event_class("Cancelled", why=str), decoded)
    with pytest.raises(Reject, match="fits both Paid and Shipped"):
        typed(paid | event_class("Shipped"), decoded)


def test_class_of_another_branch_refuses_the_record_but_any_other_name_is_free():
    decoded = decode("AVRO", json.dumps([avro_event("Paid"), avro_event("Cancelled")]), b"\x02\x0e")
    with pytest.raises(Reject, match=r"it was written as shop\.Cancelled"):
        typed(event_class("Paid"), decoded)
    assert typed(event_class("Event"), decoded).order_id == 7
    assert decoded.value == {"order_id": 7}


def test_one_record_may_stand_for_classes_with_tags_or_versions():
    decoded = decode("AVRO", json.dumps(avro_event("Order", kind="string")), b"\x0e\x02b")
    refund, newer = event_class("Refund", kind=Literal["b"]), event_class("OrderV2", kind=str)
    assert type(typed(event_class("Order", kind=Literal["a"]) | refund, decoded)) is refund
    assert type(typed(event_class("Order") | newer, decoded)) is newer


def test_protobuf_bytes_stay_base64_for_the_types_that_expect_it():
    @dataclasses.dataclass
    class Picture:
        raw: bytes
        text: str
        decoded: pydantic.Base64Bytes
        wrapped: bytes | None
        name: bytes

    fields = (
        "bytes raw = 1; bytes text = 2; bytes decoded = 3; google.protobuf.BytesValue wrapped = 4; string name = 5;"
    )
    schema = f'syntax = "proto3"; import "google/protobuf/wrappers.proto"; message Picture {{ {fields} }}'
    decoded = decode("PROTOBUF", schema, b"\0\x0a\x03tea\x12\x03tea\x1a\x03tea\x22\x05\x0a\x03tea\x2a\x04dGVh")
    assert typed(Picture, decoded) == Picture(b"tea", "dGVh", b"tea", b"tea", b"dGVh")


def from_base64(text):
    return base64.b64decode(text)


def starts_with_t(data):
    assert data.startswith(b"t")
    return data


@pytest.mark.parametrize(
    ("label", "hint", "expected"),
    [
        ("", pydantic.SecretBytes, pydantic.SecretBytes(b"tea")),
        ("", Annotated[bytes, pydantic.AfterValidator(lambda data: data)], b"tea"),
        ("", Annotated[bytes, pydantic.BeforeValidator(lambda data: data), pydantic.Field(max_length=3)], b"tea"),
        ("", Annotated[bytes, pydantic.AfterValidator(starts_with_t), pydantic.AfterValidator(bytes)], b"tea"),
        ("", Annotated[bytes, pydantic.BeforeValidator(from_base64)], b"tea"),
        ("", Annotated[bytes | None, pydantic.AfterValidator(from_base64)], b"tea"),
        ("repeated", Annotated[list[bytes], pydantic.AfterValidator(lambda items: items * 2)], [b"tea"] * 2),
        ("repeated", Annotated[list[bytes], pydantic.AfterValidator(lambda x: [*map(base64.b64decode, x)])], [b"tea"]),
    ],
    ids=range(8),
)
def test_protobuf_bytes_are_decoded_once_with_or_without_the_help_of_a_validator(label, hint, expected):
    decoded = decoded_picture(label)
    assert typed(as_model("Picture", {"data": hint}, {}), decoded).data == expected


@functools.cache
def decoded_picture(label):
    return decode("PROTOBUF", f'syntax = "proto3"; message Picture {{ {label} bytes data = 1; }}', b"\0\x0a\x03tea")


@pytest.mark.parametrize(
    ("base", "name", "number", "hint"),
    [
        ("long", "timestamp-nanos", 10**9, dt.datetime),
        ("long", "local-timestamp-nanos", 86_400, dt.date),
        ("int", "date", 2**31 - 1, dt.datetime),
        ("int", "date", 8_640_000, dt.date),
    ],
)
def test_time_that_stays_a_number_is_not_taken_for_seconds(base, name, number, hint):
    written = BytesIO()
    fastavro.schemaless_writer(written, "long", number)
    decoded = decode("AVRO", json.dumps({"type": base, "logicalType": name}), written.getvalue())
    with pytest.raises(Reject, match="read it as an int"):
        typed(hint, decoded)
    assert typed(hint | int, decoded) == typed(pydantic.StrictInt, decoded) == json.loads(decoded.json) == number
