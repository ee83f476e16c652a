"""The records of a share-partition do what a simple model says that knows each record for itself.

Members acquire records, answer, and go away. Locks expire. Writes are stored, fail, or are stored although the leader believes that they
have failed. New leaders start with the stored state. After each step, the states, delivery counts and locks are those of the model. And a
record whose acknowledgement was confirmed is never delivered again, whatever happens.
"""

from __future__ import annotations

import random

import attrs
import pytest

from tautolog.core.runtime.protections import Protection
from tautolog.core.share.batches import FINISHED, RecordState, Stored, overlay
from tautolog.core.share.in_flight import Acknowledged, AcknowledgeType, AcquireLimits, InFlight, Limits, LogBatch
from tautolog.protocol.errors import ErrorCode

LOG = [LogBatch(0, 1), LogBatch(2, 2), LogBatch(3, 3, aborted=True), LogBatch(4, 5), LogBatch(6, 7)]
SIZE = 8
ABORTED = {3}
LIMITS = Limits(deliveries=2, lock_ms=100, records=6)
OUTCOMES = {
    AcknowledgeType.ACCEPT: RecordState.ACKNOWLEDGED,
    AcknowledgeType.REJECT: RecordState.ARCHIVED,
    AcknowledgeType.GAP: RecordState.ARCHIVED,
}


@attrs.define
class Record:
    """One record. `lock` is a member and a time. `before` is the lock before an acknowledgement that is being written."""

    state: RecordState = RecordState.AVAILABLE
    deliveries: int = 0
    lock: tuple[str, int] | None = None
    before: tuple[str, int] | None = None

    def free(self):
        last = self.deliveries >= LIMITS.deliveries
        self.state, self.lock = RecordState.ARCHIVED if last else RecordState.AVAILABLE, None


