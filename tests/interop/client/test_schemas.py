"""The decoder and `consume --schema-registry`, with a registry on this machine. The bytes follow the specifications."""

import base64
import json
import socket
import struct
from decimal import Decimal

import pytest
from click.testing import CliRunner
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from support.observed import write
from support.servers.schema_registry import ORDER, TEA, mock_registry
from support.wire.raw_client import RawClient
from tautolog.cli.main import tautolog
from tautolog.client.errors import InvalidInput
from tautolog.client.schemas.decoder import Decoder
from tautolog.client.schemas.registry import Registry, RegistryFailed, Undecodable, UnknownSchema
from tautolog.protocol.records.record import Record


@pytest.fixture(scope="module")
def shared_registry():
    with mock_registry() as found:
        yield found


@pytest.fixture
def registry(shared_registry, monkeypatch):
    monkeypatch.setattr("tautolog.client.schemas.registry.PAUSE_SECONDS", 0)
    shared_registry.asked.clear()
    yield shared_registry
    shared_registry.login = shared_registry.answer = None


@pytest.fixture
def decoder(registry):
    return Decoder(Registry(registry.url))


@pytest.fixture
def closed_url():
    with socket.socket() as bound:  # it does not listen, so it refuses
        bound.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{bound.getsockname()[1]}"


def doubling(leaf):
    """Each of 60 records has two fields of the one before."""
    schema = record_of("R0", a=leaf)
    for number in range(1, 61):
        schema = record_of(f"R{number}", a=schema, b=f"R{number - 1}")
    return schema


