"""Writes records as text: in the format strings of kcat, or as one JSON object each.

In JSON a key, value or header is a string if its bytes are UTF-8, null if it is null, and `{"base64": "…"}` otherwise.
`produce --json` reads the output of `consume --json` without loss.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from json.encoder import encode_basestring
from typing import Any, Final, NamedTuple

from tautolog.client import positions
from tautolog.client.errors import InvalidInput
from tautolog.common.text import escaped_json

Printer = Callable[[Any], bytes]
"""Takes a record and returns the bytes to print."""


class NewRecord(NamedTuple):
    """One record to send, as read from a line of input."""

    key: bytes | None
    value: bytes | None
    headers: Sequence[tuple[str, bytes | None]]
    partition: int | None = None
    timestamp: int | None = None

    @property
    def size(self) -> int:
        """The bytes of the key, the value and the headers. The two lengths of a header need up to ten bytes."""
        size = len(self.key or b"") + len(self.value or b"")
        for name, value in self.headers:
            size += len(name.encode()) + len(value or b"") + 10
        return size


ESCAPES: Final = {"n": b"\n", "t": b"\t", "r": b"\r", "0": b"\0", "\\": b"\\"}


def unescaped(text: str) -> bytes:
    r"""Return the bytes that a text with the escapes of a format stands for. Another backslash is itself.

    >>> unescaped(r"\t\x1f\u0001\d")
    b'\t\x1f\x01\\d'
    """

    def meant(found: re.Match[bytes]) -> bytes:
        code = found[1].decode()
        if code[0] == "u":
            return chr(int(code[1:], 16)).encode(errors="surrogatepass")
        return bytes.fromhex(code[1:]) if code[0] == "x" else ESCAPES[code]

    return re.sub(rb"\\(x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|[ntr0\\])", meant, text.encode())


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
    template = b"".join(part.replace(b"%", b"%%") if isinstance(part, bytes) else b"%b" for part in parts)
    tokens = [part for part in parts if not isinstance(part, bytes)]
    if len(tokens) == 1:  # as in the default format
        (token,) = tokens
        return lambda record: template % token(record)
    return lambda record: template % tuple([token(record) for token in tokens])


def to_json(record: Any, fields: Mapping[str, str] | None = None) -> bytes:
    """Return one record as a line of JSON. Headers are an object, or a list of pairs if a name occurs twice.

    `fields` are texts of JSON, which replace the key or the value, or follow the fields of the record.
    """
    if not fields:
        return json_line(record).encode()
    more = "".join([f', "{name}": {text}' for name, text in fields.items() if name not in {"key", "value"}])
    return json_line(record, more, fields.get("key"), fields.get("value")).encode()


def json_line(record: Any, more: str = "", key: str | None = None, value: str | None = None) -> str:
    """The text of `to_json`. `more` has further members, each after a comma."""
    key = key or _as_json(record.key)
    value = value or _as_json(record.value)
    headers = _headers_as_json(record.headers) if record.headers else "{}"
    # `json.dumps` would take four times as long.
    return escaped_json(
        f'{{"topic": {encode_basestring(record.topic)}, "partition": {record.partition}, "offset": {record.offset}, '
        f'"timestamp": {record.timestamp}, "key": {key}, "value": {value}, "headers": {headers}{more}}}\n'
    )


def _headers_as_json(headers: Sequence[tuple[str, bytes | None]]) -> str:
    by_name = dict(headers)
    if len(by_name) == len(headers):
        if text := _texts_as_json(by_name):
            return text
        return f"{{{', '.join([f'{encode_basestring(name)}: {_as_json(value)}' for name, value in headers])}}}"
    return f"[{', '.join([f'[{encode_basestring(name)}, {_as_json(value)}]' for name, value in headers])}]"


def _texts_as_json(headers: Mapping[str, Any]) -> str | None:
    """Encode all headers without a step of Python for each. Return None if a value is null, or no UTF-8."""
    try:
        return _template(tuple(headers)) % tuple(map(encode_basestring, map(bytes.decode, headers.values())))
    except (TypeError, UnicodeDecodeError):
        return None


@lru_cache(maxsize=16)
def _template(names: tuple[str, ...]) -> str:
    members = [encode_basestring(name).replace("%", "%%") + ": %s" for name in names]
    return f"{{{', '.join(members)}}}"


def _as_json(data: bytes | None) -> str:
    if data is None:
        return "null"
    try:
        return encode_basestring(data.decode())
    except UnicodeDecodeError:
        return f'{{"base64": "{base64.b64encode(data).decode()}"}}'


class _Number(str):
    """A number of JSON as it is written. A float would change `19.90`, and lose digits."""

    __slots__ = ()

    def __repr__(self) -> str:
        return str(self)


class _Object(list[tuple[str, Any]]):
    """The members of an object of JSON. A dict would lose those whose name occurs again."""


_DECODER: Final = json.JSONDecoder(
    parse_float=_Number, parse_int=_Number, parse_constant=_Number, object_pairs_hook=_Object
)
_LITERALS: Final = {None: "null", True: "true", False: "false"}
_FIELDS: Final = frozenset({"key", "value", "headers", "partition", "timestamp", "topic", "offset"})
_OF_KCAT: Final = {"payload": "value", "ts": "timestamp"}
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
MAX_DEPTH: Final = 500
"""The levels of nesting in a key or a value."""


def from_json(line: str | bytes, where: str) -> NewRecord:
    """Read one line of JSON. Error messages begin with `where`.

    >>> from_json(b'{"key": "k", "value": {"id": 1}, "headers": {"a": "b"}, "partition": 2}', "line 1")
    NewRecord(key=b'k', value=b'{"id":1}', headers=[('a', b'b')], partition=2, timestamp=None)
    """
    try:
        members = _DECODER.decode(line if isinstance(line, str) else line.decode())
    except ValueError as error:
        raise InvalidInput(f"{where} is not JSON: {error}") from None
    except RecursionError:
        raise _too_deep(where) from None
    if not isinstance(members, _Object):
        raise InvalidInput(f'{where} is not a JSON object such as {{"key": "k", "value": "v"}}')
    document = dict(members)
    if len(document) < len(members):
        raise InvalidInput(f"{where} has a field twice: write one record per line")
    if not document.keys() <= _FIELDS:
        _rename_fields_of_kcat(document, where)
    partition = _whole(document.get("partition"), "partition", 0, where)
    timestamp = document.get("timestamp")
    if type(timestamp) is str:
        timestamp = positions.parse_time(timestamp, f"{where}: timestamp")
    timestamp = _whole(timestamp, "timestamp", -(2**63), where)
    headers = document.get("headers")
    sent = [(name, _sent(value, where)) for name, value in _named(headers, where)] if headers else []
    if "key" not in document and "value" not in document:
        raise InvalidInput(f"{where} has neither a key nor a value")
    return NewRecord(_sent(document.get("key"), where), _sent(document.get("value"), where), sent, partition, timestamp)


def _rename_fields_of_kcat(document: dict[str, Any], where: str) -> None:
    """Give the fields of `kcat -J` our names, and refuse unknown ones."""
    for of_kcat, name in _OF_KCAT.items():
        if of_kcat in document:
            if name in document:
                raise InvalidInput(f"{where} has both {of_kcat} and {name}: keep one of them")
            document[name] = document.pop(of_kcat)
    for name in document:
        if name not in _FIELDS and name not in {"tstype", "broker"}:
            raise InvalidInput(f"{where}: the field {name!r} is unknown: use key, value, headers, partition, timestamp")


def _whole(value: Any, name: str, lowest: int, where: str) -> int | None:
    if value is None:
        return None
    if type(value) in {_Number, int}:
        try:
            number = int(value)
        except ValueError:  # a fraction, or more digits than Python converts
            pass
        else:
            if lowest <= number < 2**63:
                return number
    raise InvalidInput(f"{where}: {name} is {value!r}: expected a whole number{'' if lowest else ', 0 or greater'}")


def _named(headers: Any, where: str) -> list[tuple[str, Any]]:
    """Read headers: an object, a list of pairs, a list of objects with a key and a value, or kcat's list of names and values."""
    pairs: Sequence[Any]
    if isinstance(headers, _Object):
        pairs = headers
    elif not isinstance(headers, list):
        pairs = [None]
    elif isinstance(headers[0], list):
        pairs = [_pair(one, where) for one in headers]
    else:  # ["a=1", "b=2"] is not one header with the name "a=1"
        names = [None if type(name) is not str or re.search("[=:]", name) else name for name in headers[::2]]
        pairs = [None] if len(headers) % 2 else list(zip(names, headers[1::2], strict=True))
    if not all(pair and isinstance(pair[0], str) and not _SURROGATE.search(pair[0]) for pair in pairs):
        raise InvalidInput(f'{where}: headers must be an object or a list of pairs, such as {{"trace": "abc"}}')
    return [(str(name), value) for name, value in pairs]


