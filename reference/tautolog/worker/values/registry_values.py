"""Makes pydantic use what the bytes of Avro and Protobuf say beyond their fields (`client/schemas/values.py`).

| the writer has chosen | the type has | the result |
|---|---|---|
| the record `shop.OrderCancelled` | `OrderPaid` or `OrderCancelled` | an `OrderCancelled`, also if both fit |
| that record, from a union with `OrderPaid` | only `OrderPaid` | a refusal |
| a `bytes` field of Protobuf | `bytes` | the bytes; `str` and `Base64Bytes` get Base64 |

A class need not have the name of its record. Names only exclude the classes that stand for another record.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from functools import partial
from typing import Any, cast

from pydantic_core import core_schema

from tautolog.client.schemas.values import Base64Text, NamedRecord, short_name
from tautolog.worker.values.core_schemas import (
    OBJECTS,
    Schema,
    choices_of,
    class_of,
    declared_fields,
    definitions,
    layers,
    rewritten,
)


def for_registry_values(root: Schema) -> Schema:
    """Return the schema of a type for the values of a schema registry."""
    named = definitions(root)

    def change(schema: Schema) -> Schema:
        if (cls := class_of(schema)) is not None:
            return _after(partial(_refuse_alternative, _record_name(cls)), schema)
        if schema["type"] == "union":
            return _choosing_by_name(schema, named)
        if schema["type"] == "bytes":
            return _after(_from_base64, schema)
        if schema["type"].startswith("function-") and _converts_base64(schema.get("schema")):
            return {**schema, "schema": schema["schema"]["schema"]}  # the function may decode Base64 itself
        return schema

    return cast("Schema", rewritten(root, change))


def _after(function: Callable[[Any], Any], schema: Schema) -> Schema:
    """The schema gets the result of the function. References to it must reach the function, too."""
    inner: Any = {key: part for key, part in schema.items() if key != "ref"}
    return core_schema.no_info_before_validator_function(function, inner, ref=schema.get("ref"))


def _record_name(cls: type) -> str:
    """The name of a generic model has its arguments, as in `Order[int]`."""
    return cls.__name__.partition("[")[0]


def _without_version(name: str) -> str:
    """`OrderV2` can stand for a later version of the record `Order`."""
    return re.sub(r"V\d+$", "", name)


def _refuse_alternative(class_name: str, value: Any) -> Any:
    if type(value) is NamedRecord and class_name in value.type.alternatives:
        raise ValueError(f"it was written as {value.type.name}")
    return value


def _refuse_rival(rivals: frozenset[str], value: Any) -> Any:
    if type(value) is NamedRecord and short_name(value.type.name) in rivals:
        raise ValueError(f"it was written as {value.type.name}")
    return value


def _choosing_by_name(union: Schema, named: dict[str, Schema]) -> Schema:
    """Let each class refuse the records for which the union has another class."""
    members = choices_of(union, named)
    names = frozenset(_record_name(cls) for _, cls in members if cls is not None)
    choices: list[Any] = []
    for schema, cls in members:
        if cls is None or _has_tag(schema, named):  # one record can stand for several classes, and a tag tells which
            choices.append(schema)
        else:
            name = _record_name(cls)
            rivals = names - {name, _without_version(name)}
            choices.append((_after(partial(_refuse_rival, rivals), schema), name))
    return {**union, "choices": choices}


def _has_tag(schema: Schema, named: dict[str, Schema]) -> bool:
    """Whether a class has a field such as `kind: Literal["paid"]`."""
    objects = (layer for layer in layers(schema, named) if layer["type"] in OBJECTS)
    fields = (field for layer in objects for field in declared_fields(layer).values())
    return any(len(layer.get("expected", ())) == 1 for field in fields for layer in layers(field["schema"], named))


def _from_base64(value: Any) -> Any:
    return base64.b64decode(value) if type(value) is Base64Text else value


def _converts_base64(schema: Schema | None) -> bool:
    return schema is not None and schema["type"] == "function-before" and schema["function"]["function"] is _from_base64
