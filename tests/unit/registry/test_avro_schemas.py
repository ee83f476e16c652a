"""Where Avro for Python differs from Avro for Java, the registry follows Java."""

import json
import tracemalloc

import pytest

from tautolog.client.schemas.registry import Schema
from tautolog.registry.avro_schemas import read_problem, validate
from tautolog.registry.errors import Refused
from tautolog.registry.formats import read


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": key, **field} for key, field in fields.items()]}


def validated(schema):
    text, canonical = read(Schema("AVRO", json.dumps(schema), {}))
    validate(text, canonical)
    return [canonical]


TEXT = {"type": "string"}
PLACE = record("Place", city=TEXT, note=TEXT | {"default": ""})


@pytest.mark.parametrize(
    ("kind", "valid", "invalid"),
    [
        ("string", "", None),
        ("bytes", "ÿ", 0),
        ("int", 1, 2**31),
        ("long", 2**31, True),
        ("double", "NaN", None),
        (["string", "null"], None, 0),
        ({"type": "array", "items": "float"}, [1], [None]),
        ({"type": "map", "values": "boolean"}, {"a": False}, []),
        (PLACE, {"city": ""}, {}),
    ],
)
def test_new_field_needs_a_default_of_its_own_type(kind, valid, invalid):
    old = validated(record("Order"))
    good, bad = (validated(record("Order", new={"type": kind, "default": value})) for value in (valid, invalid))
    assert read_problem(good, old) is None
    assert "READER_FIELD_MISSING_DEFAULT_VALUE" in read_problem(bad, old)
    assert read_problem(bad, good) is None  # the reader does not need the default


def test_field_cannot_read_two_fields():
    reader = validated(record("Order", note=TEXT | {"aliases": ["text"]}))
    assert "note, text" in read_problem(reader, validated(record("Order", note=TEXT, text=TEXT)))
    assert read_problem(reader, validated(record("Order", text=TEXT))) is None


def test_definition_may_be_repeated_but_not_changed():
    validated(record("Trip", start={"type": PLACE}, end={"type": PLACE}))
    with pytest.raises(Refused, match="already in use"):
        validated(record("Trip", start={"type": PLACE}, end={"type": record("Place")}))


def test_incompatibility_is_not_collected_once_for_each_path_to_it():
    def nested(innermost):
        schema = record("T0", value={"type": innermost})
        for level in range(1, 21):
            schema = record(f"T{level}", left={"type": schema}, right={"type": schema["name"]})
        return validated(schema)

    reader, writer = nested("int"), nested("string")
    tracemalloc.start()
    try:
        assert read_problem(reader, writer).startswith("TYPE_MISMATCH")
        assert tracemalloc.get_traced_memory()[1] < 4_000_000
    finally:
        tracemalloc.stop()
