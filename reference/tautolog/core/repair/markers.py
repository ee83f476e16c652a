"""Decides which markers a discard writes in place of the damaged records.

A transaction that was open before the damage may have ended in it. Without a marker, a later replay would keep it open,
or give it the outcome of its producer's next transaction. So the discard stores what the log knows of it. An unknown
outcome becomes an abort, because consumers must not get aborted records. Known aborts keep their own offsets
(`NewSegment`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

from tautolog.common.steps import Steps
from tautolog.core.log.corruption.integrity import DamagedData
from tautolog.core.log.corruption.survey import check_cost
from tautolog.core.log.log import Log
from tautolog.core.log.segments.scan import PIECE
from tautolog.core.log.segments.segment import Segment
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch, batches
from tautolog.protocol.records.control import ControlType, read_end_marker
from tautolog.protocol.records.record import batch_records

_SEARCHED_BYTES: Final = 1 << 30
"""How far a search reads on each side of the damage. Retention would keep interrupting a search of a whole log."""


class Marker(NamedTuple):
    """A marker at `offset`, for the transaction that has a batch at `first_offset`."""

    producer_id: int
    first_offset: int
    offset: int
    outcome: ControlType


def planning(log: Log, segments: Sequence[Segment]) -> Steps[list[Marker]]:
    """Return the markers for a discard of these segments, which are the first damaged ones. Raises `StorageError`."""
    markers: list[Marker] = []
    if log.producers.is_empty and log.checkpoints.written.snapshot < 0:  # the log has never had a producer
        return markers
    for gap in _gaps(log, segments):
        unended = yield from _unended_before(log, gap.start)
        outcomes = {key: outcome for key, batch in unended.items() if (outcome := _outcome(log, batch)) is not None}
        following = yield from _markers_after(log, gap.stop, outcomes)
        # A transaction that is followed by a marker has ended here only if the gap also has a record of the next one.
        needed = [key for key in outcomes if key not in following]
        if len(gap) > 1:
            needed += [key for key in outcomes if following.get(key, outcomes[key]) is not outcomes[key]]
        taken = {aborted.last_offset for aborted in log.producers.aborted_between(gap.start, gap.stop)}
        free = (offset for offset in gap if offset not in taken)
        for producer_id, offset in zip(needed, free, strict=False):
            markers.append(Marker(producer_id, unended[producer_id].base_offset, offset, outcomes[producer_id]))
    return markers


def _gaps(log: Log, segments: Sequence[Segment]) -> list[range]:
    """The damaged offsets of these segments, with adjacent ranges joined."""
    gaps: list[range] = []
    for damage in (damage for damage in log.integrity.unrepaired if damage.segment in segments):
        first_offset = gaps.pop().start if gaps and gaps[-1].stop == damage.start.offset else damage.start.offset
        gaps.append(range(first_offset, damage.end.offset))
    return gaps


def _outcome(log: Log, batch: Batch) -> ControlType | None:
    """The marker that the transaction of this batch needs, if any."""
    states = log.producers
    if states.is_uncertain(batch):
        return ControlType.ABORT
    known = states.producers.get(batch.producer_id)
    is_open = known is not None and 0 <= known.current_txn_first_offset <= batch.base_offset
    return None if is_open or states.was_aborted(batch) else ControlType.COMMIT


def _unended_before(log: Log, offset: int) -> Steps[dict[int, Batch]]:
    """Return the first batch of each transaction without a marker, between the previous damage and `offset`."""
    unended: dict[int, Batch] = {}

    def note(batch: Batch, _records: Buffer) -> bool:
        if batch.is_control:
            unended.pop(batch.producer_id, None)
        elif batch.is_transactional and batch.record_count:
            unended.setdefault(batch.producer_id, batch)
        return True

    size, first_offset = 0, offset
    for segment in reversed([segment for segment in log.segments if segment.base_offset < offset]):
        size, first_offset = size + segment.size, segment.base_offset
        if size > _SEARCHED_BYTES:
            break
    earlier = (damage.end.offset for damage in log.integrity.damages if damage.end.offset <= offset)
    yield from _visiting(log, range(max([first_offset, log.start_offset, *earlier]), offset), note)
    return unended


def _markers_after(log: Log, offset: int, producer_ids: Collection[int]) -> Steps[dict[int, ControlType]]:
    """Return the outcome for each of these producers whose first batch from `offset` on is a marker."""
    outcomes: dict[int, ControlType] = {}
    unseen, size = set(producer_ids), 0

    def note(batch: Batch, records: Buffer) -> bool:
        nonlocal size
        size += batch.size
        if batch.producer_id in unseen and batch.is_control:
            for marker in filter(None, map(read_end_marker, batch_records(records, batch))):
                outcomes[batch.producer_id] = marker.type
        unseen.discard(batch.producer_id)
        return bool(unseen) and size <= _SEARCHED_BYTES

    if unseen:
        later = (damage.start.offset for damage in log.integrity.damages if damage.start.offset >= offset)
        yield from _visiting(log, range(offset, min([log.high_watermark, *later])), note)
    return outcomes


def _visiting(log: Log, offsets: range, visit: Callable[[Batch, Buffer], bool]) -> Steps[None]:
    """Call `visit` for each batch, while it returns true."""
    offset = offsets.start
    while offset < offsets.stop:
        try:
            records = yield from log.reader.reading(offset, PIECE, offsets.stop)
        except DamagedData as error:
            if error.place.offset < offsets.stop:
                raise
            return  # compaction has removed the offsets before the damage
        if not records:
            return
        for batch in batches(records):
            if not visit(batch, records):
                return
            offset = batch.next_offset
            yield check_cost(batch.size)
