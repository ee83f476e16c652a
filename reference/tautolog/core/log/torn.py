"""Tells a batch that a crash has torn from one that was written whole, and was damaged later.

A torn batch was never synced. A damaged one may have been acknowledged, so an only replica waits for an operator. A wrong answer
therefore either hides a loss, or takes a healthy partition offline.

The end of a process can leave too few bytes. A power cut can also leave a hole: zeros in the place of lost bytes. A hole reaches the end
of its sector or of its write, and so it may cover only a few bytes of a batch. But intact batches have zeros, too, and a damaged length
looks like too few bytes. So the checksum decides: if another length or one other bit makes the batch valid, it is damaged, unless
that change lies in a hole. Without such a change, it is torn if it is too short, or if a hole can explain its checksum.

The checksum has 32 bits, so a torn batch can pass for a damaged one by coincidence:

* One of the lengths fits with a chance below 1 in 100 million.
* One of the bits fits with a chance of 1 in 2^29 for each byte: 1 in 131,072 at 4 KiB, but 1 in 512 at 1 MiB. So above 4 KiB, a bit does
  not count against the usual holes, which are a whole sector, and an end of more than three bytes. The chance remains for the rare ones:
  an end of up to three bytes, and a part of a sector after a short write.

So this damage passes for a torn write: a length that is impossible, if the checksum is damaged too, or if several of its bits are and
the file goes on. After a power cut, also a change to zero in a possible hole, several changed bits beside one, and one bit beside a
usual hole in a batch above 4 KiB.
"""

from __future__ import annotations

from typing import Final

from tautolog.common.steps import ENTRY, RECORD, Steps, bytes_cost
from tautolog.core.log.scan import PIECE
from tautolog.core.runtime.ports import Storage
from tautolog.protocol.records.batch import CHECKED_FROM, HEADER, HEADER_SIZE, MAGIC, OVERHEAD, Batch
from tautolog.protocol.records.codecs import Codec
from tautolog.protocol.records.crc32c import extended

OFFSET_BYTES: Final = 8
_SECTOR: Final = 512
_LONG_HOLE: Final = 32
"""So many zeros may be a hole at any place."""
_SMALL_BATCH: Final = 4096
_MAGIC_AT: Final = 16
_CRC_BYTES: Final = 4
"""So many unknown bytes can give any checksum."""
_POLYNOMIAL: Final = 0x82F63B78


def _before_zero_byte(state: int) -> int:
    for _ in range(8):
        state = (state ^ _POLYNOMIAL) << 1 | 1 if state >> 31 else state << 1
    return state


_BACKWARDS: Final = tuple(_before_zero_byte(top << 24) for top in range(256))


def may_be_torn(storage: Storage, path: str, position: int, size: int, offset: int, *, kept_data: bool) -> Steps[bool]:
    """Whether a crash can explain the invalid batch at `position` of a file with `size` bytes. It should begin at `offset`.

    With `kept_data`, no power cut has come before this start, so no zeros are a hole.
    """
    rest = _Rest(storage, path, position, size - position, may_have_holes=not kept_data)
    header = rest.read(0, HEADER_SIZE)
    if len(header) < HEADER_SIZE:
        return True
    batch = Batch(0, *HEADER.unpack_from(header))
    # The checksum covers neither the offset nor the magic byte, but their values are known.
    if rest.has_lost(0, offset.to_bytes(OFFSET_BYTES, "big")) or rest.has_lost(_MAGIC_AT, bytes([MAGIC])):
        return True
    stored = int.from_bytes(header[OFFSET_BYTES:OVERHEAD], "big")
    sizes = {batch.size, rest.size, *(OVERHEAD + (stored ^ 1 << bit) for bit in range(32))}
    checksums = yield from rest.checksums(sizes)
    for whole, checksum in checksums.items():
        if checksum == batch.crc:
            return rest.has_lost(OFFSET_BYTES, (whole - OVERHEAD).to_bytes(OVERHEAD - OFFSET_BYTES, "big"))
    if batch.size not in checksums:
        return True
    return not kept_data and (yield from _holes_explain(rest, batch, checksums[batch.size] ^ batch.crc))


def has_torn_offset(batch: Batch, position: int, offset: int) -> bool:
    """Whether a batch at `position` of its file is below `offset` only because the sector with its first bytes may be lost."""
    lost = -position % _SECTOR
    return lost < OVERHEAD and batch.base_offset < 256 ** max(OFFSET_BYTES - lost, 0) <= offset


