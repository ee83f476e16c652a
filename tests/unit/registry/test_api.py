"""The REST interface of the schema registry, without a socket."""

import base64
import json
import shutil
from io import BytesIO
from pathlib import Path

import pytest
from google.protobuf import struct_pb2

from support.servers.schema_registry import ORDER
from tautolog.client.schemas import protobuf
from tautolog.client.schemas.registry import Schema
from tautolog.registry.api import MOST_BYTES, body_size
from tautolog.registry.files import SchemaFiles
from tautolog.testing.schema_registry.registry import SchemaRegistry

MONEY = {"type": "fixed", "name": "shop.Money", "size": 8}
PRICE = {"type": "record", "name": "shop.Price", "fields": [{"name": "sum", "type": "Money"}]}
VERSIONS = "/subjects/orders/versions"


@pytest.fixture
def registry():
    made = SchemaRegistry(None)
    made.register("orders", ORDER)
    return made


def ask(registry, request, schema=None, **fields):
    if schema is not None:
        fields["schema"] = schema if isinstance(schema, str) else json.dumps(schema)
    response = registry._respond(*request.split(), json.dumps(fields).encode())
    document = json.loads(response.body)
    assert response.status[:3] == (str(document["error_code"])[:3] if b"error_code" in response.body else "200")
    return document


def test_ids_do_not_depend_on_the_order_or_the_subject():
    schemas = [(ORDER, "AVRO"), ({"type": "string"}, "AVRO"), ({"type": "string"}, "JSON")]
    first, second = SchemaRegistry(None), SchemaRegistry(None)
    ids = [first.register("a", *one) for one in schemas]
    assert [second.register("b", *one) for one in reversed(schemas)] == ids[::-1]
    assert len(set(ids)) == 3
    assert ids[0] == 1_094_983_251  # users may have it in a file of records, so a later release must give the same


def test_each_route_finds_what_was_registered(registry):
    made = ask(registry, "POST /subjects/a%2Fversions/versions?normalize=False", ORDER, id=-1, references=[])
    schema = {"guid": made["guid"], "schema": json.dumps(ORDER)}
    version = {"subject": "a/versions", "version": 1, "id": made["id"], **schema}
    for request, expected in {
        "POST /subjects/a%2Fversions/versions": made,
        "POST /subjects/a%2Fversions?deleted=true": version,
        "GET /subjects/a%2Fversions/versions/latest": version,
        "GET /subjects/a%2Fversions/versions/1/schema": ORDER,
        "GET /subjects/a%2Fversions/versions": [1],
        "GET /subjects?offset=1&limit=-1": ["orders"],
        "GET /schemas?subjectPrefix=a&latestOnly=true": [version],
        "GET /mode": {"mode": "READWRITE"},
        f"GET /schemas/ids/{made['id']}?fetchMaxId=false&subject=": schema,
        f"GET /schemas/guids/{made['guid']}": schema,
        f"GET /schemas/ids/{made['id']}/schema": ORDER,
        f"GET /schemas/ids/{made['id']}/subjects": ["a/versions", "orders"],
        f"GET /schemas/ids/{made['id']}/versions?limit=1": [{"subject": "orders", "version": 1}],
        "GET /config/orders?defaultToGlobal=true": {"compatibilityLevel": "BACKWARD"},
    }.items():
        assert ask(registry, request, ORDER) == expected, request


def test_default_level_is_enforced(registry):
    assert ask(registry, "GET /config") == {"compatibilityLevel": "BACKWARD"}
    required = {"name": "currency", "type": "string"}
    optional = required | {"default": "EUR"}
    responses = [ask(registry, f"POST {VERSIONS}", ORDER | {"fields": [field]}) for field in (required, optional)]
    assert [response.get("error_code") for response in responses] == [409, None]


def test_what_a_real_registry_ignores_is_ignored(registry):
    assert ask(registry, f"GET {VERSIONS}/1?name=Order")["version"] == 1
    empty = {"metadata": {"tags": None, "properties": {}}, "ruleSet": {"domainRules": []}}
    assert ask(registry, f"POST {VERSIONS}", ORDER, subject="orders", **empty)["version"] == 1


