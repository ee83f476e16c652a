"""Encodes and decodes numbers and strings of variable length, for records and their values.

There are two encodings: zigzag for signed numbers in records, and unsigned for compact strings and arrays. The reading functions
take a buffer and a position, and return the value and the position after it. An incomplete or too large value raises
`RecordsError`, never `IndexError`. The writing functions append to a `bytearray`.
"""

from __future__ import annotations

from typing import Final

from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.errors import RecordsError


def read_unsigned(buffer: Buffer, position: int) -> tuple[int, int]:
    """Read an unsigned varint of at most 64 bits."""
    value = shift = 0
    try:
        if (byte := buffer[position]) < 0x80:  # the most frequent case
            return byte, position + 1
        while True:
            byte = buffer[position]
            position += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                break
            shift += 7
            if shift > 63:
                raise RecordsError("a varint is longer than ten bytes")
    except IndexError:
        raise RecordsError("a varint runs past the end") from None
    if value >> 64:
        raise RecordsError("a varint is wider than 64 bits")
    return value, position


def read_varint(buffer: Buffer, position: int) -> tuple[int, int]:
    """Read a zigzag varint of at most 64 bits."""
    try:
        byte = buffer[position]
    except IndexError:
        raise RecordsError("a varint runs past the end") from None
    if byte < 0x80:  # the most frequent case
        return byte >> 1 ^ -(byte & 1), position + 1
    value, position = read_unsigned(buffer, position)
    return value >> 1 ^ -(value & 1), position


def write_unsigned(out: bytearray, value: int) -> None:
    """Append `value`, 0 or more, as an unsigned varint."""
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)


def write_varint(out: bytearray, value: int) -> None:
    """Append `value` as a zigzag varint."""
    value = value << 1 ^ value >> 63
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)


class _Varints(dict[int, bytes]):
    _KEPT = range(-1, 4096)

    def __missing__(self, value: int) -> bytes:
        write_varint(out := bytearray(), value)
        encoded = bytes(out)
        if value in self._KEPT:
            self[value] = encoded
        return encoded


VARINTS: Final = _Varints()
"""The zigzag varint of any number. Small ones are encoded only once, because each record has at least six varints."""


def read_compact_bytes(buffer: Buffer, position: int) -> tuple[bytes | None, int]:
    """Read bytes after their length plus one. The length 0 means None."""
    length, position = read_unsigned(buffer, position)
    if length == 0:
        return None, position
    end = position + length - 1
    if end > len(buffer):
        raise RecordsError("a field runs past the end")
    return bytes(buffer[position:end]), end


def read_compact_string(buffer: Buffer, position: int) -> tuple[str | None, int]:
    """Read a string after its length plus one. The length 0 means None."""
    raw, position = read_compact_bytes(buffer, position)
    if raw is None:
        return None, position
    try:
        return raw.decode(), position
    except UnicodeDecodeError:
        raise RecordsError("a string is not UTF-8") from None


def write_compact_bytes(out: bytearray, value: Buffer | None) -> None:
    """Append the length plus one, and then the bytes. For None, append 0."""
    if value is None:
        out.append(0)
        return
    write_unsigned(out, len(value) + 1)
    out += value


def write_compact_string(out: bytearray, value: str | None) -> None:
    """Append the length plus one, and then the string. For None, append 0."""
    write_compact_bytes(out, None if value is None else value.encode())
