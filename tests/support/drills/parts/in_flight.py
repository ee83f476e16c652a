"""The drill of the records in flight of a share group: their runs and indexes behave as a plain table with a row for each record."""

from __future__ import annotations

from functools import partial
from typing import Final, NamedTuple

from support.drills.expecting import expect, fail
from tautolog.core.share.batches import FINISHED, RecordState, Stored
from tautolog.core.share.in_flight import (
    Acknowledged,
    AcknowledgeType,
    AcquireLimits,
    InFlight,
    Limits,
    Lock,
    LogBatch,
    StateChanges,
)
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_ANSWERS: Final = (*AcknowledgeType, AcknowledgeType.RELEASE)
_BATCH: Final = 3
_same = partial(expect, guarantee=Guarantee.SHARED_RECORDS)


class _Row(NamedTuple):
    """While `write` is not settled, `lock` is the one that would come back."""

    state: RecordState = RecordState.AVAILABLE
    deliveries: int = 0
    lock: Lock | None = None
    write: int = 0


class InFlightDrill:
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._limits = Limits(stream.pick([2, 3, 5]), 10, 12, dead_letters=stream.below(2) == 0)
        self._flight = InFlight(Stored(0, start_offset=0), self._limits)
        self._rows: dict[int, _Row] = {}
        self._end = self._now_ms = 0

    def run(self) -> None:
        """Raises `CheckFailed`."""
        acts = [self._acquire, self._answer, self._answer, self._settle] * 3
        acts += [self._expire, self._expire, self._leave, self._archive, self._delete]
        for _ in range(150):
            self._now_ms += 1
            self._stream.pick(acts)(self._stream.pick("ab"))
            self._compare()

    def _compare(self) -> None:
        flight, rows = self._flight, self._rows
        while rows and (row := rows[start := next(iter(rows))]).state in FINISHED and not row.write:
            del rows[start]
        found = {at: (run.state, run.deliveries) for run in flight.runs for at in range(run.first, run.last + 1)}
        _same("the table of the records in flight", found, {at: row[:2] for at, row in rows.items()})
        _same("the start offset", flight.start_offset, min(rows, default=self._end))
        new = self._end if len(rows) < self._limits.records else None
        _same("the next offset", flight.next_offset(), min(self._settled(RecordState.AVAILABLE), default=new))
        deadlines_ms = [lock.deadline_ms for lock in self._locks().values()]
        _same("the end of the next lock", flight.next_deadline(), min(deadlines_ms, default=None))

    def _settled(self, state: RecordState) -> list[int]:
        return [at for at, row in self._rows.items() if row.state is state and not row.write]

    def _locks(self) -> dict[int, Lock]:
        return {at: row.lock for at, row in self._rows.items() if row.lock and not row.write}

    def _freed(self, row: _Row) -> _Row:
        is_last = row.deliveries >= self._limits.deliveries
        return _Row(self._limits.undeliverable if is_last else RecordState.AVAILABLE, row.deliveries)

    def _stores(self, changes: StateChanges, rows: dict[int, _Row]) -> None:
        self._rows |= rows
        found = {at: one[2:] for one in changes.batches for at in range(one.first_offset, one.last_offset + 1)}
        _same("what a share-partition stores", found, {at: row[:2] for at, row in rows.items()})
        _same("the number of finished records", changes.finished, sum(r.state in FINISHED for r in self._rows.values()))

    def _acquire(self, member: str) -> None:
        if (first := self._flight.next_offset()) is None:
            return
        stream, base = self._stream, first - first % _BATCH
        log = [LogBatch(at, at + _BATCH - 1) for at in range(base, base + _BATCH * stream.between(1, 4), _BATCH)]
        wanted = AcquireLimits(member, stream.between(1, 8), stream.between(1, 6), strict=stream.below(2) == 0)
        batches = self._flight.acquire(wanted, log, self._now_ms)
        got = [at for one in batches for at in range(one.first_offset, one.last_offset + 1)]
        self._rows |= dict.fromkeys(range(self._end, self._flight.end_offset), _Row())
        self._end = self._flight.end_offset
        _same("the list of the acquired records", got, self._settled(RecordState.AVAILABLE)[: len(got) or 1])
        too_many = (wanted.strict and len(got) > wanted.records) or len(self._rows) >= self._limits.records + _BATCH
        if not got or got[-1] > log[-1].last_offset or too_many:
            fail(f"a member acquires {got} with {wanted}", Guarantee.LIMITS)
        lock = Lock(member, self._now_ms + self._limits.lock_ms)
        self._rows |= {at: _Row(RecordState.ACQUIRED, self._rows[at].deliveries + 1, lock) for at in got}

    def _answer(self, member: str) -> None:
        stream, own = self._stream, [at for at, lock in self._locks().items() if lock.member_id == member]
        if not own:
            return
        first, kinds = stream.pick(own), [stream.pick(_ANSWERS) for _ in range(2)]
        answers = {at: stream.pick(kinds) for at in range(first, first + stream.between(1, 3))}
        batch = Acknowledged(first, max(answers), list(answers.values()))
        changes, rows = self._flight.acknowledge(member, [batch], self._now_ms), {}
        _same("whether an acknowledgement counts", isinstance(changes, StateChanges), answers.keys() <= set(own))
        if isinstance(changes, StateChanges):
            for at, answer in answers.items():
                row = self._rows[at]
                if answer is AcknowledgeType.RENEW:
                    self._rows[at] = row._replace(lock=Lock(member, self._now_ms + self._limits.lock_ms))
                    continue
                states = (
                    RecordState.ARCHIVED,
                    RecordState.ACKNOWLEDGED,
                    self._freed(row).state,
                    self._limits.undeliverable,
                )
                rows[at] = row._replace(state=states[answer], write=changes.number)
            self._stores(changes, rows)

    def _settle(self, _member: str) -> None:
        number = self._stream.pick([row.write for row in self._rows.values() if row.write] or [-1])
        self._flight.settle(number, self._now_ms, stored=(stored := self._stream.below(3) > 0))
        for at, row in self._rows.items():
            if row.write == number and row.lock:
                back = (
                    _Row(RecordState.ACQUIRED, *row[1:3]) if row.lock.deadline_ms > self._now_ms else self._freed(row)
                )
                self._rows[at] = _Row(*row[:2]) if stored else back

    def _expire(self, _member: str) -> None:
        due = [at for at, lock in self._locks().items() if lock.deadline_ms <= self._now_ms]
        self._stores(self._flight.expire(self._now_ms), {at: self._freed(self._rows[at]) for at in due})

    def _leave(self, member: str) -> None:
        own = [at for at, lock in self._locks().items() if lock.member_id == member]
        self._stores(self._flight.end_session(member), {at: self._freed(self._rows[at]) for at in own})

    def _archive(self, _member: str) -> None:
        waiting = {at: self._rows[at] for at in self._settled(RecordState.ARCHIVING)}
        written_to = self._stream.pick([-1, *waiting])
        done = {at: row._replace(state=RecordState.ARCHIVED) for at, row in waiting.items() if at <= written_to}
        self._stores(self._flight.archive(self._flight.undeliverable(), written_to), waiting | done)

    def _delete(self, _member: str) -> None:
        self._flight.delete_records(start := self._flight.start_offset + self._stream.between(-1, 4))
        self._rows, self._end = {at: row for at, row in self._rows.items() if at >= start}, max(self._end, start)
