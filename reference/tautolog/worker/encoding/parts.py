"""Looks at the parts of a value before it is written. `model_rules.py` knows the models, and this module the rest.

pydantic writes a dictionary, a standard dataclass and an attrs class by the classes of their contents. It does not
notice that two keys have the same text, and it ignores the serializers in annotations, although a reader runs their
validators. To apply these serializers would change the bytes for each consumer, so only a value that needs one is
refused.
"""

from __future__ import annotations

import dataclasses
import sys
import types
from collections import deque
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple, get_args, get_type_hints

import attrs

from tautolog.worker.encoding.exclusions import ALL_KEYS, SCALARS, Exclusions

if TYPE_CHECKING:
    from tautolog.worker.encoding.model_rules import ModelRules
    from tautolog.worker.encoding.read_back import ReadBack

Converted = list[tuple[object, "ReadBack"]]
"""The models in a value that must be read back."""

_COLLECTIONS: Final = (list, tuple, set, frozenset, deque)


class _SerializedField(NamedTuple):
    """A field whose annotation has a serializer. `is_encoded` stands for a type such as `Base64Bytes`."""

    name: str
    adapter: Any
    is_encoded: bool

    def needs_serializer(self, value: object) -> bool:
        from pydantic_core import to_json  # noqa: PLC0415  # bytes need no pydantic

        try:
            text = to_json(value)
            read = self.adapter.validate_json(text)
            if read == value:
                return False
            if self.is_encoded:  # a program may give the encoded form, as it would to a model
                return bool(self.adapter.dump_json(read) != text)
            return bool(self.adapter.validate_json(self.adapter.dump_json(value, warnings=False)) == value)
        except Exception:  # noqa: BLE001  # these are functions of the user, and a reader would report their error
            return False


class _Class(NamedTuple):
    """`names` has the fields that are written by inference, each under its key in JSON. A model has only `rules`."""

    names: dict[str, str]
    serialized_fields: list[_SerializedField]
    rules: ModelRules | None


def inspect_parts(value: Any, converted: Converted) -> Exclusions:
    """Return the fields to leave out, and add the models with conversions to `converted`.

    Raises `TypeError` for a part that would be read as another value, and `RecursionError` for a cycle.
    """
    parts: Iterable[tuple[Any, Any]]
    if isinstance(value, dict):
        if len({*map(type, value)}) > 1:
            _refuse_equal_keys(value)
        parts = value.items()
    elif isinstance(value, _COLLECTIONS):
        parts = enumerate(value)
    else:
        kind: type = type(value)
        names, serialized_fields, rules = _class_of(kind)
        if rules is not None:
            if rules.read_back is not None:
                converted.append((value, rules.read_back))
            return rules.invalid_defaults.exclusions(value) if rules.invalid_defaults else {}
        if not names:
            return {}
        for field in serialized_fields:
            if field.needs_serializer(getattr(value, field.name)):
                raise TypeError(
                    f"{kind.__name__}.{field.name} would be read as another value, because the serializer of its "
                    f"annotation is not applied: make {kind.__name__} a pydantic model or a pydantic dataclass"
                )
        parts = [(key, getattr(value, name)) for key, name in names.items()]
    exclusions = {}
    for key, part in parts:
        if type(part) not in SCALARS and (inner := inspect_parts(part, converted)) and key != ALL_KEYS:
            exclusions[key] = inner
    return exclusions


def _refuse_equal_keys(keys: Collection[Any]) -> None:
    from pydantic_core import to_jsonable_python  # noqa: PLC0415  # bytes need no pydantic

    if len(to_jsonable_python(dict.fromkeys(keys), fallback=repr)) < len(keys):
        raise TypeError('two keys of a dictionary are the same in JSON, as 7 and "7" are: use keys of one type')


@lru_cache(maxsize=1024)
def _class_of(kind: type) -> _Class:
    if hasattr(kind, "__pydantic_serializer__") and hasattr(kind, "__pydantic_core_schema__"):
        from tautolog.worker.encoding.model_rules import rules_of  # noqa: PLC0415  # bytes need no pydantic

        return _Class({}, [], rules_of(kind))
    hints: dict[str, Any] = {}
    names: dict[str, str] = {}
    if attrs.has(kind):
        hints = {field.name: field.type for field in attrs.fields(kind) if field.init}
        names = {field.alias: field.name for field in attrs.fields(kind) if field.init}
    elif dataclasses.is_dataclass(kind):
        hints = {field.name: field.type for field in dataclasses.fields(kind)}
        names = {name: name for name in hints}
    serialized_fields: list[_SerializedField] = []
    for name, hint in hints.items():
        with suppress(Exception):  # an annotation is any expression, and a sender need not import its names
            serialized_fields += _serialized_field(kind, name, hint)
    return _Class(names, serialized_fields, None)


def _serialized_field(owner: type, name: str, annotation: Any) -> Iterator[_SerializedField]:
    """Yield the field if it has a serializer."""
    import pydantic  # noqa: PLC0415  # bytes need no pydantic

    holder = types.SimpleNamespace(__annotations__={name: annotation})
    hint = get_type_hints(holder, vars(sys.modules[owner.__module__]), include_extras=True)[name]
    arguments = list(_all_arguments(hint))
    is_encoded = any(isinstance(argument, pydantic.EncodedBytes | pydantic.EncodedStr) for argument in arguments)
    serializers = (pydantic.PlainSerializer, pydantic.WrapSerializer)
    if is_encoded or any(isinstance(argument, serializers) for argument in arguments):
        yield _SerializedField(name, pydantic.TypeAdapter(hint), is_encoded)


def _all_arguments(hint: Any) -> Iterator[Any]:
    for argument in get_args(hint):
        yield argument
        yield from _all_arguments(argument)
