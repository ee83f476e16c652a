"""Checks a value against a type, and converts it. pydantic does both. This module adds the attrs classes, which it does not know."""

from __future__ import annotations

import contextlib
import dataclasses
import warnings
from collections.abc import Callable, Iterator, Mapping
from functools import cached_property
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

import attrs
from pydantic import BaseModel, GetCoreSchemaHandler, PydanticSchemaGenerationError, TypeAdapter, ValidationError
from pydantic_core import core_schema

from tautolog.client.schemas.values import DecodedContent, named_record
from tautolog.worker.errors import Reject
from tautolog.worker.values.core_schemas import ATTRS_CLASS, Schema, validator_of
from tautolog.worker.values.names import name_of
from tautolog.worker.values.registry_values import for_registry_values
from tautolog.worker.values.ties import Mirror, on_equal_terms
from tautolog.worker.values.written import WrittenForm, with_all_fields

HOOK = "__get_pydantic_core_schema__"
MOST_PROBLEMS = 5


class UnknownType(TypeError):  # noqa: N818  # the state of a type
    """pydantic has no rule for a type, or for a part of it."""


class _Rules:
    """A compiled schema. Its methods raise `ValidationError`, and `Reject` for a tie (`ties.py`)."""

    def __init__(self, schema: Schema, validator: Any, mirror: Mirror | None) -> None:
        self._validator = validator
        self._written = WrittenForm(schema)
        self._mirror = mirror
        self._mirrored = None
        if mirror is not None and mirror.schema is not None:
            self._mirrored = _Rules(mirror.schema, validator_of(mirror.schema), None)

    def from_json(self, text: bytes | str) -> Any:
        value = self._validator.validate_json(self._written.readable(text))
        if self._mirrored is not None:
            self._refuse_tie(value, self._mirrored.from_json, text)
        return value

    def from_python(self, given: object) -> Any:
        value = self._validator.validate_python(given)
        if self._mirrored is not None:
            self._refuse_tie(value, self._mirrored.from_python, given)
        return value

    def _refuse_tie(self, value: object, validate_mirrored: Callable[[Any], object], given: object) -> None:
        assert self._mirror is not None
        try:
            mirrored = validate_mirrored(given)
        except Exception:  # noqa: BLE001  # a validator of the user has changed its input, or refuses the other class
            return
        if tie := self._mirror.tie(value, mirrored):
            raise Reject(
                f"the value fits both {tie.first.__name__} and {tie.second.__name__}: "
                "give the classes a Literal field that tells them apart"
            )