def record_of(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def test_schema_is_asked_for_once(registry, decoder, monkeypatch):
    monkeypatch.setattr("tautolog.client.schemas.decoder.UNKNOWN_SECONDS", 1000)
    prefix = registry.add(ORDER)
    for _ in range(2):
        decoded = decoder.value("orders", prefix + TEA)
        assert (decoded.format, decoded.value, decoded.json) == (
            "AVRO",
            {"id": 7, "item": "tea"},
            '{"id": 7, "item": "tea"}',
        )
        with pytest.raises(UnknownSchema, match="no schema 16777216"):
            decoder.value("orders", b"\0\1\0\0\0")
    assert len(registry.asked) == 3  # the unknown id with and without its subject


@pytest.mark.parametrize("data", [None, b"", b"plain", b"\0\0\1", (42).to_bytes(8), b"\1" * 40])
def test_other_bytes_name_no_schema(registry, decoder, data):
    assert (decoder.value("orders", data), registry.asked) == (None, [])


def test_key_with_an_unknown_id_is_a_plain_key(decoder):
    assert decoder.key("orders", (1_767_323_045_000).to_bytes(8)) is None


def test_header_names_the_schema(registry, decoder):
    guid = b"\1" + registry.add(ORDER).rjust(16, b"\0")
    assert decoder.value("orders", TEA, [("__value_schema_id", guid)]).value["id"] == 7
    assert decoder.key("orders", TEA, [("__value_schema_id", guid)]) is None
    with pytest.raises(Undecodable, match="header"):
        decoder.key("orders", TEA, [("__key_schema_id", guid[:9])])


AMOUNT = {"logicalType": "decimal", "precision": 6, "scale": 2}


@pytest.mark.parametrize(
    ("schema", "content", "text"),
    [
        ('"bytes"', b"\xff\0", '"/wA="'),
        ('"string"', b"\x02\x1b", r'"\u001b"'),
        ('"float"', b"\0\0\xc0\x7f", '"NaN"'),
        ({"type": "int", "logicalType": "date"}, b"\x02", '"1970-01-02"'),
        ({"type": "fixed", "name": "Term", "size": 12, "logicalType": "duration"}, bytes(12), '"AAAAAAAAAAAAAAAA"'),
        ({"type": "long", "logicalType": "timestamp-millis"}, b"\x02", '"1970-01-01T00:00:00.001000+00:00"'),
        ({"type": "long", "logicalType": "timestamp-millis"}, b"\xfe" + b"\xff" * 8 + b"\1", str(2**63 - 1)),
        ({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}, b"\x04\x07\xc6", '"19.90"'),
        ({"type": "bytes", **AMOUNT}, b"\x06\x12\xd6\x87", '"12345.67"'),
        ({"type": "fixed", "name": "Money", "size": 3, **AMOUNT}, b"\x12\xd6\x87", '"12345.67"'),
        ({"type": "bytes", **AMOUNT}, b"\x28" + (1 - 10**40).to_bytes(20, signed=True), f'"-{"9" * 38}.99"'),
        ({"type": "int", "logicalType": "time-millis"}, b"\x09", "-5"),
        ({"type": "array", "items": "null"}, b"\x04\0", "[null, null]"),
        ({"type": "enum", "name": "Colour", "symbols": ["ROT", "GRÜN"]}, b"\x02", '"GRÜN"'),
        ({"type": "bytes", "connect.name": "shop.Picture"}, b"tea", '"dGVh"'),
        (record_of("Größe", höhe="int"), b"\x02", '{"höhe": 1}'),
        ([record_of("Paid", id="int"), record_of("shop.Gone", id="int")], b"\2\2", '{"@type": "shop.Gone", "id": 1}'),
        ([record_of("Paid", id="int"), record_of("Gone", why="int")], b"\2\2", '{"why": 1}'),
        (ORDER | {"fields": [{"name": "default", "type": "int", "default": None}]}, b"\x02", '{"default": 1}'),
    ],
)
def test_avro_becomes_json(registry, decoder, schema, content, text):
    assert decoder.value("orders", registry.add(schema) + content).json == text


def test_durations_keep_months_and_days_apart(registry, decoder):
    prefix = registry.add({"type": "fixed", "name": "Term", "size": 12, "logicalType": "duration"})
    terms = [struct.pack("<III", *term) for term in ((1, 0, 0), (0, 30, 0), (0, 0, 90_000))]
    assert [decoder.value("orders", prefix + term).value for term in terms] == terms


def test_subject_finds_the_context_of_an_id_and_of_its_references(registry, decoder):
    prefix = registry.add(record_of("Refund", cents="long", order="long"))
    registry.add(record_of("Order", cents="long", order="long"), subject="order")
    registry.add(record_of("Order", order="long", cents="long"), subject=":.shop:order")
    reference = {"name": "Order", "subject": "order", "version": 1}
    in_shop = {"schema": '"Order"', "subject": ":.shop:orders-value", "references": [reference]}
    registry.by_subject[int.from_bytes(prefix), "orders-value"] = 200, in_shop
    data = prefix + bytes([2 * 7, 2 * 50])
    assert decoder.value("refunds", data).value == {"cents": 7, "order": 50}
    assert decoder.value("orders", data).value == {"order": 7, "cents": 50}
    assert decoder.value("orders.dead", data, [("__dlq.errors.topic", b"orders")]).value == {"order": 7, "cents": 50}
    assert decoder.key("orders", data).name == "Refund"


@pytest.mark.parametrize("response", [(404, {"error_code": 40403}), (403, {})])
def test_id_of_another_subject_is_found_without_the_subject(registry, decoder, response):
    prefix = registry.add(ORDER)
    registry.by_subject[int.from_bytes(prefix), "orders-value"] = response
    assert decoder.value("orders", prefix + TEA).value["id"] == 7


def test_avro_references_are_followed_also_after_a_soft_deletion(registry, decoder):
    amount = {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}
    registry.add(record_of("shop.Money", amount=amount), subject="money & more")
    registry.deleted.add("/subjects/money & more/versions/1")
    for name in ("Paid", "Refunded"):
        registry.add(record_of(f"shop.{name}", sum="Money"), subject=name, references={"shop.Money": "money & more"})
    names = {"shop.Paid": "Paid", "shop.Refunded": "Refunded"}
    prefix = registry.add(list(names), references=names)
    assert decoder.value("orders", prefix + b"\x02\x04\x07\xc6").value == {"sum": {"amount": Decimal("19.90")}}


LIST = record_of("List", next=["null", "List"])


def test_avro_value_may_have_100_levels(registry, decoder):
    prefix = registry.add(record_of("Tree", children={"type": "array", "items": "Tree"}))  # two levels for each node
    assert decoder.value("orders", prefix + b"\x02" * 49 + b"\0" * 50).json == '{"children": [' * 50 + "]}" * 50
    with pytest.raises(Undecodable, match="the limit is 100 levels"):
        decoder.value("orders", prefix + b"\x02" * 50 + b"\0" * 51)


def test_avro_value_may_have_64_levels_that_each_have_a_union_and_a_name(registry, decoder):
    prefix = registry.add(["null", record_of("Tree", left=["null", "Tree"], right=["null", "Tree"])])
    decoded = decoder.value("orders", prefix + b"\x02\0" * 64 + b"\0")
    assert decoded.json == '{"left": null, "right": ' * 64 + "null" + "}" * 64


def test_recursive_avro_keeps_its_named_and_logical_types(registry, decoder):
    color = {"type": "enum", "name": "Color", "symbols": ["RED", "BLUE"]}
    price = {"type": "fixed", "name": "Price", "size": 1, "logicalType": "decimal", "precision": 2, "scale": 1}
    children = {"type": "map", "values": {"type": "array", "items": "Tree"}}
    prefix = registry.add(record_of("shop.Tree", color=color, price=price, left=["null", "Tree"], more=children))
    leaf = {"color": "BLUE", "price": Decimal("0.7"), "left": None, "more": {}}
    found = decoder.value(
        "orders", prefix + b"\0\x0f\x02" + b"\x02\x07\0\0" + b"\x02\x02a\x02" + b"\x02\x07\0\0" + b"\0\0"
    )
    assert found.value == {"color": "RED", "price": Decimal("1.5"), "left": leaf, "more": {"a": [leaf]}}


@pytest.mark.parametrize(
    ("schema", "kind", "content", "reason"),
    [
        (ORDER, None, TEA[:-1], "ends too early"),
        (ORDER, None, TEA + b"x", "1 trailing byte"),
        (ORDER, None, b"\x0e\x02\xff", "utf-8"),
        (ORDER, None, b"\x0e" + b"\xfe" * 8 + b"\x7f", "does not match"),
        (["null", "int"], None, b"\x08", "a branch"),
        pytest.param(LIST, None, b"\x02" * 1_000_000, "nested too deeply", id="deep Avro"),
        ({"type": "array", "items": record_of("Empty", a="null")}, None, b"\xc0\x9a\x0c\0", "have no content"),
        ({"type": "array", "items": "null"}, None, b"\xfe" * 8 + b"\x7f", "no content|no bytes"),
        pytest.param(doubling("null"), None, b"", "values for each byte", id="2^60 nulls"),
        pytest.param({"type": "array", "items": doubling("null")}, None, b"\0", "values for each", id="in an array"),
        pytest.param(doubling("int"), None, b"\0" * 100, "(?i)ends too early|EOF", id="2^60 numbers"),
        ([["null", "int"]], None, b"\0\0", "a union directly in a union"),
        ({"type": "nothing"}, None, b"", "cannot be used"),
        ("<a/>", "XML", b"", "unknown format XML"),
        ({"required": ["id"]}, "JSON", b"{}", "'id' is a required property"),
        ({}, "JSON", b"NaN", "not JSON"),
        pytest.param({}, "JSON", b"[" * 1_000_000, "nested too deeply", id="deep JSON"),
        ('import "missing.proto";', "PROTOBUF", b"\0", "missing.proto: File not found"),
    ],
)
def test_wrong_bytes_and_schemas_are_undecodable(registry, decoder, schema, kind, content, reason):
    with pytest.raises(Undecodable, match=reason):
        decoder.value("orders", registry.add(schema, kind) + content)


def test_missing_reference_is_named_and_a_circle_ends(registry, decoder):
    with pytest.raises(Undecodable, match="version 1 of the subject gone"):
        decoder.key("orders", registry.add(ORDER, references={"a": "gone"}) + TEA)
    tree = {"items": {"$ref": "tree"}, "type": "array"}
    assert decoder.value(
        "orders", registry.add(tree, "JSON", subject="t", references={"tree": "t"}) + b"[[]]"
    ).value == [[]]


def test_json_keeps_its_numbers_and_is_checked_with_its_references(registry, decoder):
    registry.add({"type": "number"}, "JSON", subject="price")
    schema = {"$id": "https://shop.test/order.json", "properties": {"price": {"$ref": "price.json"}}}
    prefix = registry.add(schema, "JSON", references={"price.json": "price"})
    written = '{\n "price" : 19.90,\n "a, \\"b":"\u202e"\n}'.encode()
    assert decoder.value("orders", prefix + written).json == r'{"price": 19.90, "a, \"b": "\u202e"}'
    with pytest.raises(Undecodable, match=r"at \$.price, 'x' is not of type"):
        decoder.value("orders", prefix + b'{"price": "x"}')


def test_json_schema_opens_no_address(registry, decoder):
    prefix = registry.add({"$ref": f"{registry.url}/elsewhere"}, "JSON")
    with pytest.raises(Undecodable, match="elsewhere"):
        decoder.value("orders", prefix + b"1")
    assert "/elsewhere" not in registry.asked


SHOP = """
syntax = "proto3";
package shop;
import "common/money.proto";
import "confluent/meta.proto";
import "google/protobuf/timestamp.proto";
import "google/type/date.proto";
message Order {
  int64 order_id = 1 [(confluent.field_meta) = {doc: "x"}];
  common.Money price = 2;
  google.protobuf.Timestamp at = 3;
  google.type.Date day = 4;
}
message Cart {
  map<string, int32> counts = 1;
  message Item { string name = 1; }
}
"""
MONEY = """
syntax = "proto2";
package common;
message Money {
  required int32 cents = 1;
  repeated RatesEntry rates = 2;
  message RatesEntry { option map_entry = true; optional string key = 1; optional int32 value = 2; }
}
"""


def test_protobuf_with_references_built_in_files_and_nested_types(registry, decoder):
    registry.add(MONEY, "PROTOBUF", subject="common/money.proto")
    prefix = registry.add(SHOP, "PROTOBUF", references={"common/money.proto": "common/money.proto"})
    order = decoder.value(
        "orders", prefix + b"\0" + b"\x08\x07" + b"\x12\x09\x08\x05\x12\x05\x0a\x01a\x10\x02" + b"\x1a\x02\x08\x01"
    )
    assert order.value == {"order_id": "7", "price": {"cents": 5, "rates": {"a": 2}}, "at": "1970-01-01T00:00:01Z"}
    assert decoder.value("orders", prefix + b"\0").value == {"order_id": "0"}
    for indexes in (b"\x04\x02\x00", b"\x04\x02\x02"):  # without and with the entry type of the map
        assert decoder.value("orders", prefix + indexes + b"\x0a\x03tea").value == {"name": "tea"}
    header = [("__value_schema_id", prefix + b"\x02\x02")]
    assert decoder.value("orders", b"\x0a\x05\x0a\x01a\x10\x02", header).value == {"counts": {"a": 2}}
    for content, reason in (
        (b"", "ends too early"),
        (b"\x01", "indexes"),
        (b"\x02\x04", "no message at"),
        (b"\0\x12\x09", "Error parsing"),
        (b"\0\x12\0", "lacks price.cents"),
    ):
        with pytest.raises(Undecodable, match=reason):
            decoder.value("orders", prefix + content)


def test_proto2_string_that_is_not_utf8_is_refused(registry, decoder):
    fields = "optional string text = 1; repeated Note notes = 2; map<int32, string> texts = 3; optional bytes raw = 4;"
    prefix = registry.add(f'syntax = "proto2"; message Note {{ {fields} }}', "PROTOBUF") + b"\0"
    for start in (b"\x0a\x01", b"\x12\x03\x0a\x01", b"\x1a\x03\x12\x01"):
        assert '"a"' in decoder.value("orders", prefix + start + b"a" + b"\x22\x01\xff").json
        with pytest.raises(Undecodable, match="is not UTF-8"):
            decoder.value("orders", prefix + start + b"\xff")


def test_protobuf_as_a_descriptor(registry, decoder):
    registry.add(MONEY, "PROTOBUF", subject="money")
    field = {"name": "price", "number": 1, "type": "TYPE_MESSAGE", "type_name": ".common.Money", "label": 1}
    imports = ["money.proto", "google/protobuf/timestamp.proto"]
    file = FileDescriptorProto(name="a.proto", dependency=imports, message_type=[{"name": "A", "field": [field]}])
    text = base64.b64encode(file.SerializeToString()).decode()
    prefix = registry.add(text, "PROTOBUF", references={"money.proto": "money"})
    assert decoder.value("orders", prefix + b"\0\x0a\x02\x08\x05").value == {"price": {"cents": 5, "rates": {}}}


@pytest.mark.parametrize(
    ("answer", "temporary", "reason"),
    [
        ((503, b""), True, "not available"),
        ((429, b""), True, "not available"),
        ((401, b""), False, "requires authentication"),
        ((404, {"error_code": 404}), False, "like a schema registry"),
        ((200, b"<html>"), False, "like a schema registry"),
        ((200, {"schema": "{}", "references": [1]}), False, "like a schema registry"),
    ],
)
def test_failure_of_the_registry_does_not_blame_the_record(registry, decoder, answer, temporary, reason):
    data = registry.add(ORDER) + TEA
    registry.answer = answer
    with pytest.raises(RegistryFailed, match=reason) as caught:
        decoder.key("orders", data)
    assert caught.value.temporary is temporary
    registry.answer = None
    assert decoder.key("orders", data).value["id"] == 7


def test_failed_registry_gets_a_pause_and_known_schemas_still_work(registry, decoder, monkeypatch):
    monkeypatch.setattr("tautolog.client.schemas.registry.PAUSE_SECONDS", 1000)
    known, new = registry.add(ORDER) + TEA, registry.add(ORDER) + TEA
    decoder.value("orders", known)
    registry.answer = (500, b"")
    for _ in range(3):
        with pytest.raises(RegistryFailed):
            decoder.value("orders", new)
    assert (decoder.value("orders", known).value["id"], len(registry.asked)) == (7, 2)


def test_next_address_is_asked_and_no_message_has_the_password(registry, closed_url):
    registry.login, data = b"ann:s3cr@t", registry.add(ORDER) + TEA
    right = registry.url.replace("//", "//ann:s3cr%40t@")
    assert Decoder(Registry(f"{closed_url},{right}/")).value("orders", data).value["id"] == 7
    for url, reason in ((closed_url, "Connection refused"), (registry.url, "rejects these credentials")):
        with pytest.raises(RegistryFailed, match=reason) as caught:
            Decoder(Registry(url.replace("//", "//ann:s3cr@"))).value("orders", data)
        assert "s3cr" not in caught.value.message


@pytest.mark.parametrize(
    "url", ["a:8081", "ftp://a", "http://", "http://a:x", "http://u:1/s3cr@a", "http://a/?b", "http://a b"]
)
def test_wrong_address_is_refused(url):
    with pytest.raises(InvalidInput, match=r"is not http\[s\]://") as caught:
        Registry(url)
    assert "s3cr" not in caught.value.message


@pytest.fixture
def consume(broker, registry, request):
    """Write the values to a new topic, and return the function that reads it."""

    def prepare(*values, key=None):
        topic = request.node.name
        with RawClient(broker.address) as client:
            client.create(topic, configs={"retention.ms": "-1"})
            write(client, topic, [Record(number, 5, key, value, []) for number, value in enumerate(values)])
        command = ["consume", topic, "--bootstrap", broker.bootstrap, "--schema-registry", registry.url]
        return lambda *more: CliRunner().invoke(tautolog, [*command, *more])

    return prepare


def test_consume_prints_json_and_names_a_value_that_does_not_fit(registry, consume):
    registry.login, prefix = b"ann:secret", registry.add(ORDER)
    run = consume(prefix + TEA, prefix + b"\x0e", b"plain", None, key=registry.add('"string"') + b"\x02k")
    result = run("--json", "-X", "basic.auth.user.info=ann:secret")
    good, bad, plain, null = map(json.loads, result.stdout.splitlines())
    assert (good["key"], good["value"]) == ("k", {"id": 7, "item": "tea"})
    assert good["value_schema"] == {"id": int.from_bytes(prefix), "format": "AVRO", "name": "Order"}
    assert (bad["value"].encode(), "does not match" in bad["value_error"]) == (prefix + b"\x0e", True)
    assert (plain["value"], null["value"], "value_schema" in plain) == ("plain", None, False)
    assert (result.exit_code, ":0:1 could not be decoded" in result.stderr) == (64, True)
    registry.login = None
    result = run("-c1", "-f", "%k=%s")
    assert (result.exit_code, result.stdout) == (0, '"k"={"id": 7, "item": "tea"}')


def test_consume_commits_no_record_that_the_registry_kept_it_from(registry, consume):
    run = consume(b"plain", registry.add(ORDER) + TEA)
    registry.answer = (503, b"")
    result = run("--group", "decoding", "--partition", "0")
    assert (result.exit_code, result.stdout, "not available" in result.stderr) == (1, "plain\n", True)
    registry.answer = None
    assert run("--group", "decoding", "--partition", "0").stdout == '{"id": 7, "item": "tea"}\n'


def test_follow_waits_for_the_registry(registry, consume, monkeypatch):
    def recover(_warning):
        registry.answer = None

    run = consume(b"plain", registry.add(ORDER) + TEA, b"last")
    registry.answer = (401, b"")
    assert run("--follow").exit_code == 1
    registry.answer = (503, b"")
    monkeypatch.setattr("tautolog.cli.topics.consume.RETRY_SECONDS", 0)
    monkeypatch.setattr("tautolog.cli.printing.problem", recover)
    result = run("--follow", "-c3")
    assert (result.exit_code, result.stdout) == (0, 'plain\n{"id": 7, "item": "tea"}\nlast\n')


FORMATS = [{"format": "date"}, {"format": "date-time"}]
LETTERS = {"patternProperties": {r"^\p{L}+$": {"type": "integer"}}, "additionalProperties": False}


@pytest.mark.parametrize(
    ("field", "valid", "invalid"),
    [
        ({"multipleOf": 0.01}, 19.99, 19.995),
        ({"pattern": r"^\p{L}+$"}, "Zoë", "7"),
        ({"pattern": r"^[\w-.]+$"}, "a-b.c", "a b"),
        ({"pattern": r"^(?<year>\d{4})\z"}, "2026", "26"),
        ({"pattern": r"^\W$"}, "é", "e"),
        ({"pattern": r"^[a-z&&[^b]]\p{IsLatin}$", "type": "string"}, "aa", 7),
        ({"not": {"pattern": r"^\p{javaUpperCase}"}, "maxLength": 1}, "a", "aa"),
        ({"oneOf": [one | {"type": "string"} for one in FORMATS]}, "2026-01-01", 7),
        ({"oneOf": [{"type": "integer"}, {"minimum": 5}]}, 1, 7),
        ({"if": FORMATS[0], "then": {"maxLength": 10}, "else": {"minLength": 12}}, "no date at all", "elevenchars"),
        (LETTERS, {"é": 1}, {"7": 1}),
        (LETTERS, {"é": 1}, {"é": "1"}),
    ],
)
def test_json_that_is_valid_for_java_is_decoded(registry, decoder, field, valid, invalid):
    draft = {"$schema": "http://json-schema.org/draft-07/schema#"}
    prefix = registry.add(draft | {"properties": {"x": field, "next": {"$ref": "#"}}}, "JSON")
    value = {"x": valid, "next": {"x": valid}}
    assert decoder.value("orders", prefix + json.dumps(value).encode()).value == value
    with pytest.raises(Undecodable, match=r"at \$\.x"):
        decoder.value("orders", prefix + json.dumps({"x": invalid}).encode())


def test_time_that_python_lacks_changes_no_other_avro_value(registry, decoder):
    time = {"type": "long", "logicalType": "timestamp-millis"}
    price = {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}
    prefix = registry.add(record_of("Offer", until=time, since=time, price=price))
    found = decoder.value("orders", prefix + b"\xfe" + b"\xff" * 8 + b"\1" + b"\0" + b"\x04\x07\xc6").value
    assert (found["until"], found["since"].year, found["price"]) == (2**63 - 1, 1970, Decimal("19.90"))


def test_protobuf_value_without_a_json_form_changes_no_other(registry, decoder):
    def field(number, content):
        return bytes([number << 3 | 2, len(content)]) + content

    imports = 'import "google/protobuf/any.proto"; import "google/protobuf/timestamp.proto";'
    fields = "repeated google.protobuf.Any parts = 1; map<int32, google.protobuf.Timestamp> at = 2; int64 id = 3;"
    prefix = registry.add(f'syntax = "proto3"; {imports} message Event {{ {fields} }}', "PROTOBUF")
    known = field(1, field(1, b"t/google.protobuf.StringValue") + field(2, field(1, b"a")))
    unknown = field(1, field(1, b"t/shop.Order") + field(2, b"\x08\x07"))
    times = field(2, b"\x08\x01" + field(2, b"\x08\x01")) + field(
        2, b"\x08\x02" + field(2, b"\x08" + b"\x80" * 6 + b"\1")
    )
    assert decoder.value("orders", prefix + b"\0" + known + unknown + times + b"\x18\x07").value == {
        "parts": [
            {"@type": "t/google.protobuf.StringValue", "value": "a"},
            {"@type": "t/shop.Order", "@bytes": "CAc="},
        ],
        "at": {"1": "1970-01-01T00:00:01Z", "2": {"seconds": str(2**42), "nanos": 0}},
        "id": "7",
    }
