"""Finds the end of a frame and checks its size.

In Kafka's protocol, each request and each response starts with its size in four bytes. A size below zero or above
`socket.request.max.bytes` closes the connection before memory is allocated. This module keeps no state and copies
no bytes.
"""

from __future__ import annotations

import struct
from typing import Final

from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.messages._base import Buffer

SIZE_BYTES: Final = 4
_read_size = struct.Struct(">i").unpack_from
MAX_FRAME: Final = 104_857_600
"""Default of `socket.request.max.bytes`."""

_STRANGERS = {
    b"GET ": "HTTP",
    b"POST": "HTTP",
    b"HEAD": "HTTP",
    b"PUT ": "HTTP",
    b"\x16\x03\x01": "TLS",
    b"\x16\x03\x03": "TLS",
}
"""The first bytes of other protocols. As a size they are always invalid."""


def frame_size(buffer: Buffer, position: int = 0, limit: int = MAX_FRAME) -> int:
    r"""Read the size of the frame at `position`. It does not include the four bytes of the size itself.

    >>> frame_size(b"\x00\x00\x01\x02")
    258
    """
    head = bytes(buffer[position : position + SIZE_BYTES])
    size = int.from_bytes(head, "big", signed=True)
    if 0 <= size <= limit:
        return size
    for start, name in _STRANGERS.items():
        if head.startswith(start):
            raise ProtocolError(
                f"a frame of {size} bytes announced: the peer speaks {name}, not Kafka's protocol; check the port and security.protocol"
            )
    if size < 0:
        raise ProtocolError(f"a frame of negative size announced, {size}")
    raise ProtocolError(f"a frame of {size} bytes announced, the limit is {limit}")


def split(buffer: memoryview, limit: int = MAX_FRAME) -> tuple[list[memoryview], int, int]:
    r"""Return the complete frames in `buffer` as views without their sizes, the position after the last, and the size of the next.

    The third value is the number of bytes that the next frame needs from this position on, with its size field. A frame with an
    invalid size raises `ProtocolError` only if it is the first, so that the frames before it are still handled.

    >>> split(memoryview(b"\0\0\0\1a\0\0\0\2b"))[1:]
    (5, 6)
    """
    frames: list[memoryview] = []
    position, end = 0, len(buffer)
    while end - position >= SIZE_BYTES:
        (size,) = _read_size(buffer, position)
        if not 0 <= size <= limit:
            if not frames:
                frame_size(buffer, position, limit)
            return frames, position, SIZE_BYTES
        start = position + SIZE_BYTES
        if size > end - start:
            return frames, position, SIZE_BYTES + size
        position = start + size
        frames.append(buffer[start:position])
    return frames, position, SIZE_BYTES
