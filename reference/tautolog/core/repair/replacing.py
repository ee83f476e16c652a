"""Replaces a segment by one without its damaged ranges, in the cleaner's way: after a crash, the log has the old file or the new one."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final, TypeAlias

from tautolog.core.log.compaction import CLEANED, WAIT, Stopped
from tautolog.core.log.integrity import BatchPlace, Damage
from tautolog.core.log.log import Log
from tautolog.core.log.segment import Segment
from tautolog.core.log.survey import check_cost
from tautolog.core.repair.copies import Repairing
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER_SIZE, NO_PRODUCER_ID, NO_SEQUENCE, Batch, assign, parse
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.record import seal
from tautolog.protocol.records.timestamps import mend

_PIECE: Final = 1 << 18

Keeps: TypeAlias = Callable[[Batch, Buffer], "Repairing[Buffer | None]"]
"""Returns what stays of a batch: the same buffer, a batch with fewer records, or None."""


class Replacement:
    """Replaces segments of `log`. It calls `swapped` right after each of its own changes of the segments."""

    def __init__(self, runtime: Runtime, log: Log, swapped: Callable[[], None]) -> None:
        self._runtime = runtime
        self._log = log
        self._swapped = swapped

    def closing(self, segment: Segment) -> Repairing[None]:
        """Move the recovery point behind a segment, so that it and all earlier ones can be replaced."""
        log = self._log
        if not log.may_replace(segment):
            if not segment.complete:
                log.roll(self._runtime.now)
            yield from log.checkpointing()
            yield WAIT
            if not log.may_replace(segment):
                raise StorageError("the log has no checkpoint behind the damage yet")

    def rewriting(self, segment: Segment, copies: dict[int, memoryview], keeps: Keeps | None = None) -> Repairing[None]:
        """Replace a segment by one with `copies`, which are keyed by offset, in its damaged ranges."""
        log, storage, path = self._log, self._runtime.storage, segment.path(CLEANED)
        target, out = log.segment_like(segment), bytearray()
        end_offset, changed = segment.base_offset, any(damage.segment is segment for damage in log.integrity.unrepaired)

        def add(data: Buffer) -> int:
            nonlocal end_offset
            header = parse(data)
            cost = mend(data, header)
            target.note(header, target.size)
            end_offset = header.next_offset
            out.extend(data)
            if len(out) >= _PIECE:
                storage.append(path, bytes(out))
                out.clear()
            return cost + check_cost(header.size)

        storage.remove(path)
        try:
            for item in self._merged(segment, copies):
                if isinstance(item, int):
                    yield item
                    continue
                batch, data = item
                rest = data if keeps is None else (yield from keeps(batch, data))
                changed = changed or rest is not data
                yield check_cost(batch.size) if rest is None else add(rest)
            if changed:
                # A scan of the log takes a gap between two segments for lost data.
                if end_offset < log.integrity.end_of(segment):
                    add(self._empty_batch(log.integrity.end_of(segment) - 1, target.largest[0]))
                storage.append(path, bytes(out))
                for step in log.swapping(segment, target):
                    self._swapped()
                    yield step
                self._swapped()
            storage.remove(path)
        except (Exception, Stopped):
            if log.segments:  # or the folder may belong to another log by now
                with suppress(StorageError):
                    storage.remove(path)
            raise

    def _merged(self, segment: Segment, copies: dict[int, memoryview]) -> Iterator[tuple[Batch, Buffer] | int]:
        """Yield the batches, and between them the pauses for the disk."""
        integrity, place = self._log.integrity, BatchPlace(0, segment.base_offset)
        for damage in [*(known for known in integrity.damages if known.segment is segment), None]:
            try:
                batches = integrity.walking(segment, place, segment.size if damage is None else damage.start.position)
                while found := (yield from batches.next()):
                    _, batch, chunk = found
                    place = BatchPlace(0, batch.next_offset)
                    data = memoryview(chunk)[batch.position : batch.position + batch.size]
                    yield parse(data), data
            except StorageError:
                integrity.suspect(place.offset)
                raise
            if damage is not None:
                place = damage.end
                inside = {at: data for at, data in copies.items() if damage.start.offset <= at < place.offset}
                for _, data in sorted((self._abort_markers(damage) | inside).items()):
                    yield parse(data), data

    def _abort_markers(self, damage: Damage) -> dict[int, memoryview]:
        """Without its marker, a consumer would never see the end of an aborted transaction, and skip the producer's later records."""
        log, markers = self._log, {}
        for aborted in log.producers.aborted_between(damage.start.offset, damage.end.offset):
            if damage.start.offset <= aborted.last_offset < damage.end.offset:
                known = log.producers.producers.get(aborted.producer_id)
                data = build_end_marker(
                    EndMarker(ControlType.ABORT, 0 if known is None else max(known.coordinator_epoch, 0)),
                    timestamp=damage.segment.largest[0],
                    producer_id=aborted.producer_id,
                    producer_epoch=0 if known is None else known.epoch,
                )
                assign(data, parse(data), aborted.last_offset, log.epochs.epoch_at(aborted.last_offset))
                markers[aborted.last_offset] = memoryview(data)
        return markers

    def _empty_batch(self, offset: int, timestamp: int) -> bytearray:
        out = bytearray(HEADER_SIZE)
        seal(
            out,
            base_offset=offset,
            leader_epoch=self._log.epochs.epoch_at(offset),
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
