"""The records of one share-partition that are in flight: which member has them, and how often they were delivered.

This is a pure state machine. The caller passes the time, stores what `changes` returns, and then calls `settle`. The model `share`
explains why this is correct.

AVAILABLE      a member can acquire the record
ACQUIRED       a member has the record until its lock expires
ACKNOWLEDGED   the member has processed the record
ARCHIVING      the record is archived when its dead letter is written; for the model, it is archived already
ARCHIVED       the record is never delivered again: a member rejected it, or it was delivered as often as permitted

An acknowledgement changes the state at once. Until it is stored, no member can acquire the record, and the start offset does not pass
it. If it cannot be stored, the member has the record again, unless its lock has expired in the meantime.

The records from the start offset to the end offset are in flight. The start offset passes finished records. This differs from the
model: here, deleted records are not in flight any more, even if a member still has them. Its acknowledgement has no effect.
"""

from __future__ import annotations

import sys
from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import takewhile
from operator import attrgetter
from typing import Any, Final, NamedTuple, TypeAlias

from tautolog.core.errors import IllegalChange
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.share.batches import FINISHED, Batch, RecordState, Stored
from tautolog.protocol.errors import ErrorCode

RELOAD_AFTER_EXCEPTION = Part.SHARE

MOST_FINISHED: Final = 2**31 - 1
"""A field with the number of finished records has 32 bits. Compaction can leave larger gaps between offsets."""


class AcknowledgeType(IntEnum):
    """The answer of a member for a record, with Kafka's numbers. A gap is an offset without a record."""

    GAP = 0
    ACCEPT = 1
    RELEASE = 2
    REJECT = 3
    RENEW = 4


class Limits(NamedTuple):
    """The configs of a group: how often a record is delivered, how long a member has it, and how many are in flight."""

    deliveries: int
    lock_ms: int
    records: int
    dead_letters: bool = False

    @property
    def undeliverable(self) -> RecordState:
        """The state of a record that was rejected, or has no delivery left."""
        return RecordState.ARCHIVING if self.dead_letters else RecordState.ARCHIVED


class Undeliverable(NamedTuple):
    """Neighbouring records that need dead letters. They were rejected, or have no delivery left."""

    first_offset: int
    last_offset: int
    deliveries: int
    rejected: bool


class LogBatch(NamedTuple):
    """A batch in the log. The records of an aborted transaction are not delivered with `read_committed`."""

    first_offset: int
    last_offset: int
    aborted: bool = False


class AcquireLimits(NamedTuple):
    """The limits of a fetch: about `records` records, or at most this number if it is `strict`.

    Otherwise the last batch is acquired completely. New records are acquired in batches of at least `batch_size`, if possible.
    """

    member_id: str
    records: int
    batch_size: int
    strict: bool = False


class Acknowledged(NamedTuple):
    """The answers for neighbouring records: one for each, or one for all."""

    first_offset: int
    last_offset: int
    answers: Sequence[int]


class StateChanges(NamedTuple):
    """States that must be stored. `number` is for `settle`."""

    number: int
    start_offset: int
    finished: int
    batches: list[Batch]


class Lock(NamedTuple):
    """The member that has a record, and until when."""

    member_id: str
    deadline_ms: int


class Stretch:
    """Neighbouring records with the same state.

    `unit` is the first offset and the size of the batch in which they were first acquired. `lock` is set while a member has the records.
    While an acknowledgement is being stored, `write` is its number, and `before` is the lock of its member.
    """

    __slots__ = ("before", "deliveries", "first", "last", "lock", "rejected", "state", "unit", "write")

    def __init__(self, first: int, last: int, state: RecordState, deliveries: int, unit: tuple[int, int]) -> None:
        self.first = first
        self.last = last
        self.state = state
        self.deliveries = deliveries
        self.unit = unit
        self.lock: Lock | None = None
        self.before: Lock | None = None
        self.write = 0
        self.rejected = False

    @property
    def size(self) -> int:
        return self.last - self.first + 1

    def cut(self, offset: int) -> Stretch:
        """Keep the records below `offset`, and return the others."""
        rest = Stretch(offset, self.last, self.state, self.deliveries, self.unit)
        rest.lock, rest.before, rest.write, rest.rejected = self.lock, self.before, self.write, self.rejected
        self.last = offset - 1
        return rest

    def continues(self, before: Stretch) -> bool:
        """Whether nothing but the offsets differs from the stretch before it."""
        return bool(_SAME(self) == _SAME(before))

    def expect(self, state: RecordState, invariant: str) -> None:
        """Raise `IllegalChange` unless the records have this state."""
        if self.state is not state:
            raise IllegalChange(f"the offsets {self.first} to {self.last} are {self.state.name}", invariant)

    def free(self, limits: Limits) -> None:
        """No member has the records any more. After the last delivery, they are archived."""
        self.state = limits.undeliverable if self.deliveries >= limits.deliveries else RecordState.AVAILABLE
        self.lock, self.rejected = None, False

    def stored(self) -> Batch:
        """The state for the share coordinator."""
        return Batch(self.first, self.last, self.state, self.deliveries)


