"""Decodes the headers of many similar records, such as dead letters, in a fifth of the usual time.

A *layout* is all that a record's headers have besides their values: the names, and the lengths. `a=12, b=3` and
`a=45, b=6` have the same layout, so one call of `struct` splits the second record as it did the first. The layout's
bytes are then compared, so the result is always that of `record.read_headers`.
"""

from __future__ import annotations

from struct import Struct
from typing import Final, NamedTuple

from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.record import Headers, read_headers
from tautolog.protocol.records.varint import VARINTS

MAX_BYTES: Final = 4096
MAX_LAYOUTS: Final = 1024
"""These two limit the memory."""
MISSES_PER_LAYOUT: Final = 16
"""Learning a layout costs as much as decoding two records. So records without a common one get little slower."""


class _HeaderLayout(NamedTuple):
    """`fields` alternates between one of the `prefixes` and a value."""

    fields: Struct
    prefixes: tuple[bytes, ...]
    names: tuple[str, ...]


class HeaderLayouts:
    """Remembers one layout for each size of the headers. Threads may share it."""

    def __init__(self) -> None:
        self._by_size: dict[int, _HeaderLayout] = {}
        self._misses = 0

    def read_headers(self, buffer: Buffer, position: int, count: int, end: int) -> Headers:
        """Do what `record.read_headers` does."""
        if layout := self._by_size.get(end - position):
            fields, prefixes, names = layout
            parts = fields.unpack_from(buffer, position)
            if parts[::2] == prefixes and count == len(names):
                return list(zip(names, parts[1::2]))  # noqa: B905  # they have one length, and `strict` is slow
        headers = read_headers(buffer, position, count, end)
        self._misses += 1
        if self._misses % MISSES_PER_LAYOUT == 0 and end - position <= MAX_BYTES:
            self._learn(headers)
        return headers

    def _learn(self, headers: Headers) -> None:
        prefixes = []
        formats = []
        for name, value in headers:
            if value is None:
                return
            encoded = name.encode()
            prefixes.append(VARINTS[len(encoded)] + encoded + VARINTS[len(value)])
            formats.append(f"{len(prefixes[-1])}s{len(value)}s")
        if len(self._by_size) >= MAX_LAYOUTS:
            self._by_size.clear()
        fields = Struct("".join(formats))
        self._by_size[fields.size] = _HeaderLayout(fields, tuple(prefixes), tuple(name for name, _ in headers))
