"""Makes the bytes of a record from a value. `Message[T]` reads them back (`values/validation.py`)."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from functools import partial
from typing import Any, Final

import attrs

from tautolog.worker.encoding.parts import Converted, inspect_parts

_MASK: Final = "**********"
"""What pydantic writes in the place of a secret."""
_MASK_BYTES: Final = _MASK.encode()


def encode(value: object) -> bytes | None:
    """Bytes and None stay as they are, and text becomes UTF-8. Everything else becomes JSON, by the rules of pydantic.

    >>> from decimal import Decimal
    >>> encode("tea"), encode({"amount": Decimal("19.90")})
    (b'tea', b'{"amount":"19.90"}')
    """
    if value is None or type(value) is bytes:
        return value
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, Iterator):  # the checks read it again
        value = list(value)
    converted: Converted = []
    text = _json(value, converted)
    for model, read_back in converted:
        read_back.refuse_if_changed(model, text if model is value else _json(model), _json)
    return text


def _json(value: object, converted: Converted | None = None) -> bytes:
    """Write a value, and add its models with conversions to `converted`."""
    import pydantic_core  # noqa: PLC0415  # bytes need no pydantic

    try:
        exclude = inspect_parts(value, [] if converted is None else converted) or None
    except RecursionError:  # pydantic reports the cycle
        exclude = None
    try:  # JSON has no NaN
        text = pydantic_core.to_json(value, by_alias=True, exclude=exclude, inf_nan_mode="strings", fallback=_fields)
        if _MASK_BYTES in text:
            _refuse_masked_secrets(value, exclude)
        if b"null" in text:  # a model writes it for `inf` and `nan`, too, but keeps them in this form
            plain = pydantic_core.to_jsonable_python(value, by_alias=True, exclude=exclude, fallback=_fields)
            exact = pydantic_core.to_json(plain, inf_nan_mode="strings")
            if exact.count(b"null") < text.count(b"null") and (b'Infinity"' in exact or b'"NaN"' in exact):
                return exact
    except pydantic_core.PydanticSerializationError as error:
        raise TypeError(f"a {type(value).__name__} cannot be written as JSON: {error}") from None
    return text


def _refuse_masked_secrets(value: object, exclude: Any) -> None:
    """The receiver would take the stars for the secret. Sending the secret could leak it, so the user decides."""
    from pydantic import Secret, SecretBytes, SecretStr  # noqa: PLC0415  # bytes need no pydantic
    from pydantic_core import SchemaSerializer, core_schema  # noqa: PLC0415  # same

    dump = partial(SchemaSerializer(core_schema.any_schema()).to_python, by_alias=True)

    def check(given: Any, written: Any) -> None:
        if attrs.has(type(given)):
            given = dump(_fields(given))
        if isinstance(given, Secret | SecretBytes | SecretStr) and written == _MASK:
            raise TypeError(
                f"a {type(given).__name__} would be sent as stars: to send the secret, send get_secret_value(), "
                "as from "
                "a field_serializer of a pydantic model; to leave it out of a model, use Field(exclude=True)"
            )
        if isinstance(given, dict) and isinstance(written, dict):
            check([*given, *given.values()], [*written, *written.values()])
        elif isinstance(given, list | tuple | set | frozenset | deque) and isinstance(written, list):
            for pair in zip(given, written, strict=False):
                check(*pair)

    check(dump(value, exclude=exclude), dump(value, mode="json", exclude=exclude, fallback=_fields))


def _fields(value: object) -> dict[str, object]:
    kind = type(value)
    if not attrs.has(kind):
        raise TypeError(f"a {kind.__name__} cannot be written as JSON: give bytes, or a type that pydantic knows")
    return {field.alias: getattr(value, field.name) for field in attrs.fields(kind) if field.init}