class Validator:
    """The values of one type. `local` has the types that its annotations may name besides those of their module."""

    def __init__(self, kind: Any, local: Mapping[str, Any]) -> None:
        self._name = name_of(kind)
        try:
            with _attrs_taught(kind, local):
                self._adapter: TypeAdapter[Any] = TypeAdapter(kind)
                # Else a missing name fails with the first value. pydantic looks for names among those of its caller.
                eval("_adapter.rebuild()", {"_adapter": self._adapter}, dict(local))  # noqa: S307  # a fixed text
        except PydanticSchemaGenerationError as error:
            raise UnknownType(error.message.partition(". ")[0]) from None
        self._schema = schema = on_equal_terms(with_all_fields(self._adapter.core_schema))
        validator = self._adapter.validator if schema is self._adapter.core_schema else validator_of(schema)
        self._rules = _Rules(schema, validator, Mirror(schema))

    @cached_property
    def _registry_rules(self) -> _Rules:
        schema = for_registry_values(self._schema)
        return _Rules(schema, validator_of(schema), Mirror(schema))

    def from_json(self, text: bytes | str) -> Any:
        """Parse JSON. Raises `Reject`."""
        try:
            return self._rules.from_json(text)
        except ValidationError as error:
            raise self._mismatch(error) from None

    def from_python(self, value: object) -> Any:
        """Convert dictionaries, lists and so on. An object of the right class stays as it is. Raises `Reject`."""
        try:
            return self._rules.from_python(value)
        except ValidationError as error:
            raise self._mismatch(error) from None

    def from_registry(self, content: DecodedContent) -> Any:
        """Convert a value of a schema registry. Raises `Reject`."""
        if content.text is not None:  # a float would change 19.90
            return self.from_json(content.text)
        value = content.value
        if content.type is not None and type(value) is dict:
            value = named_record(value, content.type)
        try:
            return self._registry_rules.from_python(value)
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
    seen: list[Any] = []  # `Envelope[Order]` and `Envelope[Refund]` are two types
    begun: set[str] = set()

    def hook(cls: type, source: Any, handler: GetCoreSchemaHandler) -> core_schema.CoreSchema:
        seen.append(source)
        name = f"{cls.__module__}.{cls.__qualname__}:{seen.index(source)}"
        if name in begun:  # the class contains itself
            return core_schema.definition_reference_schema(name)
        begun.add(name)
        types = _with_arguments(source if get_origin(source) is cls else cls, hints[cls])
        fields = {
            field.alias: core_schema.typed_dict_field(
                handler.generate_schema(types.get(field.name, field.type or Any)),
                required=field.default is attrs.NOTHING,
            )
            for field in attrs.fields(cls)
            if field.init
        }
        begun.remove(name)
        built = core_schema.no_info_after_validator_function(
            lambda values: cls(**values), core_schema.typed_dict_schema(fields)
        )

        def keep(value: object, build: Callable[[object], object]) -> object:
            return value if isinstance(value, cls) else build(value)

        return core_schema.json_or_python_schema(
            built, core_schema.no_info_wrap_validator_function(keep, built), ref=name, metadata={ATTRS_CLASS: cls}
        )

    def inheriting_hook(cls: type, source: Any, handler: GetCoreSchemaHandler) -> core_schema.CoreSchema:
        """Pydantic forgets the `Order` of a dataclass that inherits from `Envelope[Order]`."""
        schema = handler(source)
        with contextlib.suppress(LookupError):  # the class contains itself, and the outer call completes it
            found: Any = handler.resolve_ref_schema(schema)
            while found["type"] != "dataclass-args":
                found = found["schema"]
            types = _with_arguments(source, hints[cls])
            for field in found["fields"]:
                if (hint := types[field["name"]]) != hints[cls][field["name"]]:
                    holder = field["schema"] if field["schema"]["type"] == "default" else field
                    with warnings.catch_warnings(action="ignore"):  # of an alias, which the field already has
                        holder["schema"] = handler.generate_schema(hint)
        return schema

    taught = {cls: hook for cls in hints if attrs.has(cls)} | {
        cls: inheriting_hook
        for cls in hints
        if dataclasses.is_dataclass(cls) and _with_arguments(cls, hints[cls]) != hints[cls]
    }
    taught = {cls: its for cls, its in taught.items() if not hasattr(cls, HOOK)}
    for cls, its in taught.items():
        setattr(cls, HOOK, classmethod(its))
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
        for part in (*hints[cls].values(), *_with_arguments(cls, hints[cls]).values()):
            _collect(part, local, hints)


def _with_arguments(kind: Any, hints: Mapping[str, Any]) -> dict[str, Any]:
    """Return the types of the fields of a generic class, with the class's type arguments and those of its bases filled in."""
    arguments: dict[type, dict[Any, Any]] = {}

    def visit(one: Any, outer: Mapping[Any, Any]) -> None:
        cls = get_origin(one) or one
        if isinstance(cls, type) and cls not in arguments:
            given = [_replaced(argument, outer) for argument in get_args(one)]
            arguments[cls] = dict(zip(getattr(cls, "__parameters__", ()), given, strict=False))
            for base in vars(cls).get("__orig_bases__", cls.__bases__):
                visit(base, arguments[cls])

    visit(kind, {})
    found = dict(hints)
    for cls in reversed((get_origin(kind) or kind).__mro__):
        for name in hints.keys() & getattr(cls, "__annotations__", {}).keys():
            found[name] = _replaced(hints[name], arguments.get(cls, {}))
    return found


def _replaced(hint: Any, arguments: Mapping[Any, Any]) -> Any:
    if isinstance(hint, TypeVar):
        return arguments.get(hint, hint)
    is_open = get_origin(hint) is not None or (isinstance(hint, type) and issubclass(hint, BaseModel))
    parameters = getattr(hint, "__parameters__", ()) if is_open else ()
    return hint[tuple(arguments.get(one, one) for one in parameters)] if arguments.keys() & parameters else hint


def _nested(cls: type) -> dict[str, type]:
    return {name: one for name, one in vars(cls).items() if isinstance(one, type)}