_SAME: Final = attrgetter("state", "deliveries", "unit", "lock", "before", "write", "rejected")
_FIRST: Final = attrgetter("first")

Index: TypeAlias = list[tuple[Any, int]]

_OUTCOMES: Final = {AcknowledgeType.GAP: RecordState.ARCHIVED, AcknowledgeType.ACCEPT: RecordState.ACKNOWLEDGED}


class StretchTable:
    """The stretches in the order of their offsets, with indexes. So the work of a request does not grow with the records in flight.

    An index is a sorted list of pairs: a label, and the first offset of a stretch. Change a stretch only between `withdraw` and `enter`.
    """

    def __init__(self, without: frozenset[Protection]) -> None:
        self._without = without
        self.stretches: list[Stretch] = []
        self.finished = 0
        """The number of finished records."""
        self.free: Index = []
        """The stretches that a member can acquire. All labels are 0."""
        self.archiving: Index = []
        """The stretches that wait for dead letters. All labels are 0."""
        self.by_deadline: Index = []
        self.by_member: Index = []
        self.by_write: Index = []
        self.changed: list[int] = []
        """The first offsets of the stretches that may be equal to a neighbour."""

    def is_free(self, stretch: Stretch) -> bool:
        """Whether a member can acquire these records: no acknowledgement of them is being stored.

        If such a write fails, the records go back to the member that had them.
        """
        if stretch.write and Protection.KAFKA_18084_ACQUIRE_WHEN_SETTLED in self._without:
            return stretch.state is RecordState.AVAILABLE
        return stretch.state is RecordState.AVAILABLE and not stretch.write

    def _entries(self, stretch: Stretch) -> Iterator[tuple[Index, int | str]]:
        if stretch.lock is not None:
            yield self.by_deadline, stretch.lock.deadline_ms
            yield self.by_member, stretch.lock.member_id
        if self.is_free(stretch):
            yield self.free, 0
        if stretch.write:
            yield self.by_write, stretch.write
        elif stretch.state is RecordState.ARCHIVING:
            yield self.archiving, 0

    def enter(self, stretch: Stretch) -> None:
        """Add a new or changed stretch to the indexes."""
        for index, label in self._entries(stretch):
            insort(index, (label, stretch.first))
        if stretch.state in FINISHED:
            self.finished += stretch.size
        self.changed.append(stretch.first)

    def withdraw(self, stretch: Stretch) -> None:
        """Remove a stretch from the indexes."""
        for index, label in self._entries(stretch):
            del index[bisect_left(index, (label, stretch.first))]
        if stretch.state in FINISHED:
            self.finished -= stretch.size

    def changing(self, stretches: Iterable[Stretch]) -> Iterator[Stretch]:
        """Yield each stretch for a change of its state. The caller must not leave the loop early."""
        for stretch in stretches:
            self.withdraw(stretch)
            yield stretch
            self.enter(stretch)

    def at(self, first: int) -> Stretch:
        """Return the stretch that begins at this offset."""
        return self.stretches[bisect_left(self.stretches, first, key=_FIRST)]

    def find(self, index: Index, lowest: int | str, highest: int | str) -> list[Stretch]:
        """Return the stretches with labels from `lowest` to `highest`, in the order of their offsets."""
        entries = index[bisect_left(index, (lowest,)) : bisect_left(index, (highest, sys.maxsize))]
        return [self.at(first) for first in sorted(first for _, first in entries)]

    def between(self, first: int, last: int) -> list[Stretch]:
        """Return the stretches from `first` to `last`. Cut the stretches at both ends."""
        begin = self.cut(first)
        return self.stretches[begin : self.cut(last + 1)]

    def cut(self, offset: int) -> int:
        """Return the position of the first stretch from `offset` on. Cut the stretch that contains it."""
        position = bisect_left(self.stretches, offset, key=_FIRST)
        if position and (stretch := self.stretches[position - 1]).last >= offset:
            self.withdraw(stretch)
            self.stretches.insert(position, stretch.cut(offset))
            self.enter(stretch)
            self.enter(self.stretches[position])
        return position

    def drop(self, count: int) -> None:
        """Remove the first stretches."""
        for stretch in self.stretches[:count]:
            self.withdraw(stretch)
        del self.stretches[:count]

    def join(self) -> None:
        """Join the changed stretches with equal neighbours."""
        stretches = self.stretches
        for first in sorted(set(self.changed)):
            found = bisect_left(stretches, first, key=_FIRST)
            for position in (found + 1, found):
                if 0 < position < len(stretches) and stretches[position].continues(stretches[position - 1]):
                    self.withdraw(stretches[position])
                    for stretch in self.changing([stretches[position - 1]]):
                        stretch.last = stretches.pop(position).last
        self.changed.clear()