def test_deletion_is_soft_first_and_spares_what_has_a_reference(registry):
    money = registry.register("money", MONEY)
    price = registry.register("price", PRICE, references={"shop.Money": "money"})
    assert ask(registry, "GET /subjects/money/versions/1/referencedby") == [price]
    assert ask(registry, "DELETE /subjects/money")["error_code"] == 42206
    assert ask(registry, "DELETE /subjects/price/versions/latest") == 1
    assert ask(registry, "DELETE /subjects/price/versions/1")["error_code"] == 40406
    assert ask(registry, "DELETE /subjects/money") == [1]
    assert ask(registry, "GET /subjects") == ["orders"]
    assert ask(registry, "GET /subjects/money/versions/1")["error_code"] == 40401
    assert ask(registry, "GET /subjects/money/versions/1?deleted=true")["id"] == money
    assert "schema" in ask(registry, f"GET /schemas/ids/{price}")  # old records stay readable
    assert ask(registry, "POST /subjects/money/versions", MONEY)["version"] == 2
    assert ask(registry, "DELETE /subjects/price?permanent=true") == [1]
    assert ask(registry, f"GET /schemas/ids/{price}")["error_code"] == 40403


def test_level_of_the_test_holds_until_a_client_chooses_another():
    registry = SchemaRegistry("BACKWARD")
    registry.register("orders", ORDER)
    assert "is incompatible" in ask(registry, f"POST {VERSIONS}", '"long"')["message"]
    ask(registry, "PUT /config", compatibility="NONE")
    ask(registry, "PUT /config/orders", compatibility="FULL")
    assert "level FULL" in ask(registry, f"POST {VERSIONS}", '"long"')["message"]
    ask(registry, "PUT /config/orders", compatibility="none")
    assert [ask(registry, f"POST {VERSIONS}", one)["version"] for one in ('"long"', ORDER)] == [2, 1]
    assert ask(registry, f"GET {VERSIONS}/latest")["schema"] == '"long"'


@pytest.mark.parametrize(
    ("request_", "fields", "code"),
    [
        ("GET /subjects/other/versions/1", {}, 40401),
        (f"GET {VERSIONS}/2", {}, 40402),
        ("GET /schemas/ids/1", {}, 40403),
        ("POST /subjects/orders", {"schema": '"long"'}, 40403),
        ("GET /config/orders", {}, 40408),
        *[
            ("POST /subjects/new/versions", {"schema": text}, 42201)
            for text in (None, "{", "7", "[" * 5000, PRICE, {"type": "record"}, {**ORDER, "fields": [1]})
        ],
        ("POST /subjects/new/versions", {"schema": "7", "schemaType": "JSON"}, 42201),
        ("POST /subjects/new/versions", {"schema": "AAAA", "schemaType": "PROTOBUF"}, 42201),
        ("POST /subjects/new/versions", {"schema": "{}", "schemaType": "XML"}, 42201),
        (f"POST {VERSIONS}", {"schema": ORDER, "references": [{"name": "a"}]}, 42201),
        (f"POST {VERSIONS}", {"schema": ORDER, "references": [{"name": "a", "subject": "b", "version": 1}]}, 42201),
        (f"GET {VERSIONS}/0", {}, 42202),
        ("PUT /config", {"compatibility": "SOME"}, 42203),
        ("PUT /config", {"compatibility": "NONE", "alias": "a"}, 42205),
        (f"POST {VERSIONS}", {"schema": ORDER, "ruleSet": {"domainRules": [{}]}}, 42205),
        (f"POST {VERSIONS}", {"schema": ORDER, "id": 7}, 42205),
        ("POST /subjects/:.test:orders/versions", {"schema": ORDER}, 42205),
        (f"POST /compatibility{VERSIONS}/2", {"schema": ORDER}, 40402),
        (f"POST {VERSIONS}", {"schema": ORDER, "metadata": {"tags": {"a": "PII"}}}, 42201),
        (f"GET {VERSIONS}/1?format=resolved", {}, 42205),
        ("GET /subjects?deletedOnly=true", {}, 42205),
        ("DELETE /subjects/orders?permanent=true", {}, 40405),
        ("PUT /mode", {"mode": "IMPORT"}, 42205),
        ("POST /subjects/%00/versions", {"schema": ORDER}, 42208),
        ("GET /subjects?limit=some", {}, 400),
    ],
)
def test_refusal_has_its_code_and_changes_nothing(registry, request_, fields, code):
    before = ask(registry, "GET /schemas"), ask(registry, "GET /config")
    assert ask(registry, request_, **fields)["error_code"] == code
    assert (ask(registry, "GET /schemas"), ask(registry, "GET /config")) == before


