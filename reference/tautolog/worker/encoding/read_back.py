"""Refuses a model that its own class would read as another value.

A validator turns 1999 cents into 19.99 euros. pydantic writes 19.99, and the receiver's validator makes 0.1999 of that.
So the bytes are read as a handler would read them, and written again. A field has changed if its JSON differs and its
value does, too. Neither suffices alone: a tuple in an `Any` field returns as a list, and a set in another order.

Bytes that the class cannot read are no reason to refuse. They may be meant for another class, and a handler with this
one makes a dead letter of them, which is not silent.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import Any, Final

from pydantic import PydanticUserError, TypeAdapter
from pydantic_core import from_json

from tautolog.worker.values.core_schemas import Schema
from tautolog.worker.values.validation import Validator

Path = tuple[str | int, ...]

CHANGED: Final = (
    "{field} would be read as another value, because a validator or a ser_json_* setting of its class changes it: "
    "add a field_serializer that undoes the validator, or remove the setting (ser_json_bytes needs the same "
    "val_json_bytes); if the receiver has another class, send value.model_dump_json(by_alias=True)"
)


class ReadBack:
    """The check for one class."""

    def __init__(self, reader: Validator) -> None:
        self._reader = reader

    def refuse_if_changed(self, value: Any, text: bytes, write: Callable[[object], bytes]) -> None:
        """Raise `TypeError` with the name of the first changed field. `text` is the result of `write(value)`."""
        try:
            read = self._reader.from_json(text)
        except Exception:  # noqa: BLE001  # validators are functions of the user
            return
        try:
            again = write(read)
        except (TypeError, ValueError):  # as for text that a second decoding of Base64 has made binary
            again = None
        if again == text:
            return
        before = _as_python(value)
        after = _as_python(read)
        if again is None:
            path = _first_change(before, after, before, after)
        else:
            path = _first_change(from_json(text), from_json(again), before, after)
        if path is not None:  # the text has no values, because it goes to the log
            raise TypeError(CHANGED.format(field=".".join(map(str, (type(value).__name__, *path)))))


def converts(schema: Schema, config: Schema) -> bool:
    """Whether this part of a core schema may read another value than it has written."""
    if has_validator(schema) or any(name.startswith("ser_json_") for name in config):
        return True
    if schema["type"] == "model":
        has_post_init = "post_init" in schema and _is_of_user(getattr(schema["cls"], schema["post_init"]))
        return has_post_init or bool(schema.get("custom_init"))
    return schema["type"] == "dataclass" and bool(schema.get("post_init"))


def has_validator(schema: Schema) -> bool:
    """Whether this part of a core schema calls a validator of the application."""
    if not schema["type"].startswith("function-"):
        return False
    function = schema["function"]["function"]
    is_use_enum_values = isinstance(function, attrgetter) and schema.get("schema", {}).get("type") == "enum"
    return not is_use_enum_values and _is_of_user(function)


def has_serializer(schema: Schema) -> bool:
    """Whether this part of a core schema calls a serializer of the application."""
    function = schema.get("serialization", {}).get("function")
    return function is not None and _is_of_user(function)


def _is_of_user(function: object) -> bool:
    """Pydantic has functions for types such as `Path` and `HttpUrl`, and these read what they write."""
    while isinstance(function, partial):
        function = function.func
    module = getattr(function, "__module__", None) or ""
    return not module.startswith(("pydantic.", "ipaddress")) or module.endswith("_decorators_v1")  # for `@validator`


def _as_python(value: Any) -> Any:
    """The fields under their names in JSON, without the computed ones."""
    try:
        return value.__pydantic_serializer__.to_python(value, by_alias=True, round_trip=True, warnings=False)
    except Exception:  # noqa: BLE001  # as for a set of models, which become dictionaries
        return value


def _first_change(written: Any, rewritten: Any, sent: Any, read: Any) -> Path | None:
    """`written` and `rewritten` are the JSON of `sent` and `read`."""
    if written == rewritten or _are_equal(sent, read):
        return None
    steps: list[Any]
    if isinstance(written, dict) and isinstance(rewritten, dict):
        steps = [name for name in written | rewritten if not _is_computed(name, sent, read)]
    elif isinstance(written, list) and isinstance(rewritten, list) and len(written) == len(rewritten):
        steps = list(range(len(written)))
    else:
        return None if _only_got_its_type(written, sent, read) else ()
    for step in steps:
        path = _first_change(*(_part(whole, step) for whole in (written, rewritten, sent, read)))
        if path is not None:
            return (step, *path)
    return None


def _are_equal(sent: Any, read: Any) -> bool:
    try:
        return bool(sent == read)
    except (TypeError, ValueError, ArithmeticError):  # an array of NumPy, or a signalling NaN
        return False


def _only_got_its_type(written: Any, sent: Any, read: Any) -> bool:
    """An assignment is not checked, so a `Decimal` field may hold 19.9. To read that as `Decimal` changes nothing."""
    if type(sent) is type(read) or not isinstance(sent, str | int | float):
        return False
    try:
        return _are_equal(TypeAdapter(type(read)).validate_python(written), read)
    except (ValueError, PydanticUserError):
        return False


def _is_computed(name: str, sent: Any, read: Any) -> bool:
    if not isinstance(sent, dict) or not isinstance(read, dict):
        return False
    return name not in sent and name not in read and all(type(key) is str for key in sent)


def _part(whole: Any, step: Any) -> Any:
    """A part that does not exist equals nothing."""
    if isinstance(whole, dict):
        return whole.get(step, object())
    if isinstance(whole, list | tuple) and isinstance(step, int) and step < len(whole):
        return whole[step]
    return object()
