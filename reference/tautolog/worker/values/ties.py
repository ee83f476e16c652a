"""Notices a value that fits two classes of a union equally well.

`{"order_id": 7}` fits both `OrderPaid` and `OrderCancelled`. pydantic then takes the first of the union, so a handler
would ship a cancelled order. A second validation, with the classes of each union in another order, shows such a tie: it
gives another class. So pydantic alone decides what fits, and a type without such a union pays nothing.

That order has the classes with fewer fields first, and reverses those with equally many. So it is no tie if the first
class needs fewer defaults than the others. A union with a discriminator or with `union_mode="left_to_right"` has no
ties, because its author has decided them.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple, cast

import attrs
from pydantic import BaseModel
from pydantic_core import core_schema

from tautolog.worker.values.core_schemas import (
    OBJECTS,
    Schema,
    all_schemas,
    choices_of,
    class_of,
    definitions,
    rewritten,
)

_SCALARS: Final = frozenset({str, int, float, bool, bytes, type(None)})
_SEQUENCES: Final = (list, tuple, deque)
_SETS: Final = (set, frozenset)


class Tie(NamedTuple):
    """The class that pydantic has chosen, and the one that fits as well."""

    first: type
    second: type


class Mirror:
    """`schema` has the classes of each union in the other order. It is None if that changes no union."""

    def __init__(self, root: Schema) -> None:
        self._definitions = definitions(root)
        unions = [schema for schema, _ in all_schemas(root, {}) if self._mirrored(schema) is not schema]
        self.schema: Schema | None = rewritten(root, self._mirrored) if unions else None
        while root["type"] in {"definitions", "nullable"}:
            root = root["schema"]
        self._has_inner_unions = any(union is not root for union in unions)

    def tie(self, first: object, second: object) -> Tie | None:
        """Compare the results of the original schema and of the mirrored one."""
        if type(first) is not type(second):
            return Tie(type(first), type(second))
        for left, right in zip(self._parts(first), self._parts(second), strict=False):
            if type(left) not in _SCALARS and left is not right and (tie := self.tie(left, right)):
                return tie
        return None

    def _parts(self, value: Any) -> Iterable[Any]:
        if isinstance(value, _SEQUENCES):
            return value
        if isinstance(value, dict):
            return value.values()
        if isinstance(value, _SETS):  # equal sets can have different orders
            return sorted(value, key=lambda item: type(item).__qualname__)
        return _field_values(value) if self._has_inner_unions else ()

    def _mirrored(self, schema: Schema) -> Schema:
        if schema["type"] != "union" or schema.get("mode") == "left_to_right":
            return schema
        choices = list(schema["choices"])
        counts = {place: next(self._field_counts(choice, frozenset()), None) for place, choice in enumerate(choices)}
        classes = {place: count for place, count in counts.items() if count is not None}
        order = sorted(classes, key=lambda place: (classes[place], -place))
        if order == list(classes):
            return schema
        for place, source in zip(classes, order, strict=True):
            choices[place] = schema["choices"][source]
        return {**schema, "choices": choices}

    def _field_counts(self, choice: Any, visited: frozenset[str]) -> Iterator[int]:
        """Yield the number of fields of each class in a choice, the outer ones first. An enum has none."""
        has_class = False
        for schema, _ in all_schemas(choice, {}):
            has_class = has_class or class_of(schema) is not None
            if schema["type"] == "enum":
                yield 0
            elif schema["type"] in OBJECTS and has_class:  # all typed dictionaries are of one class
                yield len(schema["fields"])
            elif schema["type"] == "definition-ref" and schema["schema_ref"] not in visited:
                name = schema["schema_ref"]
                yield from self._field_counts(self._definitions[name], visited | {name})


def on_equal_terms(root: Schema) -> Schema:
    """Return a schema in which an attrs class ties with a model or a dataclass. Most types keep their schema.

    pydantic counts no match of these two as exact, so the attrs class would always win. It counts none of `Any` either.
    """
    named = definitions(root)

    def is_mixed(schema: Schema) -> bool:
        if schema["type"] != "union":
            return False
        return len({attrs.has(cls) for _, cls in choices_of(schema, named) if cls is not None}) > 1

    def change(schema: Schema) -> Schema:
        if not is_mixed(schema):
            return schema
        choices: list[Any] = []
        for choice, cls in choices_of(schema, named):
            if cls is not None and attrs.has(cls):
                choices.append(
                    (core_schema.chain_schema([cast("Any", choice), core_schema.any_schema()]), cls.__name__)
                )
            else:
                choices.append(choice)
        return {**schema, "choices": choices}

    if not any(is_mixed(schema) for schema, _ in all_schemas(root, {})):
        return root
    return cast("Schema", rewritten(root, change))


def _field_values(value: Any) -> Iterable[Any]:
    if isinstance(value, BaseModel):
        return vars(value).values()
    if dataclasses.is_dataclass(value):
        return [getattr(value, field.name) for field in dataclasses.fields(value) if field.init]
    if attrs.has(type(value)):
        return [getattr(value, field.name) for field in attrs.fields(type(value)) if field.init]
    return ()