def test_body_of_unknown_or_huge_size_is_refused(registry):
    headers = [("7", None), (None, None), (None, "chunked"), ("-1", None), (str(MOST_BYTES + 1), None)]
    assert [body_size(*one) for one in headers] == [7, 0, None, None, None]
    assert b"without Content-Length" in registry._respond("POST", VERSIONS, None).body


def test_protobuf_text_without_protoc_names_the_extra(registry, monkeypatch):
    monkeypatch.setattr("tautolog.client.schemas.protobuf.find_spec", lambda _: None)
    with pytest.raises(ValueError, match=r"needs grpc_tools: run .* pip install .*grpcio-tools"):
        registry.register("a", "message A {}", "PROTOBUF")


def test_avro_in_another_spelling_is_the_same_but_not_with_another_default(registry):
    def record(money, **more):
        fields = [{"name": "a", "type": money}, {"name": "b", "type": "Money"}, {"name": "c", "type": "long", **more}]
        return {"type": "record", "name": "Price", "namespace": "shop", "fields": fields}

    own = registry.register("price", record(MONEY))
    assert registry.register("price", record({**MONEY, "name": "Money"}, type={"type": "long"})) == own
    assert registry.register("price", record(MONEY, default=0)) != own


@pytest.mark.slow
def test_protobuf_text_is_the_same_as_its_generated_code(registry):
    from importlib.resources import files

    text = (files("grpc_tools") / "_proto/google/protobuf/struct.proto").read_text(encoding="utf-8")
    generated = base64.b64encode(struct_pb2.DESCRIPTOR.serialized_pb).decode()
    own = registry.register("struct", text, "PROTOBUF")
    assert ask(registry, "POST /subjects/struct", generated, schemaType="PROTOBUF")["id"] == own
    with pytest.raises(ValueError, match='"Missing" is not defined'):
        registry.register("struct", 'syntax = "proto3"; message A { Missing b = 1; }', "PROTOBUF")


def test_file_of_another_registry_keeps_ids_and_versions(registry, tmp_path):
    reference = {"name": "shop.Money", "subject": "money", "version": 3}
    saved = [
        {"subject": "a", "version": 2, "id": 8, "guid": "b", "schema": json.dumps(PRICE), "references": [reference]},
        {"subject": "money", "version": 3, "id": 7, "guid": "a", "schema": json.dumps(MONEY)},
    ]
    path = tmp_path / "schemas.json"
    path.write_text(json.dumps(saved))
    registry.load(path)
    assert ask(registry, "GET /schemas?limit=2") == saved
    assert registry.register("b", PRICE, references={"shop.Money": "money"}) == 8
    for content, text in (
        ([saved[1] | {"schema": '"long"'}], "version 3 of money: Another schema has the id 7"),
        ([saved[1] | {"schema": '"long"', "id": 9}], "Another schema is version 3 of money"),
        ([saved[1] | {"references": [reference]}], "form a cycle"),
        ([saved[1] | {"ruleSet": {"domainRules": [{}]}}], "does not support the field ruleSet"),
        ({"error_code": 401}, "expected a list of schemas"),
    ):
        path.write_text(json.dumps(content))
        with pytest.raises(ValueError, match=text):
            registry.load(path)


def row(**fields):
    """A tuple has the type and the default of a field."""
    typed = {name: kind if isinstance(kind, tuple) else (kind,) for name, kind in fields.items()}
    listed = [dict(zip(("name", "type", "default"), (name, *rest), strict=False)) for name, rest in typed.items()]
    return {"type": "record", "name": "shop.Row", "fields": listed}


def enum(*symbols, **more):
    return {"type": "enum", "name": "State", "symbols": symbols, **more}


