"""Tells a batch that a power cut has torn from one that was written whole, and was damaged later.

A torn batch was never synced. A damaged one may have been acknowledged, so an only replica waits for an operator. A wrong answer
therefore either hides a loss, or takes a healthy partition offline.

A power cut leaves too few bytes, or a hole: zeros in the place of lost bytes. A hole reaches the end of its sector or of its write, and
so it may cover only a few bytes of a batch. Intact batches have short runs of zeros, too. There the checksum decides.
"""

from __future__ import annotations

from typing import Final

from tautolog.common.steps import RECORD, Steps
from tautolog.core.log.scan import PIECE
from tautolog.core.runtime.ports import Storage
from tautolog.protocol.records.batch import CHECKED_FROM, HEADER, HEADER_SIZE, OVERHEAD, Batch
from tautolog.protocol.records.codecs import Codec
from tautolog.protocol.records.crc32c import crc32c

_SECTOR: Final = 512
_LONG_HOLE: Final = 32
_OFFSET_BYTES: Final = 8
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
    """Whether a power cut can explain the invalid batch at `position` of a file with `size` bytes. It should begin at `offset`.

    With `kept_data`, no power cut has come before this start, so short runs of zeros inside the batch are not in doubt.
    """
    length = OVERHEAD + int.from_bytes(storage.read(path, position + _OFFSET_BYTES, 4), "big")
    if not HEADER_SIZE <= length <= min(size - position, PIECE):
        return True
    data = bytes(storage.read(path, position, length))
    batch = Batch(0, *HEADER.unpack_from(data))
    # An intact batch ends with so many zeros at most.
    most_zeros = 7 if batch.is_control else 4 if batch.compression == Codec.lz4 else 3 if batch.compression else 1
    if bytes(_LONG_HOLE) in data or data.endswith(bytes(most_zeros + 1)):
        return True
    sector_ends = () if kept_data else range(_SECTOR - position % _SECTOR, length, _SECTOR)
    holes = [hole for end in sector_ends if (hole := _zeros_before(data, end, _LONG_HOLE))]
    expected = offset.to_bytes(_OFFSET_BYTES, "big")
    if any(_MAGIC_AT in hole or any(expected[hole.start : hole.stop]) for hole in holes):
        return True  # the checksum covers neither field, but their values are known
    # Zeros that an intact batch has as well would excuse any damage of a marker, so fewer of them count than the checksum has bytes.
    holes = [
        hole for hole in (*holes, _zeros_before(data, length, _CRC_BYTES - 1)) if hole and hole.stop > _OFFSET_BYTES
    ]
    return (yield from _explain_checksum(data, holes))


def has_torn_offset(batch: Batch, position: int, offset: int) -> bool:
    """Whether a batch at `position` of its file is below `offset` only because the sector with its first bytes may be lost."""
    lost = -position % _SECTOR
    return lost < OVERHEAD and batch.base_offset < 256 ** max(_OFFSET_BYTES - lost, 0) <= offset


def _zeros_before(data: bytes, end: int, most: int) -> range:
    start = max(end - most, 0)
    return range(start + len(data[start:end].rstrip(b"\0")), end)


def _explain_checksum(data: bytes, holes: list[range]) -> Steps[bool]:
    """Whether other bytes in one of the holes can give the stored checksum, and no flipped bit elsewhere is the simpler reason.

    A CRC is linear. So run the difference of the two checksums backwards: at each position, it is then the change of the next
    four bytes that would make the batch valid.
    """
    crc_at = CHECKED_FROM - _CRC_BYTES
    change = crc32c(data[CHECKED_FROM:]) ^ int.from_bytes(data[crc_at:CHECKED_FROM], "big")
    if not change or not holes:
        return False
    zeros = {at for hole in holes for at in hole}
    if change.bit_count() == 1:  # a bit of the stored checksum
        return CHECKED_FROM - 1 - (change.bit_length() - 1) // 8 in zeros
    lengths = {hole.start: len(hole) for hole in holes}
    explained = any(
        hole.start < CHECKED_FROM for hole in holes
    )  # it may have changed the length or the stored checksum
    for at in range(len(data) - 1, CHECKED_FROM - 1, -1):
        change = (change & 0xFFFFFF) << 8 ^ _BACKWARDS[change >> 24]
        if change < 256 and change.bit_count() == 1:
            return at in zeros
        if at in lengths and not change >> 8 * lengths[at]:
            explained = True
        if not at % 64:
            yield RECORD
    return explained