def _pair(header: Any, where: str) -> tuple[Any, Any] | None:
    if isinstance(header, _Object) and [name for name, _ in header] in (["key"], ["name"]):
        raise InvalidInput(f'{where}: the header {header[0][1]!r} has no value: add "value": "" or "value": null')
    if not isinstance(header, list) or len(header) != 2:
        return None
    if not isinstance(header, _Object):
        return header[0], header[1]
    fields = dict(header)
    return (fields.get("key", fields.get("name")), fields["value"]) if "value" in fields else None


def _sent(value: Any, where: str) -> bytes | None:
    if value is None:
        return None
    if isinstance(value, str):
        return value.encode("utf-8", "surrogatepass")
    if isinstance(value, _Object) and [name for name, _ in value] == ["base64"]:
        try:
            return base64.b64decode(value[0][1] if type(value[0][1]) is str else "?", validate=True)
        except ValueError:
            raise InvalidInput(f"{where}: the base64 text is not valid") from None
    text = _compact(value, 1, where)
    return text.encode(errors="backslashreplace")  # half of a surrogate pair gets its escape back


def _compact(value: Any, depth: int, where: str) -> str:
    """Write JSON without spaces, with its numbers and its members as they were."""
    kind = type(value)
    if kind is str:
        return encode_basestring(value)
    if kind is _Number:
        return str(value)
    if kind is not _Object and kind is not list:
        return _LITERALS[value]
    if depth > MAX_DEPTH:
        raise _too_deep(where)
    parts = []  # a comprehension would need a second frame for each level
    if kind is list:
        for item in value:
            parts.append(_compact(item, depth + 1, where))  # noqa: PERF401  # see above
        return f"[{','.join(parts)}]"
    for name, item in value:
        parts.append(f"{encode_basestring(name)}:{_compact(item, depth + 1, where)}")
    return f"{{{','.join(parts)}}}"


def _too_deep(where: str) -> InvalidInput:
    return InvalidInput(f"{where} is nested deeper than the limit of {MAX_DEPTH} levels")