class _Rest:
    """The `size` bytes of a file from `position` on. The positions of the methods count from there."""

    def __init__(self, storage: Storage, path: str, position: int, size: int, *, may_have_holes: bool) -> None:
        self.size = size
        self._storage = storage
        self._path = path
        self._position = position
        self._may_have_holes = may_have_holes

    def read(self, start: int, end: int) -> bytes:
        return bytes(self._storage.read(self._path, self._position + start, min(end, self.size) - start))

    def sector_ends(self, start: int, end: int) -> range:
        """The ends of sectors above `start`, up to `end`."""
        return range(start + _SECTOR - (self._position + start) % _SECTOR, end + 1, _SECTOR)

    def in_hole(self, at: int, batch_end: int) -> bool:
        """Whether the byte at this position is a zero that a power cut may have left."""
        after = self.read(at, min(at + _LONG_HOLE, batch_end))
        end = at + len(after) - len(after.lstrip(b"\0"))
        if not self._may_have_holes or end == at:
            return False
        is_long = end >= _LONG_HOLE and not any(self.read(end - _LONG_HOLE, end))
        return is_long or end == batch_end or bool(self.sector_ends(at, end))

    def has_lost(self, start: int, field: bytes) -> bool:
        """Whether a hole has changed a field of the header, whose right value is known."""
        return any(byte and self.in_hole(at, self.size) for at, byte in enumerate(field, start))

    def checksums(self, sizes: set[int]) -> Steps[dict[int, int]]:
        """Return the checksum of the first batch for each of `sizes` that it can have."""
        found, checksum, at = {}, 0, CHECKED_FROM
        for size in sorted(one for one in sizes if HEADER_SIZE <= one <= self.size):
            for start in range(at, size, PIECE):
                piece = self.read(start, min(start + PIECE, size))
                checksum = extended(checksum, piece)
                yield RECORD + bytes_cost(len(piece))
            found[size], at = checksum, size
        return found


def _zeros_before(data: bytes, end: int, most: int) -> int:
    last = data[max(end - most, 0) : end]
    return len(last) - len(last.rstrip(b"\0"))


def _holes_explain(rest: _Rest, batch: Batch, change: int) -> Steps[bool]:
    """Whether other bytes in a hole can give the stored checksum, and no flipped bit elsewhere is the simpler reason."""
    # An intact end can have more zeros than the checksum has bytes. They would excuse any damage, so fewer of them count.
    usual_zeros = 7 if batch.is_control else 4 if batch.compression == Codec.lz4 else _CRC_BYTES - 1
    last = rest.read(batch.size - usual_zeros - 1, batch.size)
    has_usual_hole = has_long_hole = not any(last)
    holes = {}  # the lengths of the short ones, by their positions
    if length := _zeros_before(last, len(last), _CRC_BYTES - 1):
        holes[batch.size - length] = length
    for start in range(0, batch.size, PIECE):
        first, end = max(start - _SECTOR, 0), min(start + PIECE, batch.size)
        data = rest.read(first, end)
        has_usual_hole |= bytes(_SECTOR) in data
        has_long_hole |= bytes(_LONG_HOLE) in data
        for sector_end in rest.sector_ends(max(start, OFFSET_BYTES), min(end, batch.size - 1)):
            if length := _zeros_before(data, sector_end - first, _LONG_HOLE):
                holes[sector_end - length] = max(length, holes.get(sector_end - length, 0))
        yield RECORD + bytes_cost(len(data)) + ENTRY * len(data) // _SECTOR
    if has_usual_hole and batch.size > _SMALL_BATCH:
        return True
    if not holes and not has_long_hole:
        return False
    if change.bit_count() == 1:  # a bit of the stored checksum
        return rest.in_hole(CHECKED_FROM - 1 - (change.bit_length() - 1) // 8, batch.size)
    # A hole before the checked bytes may have changed the length or the stored checksum.
    explained = has_long_hole or any(at in holes for at in range(CHECKED_FROM))
    # A CRC is linear. So run the difference of the two checksums backwards: at each position, it is then the change of the next
    # four bytes that would make the batch valid.
    for at in range(batch.size - 1, CHECKED_FROM - 1, -1):
        change = (change & 0xFFFFFF) << 8 ^ _BACKWARDS[change >> 24]
        if change < 256 and change.bit_count() == 1:
            return rest.in_hole(at, batch.size)
        if at in holes and not change >> 8 * holes[at]:
            explained = True
        if not at % 64:
            yield RECORD
    return explained
