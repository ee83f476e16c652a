"""CRC-32C (Castagnoli), the checksum of a record batch and of the files that belong to a log.

It uses the C library of `google-crc32c` where that works, or else a table. Both give the same value.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tautolog.protocol.messages._base import Buffer

_POLYNOMIAL: Final = 0x82F63B78  # Castagnoli's, bits reversed


def _make_table() -> tuple[int, ...]:
    table = []
    for byte in range(256):
        value = byte
        for _ in range(8):
            value = value >> 1 ^ _POLYNOMIAL if value & 1 else value >> 1
        table.append(value)
    return tuple(table)


_TABLE: list[int] = []


def crc32c_by_table(data: Buffer, before: int = 0) -> int:
    """The checksum in plain Python, with about 20 MB/s. `before` is that of the bytes before `data`."""
    if not _TABLE:
        _TABLE.extend(_make_table())
    table = _TABLE
    crc = before ^ 0xFFFFFFFF
    for byte in bytes(data):
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


try:
    import google_crc32c

    FAST: Final = google_crc32c.implementation == "c"
except ImportError:
    FAST: Final = False  # type: ignore[misc]  # one name, decided once at import


def _of_copy(data: Buffer) -> int:
    """Older versions of the library accept only `bytes`. At 16 KB the copy takes a third of the time of the checksum."""
    return google_crc32c.value(bytes(data))  # type: ignore[no-any-return]  # untyped library


def _fastest() -> Callable[[Buffer], int]:
    if not FAST:
        return crc32c_by_table
    try:
        google_crc32c.value(memoryview(bytearray(1)))
    except TypeError:
        return _of_copy
    return google_crc32c.value  # type: ignore[no-any-return]  # untyped library


crc32c: Final = _fastest()
"""Return the checksum of a buffer, as an unsigned 32-bit number."""


def extended(checksum: int, data: bytes) -> int:
    """Return the checksum of some bytes with this `checksum`, followed by `data`. That of no bytes is 0."""
    return int(google_crc32c.extend(checksum, data)) if FAST else crc32c_by_table(data, checksum)
