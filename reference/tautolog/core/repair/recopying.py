"""Copies segments again from another replica, if its batches do not fit into a damaged range.

Each replica compacts by itself. One may have removed a tombstone or a marker, while the other still has the older records, so a mix of
their batches could bring a deleted key back. Therefore all segments that a cleaner may have changed are replaced at once
(`Swaps.swapping_together`), and the old files stay until the copy is durable. Of a log without compaction, only the damaged segment is.

The other replica's cleaner may run during the copy, which would give such a mix, too. So its log is read twice. A cleaner only removes,
so if both results are equal, that log has had exactly these batches in between.
"""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from tautolog.common.steps import RECORD, Steps
from tautolog.core.log.corruption.integrity import BatchPlace
from tautolog.core.log.corruption.survey import check_cost
from tautolog.core.log.log import Log
from tautolog.core.log.segments.segment import Segment
from tautolog.core.repair.copies import Copy, NoCopy, Repairing, RepairSource
from tautolog.core.repair.replacing import NewSegment, Replacement
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.records.batch import HEADER_SIZE, Batch

_LARGEST_SEGMENT: Final = 2**31 - 1
_CATCH_UP: Final = 10, 200
"""How often and how many milliseconds to wait for a follower to learn the high watermark."""


class Recopy:
    """One attempt to repair `log`."""

    def __init__(self, runtime: Runtime, log: Log, source: RepairSource, replacement: Replacement) -> None:
        self._runtime = runtime
        self._log = log
        self._source = source
        self._replacement = replacement
        self._first = log.integrity.unrepaired[0]
        self._has_gaps = log.integrity.may_have_gaps(self._first.start.offset)

    def run(self) -> Repairing[None]:
        """Raises `NoCopy` and `StorageError`. The log is valid after each error."""
        log = self._log
        yield from self._comparing_histories(log.high_watermark)
        if self._source.last.high_watermark > log.end_offset:  # the rest may arrive without its tombstones
            raise NoCopy("has other batches at these offsets, and this replica must catch up first")
        last = (yield from self._finding_last()) if self._has_gaps else self._first.segment
        yield from self._replacement.closing(last)
        old = log.segments[: log.segments.index(last) + 1] if self._has_gaps else [last]
        old = [segment for segment in old if log.integrity.end_of(segment) > log.start_offset]
        yield from self._comparing_histories(max(log.high_watermark, log.integrity.end_of(last)))
        # The first read writes nothing, because the other log may be damaged, too.
        before = yield from self._reading(old, lambda _segment, _copy: RECORD)
        yield from self._replacement.replacing(old, partial(self._writing, old, before))

    def _comparing_histories(self, end_offset: int) -> Repairing[None]:
        """A missing batch means compaction only if the other log is the same up to there, and has committed it."""
        source, epoch = self._source, self._log.epochs.epoch_at(end_offset - 1)
        for _ in range(_CATCH_UP[0]):
            yield from source.fetching(end_offset, 1, epoch)
            if source.last.high_watermark >= end_offset:
                break
            yield partial(self._runtime.after, _CATCH_UP[1])
        else:
            raise NoCopy("is not in sync")
        if guess := self._log.epochs.guess_at(end_offset - 1):
            yield from source.confirming(guess)
        elif source.last.diverging_epoch.epoch != epoch or source.last.diverging_epoch.end_offset < end_offset:
            raise NoCopy("has other records at these offsets")

    def _finding_last(self) -> Steps[Segment]:
        """Return the last segment that is damaged or may lack records. A follower copies the gaps of its leader into any segment."""
        log, last = self._log, self._log.integrity.unrepaired[-1].segment
        for segment in log.segments[log.segments.index(last) + 1 :]:
            if log.repair.may_replace(segment):
                last = segment
                continue
            batches, offset = log.integrity.walking(segment, BatchPlace(0, segment.base_offset)), segment.base_offset
            while (found := (yield from batches.next())) and _is_whole(found[1], offset):
                offset = found[1].next_offset
                yield check_cost(found[1].size)
            if found:
                last = segment
        return last

    def _reading(self, old: list[Segment], take: Callable[[Segment, Copy], int]) -> Repairing[bytes]:
        """Give `take` the other replica's batches for these segments, and return a digest of the batches.

        `take` returns the cost of its work.
        """
        log, source, digest = self._log, self._source, hashlib.sha256()
        offset, copies = old[0].base_offset, deque[Copy]()
        for segment in old:
            end, size = log.integrity.end_of(segment), 0
            while offset < end:
                if not copies:
                    copies += yield from source.fetching(offset)
                    if source.last.log_start_offset > max(offset, log.start_offset):
                        raise NoCopy("has deleted these or earlier offsets")
                    if not copies or source.last.high_watermark < end:
                        raise NoCopy("is not in sync")
                    if self._has_gaps and not source.knows_outcomes:
                        raise NoCopy("has a damaged log, too")
                batch = copies[0].batch
                if not self._has_gaps and not _is_whole(batch, max(offset, log.start_offset)):
                    raise NoCopy("lacks records at these offsets")
                if batch.base_offset >= end:
                    break
                if batch.base_offset < segment.base_offset or batch.next_offset > end:
                    raise NoCopy("has other batches around these offsets")
                if (size := size + batch.size) > _LARGEST_SEGMENT - HEADER_SIZE:
                    raise NoCopy("has not compacted these offsets yet, so they do not fit into a segment")
                offset = batch.next_offset
                digest.update(b"%d %d," % (batch.base_offset, batch.crc))
                yield take(segment, copies.popleft())
        return digest.digest()

    def _writing(self, old: list[Segment], before: bytes, new: dict[Segment, NewSegment]) -> Repairing[None]:
        log, epochs = self._log, dict[int, int]()

        def take(segment: Segment, copy: Copy) -> int:
            batch = copy.batch
            # This log has forgotten such a transaction, so consumers would take its records for committed ones.
            is_forgotten = not (
                batch.is_control or log.producers.was_aborted(batch) or log.producers.is_uncertain(batch)
            )
            if copy.aborted and is_forgotten:
                return RECORD
            epochs.setdefault(batch.leader_epoch, batch.base_offset)
            return new[segment].add(copy.data)

        if (yield from self._reading(old, take)) != before:
            raise NoCopy("has just compacted these offsets")
        log.repair.expect_copies(old[0].base_offset, epochs)


def _is_whole(batch: Batch, offset: int) -> bool:
    """Whether no cleaner has removed a record from `offset` to the end of this batch."""
    return batch.base_offset <= offset and batch.record_count == batch.last_offset_delta + 1
