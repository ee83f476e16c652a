"""Replaces segments by ones without their damaged ranges. After a crash, the log has all the old files or all the new ones."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Final

from tautolog.common.steps import FILE, Steps
from tautolog.core.log.compaction.rounds import WAIT, Stopped
from tautolog.core.log.corruption.integrity import BatchPlace
from tautolog.core.log.corruption.survey import check_cost
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.log import Log
from tautolog.core.log.segments.segment import CLEANED, Segment
from tautolog.core.repair.copies import Repairing
from tautolog.core.repair.markers import Marker
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER_SIZE, NO_PRODUCER_ID, NO_SEQUENCE, assign, parse
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.record import seal
from tautolog.protocol.records.timestamps import correct_max_timestamp

_PIECE: Final = 1 << 18


class NewSegment:
    """The `.log.cleaned` file that replaces the segment `old` of `log`.

    It keeps the marker of each transaction that the log knows as aborted. Without it, a consumer would never see the end of this
    transaction, and skip the producer's later records. It also gets the `markers` that have its offsets.
    """

    def __init__(self, log: Log, old: Segment, markers: Sequence[Marker] = ()) -> None:
        self.segment = log.local.new_segment(old.base_offset, old.modified_ms)
        self._log = log
        self._old = old
        self._next_offset, self._end_offset = old.base_offset, log.integrity.end_of(old)
        aborted = log.producers.aborted_between(old.base_offset, self._end_offset)
        known = (Marker(*ended, ControlType.ABORT) for ended in aborted)
        inside = (marker for marker in (*known, *markers) if old.base_offset <= marker.offset < self._end_offset)
        self._markers = deque(sorted(inside, key=lambda marker: marker.offset))
        self._out = bytearray()
        self._epoch = NO_EPOCH  # of the last batch

    def add(self, data: Buffer) -> int:
        """Add the next batch, and return the cost."""
        batch = parse(data)
        cost = self._add_markers(batch.base_offset)
        while self._markers and self._markers[0].offset < batch.next_offset:
            ended = self._markers.popleft()
            if not batch.record_count:  # an earlier repair has left an empty batch in its place
                return cost + self._append(self._marker(ended))
        return cost + self._append(data)

    def finish(self) -> int:
        """Write the rest, and return the cost. As after the cleaner, the file ends with its last offset."""
        cost = self._add_markers(self._end_offset)
        if self._next_offset < self._end_offset:
            self._append(self._empty_batch(self._end_offset - 1, self.segment.largest[0]))
        self.segment.rewritten = True
        self._flush()
        return cost + FILE

    def _add_markers(self, below: int) -> int:
        cost = 0
        while self._markers and self._markers[0].offset < below:
            cost += FILE + self._append(self._marker(self._markers.popleft()))
        return cost

    def _append(self, data: Buffer) -> int:
        batch = parse(data)
        cost = correct_max_timestamp(data, batch)
        self.segment.note(batch, self.segment.size)
        self._next_offset, self._epoch = batch.next_offset, batch.leader_epoch
        self._out += data
        if len(self._out) >= _PIECE:
            self._flush()
        return cost + check_cost(batch.size)

    def _flush(self) -> None:
        self._log.local.storage.append(self._old.path(CLEANED), bytes(self._out))
        self._out.clear()

    def _epoch_at(self, offset: int) -> int:
        """The log may have only a guess, which can be older than the batches that were copied."""
        return max(self._log.epochs.epoch_at(offset), self._epoch)

    def _marker(self, ended: Marker) -> Buffer:
        """Return the marker in the old segment, or a new one if that is damaged."""
        log, offset = self._log, ended.offset
        if not any(damage.start.offset <= offset < damage.end.offset for damage in log.integrity.damages):
            for batch, chunk in islice(log.reader.batches(offset), 1):
                if batch.is_control and batch.base_offset == offset:
                    return bytes(chunk[batch.position : batch.position + batch.size])
        known = log.producers.producers.get(ended.producer_id)
        data = build_end_marker(
            EndMarker(ended.outcome, 0 if known is None else max(known.coordinator_epoch, 0)),
            timestamp=self._old.largest[0],
            producer_id=ended.producer_id,
            producer_epoch=0 if known is None else known.epoch,
        )
        assign(data, parse(data), offset, self._epoch_at(offset))
        return data

    def _empty_batch(self, offset: int, timestamp: int) -> bytearray:
        out = bytearray(HEADER_SIZE)
        seal(
            out,
            base_offset=offset,
            leader_epoch=self._epoch_at(offset),
            attributes=0,
            last_offset_delta=0,
            base_timestamp=timestamp,
            max_timestamp=timestamp,
            producer_id=NO_PRODUCER_ID,
            producer_epoch=-1,
            base_sequence=NO_SEQUENCE,
            record_count=0,
        )
        return out


class Replacement:
    """Replaces segments of `log`. It calls `swapped` right after each of its own changes of the segments."""

    def __init__(self, runtime: Runtime, log: Log, swapped: Callable[[], None]) -> None:
        self._runtime = runtime
        self._log = log
        self._swapped = swapped

    def closing(self, segment: Segment) -> Repairing[None]:
        """Move the recovery point behind a segment, so that it and all earlier ones can be replaced."""
        log = self._log
        if not log.repair.may_replace(segment):
            if not segment.complete:
                log.local.roll(self._runtime.now)
            yield from log.checkpoints.beginning()
            yield WAIT
            if not log.repair.may_replace(segment):
                raise StorageError("the log has no checkpoint behind the damage yet")

    def replacing(
        self,
        old: list[Segment],
        writing: Callable[[dict[Segment, NewSegment]], Repairing[None]],
        markers: Sequence[Marker] = (),
    ) -> Repairing[None]:
        """Replace adjacent segments by the batches that `writing` adds for each of them."""
        log, storage, new = self._log, self._runtime.storage, dict[Segment, NewSegment]()
        try:
            for segment in old:
                new[segment] = NewSegment(log, segment, markers)
                storage.remove(segment.path(CLEANED))
                yield FILE
            yield from writing(new)
            for rewritten in new.values():
                yield rewritten.finish()
            for step in log.swaps.swapping_together(old, [rewritten.segment for rewritten in new.values()]):
                self._swapped()
                yield step
            self._swapped()
        except (Exception, Stopped):
            for segment in new if log.segments else ():  # or the folder may belong to another log by now
                with suppress(StorageError):
                    storage.remove(segment.path(CLEANED))
            raise

    def discarding(self, segment: Segment, markers: Sequence[Marker]) -> Repairing[None]:
        """Replace a segment by one with only its intact batches, and those of the `markers` that have its offsets."""
        return self.replacing([segment], partial(self._copying_intact, segment), markers)

    def _copying_intact(self, segment: Segment, new: dict[Segment, NewSegment]) -> Steps[None]:
        integrity, place = self._log.integrity, BatchPlace(0, segment.base_offset)
        for damage in [*(known for known in integrity.damages if known.segment is segment), None]:
            batches = integrity.walking(segment, place, segment.size if damage is None else damage.start.position)
            offset = place.offset
            while True:
                try:
                    found = yield from batches.next()
                except StorageError:
                    integrity.suspect(offset)
                    raise
                if not found:
                    break
                _, batch, chunk = found
                offset = batch.next_offset
                yield new[segment].add(memoryview(chunk)[batch.position : batch.position + batch.size])
            place = place if damage is None else damage.end
