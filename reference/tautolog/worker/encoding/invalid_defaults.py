"""Finds the fields of a model that must be left out, because they still have a default that is not valid.

pydantic does not validate defaults. So `stars: int = None` means "absent, but never null", and so does the sentinel of
a class that is generated from OpenAPI. pydantic writes both, and the same class then refuses the null, or takes
"<UNSET>" for a text. Without the field, the receiver has the default again.

A valid default is written, because a consumer in another language does not know it.

Nothing is left out of what a serializer of the application gets. It may need the field. It may also sort a list, and
pydantic, which excludes by the index, would then drop the field of another item.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Container, Iterable, Mapping
from enum import Enum
from typing import Any, Self, cast

from pydantic import BaseModel, RootModel
from pydantic_core import SchemaError, SchemaSerializer, SchemaValidator, ValidationError

from tautolog.worker.encoding.exclusions import ALL_KEYS, SCALARS, Exclusions
from tautolog.worker.encoding.read_back import has_serializer, has_validator
from tautolog.worker.values.core_schemas import (
    NO_SCHEMAS,
    OBJECTS,
    Schema,
    all_schemas,
    declared_fields,
    definitions,
    layers,
)

_CLASSES = frozenset({"model", "dataclass"})


class InvalidDefaults:
    """The invalid defaults of a class, and of the classes in its fields. `serialized` fields have a serializer."""

    def __init__(self, by_class: Mapping[type, Mapping[str, object]], serialized: Mapping[type, set[str]]) -> None:
        self._by_class = by_class
        self._serialized = serialized

    @classmethod
    def of(cls, root: Schema) -> Self | None:
        """Return those of the class with this core schema, or None if all defaults are valid."""
        named = definitions(root)
        by_class: dict[type, dict[str, object]] = {}
        serialized: dict[type, set[str]] = {}
        for schema, config in all_schemas(root, {}):
            if schema["type"] in _CLASSES and schema["cls"] not in by_class:
                by_class[schema["cls"]] = {
                    name: field["schema"]["default"]
                    for name, field in _fields(schema, named).items()
                    if not has_serializer(schema) and _has_invalid_default(field, config, named)
                }
                serialized[schema["cls"]] = _serialized_fields(schema, named)
        return cls(by_class, serialized) if any(by_class.values()) else None

    def exclusions(self, value: Any) -> Exclusions:
        """The fields in this value that have such a default."""
        parts: Iterable[tuple[Any, Any]]
        defaults: Mapping[Any, object] = {}
        serialized: Container[Any] = ()
        if isinstance(value, dict):
            parts = value.items()
        elif isinstance(value, list | tuple | deque):
            parts = enumerate(value)
        elif declared := next((base for base in type(value).__mro__ if base in self._by_class), None):
            serialized = self._serialized[declared]
            if isinstance(value, RootModel):
                return {} if "root" in serialized else self.exclusions(value.root)
            defaults = self._by_class[declared]
            parts = _contents(value)
        else:
            return {}
        exclusions: Exclusions = {}
        for key, part in parts:
            if key in defaults and type(part) is type(defaults[key]) and part == defaults[key]:
                exclusions[key] = True
            elif type(part) in SCALARS or key == ALL_KEYS or key in serialized:
                continue
            elif inner := self.exclusions(part):
                exclusions[key] = inner
        return exclusions


def _contents(value: Any) -> Iterable[tuple[str, Any]]:
    if isinstance(value, BaseModel):
        return vars(value).items()
    return [(field.name, getattr(value, field.name, None)) for field in dataclasses.fields(value)]


def _fields(schema: Schema, named: Mapping[str, Schema]) -> Mapping[str, Schema]:
    if schema.get("root_model"):
        return {}
    return next((declared_fields(layer) for layer in layers(schema, named) if layer["type"] in OBJECTS), {})


def _serialized_fields(schema: Schema, named: Mapping[str, Schema]) -> set[str]:
    """The fields of a class that pass through a serializer, as a whole or in a part."""
    fields = {"root": schema} if schema.get("root_model") else _fields(schema, named)
    if has_serializer(schema):
        return set(fields)
    return {name for name, field in fields.items() if _contains_serializer(field["schema"], named, set())}


def _contains_serializer(part: Any, named: Mapping[str, Schema], visited: set[str]) -> bool:
    """Look into the containers of a field. A class within it has its own entry."""
    if isinstance(part, list | tuple):
        return any(_contains_serializer(child, named, visited) for child in part)
    if not isinstance(part, dict):
        return False
    if not isinstance(part.get("type"), str):
        return _contains_serializer(list(part.values()), named, visited)
    if has_serializer(part):
        return True
    if part["type"] == "definition-ref" and part["schema_ref"] not in visited:
        visited.add(part["schema_ref"])
        return _contains_serializer(named[part["schema_ref"]], named, visited)
    children = [child for key, child in part.items() if key not in NO_SCHEMAS]
    return part["type"] not in _CLASSES and _contains_serializer(children, named, visited)


def _has_invalid_default(field: Schema, config: Schema, named: Mapping[str, Schema]) -> bool:
    if "default" not in field["schema"] or field.get("serialization_exclude"):  # a factory may have side effects
        return False
    default, schema = field["schema"]["default"], field["schema"]["schema"]
    if _has_parts(default) or _is_declared(default, schema):
        return False
    wrappers = list(layers(field["schema"], named))
    if any(has_serializer(layer) or layer["type"] == "json" for layer in wrappers):  # it is written in another form
        return False
    try:
        try:
            return _is_invalid(default, schema, config)
        except SchemaError:  # most fields need no definitions, and a large model has hundreds
            complete = {"type": "definitions", "schema": schema, "definitions": list(named.values())}
            return _is_invalid(default, complete, config)
    except Exception:  # noqa: BLE001  # a validator of the user may need the other fields
        return False


def _has_parts(default: object) -> bool:
    """Such a default is written, because only one of its parts may be invalid."""
    if isinstance(default, dict | list | tuple | set | frozenset):
        return bool(default)
    return isinstance(default, BaseModel) or dataclasses.is_dataclass(default)


def _is_declared(default: object, schema: Schema) -> bool:
    """Whether the type names the default. A tag such as `Literal[Kind.PAID]` is always written."""
    if schema["type"] == "nullable":
        return default is None or _is_declared(default, schema["schema"])
    return schema["type"] == "any" or (schema["type"] == "literal" and default in schema["expected"])


def _is_invalid(default: object, schema: Any, config: Schema) -> bool:
    settings = cast("Any", {**config, "ser_json_inf_nan": "strings"})
    writer = SchemaSerializer(schema, settings)
    reader = SchemaValidator(schema, settings)
    try:
        text = writer.to_json(default, warnings=False)
    except ValueError:  # a sentinel such as `object()`
        return True
    try:
        read = reader.validate_json(text)
    except ValidationError:
        return True
    if read == default:
        return False
    parts = [part for part, _ in all_schemas(schema, {})]
    if isinstance(default, Enum) and not any(part.get("cls") is type(default) for part in parts):
        return True  # a sentinel that is read as a text
    return any(map(has_validator, parts)) and writer.to_json(read, warnings=False) != text
