"""Checks a part of a log, and finds the boundaries of each corrupt range in it. The segments must only grow meanwhile.

After corrupt bytes, nothing says where the next batch begins. A value may contain a whole batch, and so may a misdirected write. So a
batch ends the range only if its offset and its epoch fit there, and if the batch after it is intact, too, or the index names it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from tautolog.common.steps import FILE, RECORD, Steps, bytes_cost
from tautolog.core.log.corruption.integrity import BatchPlace, Damage, DamagedData, Integrity, place_after
from tautolog.core.log.segments.segment import MAX_RELATIVE_OFFSET, Found, Segment
from tautolog.core.runtime.disk_reads import DiskIterator, awaiting_disk
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER, HEADER_SIZE, Batch
from tautolog.protocol.records.timestamps import correct_max_timestamp

BATCH_START: Final = re.compile(rb"(?=\x00.{7}[\x00-\x07].{7}\x02.{4}\x00)", re.DOTALL)
"""Bytes that may begin a batch: a base offset, a length below 128 MB, an epoch, the magic byte, a checksum, attributes."""

_PIECE: Final = 1 << 18
_SECTORS: Final = 4096
"""The number of bytes that a survey skips when the disk cannot read them."""


class Surveyed(NamedTuple):
    """The offset at which the next survey continues, and the bytes and batches that this one has read."""

    next_offset: int
    size: int
    batches: int


def check_cost(size: int) -> int:
    """The cost of checking one batch. Without the C library, the checksum takes much longer than the read."""
    return RECORD + 8 * bytes_cost(size)


def surveying(integrity: Integrity, offset: int, max_bytes: int) -> Steps[Surveyed]:
    """Check the batch with `offset` and about `max_bytes` after it, within its segment. The result goes to `integrity.damages`."""
    segment = integrity.segment_of(offset)
    place, index_is_right = yield from _beginning(integrity, segment, offset)
    first, found = place, list[Damage]()
    seen: dict[int, tuple[int, int]] = {}
    known = [damage for damage in integrity.damages if damage.segment is segment]

    def is_enough() -> bool:
        if place.offset <= offset or place.position - first.position < max_bytes:
            return False
        return not any(damage.start.position < place.position <= damage.end.position for damage in known)

    def remaining(_: Found | None) -> Iterator[Found]:
        return _walk(integrity, segment, place, min(max_bytes + _SECTORS, _PIECE))

    ended = False
    while not ended and not is_enough():
        batches = DiskIterator(integrity.storage, remaining)
        try:
            while walked := (yield from batches.next()):
                (position, batch, chunk), place = walked, place_after(walked)
                cost = correct_max_timestamp(chunk, batch)
                seen[batch.last_offset - segment.base_offset] = position, batch.max_timestamp
                yield cost + check_cost(batch.size)
                if place.position < segment.size and is_enough():
                    break
            else:
                ended = True
        except DamagedData as error:
            place = yield from _end_of_damage(integrity, segment, error.place)
            found.append(Damage(segment, error.place, place, error.why))
            ended = place.position >= segment.size
    integrity.note(segment, first.position, place.position, found)
    if not any(damage.segment is segment for damage in integrity.damages):
        end = MAX_RELATIVE_OFFSET if ended else place.offset - segment.base_offset
        if not index_is_right or not _indexes_agree(segment, seen, first.offset - segment.base_offset, end):
            yield from _rebuilding(integrity, segment, "damaged")
        elif segment.lacks_entries:
            yield from _rebuilding(integrity, segment, "incomplete")
    next_offset = integrity.end_of(segment) if ended and segment.complete else place.offset
    return Surveyed(max(next_offset, offset + 1), place.position - first.position, len(seen))


def _rebuilding(integrity: Integrity, segment: Segment, why: str) -> Steps[None]:
    """Indexes must not be built from corrupt headers, so the whole segment is checked first."""
    batches = integrity.walking(segment, BatchPlace(0, segment.base_offset), piece=_PIECE)
    try:
        while found := (yield from batches.next()):
            yield check_cost(found[1].size)
    except DamagedData as error:
        integrity.suspect(error.place.offset)
    else:
        yield from segment.rebuilding(why)


def _beginning(integrity: Integrity, segment: Segment, offset: int) -> Steps[tuple[BatchPlace, bool]]:
    """Return where the survey of `offset` begins, and whether the index entry for it was right.

    A known corrupt range is checked again from its start, because a repair may have made it smaller.
    """
    earliest = BatchPlace(0, segment.base_offset)
    yield FILE
    for damage in integrity.damages:
        if damage.segment is segment and damage.start.offset <= offset:
            if offset < damage.end.offset or offset == damage.start.offset:
                return damage.start, True
            earliest = damage.end

    def indexed(wanted: int) -> Steps[tuple[BatchPlace, bool]]:
        return awaiting_disk(integrity.storage, partial(integrity.indexed_place, segment, wanted, earliest))

    def is_intact(place: BatchPlace) -> Steps[bool]:
        return awaiting_disk(integrity.storage, partial(_is_intact, integrity, segment, place, 1))

    try:
        yield from segment.loading()
        place, right = yield from indexed(offset)
        # An index entry confirms only the last offset of its batch. If that batch is corrupt, the range may begin before it.
        while place != earliest and not (yield from is_intact(place)):
            relative = segment.index.position_before(place.position, MAX_RELATIVE_OFFSET)[1]
            place, _ = yield from indexed(segment.base_offset + relative)
            yield FILE
    except StorageError:
        return earliest, True
    return place, right


def _walk(integrity: Integrity, segment: Segment, place: BatchPlace, piece: int) -> Iterator[Found]:
    """`Integrity.walk`, but a batch that the disk cannot read also counts as corrupt."""
    batch_by_batch = False
    while True:
        try:
            for found in integrity.walk(segment, place, piece=HEADER_SIZE if batch_by_batch else piece):
                place = place_after(found)
                yield found
        except DamagedData:
            raise
        except StorageError as error:  # the bad sector may be anywhere in the piece
            if batch_by_batch:
                raise DamagedData(segment, place, f"it cannot be read: {error}") from None
            batch_by_batch = True
        else:
            return


def _is_intact(integrity: Integrity, segment: Segment, place: BatchPlace, count: int) -> bool:
    """Whether `count` batches from `place` on are intact, or all up to the end of the file."""
    try:
        for _ in islice(integrity.walk(segment, place, segment.size, HEADER_SIZE), count):
            pass
    except StorageError:
        return False
    return True


def _end_of_damage(integrity: Integrity, segment: Segment, start: BatchPlace) -> Steps[BatchPlace]:
    """Return the first place after `start` at which intact batches follow, or the end of the segment."""
    position, piece = start.position + 1, _PIECE
    header = yield from _reading(integrity, segment, start.position, HEADER_SIZE)
    stated = Batch(start.position, *HEADER.unpack_from(header)) if header and len(header) == HEADER_SIZE else None
    while position < segment.size:
        data = yield from _reading(integrity, segment, position, piece + HEADER_SIZE)
        if data is None:
            position, piece = position + (piece if piece == _SECTORS else 0), _SECTORS
            yield FILE
            continue
        for match in BATCH_START.finditer(data):
            at = position + match.start()
            if match.start() < piece and match.start() + HEADER_SIZE <= len(data):
                batch = Batch(at, *HEADER.unpack_from(data, match.start()))
                continues = partial(_continues, integrity, segment, start, stated, batch)
                if (yield from awaiting_disk(integrity.storage, continues)):
                    return BatchPlace(at, batch.base_offset)
                yield check_cost(min(batch.size, segment.size))
        position += piece
        yield FILE + check_cost(len(data))
    return BatchPlace(segment.size, integrity.end_of(segment))


def _reading(integrity: Integrity, segment: Segment, position: int, length: int) -> Steps[Buffer | None]:
    """Return None if the disk cannot read these bytes. A read that times out raises instead, because a slow disk is not corrupt."""

    def attempt() -> Buffer | None:
        with suppress(StorageError):
            return integrity.storage.read(segment.log_path, position, length)
        return None

    return awaiting_disk(integrity.storage, attempt)


def _continues(integrity: Integrity, segment: Segment, start: BatchPlace, stated: Batch | None, batch: Batch) -> bool:
    """Whether the corrupt range that begins at `start` ends before `batch`. `stated` is the header at `start`, which may be wrong."""
    if batch.base_offset < start.offset:
        return False
    named = segment.index.position_before(batch.position, MAX_RELATIVE_OFFSET)
    confirmed = named == (batch.position, batch.last_offset - segment.base_offset)
    if not confirmed and stated is not None and stated.position + stated.size == batch.position:
        confirmed = batch.base_offset in {start.offset + stated.last_offset_delta + 1, stated.next_offset}
        if not confirmed and start.offset <= stated.base_offset and batch.base_offset < stated.next_offset:
            # The two batches overlap, and in a compacted log either offset may be the wrong one.
            confirmed = not integrity.may_have_gaps(start.offset) and _joins_next(integrity, segment, batch)
            if not confirmed:
                return False
    # The batch's offset may be too low, which looks like a gap after the batch. Where the cleaner has been, gaps are
    # too common to tell.
    if not confirmed and batch.next_offset >= integrity.log.cleaned_to and not _joins_next(integrity, segment, batch):
        return False
    return _is_intact(integrity, segment, BatchPlace(batch.position, batch.base_offset), 1 if confirmed else 2)


def _joins_next(integrity: Integrity, segment: Segment, batch: Batch) -> bool:
    """Whether the next batch, or the next segment, begins with the offset after `batch`."""
    end = batch.position + batch.size
    if end + HEADER_SIZE > segment.size:
        return batch.next_offset == integrity.end_of(segment)
    try:
        return batch.next_offset == int.from_bytes(integrity.storage.read(segment.log_path, end, 8), "big")
    except StorageError:
        return False


def _indexes_agree(segment: Segment, seen: dict[int, tuple[int, int]], start: int, end: int) -> bool:
    """Compare the entries for the relative offsets from `start` to `end` with the position and the timestamp of each batch."""
    unknown = -1, -1
    if max((timestamp for _, timestamp in seen.values()), default=-1) > segment.largest[0]:
        return False
    return all(
        seen.get(offset, unknown)[0] == position for offset, position in segment.index.between(start, end)
    ) and all(seen.get(offset, unknown)[1] == timestamp for timestamp, offset in segment.times.between(start, end))