@pytest.mark.parametrize(
    ("history", "new", "accepting"),
    [
        ([row(a="int")], row(a="long"), "B BT"),
        ([row(a="int")], row(a="string"), ""),
        ([row()], row(a="int"), "F FT"),
        ([row()], row(next=(["null", "Row"], None)), "B BT F FT"),
        ([row(), row(a=("int", 0))], row(a="int"), "B F FT"),
        ([row(a="int"), row(a=("int", 0))], row(), "B BT F"),
        ([enum("A")], enum("A", "B"), "B BT"),
        ([enum("A", default="A")], enum("A", "B"), "B BT F FT"),
        ([row()], row() | {"name": "shop.Line", "aliases": ["Row"]}, "B BT"),
        ([row() | {"type": "error"}], row(a="int") | {"type": "error"}, "F FT"),
        ([row(a="int")], row(a={"type": "long", "logicalType": "local-timestamp-millis"}), "B BT"),
        ([row(a=enum("A", namespace=""))], row(a=enum("A", namespace=""), b={"type": "State"}), "F FT"),
        ([row()], row(größe="int") | {"name": "my-server.Row"}, "F FT"),
    ],
)
def test_each_level_is_enforced_and_the_check_predicts_it(history, new, accepting):
    needs = {"NONE": "", "BACKWARD": "B", "FORWARD": "F", "FULL": "B F"}
    needs |= {"BACKWARD_TRANSITIVE": "BT", "FORWARD_TRANSITIVE": "FT", "FULL_TRANSITIVE": "BT FT"}
    for level, needed in needs.items():
        registry, expected = SchemaRegistry(None), {*needed.split()} <= {*accepting.split()}
        for schema in history:
            registry.register("orders", schema)
        ask(registry, "PUT /config", compatibility=level)
        check = ask(registry, f"POST /compatibility{VERSIONS}?verbose=true", new)
        assert (check["is_compatible"], not check["messages"]) == (expected, expected), level
        assert ask(registry, f"POST {VERSIONS}", new).get("error_code") == (None if expected else 409), level


def test_check_follows_references_and_skips_deleted_versions():
    registry = SchemaRegistry("FULL_TRANSITIVE")
    registry.register("money", MONEY)
    registry.register("orders", PRICE, references={"shop.Money": "money"})
    registry.register("money", MONEY | {"size": 4})
    references = [{"name": "shop.Money", "subject": "money", "version": 2}]
    assert "FIXED_SIZE_MISMATCH" in ask(registry, f"POST {VERSIONS}", PRICE, references=references)["message"]
    assert ask(registry, f"POST /compatibility{VERSIONS}/1", row(sum=MONEY) | {"name": "Price"}) == {
        "is_compatible": True
    }
    ask(registry, f"DELETE {VERSIONS}/1")
    assert ask(registry, f"POST {VERSIONS}", PRICE, references=references)["version"] == 2


@pytest.mark.parametrize("config", ["/config", "/config/orders"])
def test_json_schema_has_the_level_none_and_is_refused_as_unchecked_at_another(config):
    def register(kind):
        return ask(registry, f"POST {VERSIONS}", {"type": kind}, schemaType="JSON")

    registry = SchemaRegistry(None)
    assert [register(kind)["version"] for kind in ("string", "integer")] == [1, 2]
    assert ask(registry, "GET /config/orders?defaultToGlobal=true") == {"compatibilityLevel": "NONE"}
    check = f"POST /compatibility{VERSIONS}/latest"
    assert ask(registry, check, {"type": "integer"}, schemaType="JSON")["is_compatible"]
    assert ask(registry, check, {"type": "null"}, schemaType="JSON")["error_code"] == 400
    ask(registry, f"PUT {config}", compatibility="BACKWARD")
    refusal = register("null")
    assert refusal["error_code"] == 42205
    assert 'send {"compatibility": "NONE"} with PUT /config/orders' in refusal["message"]
    assert register("string")["version"] == 1
    ask(registry, "PUT /config/orders", compatibility="NONE")
    assert register("null")["version"] == 3


