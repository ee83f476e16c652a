"""Functions that the compiled codecs call: for varints, for unknown tags, and for errors.

The compiled code handles the common cases itself. It calls these functions for a varint of more than one byte, an unknown tag, or
an invalid length. They raise `Malformed` with the reason. The codec adds the message, the field and the position.
"""

from __future__ import annotations

from typing import Final

MAX_STRING: Final = 32767
"""The maximum length of a string in UTF-8 bytes, also in the compact encoding, as in Kafka."""
MAX_LENGTH: Final = 0x7FFF_FFFF
"""The maximum length, because Kafka reads the unsigned varint into a Java int."""

NO_VARINT = "a varint above 2147483647"


MOST_ELEMENTS = 250_000
"""The maximum number of elements in all arrays of one request.

An element of two bytes becomes an object of seventy bytes. Without this limit, a request could need a multiple of its size in
memory. A request for all partitions of a large cluster has far fewer elements.
"""


MOST_TAGS = 1000
"""The maximum number of tagged fields of one structure. In a request they also count as elements."""
LARGEST_ANSWER = 100 << 20
"""The maximum size of an answer in bytes, without its large record sets, which are not copied."""


class Malformed(Exception):  # noqa: N818  # the codec converts it to a ProtocolError
    """The reason why bytes cannot be decoded, or why a message cannot be encoded in its version."""


def read_varint(data: memoryview, position: int) -> tuple[int, int]:
    """Read an unsigned varint of at most five bytes and at most 2147483647. Return it and the position after it."""
    byte = data[position]
    value = byte & 127
    shift = 0
    while byte > 127:
        shift += 7
        if shift > 28:
            raise Malformed(NO_VARINT)
        position += 1
        byte = data[position]
        value |= (byte & 127) << shift
    if value > MAX_LENGTH:
        raise Malformed(NO_VARINT)
    return value, position + 1


def read_string_length(data: memoryview, position: int) -> tuple[int, int]:
    """Read the length of a compact string plus one, as with `read_varint`."""
    value, position = read_varint(data, position)
    if value > MAX_STRING + 1:
        raise Malformed(f"a string of {value - 1} bytes, Kafka allows {MAX_STRING}")
    return value, position


_SMALL = [bytes([n]) for n in range(128)]


def write_varint(value: int) -> bytes:
    """Encode `value` as the shortest unsigned varint."""
    if value < 128:
        return _SMALL[value]
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


def write_string_length(value: int) -> bytes:
    """Encode the length of a compact string plus one, as with `write_varint`."""
    if value > MAX_STRING + 1:
        raise Malformed(f"a string of {value - 1} bytes, Kafka allows {MAX_STRING}")
    return write_varint(value)


def skip_tags(data: memoryview, position: int, count: int) -> int:
    """Skip `count` unknown tagged fields, and return the position after them.

    `count` may be wrong. Each field has two bytes or more, so the loop ends at the end of the frame at the latest.
    """
    if count > MOST_TAGS:
        raise too_many_tags(count)
    end = len(data)
    for _ in range(count):
        _, position = read_varint(data, position)
        size, position = read_varint(data, position)
        position += size
        if position > end:
            raise too_long(size, end - position + size)
    return position


def too_long(size: int, left: int) -> Malformed:
    """The error for a length that is larger than the rest of the frame."""
    return Malformed(f"{size} bytes announced, {left} left")


def too_many(count: int, left: int) -> Malformed:
    """The error for an array with more elements than fit into the rest of the frame."""
    return Malformed(f"{count} elements announced, {left} bytes left")


def above_limit(count: int) -> Malformed:
    """The error for a request with more than `MOST_ELEMENTS` elements."""
    return Malformed(f"{count} elements more than a request may have, which is {MOST_ELEMENTS} in all its arrays")


def too_many_tags(count: int) -> Malformed:
    """The error for a structure with more than `MOST_TAGS` tagged fields."""
    return Malformed(f"{count} tagged fields announced, the limit is {MOST_TAGS}")


def bad_length(length: int) -> Malformed:
    """The error for a negative length that does not mean null, or for null in a field that does not allow it."""
    return Malformed("null, which this version does not allow" if length == -1 else f"a negative length, {length}")


def wrong_size(tag: int, announced: int, taken: int) -> Malformed:
    """The error for a tagged field that does not have its announced size."""
    return Malformed(f"tag {tag} announces {announced} bytes and takes {taken}")
