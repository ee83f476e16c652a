"""The two sparse indexes of a segment. They are in memory, and their files have Kafka's formats.

    .index      relative offset 4 · position 4     the last offset of a batch, and the position of this batch
    .timeindex  timestamp 8 · relative offset 4    the largest timestamp so far, and the last offset of its batch

Offsets are relative to the base offset of the segment. A missing or corrupt index is built again from the batches. Each
lookup checks the entry that it uses.
"""

from __future__ import annotations

import sys
from array import array
from bisect import bisect_left, bisect_right
from functools import partial
from operator import lt
from struct import Struct
from typing import Final

from tautolog.protocol.messages._base import Buffer

OFFSET_ENTRY: Final = 8
TIME_ENTRY: Final = 12
_TIME: Final = Struct(">qI")
_TIMESTAMP: Final = Struct(">q")
_SWAP: Final = sys.byteorder == "little"


class OffsetIndex:
    """Finds positions by offset.

    The entries are in two parallel arrays, which take 8 bytes for each entry together. The file has the first `written` entries.
    """

    __slots__ = ("_offsets", "_positions", "written")

    def __init__(self) -> None:
        self._offsets = array("I")
        self._positions = array("I")
        self.written = 0

    def __len__(self) -> int:
        return len(self._offsets)

    @property
    def last_position(self) -> int:
        """The position in the last entry, or 0."""
        return self._positions[-1] if self._positions else 0

    @property
    def entries(self) -> list[tuple[int, int]]:
        """All pairs (relative offset, position)."""
        return list(zip(self._offsets, self._positions, strict=True))

    def append(self, relative_offset: int, position: int) -> None:
        """Add the batch at `position`, which ends with `relative_offset`. Both numbers must increase."""
        self._offsets.append(relative_offset)
        self._positions.append(position)

    def around(self, relative_offset: int) -> tuple[int, int, int]:
        """Return `(lower, upper, lower_offset)`: the batch with the offset begins between the positions `lower` and `upper`.

        `upper` is -1 if there is no entry at or above the offset. `lower_offset` is the offset in the entry for `lower`, with which
        the caller can verify that entry, or -1 at the start of the file.
        """
        index = bisect_left(self._offsets, relative_offset)
        upper = self._positions[index] if index < len(self._positions) else -1
        if index == 0:
            return 0, upper, -1
        return self._positions[index - 1], upper, self._offsets[index - 1]

    def position_before(self, position: int, relative_end: int) -> tuple[int, int]:
        """Find the last entry at or below `position` whose batch ends below `relative_end`.

        Return its position and its offset, or (0, -1) if there is none.
        """
        index = min(bisect_right(self._positions, position), bisect_left(self._offsets, relative_end))
        return (self._positions[index - 1], self._offsets[index - 1]) if index else (0, -1)

    def between(self, start: int, end: int) -> list[tuple[int, int]]:
        """The `entries` with relative offsets from `start` to below `end`."""
        part = slice(bisect_left(self._offsets, start), bisect_left(self._offsets, end))
        return list(zip(self._offsets[part], self._positions[part], strict=True))

    def truncate(self, position: int) -> int:
        """Remove the entries at or after `position` in the log file. Return the number of remaining entries."""
        keep = bisect_left(self._positions, position)
        del self._offsets[keep:], self._positions[keep:]
        self.written = min(self.written, keep)
        return keep

    def unwritten(self) -> bytes:
        """Return the entries that are not yet in the file."""
        count = len(self._offsets) - self.written
        pairs = array("I", bytes(8 * count))
        pairs[0::2] = self._offsets[self.written :]
        pairs[1::2] = self._positions[self.written :]
        if _SWAP:
            pairs.byteswap()
        return pairs.tobytes()

    def load(self, content: Buffer, log_size: int) -> bool:
        """Read the content of a file. Return False if it does not match a segment of `log_size` bytes."""
        if len(content) % OFFSET_ENTRY:
            return False
        pairs = array("I")
        pairs.frombytes(bytes(content))
        if _SWAP:
            pairs.byteswap()
        self._offsets, self._positions = pairs[0::2], pairs[1::2]
        self.written = len(self._offsets)
        ascending = all(all(map(lt, column, column[1:])) for column in (self._offsets, self._positions))
        return ascending and self.last_position < max(log_size, 1)


class TimeIndex:
    """Finds offsets by time. It has the format of the file, because appends are frequent and lookups are rare."""

    __slots__ = ("_raw", "written")

    def __init__(self) -> None:
        self._raw = bytearray()
        self.written = 0

    def __len__(self) -> int:
        return len(self._raw) // TIME_ENTRY

    @property
    def entries(self) -> list[tuple[int, int]]:
        """All pairs (timestamp, relative offset)."""
        return list(_TIME.iter_unpack(self._raw))

    @property
    def last(self) -> tuple[int, int]:
        """The last pair (timestamp, relative offset), or (-1, 0)."""
        return _TIME.unpack_from(self._raw, len(self._raw) - TIME_ENTRY) if self._raw else (-1, 0)

    def last_up_to(self, relative_offset: int) -> tuple[int, int]:
        """Return the last pair (timestamp, relative offset) that is not above `relative_offset`, or (-1, 0)."""
        entry = partial(_TIME.unpack_from, self._raw)
        count = bisect_right(range(0, len(self._raw), TIME_ENTRY), relative_offset, key=lambda at: entry(at)[1])
        return entry((count - 1) * TIME_ENTRY) if count else (-1, 0)

    def between(self, start: int, end: int) -> list[tuple[int, int]]:
        """The `entries` with relative offsets from `start` to below `end`."""
        entry, places = partial(_TIME.unpack_from, self._raw), range(0, len(self._raw), TIME_ENTRY)
        first, last = (bisect_left(places, offset, key=lambda at: entry(at)[1]) for offset in (start, end))
        return list(map(entry, places[first:last]))

    def append(self, timestamp: int, relative_offset: int) -> None:
        """Add the largest timestamp so far, if it is larger than the last entry."""
        raw = self._raw
        if timestamp > (_TIMESTAMP.unpack_from(raw, -TIME_ENTRY)[0] if raw else -1):
            raw += _TIME.pack(timestamp, relative_offset)

    def before(self, timestamp: int) -> int:
        """Return a relative offset up to which all records are older than `timestamp`, or -1."""
        index = bisect_left(range(len(self)), timestamp, key=lambda at: _TIMESTAMP.unpack_from(self._raw, at * 12)[0])
        return int(_TIME.unpack_from(self._raw, (index - 1) * TIME_ENTRY)[1]) if index else -1

    def truncate(self, relative_offset: int) -> None:
        """Remove the entries for `relative_offset` and above."""
        while self._raw and self.last[1] >= relative_offset:
            del self._raw[-TIME_ENTRY:]
        self.written = min(self.written, len(self))

    def unwritten(self) -> bytes:
        """Return the entries that are not yet in the file."""
        return bytes(self._raw[self.written * TIME_ENTRY :])

    def load(self, content: Buffer) -> bool:
        """Read the content of a file. Return False if it is not a time index."""
        if len(content) % TIME_ENTRY:
            return False
        self._raw = bytearray(content)
        self.written = len(self)
        columns = zip(*_TIME.iter_unpack(self._raw), strict=True)
        return all(all(map(lt, column, column[1:])) for column in columns)