@pytest.mark.parametrize(
    "schema",
    [
        ["int", "int"],
        ["null", ["int"]],
        enum("A", "A"),
        enum("A B"),
        enum("A", default="B"),
        enum("A") | {"symbols": "AB"},
        row(a=enum("A"), b=enum("B")),
        row() | {"name": "a-b"},
        row() | {"fields": {}},
        row() | {"fields": row(a="int")["fields"] * 2},
        MONEY | {"size": -1},
        MONEY | {"size": "8"},
    ],
)
def test_invalid_avro_is_refused(registry, schema):
    assert ask(registry, f"POST {VERSIONS}", schema)["error_code"] == 42201


def test_metadata_is_returned_and_finds_its_version(registry):
    ask(registry, "PUT /config", compatibility="NONE")
    first, second = ({"properties": {"owner": owner}, "tags": {"Row.a": ["PII"]}} for owner in "ab")
    ids = [ask(registry, f"POST {VERSIONS}", row(), metadata=metadata)["id"] for metadata in (first, second)]
    assert [ask(registry, f"GET /schemas/ids/{number}")["metadata"] for number in ids] == [first, second]
    assert ask(registry, "GET /subjects/orders/metadata?key=owner&value=a")["id"] == ids[0]
    assert ask(registry, "GET /subjects/orders/metadata?key=owner&value=c")["error_code"] == 40403
    assert ask(registry, "POST /subjects/orders", row())["id"] == ids[1]


def test_requests_of_scripts(registry):
    assert registry._respond("HEAD", "/subjects", b"")[::2] == ("200 OK", b"")
    assert ask(registry, "PUT /mode", mode="READWRITE") == {"mode": "READWRITE"}
    ask(registry, "PUT /config", compatibility="NONE")
    schema = row() | {"doc": "http://a /* b */"}
    number = ask(registry, f"POST {VERSIONS}", f"/* a */ {json.dumps(schema)} // b")["id"]
    assert ask(registry, f"GET /schemas/ids/{number}/schema") == schema
    ask(registry, "PUT /config", compatibility="FULL", normalize=True)
    assert ask(registry, "DELETE /config") == {"compatibilityLevel": "FULL", "normalize": True}
    assert ask(registry, f"POST {VERSIONS}", row(a=("int", 0)))["version"] == 3
    assert ask(registry, "DELETE /subjects/orders?permanent=0") == [1, 2, 3]


def test_file_of_release_0_6_opens_and_its_levels_are_enforced(tmp_path):
    def start():
        started, files = SchemaRegistry(None), SchemaFiles([tmp_path])
        files.load(started._store)
        return started, files

    (tmp_path / "schema-registry").mkdir()
    old = Path(shutil.copy(Path(__file__).with_name("schemas-0.6.json"), tmp_path / "schema-registry" / "schemas.json"))
    registry, files = start()
    for stored in json.loads(old.read_bytes())["versions"]:
        again = ask(registry, f"POST /subjects/{stored['subject']}/versions", stored["content"]["source"])
        assert again == {"id": stored["id"], "guid": stored["guid"], "version": 1}
    ask(registry, "POST /subjects/new/versions", '"int"', metadata={"sensitive": ["a"]})
    for subject in ("new", "invalid"):
        ask(registry, f"PUT /config/{subject}", compatibility="FULL")
    files.save(registry._store)

    registry, _ = start()
    assert ask(registry, "GET /config/orders") == {"compatibilityLevel": "FULL"}
    assert ask(registry, "GET /subjects/new/versions/1")["metadata"] == {"sensitive": ["a"]}
    responses = [ask(registry, f"POST /subjects/{name}/versions", '"string"') for name in ("orders", "invalid", "new")]
    assert [response.get("error_code") for response in responses] == [409, 42205, 409]


@pytest.mark.slow
def test_protobuf_of_kafka_connect_needs_no_import_for_its_options(registry):
    text = """syntax = "proto3"; package io.confluent.shop;
        import "confluent/type/decimal.proto";
        message Row {
          option (confluent.message_meta) = { doc: "a row" };
          int32 floor = 1 [(confluent.field_meta) = { params: [ { key: "connect.type", value: "int16" } ] }];
          confluent.type.Decimal price = 2;
        }"""
    number = registry.register("rows", text, "PROTOBUF")
    assert ask(registry, f"GET /schemas/ids/{number}")["schema"] == text
    assert protobuf.reader(Schema("PROTOBUF", text, {}))(BytesIO(b"\0"), BytesIO(b"\x08\x07"))[0] == {"floor": 7}


