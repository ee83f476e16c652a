"""Reads the keys and values of the records in `__consumer_offsets`, field by field."""

from __future__ import annotations

from struct import Struct
from typing import Final

from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.varint import read_compact_bytes, read_compact_string, read_unsigned

RELOAD_AFTER_EXCEPTION = Part.GROUPS

_LONGEST: Final = 32767
_INT16: Final = Struct(">h")
_INT32: Final = Struct(">i")
_INT64: Final = Struct(">q")


def answerable(text: str | None) -> str | None:
    """Return a stored string. Raises `RecordsError` if no answer could have it."""
    if text is not None and len(text.encode()) > _LONGEST:
        raise RecordsError(f"it has a string of more than {_LONGEST} bytes, which is too long for a response")
    return text


class FieldReader:
    """Reads the fields of a key or value in order. Raises `RecordsError` at the end of the data."""

    __slots__ = ("flexible", "position", "raw")

    def __init__(self, raw: Buffer) -> None:
        self.raw = bytes(raw)
        self.position = 0
        self.flexible = False

    def _take(self, length: int) -> bytes:
        end = self.position + length
        if length < 0 or end > len(self.raw):
            raise RecordsError("a group record ends too early")
        taken = self.raw[self.position : end]
        self.position = end
        return taken

    def int8(self) -> int:
        return int.from_bytes(self._take(1), "big", signed=True)

    def uuid(self) -> bytes:
        """Read an id of 16 bytes."""
        return self._take(16)

    def int16(self) -> int:
        return int(_INT16.unpack(self._take(2))[0])

    def int32(self) -> int:
        return int(_INT32.unpack(self._take(4))[0])

    def int64(self) -> int:
        return int(_INT64.unpack(self._take(8))[0])

    def version(self) -> int:
        """Read the version of a value."""
        version = self.int16()
        if version < 0:
            raise RecordsError(f"its version, {version}, is negative")
        return version

    def nullable(self) -> str | None:
        """Read a string or None."""
        if self.flexible:
            text, self.position = read_compact_string(self.raw, self.position)
            return answerable(text)
        length = self.int16()
        if length < 0:
            return None
        try:
            return self._take(length).decode()
        except UnicodeDecodeError:
            raise RecordsError("a string is not UTF-8") from None

    def string(self) -> str:
        text = self.nullable()
        if text is None:
            raise RecordsError("a string is missing")
        return text

    def blob(self) -> bytes:
        if self.flexible:
            raw, self.position = read_compact_bytes(self.raw, self.position)
            return raw or b""
        return self._take(self.int32())

    def user_data(self) -> bytes:
        """Read bytes that may be null, in the format of consumers."""
        length = self.int32()
        return self._take(length) if length > 0 else b""

    def count(self) -> int:
        """Read the length of an array."""
        if not self.flexible:
            count = self.int32()
        else:
            count, self.position = read_unsigned(self.raw, self.position)
            count -= 1
        if count > len(self.raw) - self.position:
            raise RecordsError("a group record counts more members than it can hold")
        return max(count, 0)

    def tagged(self) -> dict[int, bytes]:
        """Read the tagged fields at the end of a structure. Only flexible versions have them."""
        fields: dict[int, bytes] = {}
        if not self.flexible:
            return fields
        count, self.position = read_unsigned(self.raw, self.position)
        for _ in range(count):
            tag, self.position = read_unsigned(self.raw, self.position)
            length, self.position = read_unsigned(self.raw, self.position)
            fields[tag] = self._take(length)
        return fields