class InFlight:
    """The records of one share-partition. `stored` is the state that the share coordinator had."""

    def __init__(self, stored: Stored, limits: Limits, without: frozenset[Protection] = frozenset()) -> None:
        self.limits = limits
        self._without = without
        self.start_offset = self.end_offset = stored.start_offset
        self._table = StretchTable(without)
        self.stretches = self._table.stretches
        """All records in flight, in the order of their offsets, without gaps."""
        self._writes = 0
        for first, last, state, deliveries in stored.batches:
            before = self.end_offset
            if first > before:  # a member had these records, and their locks are lost
                self.end_offset = first
                self._append(before, RecordState.AVAILABLE, 0)
            self.end_offset = last + 1
            self._append(first, RecordState(state), deliveries)
        self._table.changed.clear()  # each stretch has its own unit, so none can be joined
        self._advance()

    # -- reading

    def next_offset(self) -> int | None:
        """The first record that a member can acquire, or None if too many records are in flight."""
        if self._table.free:
            return self._table.free[0][1]
        return self.end_offset if self.end_offset - self.start_offset < self.limits.records else None

    def enough_at(self, records: int) -> int | None:
        """The last offset that a request for so many records can get, or None if it also needs records that are not in flight."""
        for _, first in self._table.free:
            stretch = self._table.at(first)
            records -= stretch.size
            if records <= 0:
                return max(stretch.last, sum(stretch.unit) - 1)  # `acquire` completes the unit
        return None

    def next_deadline(self) -> int | None:
        """The time at which the next lock expires, or None."""
        return self._table.by_deadline[0][0] if self._table.by_deadline else None

    # -- acquiring

    def acquire(self, request: AcquireLimits, log: Sequence[LogBatch], now_ms: int) -> list[Batch]:
        """Give available records to a member (`acquire` in the model). `log` has the batches from `next_offset` on."""
        offset = self.next_offset()
        if offset is None or not log or request.records <= 0:
            return []
        self._skip(offset, log[0].first_offset - 1)  # compaction has removed these records
        for batch in log:
            if batch.aborted:
                self._skip(batch.first_offset, batch.last_offset)
        taken: list[Stretch] = []
        table, size = self._table, 0
        last = log[-1].last_offset
        while table.free or self._extend(log, request, size):
            if not table.free:  # the new records are aborted
                continue
            stretch = table.at(table.free[0][1])
            if stretch.first > last or (size >= request.records and (request.strict or stretch.unit != taken[-1].unit)):
                break
            stretch.expect(RecordState.AVAILABLE, "a member acquires only records that are available")
            careful = self._careful(stretch)
            is_last_delivery = stretch.deliveries + 1 >= self.limits.deliveries
            if careful and taken and (is_last_delivery or stretch.unit != taken[-1].unit):
                break  # a record that crashes its consumer would use up the deliveries of the others
            most = min(careful or stretch.size, last - stretch.first + 1)
            if request.strict:
                most = min(most, request.records - size)
            table.cut(stretch.first + most)
            table.withdraw(stretch)
            stretch.state, stretch.deliveries = RecordState.ACQUIRED, stretch.deliveries + 1
            stretch.lock = Lock(request.member_id, now_ms + self.limits.lock_ms)
            table.enter(stretch)
            taken.append(stretch)
            size += most
            if careful:
                break
        acquired = _joined(taken)
        self._advance()
        return acquired

    def _careful(self, stretch: Stretch) -> int:
        """Return how many records to deliver, or 0 for all.

        If records were delivered often, one of them may crash its consumers. Smaller and smaller parts are delivered to find it.
        """
        deliveries = self.limits.deliveries
        few = (deliveries + 1) // 2
        if deliveries <= 2 or stretch.deliveries < few:  # with two deliveries there is no time to search
            return 0
        if stretch.deliveries >= deliveries - 1:
            return 1
        return max(1, min(stretch.size, stretch.unit[1] >> (stretch.deliveries - few + 1)))

    def _extend(self, log: Sequence[LogBatch], request: AcquireLimits, size: int) -> bool:
        """Put the next batches of the log in flight. Return False if there are none, or if enough records are in flight."""
        if size >= request.records or self.end_offset - self.start_offset >= self.limits.records:
            return False
        first = self.end_offset
        wanted = request.records - size
        if not request.strict:  # as in Kafka, a strict limit leaves the records of a fetch in one batch
            wanted = min(wanted, request.batch_size)
        enough = min(first + wanted, self.start_offset + self.limits.records)
        new = log[bisect_left(log, first, key=attrgetter("last_offset")) :]
        if not new:
            return False
        for batch in new:
            if batch.aborted is not new[0].aborted:
                break
            self.end_offset = batch.last_offset + 1
            if self.end_offset >= enough:
                break
        self._append(first, RecordState.ARCHIVED if new[0].aborted else RecordState.AVAILABLE, 0)
        return True

    def _append(self, first: int, state: RecordState, deliveries: int) -> None:
        """Add a stretch from `first` to the end offset."""
        self.stretches.append(Stretch(first, self.end_offset - 1, state, deliveries, (first, self.end_offset - first)))
        self._table.enter(self.stretches[-1])

    def _skip(self, first: int, last: int) -> None:
        """Archive records that are not delivered."""
        for stretch in self._table.changing(self._table.between(first, last)):
            if self._table.is_free(stretch):
                stretch.state = RecordState.ARCHIVED

    # -- acknowledging

    def acknowledge(self, member_id: str, batches: Iterable[Acknowledged], now_ms: int) -> StateChanges | ErrorCode:
        """Take the answers of a member (`accept`, `reject` and `release` in the model).

        If one of them is not possible, nothing changes. Records below the start offset are ignored.
        """
        self._writes += 1
        renewed: list[Stretch] = []
        for first, last, answers in batches:
            error = ErrorCode.NONE
            if last >= self.end_offset:  # as in Kafka, it depends on the other records
                error = ErrorCode.INVALID_REQUEST if self.stretches else ErrorCode.INVALID_RECORD_STATE
            for begin, end, answer in _equal_answers(first, last, answers):
                stretches = [] if error else self._table.between(begin, end)
                if not all(self._has(member_id, stretch) for stretch in stretches):
                    error = ErrorCode.INVALID_RECORD_STATE
                elif answer is AcknowledgeType.RENEW:
                    renewed += stretches
                else:
                    for stretch in self._table.changing(stretches):
                        self._take(stretch, answer)
            if error:
                self.settle(self._writes, -sys.maxsize, stored=False)  # no lock expires here: nobody would store that
                return error
        for stretch in self._table.changing(renewed):
            if stretch.lock is not None:  # the next batch can have another answer for the same record
                stretch.lock = Lock(member_id, now_ms + self.limits.lock_ms)
        return self._changes(self._table.find(self._table.by_write, self._writes, self._writes))

    def _has(self, member_id: str, stretch: Stretch) -> bool:
        """Whether this member holds the lock. After its own has expired, another member may be processing the records."""
        if Protection.SHARE_ACKNOWLEDGED_BY_HOLDER in self._without:
            return stretch.lock is not None
        return stretch.lock is not None and stretch.lock.member_id == member_id

    def _take(self, stretch: Stretch, answer: AcknowledgeType) -> None:
        """Change the state at once, and remember the lock."""
        stretch.expect(RecordState.ACQUIRED, "a member answers only for records that are acquired")
        stretch.before, stretch.write = stretch.lock, self._writes
        stretch.free(self.limits)
        stretch.rejected = answer is AcknowledgeType.REJECT
        stretch.state = self.limits.undeliverable if stretch.rejected else _OUTCOMES.get(answer, stretch.state)

    def settle(self, number: int, now_ms: int, *, stored: bool) -> None:
        """An acknowledgement is stored, or cannot be stored (`store_write` and `fail_write` in the model)."""
        limits = self.limits
        if Protection.KAFKA_19476_LIMIT_AFTER_TIMEOUT in self._without:
            limits = limits._replace(deliveries=sys.maxsize)
        for stretch in self._table.changing(self._table.find(self._table.by_write, number, number)):
            before, stretch.before, stretch.write = stretch.before, None, 0
            if stored or before is None:
                continue
            if before.deadline_ms > now_ms:
                stretch.state, stretch.lock = RecordState.ACQUIRED, before
            else:  # the lock has expired during the write, and this may have been the last delivery
                stretch.free(limits)
        self._advance()

    def expire(self, now_ms: int) -> StateChanges:
        """Free the records whose locks have expired (`expire_lock` in the model)."""
        return self._free(self._table.find(self._table.by_deadline, -sys.maxsize, now_ms))

    def end_session(self, member_id: str) -> StateChanges:
        """Free all records of a member. Their deliveries count, or a record that crashes each consumer would come for ever."""
        held = self._table.find(self._table.by_member, member_id, member_id)
        if Protection.KAFKA_19972_SESSION_COUNTS in self._without:
            for stretch in self._table.changing(held):
                stretch.deliveries -= 1
        return self._free(held)

    def _free(self, freed: list[Stretch]) -> StateChanges:
        self._writes += 1
        for stretch in self._table.changing(freed):
            stretch.free(self.limits)
        changes = self._changes(freed)
        self._advance()
        return changes

    def _changes(self, stretches: list[Stretch]) -> StateChanges:
        finished = min(self._table.finished, MOST_FINISHED)
        return StateChanges(self._writes, self.start_offset, finished, [stretch.stored() for stretch in stretches])

    # -- dead letters

    def undeliverable(self) -> list[Undeliverable]:
        """The records that wait for dead letters. The reason is not stored, so a new leader derives it from the delivery count."""
        return [
            Undeliverable(
                stretch.first,
                stretch.last,
                stretch.deliveries,
                stretch.rejected or stretch.deliveries < self.limits.deliveries,
            )
            for stretch in self._table.find(self._table.archiving, 0, 0)
        ]

    def archive(self, records: Iterable[Undeliverable], written_to: int) -> StateChanges:
        """Archive the given records up to the offset `written_to`.

        Return the states of all given records, also of the later ones.
        """
        self._writes += 1
        self._table.cut(written_to + 1)
        stretches = [stretch for one in records for stretch in self._table.between(one.first_offset, one.last_offset)]
        for stretch in self._table.changing(stretches):
            if stretch.last <= written_to:
                stretch.state = RecordState.ARCHIVED
        changes = self._changes(stretches)
        self._advance()
        return changes

    # -- offsets

    def delete_records(self, log_start_offset: int) -> None:
        """The log start offset has moved, so the start offset is at least there."""
        if log_start_offset > self.start_offset:
            self._table.drop(self._table.cut(log_start_offset))
            self.start_offset = log_start_offset
            self.end_offset = max(self.end_offset, log_start_offset)
            self._advance()

    def _advance(self) -> None:
        """Join equal stretches, and move the start offset past finished records (`advance_start_offset` in the model)."""
        # A record whose acknowledgement is still being written comes back if the write fails.
        passed = list(takewhile(lambda stretch: stretch.state in FINISHED and not stretch.write, self.stretches))
        if Protection.KAFKA_19436_START_AFTER_WRITE in self._without:
            passed = list(takewhile(lambda stretch: stretch.state in FINISHED, self.stretches))
        if passed:
            self.start_offset = passed[-1].last + 1
            self._table.drop(len(passed))
        self._table.join()


def _equal_answers(first: int, last: int, answers: Sequence[int]) -> Iterator[tuple[int, int, AcknowledgeType]]:
    """Yield neighbouring records with the same answer."""
    if len(answers) == 1:
        yield first, last, AcknowledgeType(answers[0])
        return
    begin = 0
    for end in range(1, len(answers) + 1):
        if end == len(answers) or answers[end] != answers[begin]:
            yield first + begin, first + end - 1, AcknowledgeType(answers[begin])
            begin = end


def _joined(stretches: list[Stretch]) -> list[Batch]:
    """The acquired records, in as few batches as possible."""
    found: list[Batch] = []
    unit = None
    for stretch in stretches:
        if (
            found
            and stretch.unit == unit
            and stretch.first == found[-1].last_offset + 1
            and stretch.deliveries == found[-1].deliveries
        ):
            found[-1] = found[-1]._replace(last_offset=stretch.last)
        else:
            found.append(stretch.stored())
        unit = stretch.unit
    return found
