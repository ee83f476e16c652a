"""Finds the type of the values in the annotations of a handler: `Order` in `Message[Order]` or in `list[Message[Order]]`."""

from __future__ import annotations

import dataclasses
import functools
import inspect
import re
import sys
import types
from collections.abc import Callable, Mapping
from typing import Annotated, Any, Union, get_args, get_origin, get_type_hints

import attrs

from tautolog.worker.errors import UsageError
from tautolog.worker.message import Message
from tautolog.worker.values.names import name_of

Warn = Callable[[str], object]
UNIONS = (Union, types.UnionType)


def signature(function: Any, *, follow_wrapped: bool = True) -> inspect.Signature:
    """The signature of a function, even if its annotations have names that only a type checker knows."""
    options: dict[str, Any] = {}
    if sys.version_info >= (3, 14):
        from annotationlib import Format  # noqa: PLC0415  # it is new

        options["annotation_format"] = Format.FORWARDREF
    return inspect.signature(function, follow_wrapped=follow_wrapped, **options)


def local_types(frame: types.FrameType) -> dict[str, Any]:
    """The types that this function or class has defined. An annotation that is a string can name them, but has no link to them."""
    if frame.f_locals is frame.f_globals:
        return {}
    return {name: one for name, one in frame.f_locals.items() if isinstance(one, type) or get_origin(one) is not None}


def type_of_values(handler: Any, local: Mapping[str, Any], topic: str, *, batch: bool, warn: Warn) -> Any:
    """Return the type, or `Any` if the handler names none. Raises `UsageError` if its annotation cannot be right."""
    try:
        parameters = list(signature(handler).parameters.values())
    except (TypeError, ValueError):  # some built-in functions have no signature
        return Any
    function, decorated = _written(handler)
    for parameter in parameters if decorated else parameters[:1]:  # a decorator may add arguments before the message
        what = f"the annotation of `{parameter.name}` in the handler of topic {topic}"
        hint = _without_notes(_resolved(parameter.annotation, getattr(function, "__globals__", {}), local, what, warn))
        single = _in_message(hint)
        listed = Any if get_origin(hint) is Message or not get_args(hint) else _in_message(get_args(hint)[0])
        if single is not Any and batch:
            raise UsageError(f"{what} is one message, but batch= gives a list: write list[Message[{name_of(single)}]]")
        if single is not Any:
            return single
        if listed is not Any and not batch:
            raise UsageError(f"{what} is a list: add batch=, or write Message[{name_of(listed)}]")
        if listed is not Any:
            return listed
        if not decorated and _is_model(hint):
            raise UsageError(f"{what}: a handler gets a message, so write Message[{name_of(hint)}] and use its .data")
    return Any


def _written(handler: Any) -> tuple[Any, bool]:
    """The function that has the annotations, and whether a decorator is around it."""
    decorated = False
    while True:
        if hasattr(handler, "__wrapped__"):
            handler, decorated = inspect.unwrap(handler), True
        elif isinstance(handler, functools.partial):
            handler = handler.func
        elif inspect.isroutine(handler):
            return handler, decorated
        else:
            handler = type(handler).__call__


def _resolved(annotation: Any, module: dict[str, Any], local: Mapping[str, Any], what: str, warn: Warn) -> Any:
    holder = types.SimpleNamespace(__annotations__={"hint": annotation})
    try:
        return get_type_hints(holder, {"Message": Message} | module, dict(local), include_extras=True)["hint"]
    except Exception as error:  # noqa: BLE001  # an annotation is any expression
        if re.search(r"\bMessage\[", str(annotation)):
            raise UsageError(
                f"{what} cannot be read: {error}; import the type at run time, not only under TYPE_CHECKING"
            ) from None
        if not re.search(r"\bMessage\b", str(annotation)):  # it may be an alias of `Message[...]`
            warn(f"{what} cannot be read, so it does not decide the type of .data: {error}")
        return Any


def _without_notes(hint: Any) -> Any:
    """Remove `Annotated`, and replace the name that a `type` statement has defined."""
    if get_origin(hint) is Annotated:
        return _without_notes(get_args(hint)[0])
    return _without_notes(hint.__value__) if type(hint).__name__ == "TypeAliasType" else hint


def _in_message(hint: Any) -> Any:
    hint = _without_notes(hint)
    if get_origin(hint) in UNIONS:
        found = tuple(_in_message(one) for one in get_args(hint) if get_origin(_without_notes(one)) is Message)
        return Union[found] if found else Any  # noqa: UP007  # `|` takes no tuple
    return get_args(hint)[0] if get_origin(hint) is Message else Any


def _is_model(hint: Any) -> bool:
    if not isinstance(hint, type) or issubclass(hint, Message):
        return False
    return dataclasses.is_dataclass(hint) or attrs.has(hint) or hasattr(hint, "model_validate")
