"""Converts frames to messages and messages to frames. Servers and clients need only this module.

The codec of a message is compiled when its key and version are used for the first time. Invalid bytes raise only
`ProtocolError`. Its text names the message, the version, the field and the position. The memory for a message is
limited by the bytes in the frame, not by the lengths that the frame claims. As in Kafka, bytes after the last field
are ignored, because librdkafka sends some.

`bytes`, strings and ids are copied out of the frame. A record set is a view of the frame: it is writable if the
frame is, and valid until the buffer changes. When a message is encoded, record sets are not copied but become
separate chunks.

Unknown tagged fields are skipped.

The project has a codec of its own, because the broker decodes bytes that an attacker may have written, and does so for every request. The
library kio ends the process when an array has a false length, and fails on unknown tagged fields. kafka-python lacks about a third of the
messages, and is several times slower (`python -m benchmarks.wire`). Both are references in the tests: for random messages, all codecs must
give the same bytes.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any, Final

from tautolog.protocol import schema
from tautolog.protocol.decoder import decoder
from tautolog.protocol.encoder import encoder
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.messages._base import Buffer, Message
from tautolog.protocol.messages.api_keys import API_VERSIONS, NAMES
from tautolog.protocol.primitives import Malformed, read_varint, skip_tags
from tautolog.protocol.source import Fields, Stopped


class MessageCodec:
    """The functions for one message in one version: `decode(data, position)` and `encode(message, out, chunks)`.

    `title` is the name in error messages. `flexible` says whether the header has tagged fields.
    """

    __slots__ = ("_decoded", "_encoded", "decode", "encode", "flexible", "title")

    decode: Callable[[memoryview, int], tuple[Any, int]]
    encode: Callable[[Any, bytearray, list[Buffer]], bytearray]

    def __init__(self, api: str, message: schema.Message, version: int) -> None:
        name = message.name.removesuffix(message.kind.capitalize())
        self.title = f"{name} {message.kind} version {version}"
        self.flexible = version in message.flexible
        self.decode, self._decoded = decoder(api, message, version)
        self.encode, self._encoded = encoder(api, message, version)

    def read(self, data: memoryview, position: int) -> tuple[Message, int]:
        """Decode the message at `position` and return it with the position after it."""
        try:
            found: tuple[Message, int] = self.decode(data, position)
        except Stopped as stop:
            text = self._why_unreadable(stop, len(data))
        else:
            return found
        raise ProtocolError(text)  # outside the handler: no context that would keep the frame alive

    def write(self, message: Message, out: bytearray) -> list[Buffer]:
        """Append an encoded message to `out`. Return the chunks in order, starting with `out`."""
        chunks: list[Buffer] = []
        try:
            last = self.encode(message, out, chunks)
        except Stopped as stop:
            fields = ", ".join(path for path, _ in self._encoded[stop.line - 1])
            text = f"{self.title}: cannot write {fields or 'the message'}: {stop.error}"
        else:
            chunks.append(last)
            return chunks
        raise ProtocolError(text)

    def _why_unreadable(self, stop: Stopped, end: int) -> str:
        field, position, left = _first_outside(self._decoded[stop.line - 1], stop.position, end)
        where = f"{self.title}: {field or 'the message'} at byte {position}: "
        if isinstance(stop.error, Malformed):
            return where + str(stop.error)
        if isinstance(stop.error, UnicodeDecodeError):
            return f"{where}byte {stop.error.start} of the string is not UTF-8"
        return f"{where}the frame ends here, {max(left, 0)} bytes left"


def _first_outside(fields: Fields, position: int, end: int) -> tuple[str, int, int]:
    """Return the first field of a line that does not fit into the frame, its position, and the bytes that are left there."""
    for path, size in fields[:-1]:
        if position + size > end:
            return path, position, end - position
        position += size
    return fields[-1][0] if fields else "", position, end - position


class _Nameless:
    """The codec of ApiVersions requests in an unknown version. It reads only the header."""

    flexible = False

    @staticmethod
    def read(_data: memoryview, position: int) -> tuple[None, int]:
        """Return no body."""
        return None, position


_NAMELESS: Final = _Nameless()
_REQUESTS: dict[tuple[int, int], MessageCodec] = {}
_RESPONSES: dict[tuple[int, int], MessageCodec] = {}


def request_codec(key: int, version: int) -> MessageCodec:
    """Return the codec of a request. Raises `ProtocolError` if the key or the version does not exist."""
    found = _REQUESTS.get((key, version))
    if found is None:
        api = _known(key, version)
        found = _REQUESTS[key, version] = MessageCodec(api.name, api.request, version)
    return found


def response_codec(key: int, version: int) -> MessageCodec:
    """Return the codec of a response. Raises `ProtocolError` if the key or the version does not exist."""
    found = _RESPONSES.get((key, version))
    if found is None:
        api = _known(key, version)
        found = _RESPONSES[key, version] = MessageCodec(api.name, api.response, version)
    return found


def compiled() -> list[list[list[int]]]:
    """The keys and versions of all compiled codecs: of requests, and of responses."""
    return [[list(pair) for pair in codecs] for codecs in (_REQUESTS, _RESPONSES)]


def compile_all(wanted: list[list[list[int]]]) -> None:
    """Compile codecs now, so that processes that are forked later have them. `wanted` comes from `compiled`."""
    for codec, pairs in zip((request_codec, response_codec), wanted, strict=True):
        for key, version in pairs:
            codec(key, version)


def _known(key: int, version: int) -> schema.Api:
    name = NAMES.get(key)
    if name is None:
        raise ProtocolError(f"API key {key} is not served")
    api = schema.load(name)
    served = api.request.versions
    if version not in served:
        title = api.request.name.removesuffix("Request")
        raise ProtocolError(
            f"{title} version {version} is outside {served.first}-{served.last}, the versions that Tautolog supports"
        )
    return api


_read_header = struct.Struct(">hhih").unpack_from  # key, version, correlation id, length of the client id
_REQUEST_START = struct.Struct(">ihhi")  # size of the frame, then as above
_RESPONSE_START = struct.Struct(">ii")
_FLEXIBLE_RESPONSE_START = struct.Struct(">iix")
_SIZE = struct.Struct(">i")


def decode_request(frame: Buffer) -> tuple[int, int, int, str | None, Message | None]:
    """Decode one frame without its size: key, version, correlation id, client id, message.

    The message is None for an ApiVersions request with an unknown version. The broker answers it with version 0 and
    error 35. Other unknown keys and versions raise `ProtocolError`.
    """
    data = frame if type(frame) is memoryview else memoryview(frame)
    if len(data) < 10:
        raise ProtocolError(f"a request header takes 10 bytes, the frame has {len(data)}")
    key, version, correlation_id, size = _read_header(data)
    codec = _REQUESTS.get((key, version)) or _served(key, version)
    position = 10
    client_id = None
    if size >= 0:
        position += size
        client_id = _client_id(data, size)
    elif size != -1:
        raise ProtocolError(f"request header: a negative length of the client id, {size}")
    if codec.flexible:
        position = _skip_header_tags(data, position)
    return key, version, correlation_id, client_id, codec.read(data, position)[0]


def _served(key: int, version: int) -> MessageCodec | _Nameless:
    if key == API_VERSIONS and version not in schema.load(NAMES[key]).request.versions:
        return _NAMELESS
    return request_codec(key, version)


def _client_id(data: memoryview, size: int) -> str:
    if size > len(data) - 10:
        raise ProtocolError(
            f"request header: a client id of {size} bytes announced, {len(data) - 10} left, so this is not a valid Kafka request"
        )
    try:
        return data[10 : 10 + size].tobytes().decode()
    except UnicodeDecodeError:
        pass
    raise ProtocolError("request header: the client id is not UTF-8")


def _skip_header_tags(data: memoryview, position: int) -> int:
    try:
        count = data[position]
        if not count:
            return position + 1
        return _skip_tag_section(data, position)
    except IndexError:
        text = f"the frame ends in its header, at byte {position}"
    except Malformed as error:
        text = f"tagged fields of the header at byte {position}: {error}"
    raise ProtocolError(text)


def _skip_tag_section(data: memoryview, position: int) -> int:
    count, position = read_varint(data, position)
    return skip_tags(data, position, count)


def encode_response(key: int, version: int, correlation_id: int, message: Message) -> list[Buffer]:
    """Return one response as chunks. The first one starts with the size."""
    codec = _RESPONSES.get((key, version)) or response_codec(key, version)
    # the sender of ApiVersions does not know the supported versions yet, so the header is always that of version 0
    flexible = codec.flexible and key != API_VERSIONS
    start = _FLEXIBLE_RESPONSE_START if flexible else _RESPONSE_START
    return _sized(codec.write(message, bytearray(start.pack(0, correlation_id))))


def decode_response(key: int, version: int, frame: Buffer) -> tuple[int, Message]:
    """Decode one response without its size: correlation id and message."""
    data = frame if type(frame) is memoryview else memoryview(frame)
    codec = _RESPONSES.get((key, version)) or response_codec(key, version)
    if len(data) < 4:
        raise ProtocolError(f"a response header takes 4 bytes, the frame has {len(data)}")
    position = 4
    if codec.flexible and key != API_VERSIONS:
        position = _skip_header_tags(data, position)
    return _SIZE.unpack_from(data)[0], codec.read(data, position)[0]


def encode_request(
    key: int, version: int, correlation_id: int, client_id: str | None, message: Message
) -> list[Buffer]:
    """Return one request as chunks. The first one starts with the size."""
    codec = _REQUESTS.get((key, version)) or request_codec(key, version)
    out = bytearray(_REQUEST_START.pack(0, key, version, correlation_id))
    name = None if client_id is None else client_id.encode()
    out += b"\xff\xff" if name is None else len(name).to_bytes(2, "big") + name
    if codec.flexible:
        out.append(0)
    return _sized(codec.write(message, out))


def _sized(chunks: list[Buffer]) -> list[Buffer]:
    """Write the size at the beginning of a frame."""
    first = chunks[0]
    assert isinstance(first, bytearray)
    _SIZE.pack_into(first, 0, (len(first) if len(chunks) == 1 else sum(map(len, chunks))) - 4)
    return chunks
