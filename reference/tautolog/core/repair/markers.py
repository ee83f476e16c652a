"""Decides which markers a discard writes in place of the damaged records.

A transaction that was open before the damage may have ended in it. Without a marker, a later replay would keep it open,
or give it the outcome of its producer's next transaction. So the discard stores what the log knows of it. An unknown
outcome becomes an abort, because consumers must not get aborted records. Known aborts keep their own offsets
(`NewSegment`).

This has limits:

* A transaction that is aborted in this way, and continues after the damage, loses only its first part.
* A replica that has kept its snapshots keeps the true outcome, so the replicas can differ.
* If the damage has fewer offsets than there are such transactions, some get no marker, and share the outcome of their
  producer's next transaction.
* A transaction without a record within `_SEARCHED_BYTES` can look open to a replica that copies the log.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

from tautolog.common.steps import ENTRY, Steps
from tautolog.core.log.corruption.integrity import DamagedData
from tautolog.core.log.corruption.survey import check_cost
from tautolog.core.log.log import Log
from tautolog.core.log.segments.scan import PIECE
from tautolog.core.log.segments.segment import MAX_OFFSET, Segment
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


class _Next(NamedTuple):
    """What a replay finds of a producer after a gap: a batch or a marker, and the outcome that it would lead to."""

    offset: int = MAX_OFFSET
    outcome: ControlType | None = None
    is_marker: bool = False


class _Need(NamedTuple):
    """A transaction that needs a marker below `deadline`. The most urgent one sorts first."""

    may_continue: bool
    """Whether its outcome is unknown, and the next marker may well be its own."""
    deadline: int
    producer_id: int
    first_offset: int
    outcome: ControlType


def planning(log: Log, segments: Sequence[Segment]) -> Steps[list[Marker]]:
    """Return the markers for a discard of these segments, which are the first damaged ones. Raises `StorageError`."""
    markers: list[Marker] = []
    if log.producers.is_empty and log.checkpoints.written.snapshot < 0:  # the log has never had a producer
        return markers
    needs: list[_Need] = []
    for gap in _gaps(log, segments):
        needs = sorted([*needs, *(yield from _needs_at(log, gap))])
        taken = {aborted.last_offset for aborted in log.producers.aborted_between(gap.start, gap.stop)}
        for offset in (offset for offset in gap if offset not in taken):
            needs = [need for need in needs if need.deadline > offset]
            if not needs:
                break
            need = needs.pop(0)
            markers.append(Marker(need.producer_id, need.first_offset, offset, need.outcome))
    return markers


def _needs_at(log: Log, gap: range) -> Steps[list[_Need]]:
    """Return the transactions before a gap to which a replay would not give their outcome."""
    unended = yield from _unended_before(log, gap.start)
    outcomes = {key: outcome for key, (_, last) in unended.items() if (outcome := _outcome(log, last)) is not None}
    following = yield from _next_after(log, gap, outcomes)
    needs = []
    for producer_id, outcome in outcomes.items():
        after = following.get(producer_id, _Next())
        may_continue = after.is_marker and outcome is ControlType.ABORT
        # Another transaction's marker follows only if the damage has room for this marker and a record of that one.
        has_room = len(gap) > 1 or any(
            gap.stop <= damage.start.offset < after.offset for damage in log.integrity.damages
        )
        if after.outcome is not outcome and (has_room or not may_continue):
            needs.append(_Need(may_continue, after.offset, producer_id, unended[producer_id][0], outcome))
    return needs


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


def _unended_before(log: Log, offset: int) -> Steps[dict[int, tuple[int, Batch]]]:
    """Return the first offset and the last batch of each transaction without a marker, since the previous damage.

    The last batch decides, because a discard of release 0.10 may have removed a marker between the two.
    """
    unended: dict[int, tuple[int, Batch]] = {}

    def note(batch: Batch, _records: Buffer) -> bool:
        if batch.is_control:
            unended.pop(batch.producer_id, None)
        elif batch.is_transactional:  # also an empty batch opens a transaction
            first_offset, _ = unended.get(batch.producer_id, (batch.base_offset, batch))
            unended[batch.producer_id] = first_offset, batch
        return True

    size, first_offset = 0, offset
    for segment in reversed([segment for segment in log.segments if segment.base_offset < offset]):
        size, first_offset = size + segment.size, segment.base_offset
        if size > _SEARCHED_BYTES:
            break
    earlier = (damage.end.offset for damage in log.integrity.damages if damage.end.offset <= offset)
    yield from _visiting(log, range(max([first_offset, log.start_offset, *earlier]), offset), note)
    return unended


def _next_after(log: Log, gap: range, producer_ids: Collection[int]) -> Steps[dict[int, _Next]]:
    """Return the first intact batch of each of these producers after a gap, or an earlier abort that the log knows."""
    states, following = log.producers, dict[int, _Next]()
    size = 0

    def note(batch: Batch, records: Buffer) -> bool:
        nonlocal size
        size += batch.size
        if batch.producer_id in producer_ids and batch.producer_id not in following and batch.record_count:
            if batch.is_control:
                marker = read_end_marker(next(batch_records(records, batch)))
                outcome = None if marker is None else marker.type
            elif states.is_uncertain(batch):
                outcome = None
            else:
                outcome = ControlType.ABORT if states.was_aborted(batch) else _outcome(log, batch)
            following[batch.producer_id] = _Next(batch.base_offset, outcome, batch.is_control)
        return len(following) < len(producer_ids) and size <= _SEARCHED_BYTES

    if not producer_ids:
        return following
    yield from _visiting(log, range(gap.stop, log.high_watermark), note)
    for aborted in states.aborted_between(gap.start, log.end_offset):
        is_earlier = aborted.last_offset < following.get(aborted.producer_id, _Next()).offset
        if aborted.producer_id in producer_ids and is_earlier:
            following[aborted.producer_id] = _Next(aborted.last_offset, ControlType.ABORT, is_marker=True)
        yield ENTRY
    return following


def _visiting(log: Log, offsets: range, visit: Callable[[Batch, Buffer], bool]) -> Steps[None]:
    """Call `visit` for each intact batch, while it returns true."""
    offset = offsets.start
    while offset < offsets.stop:
        try:
            records = yield from log.reader.reading(offset, PIECE, offsets.stop)
        except DamagedData as error:
            if (damage := log.integrity.damage_of(error)) is None:
                raise
            offset = damage.end.offset
            yield ENTRY
            continue
        if not records:
            return
        for batch in batches(records):
            if not visit(batch, records):
                return
            offset = batch.next_offset
            yield check_cost(batch.size)
