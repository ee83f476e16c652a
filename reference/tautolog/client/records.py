"""Writes records as text: in the format strings of kcat, or as one JSON object each.

In JSON a key, value or header is a string if its bytes are UTF-8, null if it is null, and `{"base64": "…"}` otherwise.
`produce --json` reads the output of `consume --json` without loss.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from tautolog.client import positions
from tautolog.client.errors import InvalidInput
from tautolog.text import json_text

Printer = Callable[[Any], bytes]
"""Takes a record and returns the bytes to print."""


class Outgoing(NamedTuple):
    """One record to send, as read from a line of input."""

    key: bytes | None
    value: bytes | None
    headers: Sequence[tuple[str, bytes | None]]
    partition: int | None = None
    timestamp: int | None = None

    @property
    def size(self) -> int:
        """The bytes of the key, the value and the headers. The two lengths of a header need up to ten bytes."""
        headers = sum(len(name.encode()) + len(value or b"") + 10 for name, value in self.headers)
        return len(self.key or b"") + len(self.value or b"") + headers


ESCAPES: Final = {"n": b"\n", "t": b"\t", "r": b"\r", "0": b"\0", "\\": b"\\"}


def _size(data: bytes | None) -> bytes:
    return b"-1" if data is None else b"%d" % len(data)


def _headers(record: Any) -> bytes:
    return b",".join(name.encode() + b"=" + (b"NULL" if value is None else value) for name, value in record.headers)


TOKENS: Final[dict[str, Printer]] = {
    "s": lambda record: record.value or b"",
    "S": lambda record: _size(record.value),
    "R": lambda record: (-1 if record.value is None else len(record.value)).to_bytes(4, "big", signed=True),
    "k": lambda record: record.key or b"",
    "K": lambda record: _size(record.key),
    "t": lambda record: record.topic.encode(),
    "p": lambda record: b"%d" % record.partition,
    "o": lambda record: b"%d" % record.offset,
    "T": lambda record: b"%d" % record.timestamp,
    "h": _headers,
}
"""The letters after `%` in a format, as in kcat: value, its size in decimal and in four bytes, key, its size, topic, partition,
offset, timestamp in ms, headers."""


def printer(text: str) -> Printer:
    r"""Turn a format string of kcat into a function that prints a record.

    >>> from types import SimpleNamespace
    >>> record = SimpleNamespace(topic="orders", partition=2, offset=7, key=b"k", value=None)
    >>> printer(r"%t[%p]@%o %k=%S 100%%\n")(record)
    b'orders[2]@7 k=-1 100%\n'
    """
    parts: list[bytes | Printer] = []
    position = 0
    while position < len(text):
        sign, following = text[position], text[position + 1 : position + 2]
        position += 2
        if sign == "%" and following == "%":
            parts.append(b"%")
        elif sign == "%":
            if following not in TOKENS:
                raise InvalidInput(f"-f: %{following} is unknown: use %{' %'.join(TOKENS)} %%")
            parts.append(TOKENS[following])
        elif sign == "\\" and following == "x":
            try:
                parts.append(bytes([int(text[position : position + 2], 16)]))
            except ValueError:
                raise InvalidInput("-f: \\x takes two hexadecimal digits") from None
            position += 2
        elif sign == "\\" and following in ESCAPES:
            parts.append(ESCAPES[following])
        else:
            parts.append(sign.encode())
            position -= 1
    return lambda record: b"".join(part if isinstance(part, bytes) else part(record) for part in parts)


def to_json(record: Any) -> bytes:
    """Return one record as a line of JSON. Headers are an object, or a list of pairs if a name occurs twice."""
    names = [name for name, _ in record.headers]
    headers: Any = [[name, _shown(value)] for name, value in record.headers]
    if len(set(names)) == len(names):
        headers = dict(headers)
    document = {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": _shown(record.key),
        "value": _shown(record.value),
        "headers": headers,
    }
    return json_text(document).encode() + b"\n"


def _shown(data: bytes | None) -> Any:
    if data is None:
        return None
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


def from_json(line: bytes, where: str) -> Outgoing:
    """Read one line of JSON. Error messages begin with `where`.

    >>> from_json(b'{"key": "k", "value": {"id": 1}, "headers": {"a": "b"}, "partition": 2}', "line 1")
    Outgoing(key=b'k', value=b'{"id":1}', headers=[('a', b'b')], partition=2, timestamp=None)
    """
    try:
        document = json.loads(line)
    except ValueError as error:
        raise InvalidInput(f"{where} is not JSON: {error}") from None
    if not isinstance(document, dict):
        raise InvalidInput(f'{where} is not a JSON object such as {{"key": "k", "value": "v"}}')
    known = {"key", "value", "headers", "partition", "timestamp", "topic", "offset"}
    for name in document:
        if name not in known:
            raise InvalidInput(f"{where}: the field {name!r} is unknown: use key, value, headers, partition, timestamp")
    partition, timestamp = document.get("partition"), document.get("timestamp")
    if isinstance(timestamp, str):
        timestamp = positions.parse_time(timestamp, f"{where}: timestamp")
    for name, number, least in (("partition", partition, 0), ("timestamp", timestamp, -(2**63))):
        if number is not None and (type(number) is not int or not least <= number < 2**63):
            raise InvalidInput(
                f"{where}: {name} is {number!r}: expected a whole number{'' if least else ', 0 or greater'}"
            )
    headers = document.get("headers") or {}
    try:
        listed = list(headers.items()) if isinstance(headers, dict) else [(name, value) for name, value in headers]
        sent = [(str(name), _sent(value, where)) for name, value in listed]
    except (TypeError, ValueError):
        raise InvalidInput(f"{where}: headers must be an object or a list of pairs") from None
    key, value = _sent(document.get("key"), where), _sent(document.get("value"), where)
    if "key" not in document and "value" not in document:
        raise InvalidInput(f"{where} has neither a key nor a value")
    return Outgoing(key, value, sent, partition, timestamp)


def _sent(value: Any, where: str) -> bytes | None:
    if value is None:
        return None
    if isinstance(value, str):
        return value.encode("utf-8", "surrogatepass")
    if isinstance(value, dict) and value.keys() == {"base64"}:
        try:
            return base64.b64decode(value["base64"], validate=True)
        except (TypeError, ValueError):
            raise InvalidInput(f"{where}: the base64 text is not valid") from None
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()
