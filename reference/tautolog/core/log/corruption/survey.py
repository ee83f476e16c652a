"""Checks a part of a log, and finds the boundaries of each corrupt range in it. The segments must only grow meanwhile.

After corrupt bytes, nothing says where the next batch begins. A value may contain a whole batch, and so may a
misdirected write. So a batch ends the range only if its offset and its epoch fit there, and if something confirms it:
the index, the header of the corrupt batch, or an intact batch after it.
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
"""What may begin a batch: a base offset, a length below 128 MB, an epoch, the magic byte, a checksum, attributes."""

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
    """Check the batch with `offset` and about `max_bytes` after it, within its segment.

    The corrupt ranges go to `integrity.damages`. If the segment has none, wrong indexes are built again.
    """
    segment = integrity.segment_of(offset)
    first, entry_is_right = yield from _beginning(integrity, segment, offset)
    survey = _Survey(integrity, segment, offset, max_bytes, first)
    yield from survey.walking()
    integrity.note(segment, first.position, survey.place.position, survey.damages)
    if not _damages_of(integrity, segment):
        if not entry_is_right or not survey.agrees_with_indexes():
            yield from _rebuilding(integrity, segment, "damaged")
        elif segment.lacks_entries:
            yield from _rebuilding(integrity, segment, "incomplete")
    return survey.result()


def _damages_of(integrity: Integrity, segment: Segment) -> list[Damage]:
    return [damage for damage in integrity.damages if damage.segment is segment]


class _Survey:
    """One walk over the batches of a segment, from `first` on. `place` is where it stands."""

    def __init__(self, integrity: Integrity, segment: Segment, offset: int, max_bytes: int, first: BatchPlace) -> None:
        self._integrity = integrity
        self._segment = segment
        self._offset = offset
        self._max_bytes = max_bytes
        self._first = first
        self._known_damages = _damages_of(integrity, segment)
        self._has_reached_end = False
        # Both have an entry for each intact batch, by its last offset relative to the segment.
        self._positions: dict[int, int] = {}
        self._timestamps: dict[int, int] = {}
        self.place = first
        self.damages: list[Damage] = []

    def walking(self) -> Steps[None]:
        """Go over intact batches and corrupt ranges in turn."""
        while not self._has_reached_end and not self._may_stop():
            try:
                yield from self._walking_intact()
            except DamagedData as error:
                self.place = yield from _end_of_damage(self._integrity, self._segment, error.place)
                self.damages.append(Damage(self._segment, error.place, self.place, error.why))
                self._has_reached_end = self.place.position >= self._segment.size

    def _walking_intact(self) -> Steps[None]:
        """Raises `DamagedData` at a corrupt batch."""
        batches = DiskIterator(self._integrity.storage, self._remaining_batches)
        while stored := (yield from batches.next()):
            position, batch, chunk = stored
            self.place = place_after(stored)
            cost = correct_max_timestamp(chunk, batch)
            relative_offset = batch.last_offset - self._segment.base_offset
            self._positions[relative_offset] = position
            self._timestamps[relative_offset] = batch.max_timestamp
            yield cost + check_cost(batch.size)
            # After the last batch, the walk must go on, because it then checks whether later batches are missing.
            if self.place.position < self._segment.size and self._may_stop():
                return
        self._has_reached_end = True

    def _remaining_batches(self, _last: Found | None) -> Iterator[Found]:
        return _walk(self._integrity, self._segment, self.place, min(self._max_bytes + _SECTORS, _PIECE))

    def _may_stop(self) -> bool:
        """Whether the walk has checked enough. It must not end in a known range, because its result replaces that."""
        position = self.place.position
        has_passed_offset = self.place.offset > self._offset
        has_read_enough = position - self._first.position >= self._max_bytes
        if not (has_passed_offset and has_read_enough):
            return False
        return not any(damage.start.position < position <= damage.end.position for damage in self._known_damages)

    def agrees_with_indexes(self) -> bool:
        """Whether each index entry for the offsets of this walk has the position or the timestamp of its batch."""
        segment = self._segment
        start = self._first.offset - segment.base_offset
        end = MAX_RELATIVE_OFFSET if self._has_reached_end else self.place.offset - segment.base_offset
        largest_timestamp, _ = segment.largest
        if max(self._timestamps.values(), default=-1) > largest_timestamp:
            return False
        if any(self._positions.get(offset) != position for offset, position in segment.index.between(start, end)):
            return False
        times = segment.times.between(start, end)
        return all(self._timestamps.get(offset, -1) == timestamp for timestamp, offset in times)

    def result(self) -> Surveyed:
        """The next survey continues in the next segment, or else where this one has stopped."""
        next_offset = self.place.offset
        if self._has_reached_end and self._segment.complete:
            next_offset = self._integrity.end_of(self._segment)
        size = self.place.position - self._first.position
        return Surveyed(max(next_offset, self._offset + 1), size, len(self._positions))


def _rebuilding(integrity: Integrity, segment: Segment, why: str) -> Steps[None]:
    """Indexes must not be built from corrupt headers, so the whole segment is checked first."""
    batches = integrity.walking(segment, BatchPlace(0, segment.base_offset), piece=_PIECE)
    try:
        while stored := (yield from batches.next()):
            _, batch, _ = stored
            yield check_cost(batch.size)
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
    for damage in _damages_of(integrity, segment):
        if offset == damage.start.offset or damage.start.offset < offset < damage.end.offset:
            return damage.start, True
        if damage.start.offset < offset:
            earliest = damage.end

    def indexed(wanted: int) -> Steps[tuple[BatchPlace, bool]]:
        return awaiting_disk(integrity.storage, partial(integrity.indexed_place, segment, wanted, earliest))

    def is_intact(place: BatchPlace) -> Steps[bool]:
        return awaiting_disk(integrity.storage, partial(_is_intact, integrity, segment, place, 1))

    try:
        yield from segment.loading()
        place, entry_is_right = yield from indexed(offset)
        # An index entry confirms only the last offset of its batch. If that is corrupt, the range may begin earlier.
        while place != earliest and not (yield from is_intact(place)):
            relative = segment.index.position_before(place.position, MAX_RELATIVE_OFFSET)[1]
            place, _ = yield from indexed(segment.base_offset + relative)
            yield FILE
    except StorageError:
        return earliest, True
    return place, entry_is_right


def _walk(integrity: Integrity, segment: Segment, place: BatchPlace, piece: int) -> Iterator[Found]:
    """`Integrity.walk`, but a batch that the disk cannot read also counts as corrupt."""
    batch_by_batch = False
    while True:
        try:
            for stored in integrity.walk(segment, place, piece=HEADER_SIZE if batch_by_batch else piece):
                place = place_after(stored)
                yield stored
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
    header = yield from _reading(integrity, segment, start.position, HEADER_SIZE)
    corrupt = None
    if header is not None and len(header) == HEADER_SIZE:
        corrupt = Batch(start.position, *HEADER.unpack_from(header))
    position = start.position + 1
    piece = _PIECE
    while position < segment.size:
        data = yield from _reading(integrity, segment, position, piece + HEADER_SIZE)
        if data is None:
            if piece == _SECTORS:
                position += _SECTORS
            piece = _SECTORS  # so that the search skips only the sectors that cannot be read
            yield FILE
            continue
        for candidate in _possible_headers(data, position, piece):
            ends_damage = partial(_ends_damage, integrity, segment, start, corrupt, candidate)
            if (yield from awaiting_disk(integrity.storage, ends_damage)):
                return BatchPlace(candidate.position, candidate.base_offset)
            yield check_cost(min(candidate.size, segment.size))
        position += piece
        yield FILE + check_cost(len(data))
    return BatchPlace(segment.size, integrity.end_of(segment))


def _possible_headers(data: Buffer, position: int, piece: int) -> Iterator[Batch]:
    """Yield what looks like a header in the first `piece` bytes of `data`, which was read at `position` of its file."""
    for match in BATCH_START.finditer(data):
        if match.start() < piece and match.start() + HEADER_SIZE <= len(data):
            yield Batch(position + match.start(), *HEADER.unpack_from(data, match.start()))


def _reading(integrity: Integrity, segment: Segment, position: int, length: int) -> Steps[Buffer | None]:
    """Return None if the disk cannot read these bytes. A timeout raises instead, because a slow disk is not corrupt."""

    def attempt() -> Buffer | None:
        with suppress(StorageError):
            return integrity.storage.read(segment.log_path, position, length)
        return None

    return awaiting_disk(integrity.storage, attempt)


def _ends_damage(
    integrity: Integrity, segment: Segment, start: BatchPlace, corrupt: Batch | None, candidate: Batch
) -> bool:
    """Whether the corrupt range that begins at `start` ends before `candidate`.

    `corrupt` is the header at `start`. Any of its fields may be wrong.
    """
    if candidate.base_offset < start.offset:
        return False
    has_intact_batches = partial(_is_intact, integrity, segment, BatchPlace(candidate.position, candidate.base_offset))

    index_entry = segment.index.position_before(candidate.position, MAX_RELATIVE_OFFSET)
    if index_entry == (candidate.position, candidate.last_offset - segment.base_offset):
        return has_intact_batches(1)

    if corrupt is not None and corrupt.position + corrupt.size == candidate.position:
        # The base offset of the corrupt batch is either the one that it states, or the one that was expected.
        if candidate.base_offset in {corrupt.next_offset, start.offset + corrupt.last_offset_delta + 1}:
            return has_intact_batches(1)
        if start.offset <= corrupt.base_offset and candidate.base_offset < corrupt.next_offset:
            # The two batches overlap, and in a compacted log either offset may be the wrong one.
            if integrity.may_have_gaps(start.offset):
                return False
            return _joins_next(integrity, segment, candidate) and has_intact_batches(1)

    # The candidate's offset may be too low, which looks like a gap after it. Where the cleaner has been, gaps are too
    # common to tell.
    is_compacted = candidate.next_offset < integrity.log.cleaned_to
    if not is_compacted and not _joins_next(integrity, segment, candidate):
        return False
    return has_intact_batches(2)


def _joins_next(integrity: Integrity, segment: Segment, batch: Batch) -> bool:
    """Whether the next batch, or the next segment, begins with the offset after `batch`."""
    end = batch.position + batch.size
    if end + HEADER_SIZE > segment.size:
        return batch.next_offset == integrity.end_of(segment)
    try:
        return batch.next_offset == int.from_bytes(integrity.storage.read(segment.log_path, end, 8), "big")
    except StorageError:
        return False
