"""Turns the values of a request into a frame, and a frame into the values of a response."""

from __future__ import annotations

import re
from functools import cache
from importlib import import_module
from struct import pack
from typing import Any, Final

from tautolog.protocol import schema
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.testing.conformance.compare.requests import Values
from tautolog.testing.conformance.compare.sides import batches

_NULL: Final = pack(">i", -1)
_WITH_FOREIGN_DATA: Final = re.compile(r"metadata|list_(?!offsets)|describe_(configs|log_dirs|cluster|topic|client)")
"""The responses of these APIs can have the names and the configs of other users, which a report must not quote."""
_BYTES_AROUND: Final = 16
_BYTES_OF_A_LENGTH: Final = 4


def name_of(field: schema.Field) -> str:
    """AddPartitionsToTxn has a prefix for the fields of clients, which mean the same as in the other APIs."""
    return field.name.removeprefix("v3_and_below_")


def encode(api: str, version: int, correlation_id: int, client_id: str, values: Values) -> bytes:
    """A request with its size. Fields without a value keep their defaults."""
    described = schema.load(api)
    module = import_module(f"tautolog.protocol.messages.{api}")
    message = _message(module, described.request.name, described.request.fields, values)
    return b"".join(encode_request(described.key, version, correlation_id, client_id, message))


def _message(module: Any, kind: str, fields: tuple[schema.Field, ...], values: Values) -> Any:
    message = getattr(module, kind)()
    for field in fields:
        if (name := name_of(field)) not in values:
            continue
        value = values[name]
        if value is None:
            pass
        elif field.fields and field.array:
            value = [_message(module, field.type, field.fields, item) for item in value]
        elif field.fields:
            value = _message(module, field.type, field.fields, value)
        elif field.type == "records":
            value = batches.encode(value)
        elif field.type == "bytes":
            value = _consumer_protocol(value)
        setattr(message, field.name, value)
    return message


def _consumer_protocol(value: Values) -> bytes:
    """A subscription or an assignment of a classic group in version 0, or the `text` of another protocol."""
    if "text" in value:
        return str(value["text"]).encode("latin-1")
    topics = []
    for topic in value["topics"]:
        encoded = pack(">h", len(topic["name"])) + topic["name"].encode()
        if "partitions" in topic:
            encoded += pack(f">i{len(topic['partitions'])}i", len(topic["partitions"]), *topic["partitions"])
        topics.append(encoded)
    return pack(">hi", 0, len(topics)) + b"".join(topics) + _NULL


def decode(api: str, version: int, frame: bytes) -> Values:
    """The fields that a response has in this version. Raises `ProtocolError`."""
    if api == "api_versions" and int.from_bytes(frame[4:6]) == ErrorCode.UNSUPPORTED_VERSION:
        version = 0
    return _values(decode_response(schema.load(api).key, version, frame)[1], _response_layout(api, version))


def explain(api: str, frame: bytes, error: ProtocolError) -> str:
    """The field at which `decode` has failed, and the bytes there."""
    reason = str(error).split(": ", 1)[-1]
    named = re.search(r"at byte (\d+)", reason)
    position = int(named[1]) if named else 0
    if _WITH_FOREIGN_DATA.match(api):
        return f"{reason}; from there: {frame[position : position + _BYTES_OF_A_LENGTH].hex(' ')}"
    before = frame[max(0, position - _BYTES_AROUND) : position].hex(" ")
    after = frame[position : position + _BYTES_AROUND].hex(" ")
    return f"{reason}; before it: {before or 'nothing'}; from there: {after or 'nothing'}"


@cache
def _response_layout(api: str, version: int) -> Any:
    def layout(fields: tuple[schema.Field, ...]) -> Any:
        return [(field.name, layout(field.fields)) for field in fields if version in field.versions]

    return layout(schema.load(api).response.fields)


def _values(message: Any, layout: Any) -> Values:
    values = {}
    for name, inner in layout:
        value = getattr(message, name)
        if inner and type(value) is list:
            value = [_values(item, inner) for item in value]
        elif inner and value is not None:
            value = _values(value, inner)
        elif type(value) in {memoryview, bytearray}:
            value = bytes(value)
        values[name] = value
    return values
