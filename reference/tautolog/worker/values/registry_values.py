"""Makes pydantic use what the bytes of Avro and Protobuf say beyond their fields (`client/schemas/values.py`).

| the writer has chosen | the type has | the result |
|---|---|---|
| the record `shop.OrderCancelled` | `OrderPaid` or `OrderCancelled` | an `OrderCancelled`, also if both fit |
| that record, from a union with `OrderPaid` | only `OrderPaid` | a refusal |
| a `bytes` field of Protobuf | `bytes` | the bytes; `str` and `Base64Bytes` get Base64 |
| that field | `bytes` with a validator | the bytes, unless the validator converts Base64 itself |
| a time of Avro that stays a number | `datetime` or `date` | a refusal, because pydantic would guess its unit |

A class need not have the name of its record. Names only exclude the classes that stand for another record.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, cast

from pydantic import SecretBytes
from pydantic_core import ValidationError, core_schema

from tautolog.client.schemas.values import Base64Text, NamedRecord, TimeNumber, short_name
from tautolog.worker.values.core_schemas import (
    OBJECTS,
    Schema,
    all_schemas,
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
        if schema["type"] in {"datetime", "date"}:
            return _after(_refuse_time_number, schema)
        if schema["type"].startswith("function-") and _is_about_bytes(schema):
            return core_schema.no_info_wrap_validator_function(
                _decoded_once, _without_ref(schema), ref=schema.get("ref")
            )
        return schema

    return cast("Schema", rewritten(root, change))


def _after(function: Callable[[Any], Any], schema: Schema) -> Schema:
    """The schema gets the result of the function. References to it must reach the function, too."""
    return core_schema.no_info_before_validator_function(function, _without_ref(schema), ref=schema.get("ref"))


def _without_ref(schema: Schema) -> Any:
    return {key: part for key, part in schema.items() if key != "ref"}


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


def _refuse_time_number(value: Any) -> Any:
    if type(value) is TimeNumber and value != 0:  # zero is the epoch in each unit
        raise ValueError("it is a time in nanoseconds or outside the years 1 to 9999, so read it as an int")
    return value


def _is_about_bytes(schema: Schema) -> bool:
    """Whether it is for bytes or for a collection of them, and not for a class."""
    kinds = {part["type"] for part, _ in all_schemas(schema, {})}
    return "bytes" in kinds and kinds.isdisjoint({*OBJECTS, "definition-ref"})


def _decoded_once(value: Any, validate: Callable[[Any], Any]) -> Any:
    """A validator may expect Base64, so it gets that first. If it keeps or refuses this text, it gets the bytes."""
    decoded = _with_each_text(value, base64.b64decode)
    if decoded == value:
        return validate(value)
    written = {*_all_bytes(decoded)}
    try:
        result = validate(_with_each_text(value, str))  # a plain text is not decoded on the way
    except ValidationError:
        result = validate(decoded)
        if not written.issuperset(_all_bytes(result)):  # such a validator may have decoded the bytes again
            raise
        return result
    texts = {*map(base64.b64encode, written)} - written
    return result if texts.isdisjoint(_all_bytes(result)) else validate(decoded)


def _with_each_text(value: Any, convert: Callable[[str], object]) -> Any:
    if type(value) is list:
        return [_with_each_text(item, convert) for item in value]
    if type(value) is dict:
        return {key: _with_each_text(item, convert) for key, item in value.items()}
    return convert(value) if type(value) is Base64Text else value


def _all_bytes(value: Any) -> Iterator[bytes]:
    if isinstance(value, SecretBytes):
        yield value.get_secret_value()
    elif isinstance(value, bytes):
        yield value
    elif isinstance(value, dict):
        yield from _all_bytes([*value.values()])
    elif isinstance(value, list | tuple | set | frozenset):
        for item in value:
            yield from _all_bytes(item)