class Records:
    def __init__(self, seed, without=frozenset()):
        self.rng = random.Random(seed)
        self.without = without
        self.now_ms = 0
        self.stored = Stored(0, start_offset=0)
        self.in_flight = InFlight(self.stored, LIMITS, self.without)
        self.model = [Record() for _ in range(SIZE)]
        self.writes = []
        self.confirmed = set()
        self.start_offset = 0

    def step(self):
        """Do one random thing."""
        rng = self.rng
        member = rng.choice("ab")
        held = [stretch for stretch in self.in_flight.stretches if stretch.lock]
        match rng.randrange(16):
            case 0 | 1 | 2 | 3:
                self.acquire(member, rng.randint(1, 4), rng.randint(1, 4), strict=rng.random() < 0.5)
            case 4:
                answers = [rng.choice(list(AcknowledgeType)) for _ in range(rng.randint(1, 3))]
                self.acknowledge(member, rng.randrange(SIZE), answers)
            case 5 | 6 | 7 | 8 if held:
                stretch = rng.choice(held)
                self.acknowledge(
                    stretch.lock.member_id, stretch.first, [rng.choice(list(AcknowledgeType))] * stretch.size
                )
            case 9 | 10 | 11 if self.writes:
                self.settle(stored=rng.random() < 0.7, believed=rng.random() < 0.7)
            case 12 | 13:
                self.expire(rng.choice([10, 60, 110]))
            case 14:
                self.end_session(member)
            case 15:
                self.change_leader()

    def note(self, changes, answered):
        """A write begins. `answered` are the records that a member has acknowledged with it."""
        if changes.batches:
            self.writes.append((changes, answered))

    def acquire(self, member, count, size, *, strict):
        offset = self.in_flight.next_offset()
        if offset is None:
            return
        free = [o for o, one in enumerate(self.model) if one.state is RecordState.AVAILABLE and not one.before]
        assert offset == min((o for o in free if o >= self.in_flight.start_offset), default=SIZE)
        log = [batch for batch in LOG if batch.last_offset >= offset]
        acquired = self.in_flight.acquire(AcquireLimits(member, count, size, strict), log, self.now_ms)
        taken = [o for batch in acquired for o in range(batch.first_offset, batch.last_offset + 1)]
        assert taken == sorted(set(taken))
        assert not strict or len(taken) <= count
        assert self.confirmed.isdisjoint(taken)
        for batch in acquired:
            for o in range(batch.first_offset, batch.last_offset + 1):
                one = self.model[o]
                assert o in free
                assert o not in ABORTED
                assert batch.deliveries == one.deliveries + 1 <= LIMITS.deliveries
                one.state, one.deliveries = RecordState.ACQUIRED, one.deliveries + 1
                one.lock = member, self.now_ms + LIMITS.lock_ms
        for o in ABORTED.intersection(free):
            if o < self.in_flight.end_offset:
                self.model[o].state = RecordState.ARCHIVED

    def acknowledge(self, member, first, answers):
        last = first + len(answers) - 1
        changes = self.in_flight.acknowledge(member, [Acknowledged(first, last, answers)], self.now_ms)
        begin = max(first, self.in_flight.start_offset)
        named = [(self.model[o], answers[o - first], o) for o in range(begin, min(last, SIZE - 1) + 1)]
        valid = last < self.in_flight.end_offset and all(one.lock and one.lock[0] == member for one, _, _ in named)
        assert valid is not isinstance(changes, ErrorCode)
        if not valid:
            return
        answered = {}
        for one, answer, o in named:
            if answer is AcknowledgeType.RENEW:
                one.lock = member, self.now_ms + LIMITS.lock_ms
                continue
            one.before, answered[o] = one.lock, answer
            one.free()
            one.state = OUTCOMES.get(answer, one.state)
        self.note(changes, answered)

    def settle(self, *, stored, believed):
        changes, answered = self.writes.pop(0)
        if stored:
            batches = overlay(self.stored.batches, changes.batches, changes.start_offset)
            self.stored = self.stored._replace(start_offset=changes.start_offset, batches=batches)
        confirms = stored and believed
        self.in_flight.settle(changes.number, self.now_ms, stored=confirms)
        for o, answer in answered.items():
            one = self.model[o]
            before, one.before = one.before, None
            if confirms:
                self.confirmed |= {o} if answer in OUTCOMES else set()
            elif before[1] > self.now_ms:
                one.state, one.lock = RecordState.ACQUIRED, before
            else:
                one.free()

    def expire(self, passed_ms):
        self.now_ms += passed_ms
        self.note(self.in_flight.expire(self.now_ms), {})
        for one in self.model:
            if one.lock and one.lock[1] <= self.now_ms:
                one.free()

    def end_session(self, member):
        self.note(self.in_flight.end_session(member), {})
        for one in self.model:
            if one.lock and one.lock[0] == member:
                one.free()

    def change_leader(self):
        """The locks are lost, and so are all changes that were not stored."""
        self.writes.clear()
        self.in_flight = InFlight(self.stored, LIMITS, self.without)
        self.model = [Record() for _ in range(SIZE)]
        for o in range(self.in_flight.start_offset):
            self.model[o].state = RecordState.ARCHIVED
        for first, last, state, deliveries in self.stored.batches:
            for o in range(first, last + 1):
                self.model[o] = Record(RecordState(state), deliveries)
        self.start_offset = self.in_flight.start_offset

    def compare(self):
        """The states are those of the model, and the start offset has passed only finished records."""
        in_flight = self.in_flight
        found = [(o, stretch) for stretch in in_flight.stretches for o in range(stretch.first, stretch.last + 1)]
        assert [o for o, _ in found] == list(range(in_flight.start_offset, in_flight.end_offset)), "no gaps"
        for o, stretch in found:
            one = self.model[o]
            assert (stretch.state, stretch.deliveries, stretch.lock) == (one.state, one.deliveries, one.lock), o
        deadlines_ms = [one.lock[1] for one in self.model if one.lock]
        assert in_flight.next_deadline() == min(deadlines_ms, default=None), "the timer fires when the first lock ends"
        assert in_flight.start_offset >= self.start_offset, "the start offset never falls"
        self.start_offset = in_flight.start_offset
        for one in self.model[: in_flight.start_offset]:
            assert one.state in FINISHED
            assert not one.before

    def play(self):
        """Do random things. Then one member accepts all records that it can get. Return the start offset."""
        for _ in range(60):
            self.step()
            self.compare()
        for _ in range(2 * SIZE * LIMITS.deliveries):
            while self.writes:
                self.settle(stored=True, believed=True)
            self.expire(LIMITS.lock_ms)
            self.acquire("a", 4, 4, strict=False)
            for stretch in [stretch for stretch in self.in_flight.stretches if stretch.lock]:
                self.acknowledge("a", stretch.first, [AcknowledgeType.ACCEPT] * stretch.size)
        return self.in_flight.start_offset


@pytest.mark.slow
@pytest.mark.parametrize("first_seed", range(0, 100, 50))
def test_records_do_what_the_model_says_and_are_finished(first_seed):
    for seed in range(first_seed, first_seed + 50):
        assert Records(seed).play() == SIZE


@pytest.mark.parametrize(
    "protection",
    [
        Protection.SHARE_ACKNOWLEDGED_BY_HOLDER,
        Protection.KAFKA_18084_ACQUIRE_WHEN_SETTLED,
        Protection.KAFKA_19436_START_AFTER_WRITE,
        Protection.KAFKA_19476_LIMIT_AFTER_TIMEOUT,
        Protection.KAFKA_19972_SESSION_COUNTS,
    ],
)
def test_each_protection_is_necessary(protection):
    assert any(breaks(seed, protection) for seed in range(100))


def breaks(seed, protection):
    """Whether a record does not do what the model says."""
    try:
        return Records(seed, frozenset([protection])).play() != SIZE
    except AssertionError:
        return True
