"""Adds the rules of Avro for Java that the compatibility check of the package for Python lacks."""

from __future__ import annotations

from collections.abc import Iterator
from functools import reduce
from typing import Any, Final

from avro.compatibility import (
    ReaderWriterCompatibilityChecker,
    SchemaCompatibilityResult,
    SchemaIncompatibilityType,
    incompatible,
    merge,
)
from avro.schema import RecordSchema, Schema

_BITS: Final = {"int": 31, "long": 63}
_NUMBER: Final = (int, float, str)  # JSON needs a string for NaN
_JSON_TYPES: Final[dict[str, tuple[type, ...]]] = {
    "null": (type(None),),
    "boolean": (bool,),
    "float": _NUMBER,
    "double": _NUMBER,
}


class Checker(ReaderWriterCompatibilityChecker):
    """Checks one pair of schemas."""

    def calculate_compatibility(self, reader: Schema, writer: Schema, location: list[str]) -> SchemaCompatibilityResult:
        """List each kind of problem once. The package lists it for each path to it, and these can double with each level."""
        result = super().calculate_compatibility(reader, writer, location)
        if isinstance(reader, RecordSchema) and isinstance(writer, RecordSchema):
            result = reduce(merge, _field_problems(reader, writer, location), result)
        kinds = list(dict.fromkeys(result.incompatibilities))
        return SchemaCompatibilityResult(result.compatibility, kinds, result.messages, result.locations)


def _field_problems(
    reader: RecordSchema, writer: RecordSchema, location: list[str]
) -> Iterator[SchemaCompatibilityResult]:
    written = writer.fields_dict
    for index, field in enumerate(reader.fields):
        place = [*location, "fields", str(index)]
        sources = sorted(written.keys() & {field.name, *(field.props.get("aliases") or ())})
        if len(sources) > 1:
            text = f"{field.name} matches several fields: {', '.join(sources)}"
            yield incompatible(SchemaIncompatibilityType.name_mismatch, text, place)
        elif not sources and field.has_default and not _fits(field.default, field.type):
            text = f"the default of {field.name} does not fit its type"
            yield incompatible(SchemaIncompatibilityType.reader_field_missing_default_value, text, place)


def _fits(value: Any, schema: Any) -> bool:
    """Whether this is a valid default. The package validates only decoded values, and a default is JSON."""
    match schema.type:
        case "union":
            return any(_fits(value, branch) for branch in schema.schemas)
        case "array":
            return isinstance(value, list) and all(_fits(item, schema.items) for item in value)
        case "map":
            return isinstance(value, dict) and all(_fits(item, schema.values) for item in value.values())
        case "record":
            return isinstance(value, dict) and all(
                _fits(value[field.name], field.type) if field.name in value else field.has_default
                for field in schema.fields
            )
        case "int" | "long":
            return type(value) is int and value >> _BITS[schema.type] in {0, -1}
        case other:
            return type(value) in _JSON_TYPES.get(other, (str,))
