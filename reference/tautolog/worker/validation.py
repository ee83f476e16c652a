"""Checks a value against a type, and converts it. pydantic does both. This module adds the attrs classes, which it does not know."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable, Iterator, Mapping
from typing import Any, get_args, get_origin, get_type_hints

import attrs
from pydantic import GetCoreSchemaHandler, PydanticSchemaGenerationError, TypeAdapter, ValidationError
from pydantic_core import core_schema

from tautolog.worker.errors import Reject
from tautolog.worker.hints import name_of

HOOK = "__get_pydantic_core_schema__"
MOST_PROBLEMS = 5


class UnknownType(TypeError):  # noqa: N818  # the state of a type
    """pydantic has no rule for a type, or for a part of it."""


class Validator:
    """The values of one type. `local` has the types that its annotations may name besides those of their module."""

    def __init__(self, kind: Any, local: Mapping[str, Any]) -> None:
        self._name = name_of(kind)
        try:
            with _attrs_taught(kind, local):
                self._adapter: TypeAdapter[Any] = TypeAdapter(kind)
                self._adapter.rebuild(_types_namespace=dict(local))  # else a missing name fails with the first value
        except PydanticSchemaGenerationError as error:
            raise UnknownType(error.message.partition(". ")[0]) from None

    def from_json(self, text: bytes | str) -> Any:
        """Parse JSON. Raises `Reject`."""
        try:
            return self._adapter.validate_json(text)
        except ValidationError as error:
            raise self._mismatch(error) from None

    def from_python(self, value: object) -> Any:
        """Convert dictionaries, lists and so on. An object of the right class stays as it is. Raises `Reject`."""
        try:
            return self._adapter.validate_python(value)
        except ValidationError as error:
            raise self._mismatch(error) from None

    def _mismatch(self, error: ValidationError) -> Reject:
        """The text leaves out the wrong values, because it goes to the log."""
        problems = error.errors(include_url=False, include_input=False, include_context=False)
        texts = [f"{'.'.join(map(str, one['loc']))}: {one['msg']}".removeprefix(": ") for one in problems]
        if len(texts) > MOST_PROBLEMS:
            texts[MOST_PROBLEMS:] = [f"and {len(texts) - MOST_PROBLEMS} more"]
        return Reject(f"the value does not fit {self._name}: {'; '.join(texts)}")


@contextlib.contextmanager
def _attrs_taught(kind: Any, local: Mapping[str, Any]) -> Iterator[None]:
    """Give pydantic's hook to the attrs classes in a type. It is removed afterwards, because the classes belong to the application."""
    hints: dict[type, dict[str, Any]] = {}
    _collect(kind, local, hints)
    begun: set[type] = set()

    def hook(cls: type, _source: Any, handler: GetCoreSchemaHandler) -> core_schema.CoreSchema:
        name = f"{cls.__module__}.{cls.__qualname__}:{list(hints).index(cls)}"
        if cls in begun:  # the class contains itself
            return core_schema.definition_reference_schema(name)
        begun.add(cls)
        fields = {
            field.alias: core_schema.typed_dict_field(
                handler.generate_schema(hints[cls].get(field.name, field.type or Any)),
                required=field.default is attrs.NOTHING,
            )
            for field in attrs.fields(cls)
            if field.init
        }
        begun.remove(cls)
        built = core_schema.no_info_after_validator_function(
            lambda values: cls(**values), core_schema.typed_dict_schema(fields)
        )

        def keep(value: object, build: Callable[[object], object]) -> object:
            return value if isinstance(value, cls) else build(value)

        return core_schema.json_or_python_schema(
            built, core_schema.no_info_wrap_validator_function(keep, built), ref=name
        )

    taught = [cls for cls in hints if attrs.has(cls) and not hasattr(cls, HOOK)]
    for cls in taught:
        setattr(cls, HOOK, classmethod(hook))
    try:
        yield
    finally:
        for cls in taught:
            delattr(cls, HOOK)


def _collect(kind: Any, local: Mapping[str, Any], hints: dict[type, dict[str, Any]]) -> None:
    """Find the classes with fields in a type, and the types of these fields. A pydantic model has its rules already."""
    for part in (*get_args(kind), *([kind.__value__] if type(kind).__name__ == "TypeAliasType" else ())):
        _collect(part, local, hints)
    cls = get_origin(kind) or kind
    if not isinstance(cls, type) or cls in hints:
        return
    if attrs.has(cls) or dataclasses.is_dataclass(cls) or issubclass(cls, dict | tuple):  # TypedDict, NamedTuple
        hints[cls] = get_type_hints(cls, localns={**local, cls.__name__: cls, **_nested(cls)}, include_extras=True)
        for part in hints[cls].values():
            _collect(part, local, hints)


def _nested(cls: type) -> dict[str, type]:
    return {name: one for name, one in vars(cls).items() if isinstance(one, type)}
