"""Reads only intact batches from a log, and remembers which offset ranges are corrupt.

The checksum of a batch covers neither its offset, its length nor its leader epoch. A wrong length gives a wrong checksum. The offset
must lie between those of the neighbours, and the epoch must be that of the epoch cache or of a neighbour.

A read that meets a corrupt batch raises `DamagedData` and leaves a *suspicion*. `survey` then finds the whole corrupt range, which takes
longer than a request may. Reads before and after such a range succeed.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from contextlib import suppress
from struct import Struct
from typing import Final, NamedTuple

from tautolog.core.errors import require
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.scan import PIECE, regular_batches, scan
from tautolog.core.log.segments.segment import MAX_RELATIVE_OFFSET, Found, Segment
from tautolog.core.runtime.disk_reads import DiskIterator
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER_SIZE, check
from tautolog.protocol.records.errors import RecordsError

FILE: Final = "damaged-offsets"
"""The file with the first and the last offset of each corrupt range, so that a restart does not forget the ranges. The
file exists only while the log has such a range."""

_UNCOVERED: Final = Struct(">q4xi")
"""The base offset and the leader epoch of a batch, which its checksum does not cover."""
_PLACES_KEPT: Final = 64
_SMALL_BATCH: Final = 128 << 10
"""The largest batch for which a read takes the short path. For a larger batch, the checksum costs more than the code
that this path saves."""
_MOST_SUSPICIONS: Final = 64


def stored_ranges(content: bytes) -> list[range]:
    """Return the offset ranges in the content of `FILE`, except those that are corrupt themselves."""
    lines = (line.split() for line in content.splitlines())
    pairs = (words for words in lines if len(words) == 2 and all(word.isdigit() and len(word) < 20 for word in words))
    return [range(int(first), int(last) + 1) for first, last in pairs]


class BatchPlace(NamedTuple):
    """Where a batch should begin: its position, its lowest possible offset, and the epoch of the batch before it, if known."""

    position: int
    offset: int
    epoch: int = NO_EPOCH


def place_after(found: Found) -> BatchPlace:
    """Return where the next batch should begin."""
    position, batch, _ = found
    return BatchPlace(position + batch.size, batch.next_offset, batch.leader_epoch)


class Damage(NamedTuple):
    """The bytes from `start` to `end` of a segment are not the batches that belong there. On each side is an intact batch, or the edge of the file."""

    segment: Segment
    start: BatchPlace
    end: BatchPlace
    why: str

    def __str__(self) -> str:
        first, last = self.start.offset, self.end.offset - 1
        offsets = f"offsets {first} to {last}" if first <= last else f"before offset {first}"
        size = self.end.position - self.start.position
        return f"{self.segment.log_path}: {size} bytes at position {self.start.position}, {offsets}: {self.why}"


class DamagedData(StorageError):  # noqa: N818  # it is a state of the disk
    """The batch at `place` is not intact."""

    def __init__(self, segment: Segment, place: BatchPlace, why: str) -> None:
        super().__init__(f"{segment.log_path} is damaged at position {place.position}: {why}")
        self.segment = segment
        self.place = place
        self.why = why


class Integrity:
    """The checked reads of `log`. Call `forget` after its segments have changed."""

    def __init__(self, log: LocalLog) -> None:
        self.log, self.storage, self.watch = log, log.storage, log.watch
        self.segments, self.bases = log.segments, log.base_offsets
        self.damages: list[Damage] = []
        """The corrupt ranges, in the order of their offsets. A range below the start of the log only tells reads where
        to begin."""
        self.suspicions: dict[int, None] = {}
        """The offsets at which a read has failed, and that no survey has looked at since."""
        self.inherited = False
        """Whether the suspicions come from the last process. That process may have written their repair, and ended
        before the sync."""
        self._places: dict[int, tuple[Segment, BatchPlace]] = {}  # where the last reads have ended
        self._stored = b""

    def check_invariants(self) -> None:
        """Check what `batches` relies on when it looks for the corrupt ranges before and after an offset."""
        starts = [(damage.segment.base_offset, damage.start) for damage in self.damages]
        require(starts == sorted(starts), "the corrupt ranges are in order", self.log.folder, starts)
        for damage in self.damages:
            require(damage.segment in self.segments, "a corrupt range is in a segment of the log", damage)

    # what is known

    @property
    def unrepaired(self) -> list[Damage]:
        """The corrupt ranges that clients may want to read."""
        return [damage for damage in self.damages if damage.end.offset > self.log.start_offset]

    def damage_of(self, error: DamagedData) -> Damage | None:
        """Return the known range at which a read has failed, or None if it still needs a survey."""
        ranges = (damage for damage in self.damages if damage.segment is error.segment)
        return next((damage for damage in ranges if damage.start == error.place), None)

    def suspect(self, offset: int, *, always: bool = False) -> None:
        """Ask for a survey at this offset. Without `always`, a long queue drops it, because reads are retried."""
        if offset not in self.suspicions and (always or len(self.suspicions) < _MOST_SUSPICIONS):
            self.suspicions[offset] = None
            self.watch.suspected(self.log.folder)

    def suspect_gaps(self) -> None:
        """Ask for a survey of each gap of the provisional state (`derived.py`). The gap may have closed by now."""
        for gap in (*self.log.epochs.guesses, *self.log.producers.gaps):
            self.suspect(max(gap.start, self.log.start_offset), always=True)

    def note(self, segment: Segment, start: int, end: int, found: list[Damage]) -> None:
        """Replace the known ranges between the positions `start` and `end` of a segment by those that a survey has `found` there."""
        whole = end >= segment.size  # missing batches at the end have no bytes

        def replaced(known: Damage) -> bool:
            return known.segment is segment and start <= known.start.position and (whole or known.start.position < end)

        if found or self.damages:
            segment.forget_first_timestamp()
            kept = [known for known in self.damages if not replaced(known)]
            self.damages = sorted([*kept, *found], key=lambda damage: (damage.segment.base_offset, damage.start))
            self._places.clear()

    def forget(self) -> None:
        """Drop the ranges and cached positions that a truncation, a swap or a deletion has made invalid."""
        self._places.clear()
        known, self.damages = self.damages, []
        for damage in known:
            if damage.start.offset >= self.log.end_offset or damage.segment not in self.segments:
                continue
            if damage.end.offset <= self.log.end_offset:
                self.damages.append(damage)
            else:
                self.suspect(damage.start.offset)

    def load(self) -> None:
        """Suspect the offsets that the last process has found corrupt. Raises `StorageError`."""
        path = f"{self.log.folder}/{FILE}"
        if size := self.storage.size(path):
            self._stored = bytes(self.storage.read(path, 0, size))
            self.inherited = True
            for word in self._stored.split():
                self.suspect(int(word) if word.isdigit() and len(word) < 20 else self.log.start_offset)

    def store(self) -> None:
        """Write the file for `load`. If the disk refuses, the background check finds the corruption again."""
        path = f"{self.log.folder}/{FILE}"
        content = b"".join(
            b"%d %d\n" % (damage.start.offset, max(damage.end.offset - 1, 0)) for damage in self.unrepaired
        )
        if content != self._stored:
            with suppress(StorageError):
                if content:
                    self.storage.replace(path, content)
                else:
                    self.storage.remove(path)
                self._stored = content

    def may_have_gaps(self, offset: int) -> bool:
        """Whether compaction may have removed records from this offset on."""
        return offset < self.log.config.compacted_to(self.log.cleaned_to)

    def end_of(self, segment: Segment) -> int:
        """The offset after a segment."""
        index = bisect_right(self.bases, segment.base_offset)
        return self.bases[index] if index < len(self.bases) else self.log.end_offset

    def segment_of(self, offset: int) -> Segment:
        """The segment that contains an offset, or the first one. The log must have one."""
        return self.segments[max(bisect_right(self.bases, offset) - 1, 0)]

    # reading

    def read(self, offset: int, max_bytes: int, end_offset: int, *, at_least_one: bool) -> tuple[Buffer, int]:
        """`SegmentReader.read`, and the offset after the result. The result ends before a corrupt batch, unless that is the first one."""
        parts: list[Buffer] = []
        buffer: Buffer = b""
        first = last = size = 0
        ended: Found | None = None
        for segment in self.log.reader.segments_from(offset):
            try:
                for found in self.batches(segment, offset, max(min(max_bytes, PIECE), 0) + HEADER_SIZE):
                    _, batch, chunk = found
                    if batch.next_offset > end_offset or (size + batch.size > max_bytes and (size or not at_least_one)):
                        break
                    if chunk is not buffer:
                        parts.append(memoryview(buffer)[first:last])
                        buffer, first = chunk, batch.position
                    last, size, ended = batch.position + batch.size, size + batch.size, found
                    if batch.next_offset == end_offset or not _may_fit(chunk, last, max_bytes - size):
                        break
                else:
                    if ended is None:
                        continue
            except StorageError:
                if ended is None:
                    raise
            if ended is None:
                break
            self._remember(segment, place_after(ended))
            last_part = memoryview(buffer)[first:last]
            return (last_part if len(last_part) == size else b"".join([*parts, last_part])), ended[1].next_offset
        return b"", offset

    def read_regular(self, offset: int, max_bytes: int, end_offset: int) -> tuple[Buffer, int] | None:
        """Continue an earlier read of small batches, several times faster than `read`.

        Return None if `read` must check them. Each batch of the result has records.
        """
        cached = self._places.get(offset)
        if cached is None or self.damages or self.may_have_gaps(offset):
            return None
        segment, (position, _, epoch) = cached
        length = min(max_bytes, segment.size - position)
        if length < 2 * HEADER_SIZE:
            return None
        try:
            if not _may_fit(self.storage.read(segment.log_path, position, HEADER_SIZE), 0, min(length, _SMALL_BATCH)):
                return None
            data = memoryview(self.storage.read(segment.log_path, position, length))
        except StorageError:
            self.suspect(offset)
            raise
        size, following = regular_batches(data, offset, epoch, end_offset)
        if not size or following > min(self.end_of(segment), segment.base_offset + MAX_RELATIVE_OFFSET + 1):
            return None
        self._remember(segment, BatchPlace(position + size, following, epoch))
        return data[:size], following

    def _remember(self, segment: Segment, place: BatchPlace) -> None:
        self._places[place.offset] = segment, place
        if len(self._places) > _PLACES_KEPT:
            del self._places[next(iter(self._places))]

    def batches(self, segment: Segment, offset: int, piece: int = PIECE, after: Found | None = None) -> Iterator[Found]:
        """Yield the batches of a segment from the one that contains `offset`, or the next one. Raises `StorageError`.

        `after` is the last batch of an earlier call, which this one continues.
        """
        known = [damage for damage in self.damages if damage.segment is segment]
        behind = [damage.end for damage in known if damage.end.offset <= offset]
        ahead = known[len(behind)] if len(behind) < len(known) else None
        reached = max(offset, segment.base_offset) if after is None else after[1].next_offset
        if ahead is None or offset < ahead.start.offset:
            try:
                earliest = behind[-1] if behind else BatchPlace(0, segment.base_offset)
                place = self._start(segment, offset, earliest) if after is None else place_after(after)
                for found in self.walk(segment, place, None if ahead is None else ahead.start.position, piece):
                    if found[1].next_offset > offset:
                        reached = found[1].next_offset
                        yield found
            except StorageError:
                self.suspect(reached)
                raise
        if ahead is not None:
            raise DamagedData(segment, ahead.start, ahead.why)

    def _start(self, segment: Segment, offset: int, earliest: BatchPlace) -> BatchPlace:
        cached = self._places.get(offset)
        if cached is not None and cached[0] is segment:
            return cached[1]
        place, index_is_right = self.indexed_place(segment, offset, earliest)
        if not index_is_right:  # or the header of the batch is wrong, and this raises
            next((found for found in self.walk(segment, place) if found[1].next_offset >= offset), None)
            if not self.damages:
                segment.rebuild("damaged")
        return place

    def indexed_place(self, segment: Segment, offset: int, earliest: BatchPlace) -> tuple[BatchPlace, bool]:
        """Return a place from `earliest` up to the batch with `offset`, and whether the nearest entry of the index was right."""
        if offset <= earliest.offset:
            return earliest, True
        segment.load()
        relative, right = offset - segment.base_offset, True
        while True:
            position, _, relative = segment.index.around(relative)
            if position <= earliest.position:
                return earliest, right
            if segment.entry_is_right(position, relative):
                return BatchPlace(position, self._uncovered(segment, position)[0]), right
            right = False

    def walking(
        self, segment: Segment, place: BatchPlace, end: int | None = None, piece: int = PIECE
    ) -> DiskIterator[Found]:
        """`walk` for work in slices."""

        def begin(last: Found | None) -> Iterator[Found]:
            return self.walk(segment, place if last is None else place_after(last), end, piece)

        return DiskIterator(self.storage, begin)

    def walk(self, segment: Segment, place: BatchPlace, end: int | None = None, piece: int = PIECE) -> Iterator[Found]:
        """Yield the batches from `place` to the position `end`, or to the end of the segment, which may grow meanwhile.

        Raises `DamagedData` at the first corrupt batch, if a second read gives no better result, and `StorageError` if the disk fails.
        """
        position, offset, epoch = place
        again = False
        while position < (until := segment.size if end is None else end):
            limit = min(self.end_of(segment), segment.base_offset + MAX_RELATIVE_OFFSET + 1)
            length = HEADER_SIZE if again else piece
            try:
                for found in scan(self.storage, segment.log_path, position, until, verify=True, piece=length):
                    batch = found[1]
                    if batch.base_offset != offset or not offset < batch.next_offset <= limit:
                        self._check_offset(segment, found, offset, limit)
                    if batch.leader_epoch != epoch:
                        self._check_epoch(segment, found)
                    position, offset, epoch = position + batch.size, batch.next_offset, batch.leader_epoch
                    yield found
                    if again:
                        again = False
                        break
            except RecordsError as error:
                if again:
                    raise DamagedData(segment, BatchPlace(position, offset, epoch), str(error)) from None
                again = True
        compacted = self.may_have_gaps(offset) and not segment.needs_last_offset
        if end is None and segment.complete and offset < self.end_of(segment) and not compacted:
            raise DamagedData(segment, BatchPlace(position, offset, epoch), "the batches are missing")

    def _check_offset(self, segment: Segment, found: Found, lowest: int, limit: int) -> None:
        """A gap before a batch is not corruption by itself, because a follower copies the gaps of a compacted leader."""
        position, batch, _ = found
        following = self._following(segment, found)
        if not lowest <= batch.base_offset < batch.next_offset <= limit:
            raise RecordsError(f"offset {batch.base_offset} is not between {lowest} and {limit}")
        if following is not None and following[0] < batch.next_offset:
            raise RecordsError(
                f"the batch at offset {batch.base_offset} overlaps the next one, at byte {position + batch.size}"
            )

    def _check_epoch(self, segment: Segment, found: Found) -> None:
        """Compare the epoch with the epoch cache. Its file has no checksum either, so a batch that agrees with a neighbour is right."""
        batch = found[1]
        expected = self.log.epochs.epoch_at(batch.last_offset)
        is_listed = expected != NO_EPOCH and batch.last_offset >= self.log.start_offset
        if is_listed and not self.log.epochs.allows(batch.leader_epoch, batch.last_offset):
            following = self._following(segment, found)
            if following is None or following[1] != batch.leader_epoch:
                raise RecordsError(
                    f"the batch has leader epoch {batch.leader_epoch}, but the epoch cache has {expected}"
                )

    def _following(self, segment: Segment, found: Found) -> tuple[int, int] | None:
        """The base offset and the epoch of the next batch in the segment, if there is one."""
        position, batch, chunk = found
        if position + batch.size + HEADER_SIZE > segment.size:
            return None
        if batch.position + batch.size + _UNCOVERED.size <= len(chunk):
            return _UNCOVERED.unpack_from(chunk, batch.position + batch.size)
        return self._uncovered(segment, position + batch.size)

    def _uncovered(self, segment: Segment, position: int) -> tuple[int, int]:
        header = bytes(self.storage.read(segment.log_path, position, _UNCOVERED.size))
        return _UNCOVERED.unpack(header.ljust(_UNCOVERED.size, b"\0"))

    def find_end(self, offset: int) -> tuple[Segment, int, int]:
        """Find the end of a log that is truncated to `offset`: its last segment, the position there, and the end offset."""
        segment = self.segment_of(offset)
        try:
            found = next(self.batches(segment, offset, 1 << 16), None)
        except DamagedData as error:
            if error.place.offset >= offset:  # no other replica may have a copy of a diverging batch
                return segment, error.place.position, offset
            found = next(segment.walk(offset), None)
            if found is None or not self._begins_at(segment, found, offset):
                raise
        if found is None:
            return segment, segment.size, offset
        return segment, found[0], max(min(found[1].base_offset, offset), self.log.start_offset)

    def _begins_at(self, segment: Segment, found: Found, offset: int) -> bool:
        """Whether a batch of an unchecked walk is intact and begins at `offset`.

        Corruption may have given this offset to an earlier batch, whose checksum is still right. Truncating there would remove committed records.
        """
        _, batch, chunk = found
        try:
            self._check_offset(segment, found, offset, self.end_of(segment))
        except RecordsError:
            return False
        return batch.base_offset == offset and check(chunk, batch.position, batch)


def _may_fit(chunk: Buffer, position: int, room: int) -> bool:
    """Whether the batch at `position` may have at most `room` bytes. If not, it need not be read and checked."""
    return room >= HEADER_SIZE and int.from_bytes(chunk[position + 8 : position + 12], "big") + 12 <= room