def register_price(registry, price=PRICE):
    number = ask(registry, "POST /subjects/money/versions", MONEY)["version"]
    references = [{"name": "shop.Money", "subject": "money", "version": number}]
    return ask(registry, "POST /subjects/price/versions", price, references=references)


@pytest.mark.parametrize("permanent", [False, True])
def test_references_resolve_after_a_teardown_has_deleted_their_subjects(permanent):
    registry = SchemaRegistry("FULL")
    schema_id = register_price(registry)["id"]
    ask(registry, "DELETE /subjects/price")
    ask(registry, "DELETE /subjects/money")
    if permanent:  # another schema then gets the old number
        ask(registry, "DELETE /subjects/money?permanent=true")
        ask(registry, "POST /subjects/money/versions", MONEY | {"doc": "another"})
    assert register_price(registry)["id"] == schema_id
    (reference,) = ask(registry, f"GET /schemas/ids/{schema_id}")["references"]
    assert json.loads(ask(registry, f"GET /subjects/money/versions/{reference['version']}")["schema"]) == MONEY
    assert ask(registry, "DELETE /subjects/money")["error_code"] == 42206
    assert register_price(registry, PRICE | {"doc": "new"})["version"] == 3


def test_stale_reference_of_an_older_release_blocks_no_version_and_is_repaired():
    registry = SchemaRegistry(None)
    schema_id = register_price(registry)["id"]
    versions = registry._store.versions
    versions.put(("money", 1), versions["money", 1]._replace(deleted=True))
    ask(registry, "PUT /config", compatibility="FULL")
    assert register_price(registry, PRICE | {"doc": "new"})["version"] == 2
    assert register_price(registry)["version"] == 1
    assert ask(registry, f"GET /schemas/ids/{schema_id}")["references"][0]["version"] == 2


def test_client_that_deletes_the_config_returns_to_the_level_of_the_test():
    registry = SchemaRegistry("FULL")
    ask(registry, f"POST {VERSIONS}", '"int"')
    ask(registry, "PUT /config", compatibility="NONE")
    ask(registry, "DELETE /config")
    assert ask(registry, f"POST {VERSIONS}", '"long"')["error_code"] == 409


@pytest.mark.parametrize("text", ["false%20", "%22false%22", "n", "flase", "$PERMANENT"])
def test_flag_that_does_not_say_true_deletes_nothing_permanently(registry, text):
    ask(registry, "DELETE /subjects/orders")
    assert "error_code" in ask(registry, f"DELETE /subjects/orders?permanent={text}")
    assert ask(registry, "GET /subjects?deleted=True") == ["orders"]


@pytest.mark.parametrize(
    "schema",
    [
        [MONEY, "shop.Money"],
        MONEY | {"aliases": "Cash"},
        PRICE | {"fields": [{"name": "sum", "type": "int", "aliases": "total"}]},
    ],
)
def test_repeated_branch_and_aliases_without_a_list_are_invalid(registry, schema):
    assert ask(registry, f"POST {VERSIONS}", schema)["error_code"] == 42201


@pytest.mark.slow
def test_descriptor_of_a_connector_needs_no_import_for_its_options(registry):
    text = """syntax = "proto3"; package io.confluent.shop;
    message Value { int32 size = 1 [(confluent.field_meta) = {params: [{key: "connect.type", value: "int16"}]}]; }"""
    file = protobuf.descriptor(Schema("PROTOBUF", text, {}))
    file.ClearField("dependency")
    encoded = base64.b64encode(file.SerializeToString()).decode()
    schema_id = ask(registry, "POST /subjects/rows/versions", encoded, schemaType="PROTOBUF")["id"]
    served = ask(registry, f"GET /schemas/ids/{schema_id}")["schema"]
    assert protobuf.reader(Schema("PROTOBUF", served, {}))(BytesIO(b"\0"), BytesIO(b"\x08\x07")).value == {"size": 7}
