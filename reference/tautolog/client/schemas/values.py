"""What the reader of a format returns, and its form in JSON.

The bytes of a record say more than dictionaries and strings can: which type of a union a record has, and whether a
string stands for bytes. `NamedRecord` and `Base64Text` keep these facts for typed handlers, and equal the plain values.
"""

from __future__ import annotations

import base64
import datetime as dt
import json
import math
import re
from collections.abc import Callable
from decimal import Decimal
from io import BytesIO
from typing import Any, Final, NamedTuple
from uuid import UUID

from tautolog.common.text import json_text

_JSON_TOKENS: Final = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|[,:]|\s+')


class RecordType(NamedTuple):
    """A record of Avro or a message of Protobuf.

    Attributes:
        name: The full name.
        alternatives: The names, without a namespace, of the types that the writer could have chosen instead.
        is_ambiguous: Whether an alternative can have the same fields, so that JSON must show the name.

    """

    name: str
    alternatives: frozenset[str] = frozenset()
    is_ambiguous: bool = False


class NamedRecord(dict[str, Any]):
    """The fields of a record, with the type that its writer has chosen."""

    type: RecordType


class Base64Text(str):
    """A `bytes` field in the JSON mapping of Protobuf."""

    __slots__ = ()


class TimeNumber(int):
    """A date or a time of Avro that Python cannot represent, in the unit of its schema."""

    __slots__ = ()


class DecodedContent(NamedTuple):
    """A decoded key or value.

    Attributes:
        value: It consists of the types of JSON, and for Avro also of bytes, decimals, times and UUIDs.
        type: The type of the whole value, if it has a name.
        text: The text of a value that was written as JSON.
        has_ambiguous_types: Whether a part of the value may have an ambiguous `RecordType`.

    """

    value: Any
    type: RecordType | None = None
    text: str | None = None
    has_ambiguous_types: bool = False


Read = Callable[[BytesIO, BytesIO], DecodedContent]
"""Gets the rest of the prefix and the content, which may be one stream."""


def named_record(fields: dict[str, Any], kind: RecordType) -> NamedRecord:
    """Return a copy of the fields that has this type."""
    record = NamedRecord(fields)
    record.type = kind
    return record


def short_name(name: str) -> str:
    """Return the name of a type without its namespace or package."""
    return name.rpartition(".")[2]


def as_json(content: DecodedContent) -> str:
    """Return one line of JSON. Bytes are Base64, times are ISO-8601, and decimals are strings.

    >>> as_json(DecodedContent([Decimal("19.90"), b"tea", math.inf]))
    '["19.90", "dGVh", "Infinity"]'
    """
    if content.text is not None:  # a float would change 19.90, and lose digits
        return _JSON_TOKENS.sub(_token, content.text)
    if not content.has_ambiguous_types:
        try:  # the usual value needs no copy
            text = _ENCODER.encode(content.value)
        except ValueError:  # a float is not finite
            pass
        else:
            if text.isprintable():
                return text
    return json_text(_plain(content.value))


def _as_string(value: bytes | dt.date | dt.time | Decimal | UUID) -> str:
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, Decimal):
        return f"{value:f}"
    if isinstance(value, UUID):
        return str(value)
    return value.isoformat()


_ENCODER: Final = json.JSONEncoder(ensure_ascii=False, check_circular=False, allow_nan=False, default=_as_string)


def _plain(value: Any) -> Any:
    if isinstance(value, dict):
        fields = {name: _plain(item) for name, item in value.items()}
        if isinstance(value, NamedRecord) and value.type.is_ambiguous:
            return {"@type": value.type.name} | fields
        return fields
    if isinstance(value, list):
        return list(map(_plain, value))
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)  # a string, as in the JSON of Protobuf
    if isinstance(value, bytes | dt.date | dt.time | Decimal | UUID):
        return _as_string(value)
    return value


def _token(match: re.Match[str]) -> str:
    text = match[0]
    if text[0] == '"':
        return text if text.isprintable() else json_text(json.loads(text))
    return f"{text} " if text in ",:" else ""
