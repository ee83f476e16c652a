"""After each transaction, each message that was taken is in the wait topic or in the due topic, and only once.

* No message runs or reaches the due topic early. It reaches its handler unchanged.
* Without faults, each runs once and in time, and those with the same key and time run in their order.
* A message that can never run becomes a dead letter. The time for which a message waits does not count as its age.
* A message runs however long ago it was due.
* A write that fails is repeated.
* Only finished records are deleted.
"""

from __future__ import annotations

import json
from collections import Counter
from typing import Any, Final

import pytest

from support.draws import drawn
from support.sizes import size
from support.worker_world.kafka import PARTITIONS
from support.worker_world.model_kafka import ModelKafka
from support.worker_world.scenario import DEAD, DELIVER_AT, DUE, SOURCE, WAIT, Scenario, named
from support.worker_world.served import ServedKafka
from tautolog.worker import Message, Worker
from tautolog.worker.delay import topics
from tautolog.worker.store.base import KEEP_IDS_SECONDS

pytestmark = pytest.mark.slow

_EFFECTS: Final = "effects"
_LATE_MS: Final = 1000
"""A tick, and the transactions on the way."""
_DAY_MS: Final = 86_400_000
_OVERDUE_MS: Final = (_DAY_MS // 12, 4000 * _DAY_MS)
"""Two hours, and more than the longest delay."""
_ALL_FAULTS: Final = ("kill", "kill", "kill", "pause", "stop", "kafka")
_VARIANTS: Final = (
    ("transactional", _ALL_FAULTS),
    ("at-least-once", ()),
    ("at-least-once", ("kafka",)),  # a restart would do the work again that a worker has dropped
    ("transactional", ()),
    ("at-least-once", _ALL_FAULTS),
    ("transactional", ("kafka",)),
    ("inbox", _ALL_FAULTS),
)


class Delays(Scenario):
    def __init__(self, draws, variant, kafka):
        guarantee, self._faults = variant
        super().__init__(draws, variant, kafka)
        self.has_faults = bool(self._faults)
        self.settings["guarantee"] = guarantee
        self.store = "model" if guarantee == "inbox" else "memory"
        self._is_transactional = guarantee == "transactional"
        self._batch = draws.choose("batch", [None, 5])
        self._due_ms: dict[int, int] = {}
        self._unfit: set[int] = set()
        self._runs: list[int] = []
        self._jumped_ms = 0

    def worker(self) -> Worker:
        worker = super().worker()
        expires_after = (
            None if self.has_faults else 60
        )  # after a fault, a finished message may be read again much later

        @worker.on(SOURCE, delayed=True, batch=self._batch, expires_after=expires_after)
        async def handle(given: Any) -> None:
            for message in given if isinstance(given, list) else [given]:
                self._run(message)

        return worker

    def _run(self, message: Message) -> None:
        number = int(message.value or b"")
        if number in self.sent:  # else its handler is faster than the answer to its producer
            partition, record = self.sent[number]
            found = (
                message.partition,
                message.offset,
                message.timestamp,
                message.key,
                message.value,
                list(message.headers),
            )
            if found != (partition, *record):
                self.broken(f"a handler gets {found}, and not {record} of partition {partition}")
            late_ms = self.wall_ms - max(self._due_ms.get(number, 0), record.timestamp, self._jumped_ms)
            if (
                late_ms > (_LATE_MS if number in self._due_ms else _LATE_MS // 3) + _LATE_MS * bool(self._jumped_ms)
                and not self.has_faults
            ):
                self.broken(f"message {number} runs {late_ms} ms late, without a fault")
        if self.wall_ms < self._due_ms.get(number, 0) or number in self._unfit:
            self.broken(f"message {number} runs before its time, or after its expiry")
        self._runs.append(number)
        if self._is_transactional:
            message.transaction.send(_EFFECTS, message.value)
        elif self.store == "model":
            message.transaction.effects.append(number)

    def script(self) -> None:
        draws = self.draws
        self.kafka.create(_EFFECTS)
        if isinstance(self.kafka, ModelKafka):
            self.shorten(topics, TRIM_SECONDS=1.3)
        for _ in range(1 + self.has_faults * draws.below(2)):
            self.start()
        self.pass_time(500)
        far_ms, last_ms = self.wall_ms + draws.between(1, 400) * _DAY_MS, 0
        for _ in range(3):
            for _ in range(draws.between(3, 6)):
                soon_ms = self.wall_ms + draws.below(2200)
                last_ms = self._send(
                    draws.pick([0, self.wall_ms - 9000, soon_ms, soon_ms, soon_ms, last_ms, last_ms, far_ms])
                )
            if self.has_faults:
                self.strike(draws.pick([[WAIT], [WAIT], [DUE], [_EFFECTS, DUE]]), self._faults)
            self.pass_time(draws.below(900))
        self._send(far_ms)
        for place, overdue_ms in enumerate(_OVERDUE_MS):
            due_ms = self._due_ms[len(self.sent)] = self.wall_ms - overdue_ms
            self.send(partition := place % PARTITIONS, b"key" * partition, [(DELIVER_AT, b"%d" % due_ms)])
        self.wait(lambda: self._unfinished(far_ms - 1), 4000 + _LATE_MS)
        self.set_clocks_ahead(far_ms - self.wall_ms - draws.below(1000))
        self._jumped_ms = self.wall_ms
        self.wait(lambda: self._unfinished(far_ms), 2000 + 2 * _LATE_MS)
        self.pass_time(500)
        if not self.has_faults:
            self.expect("the sorted list of the runs", sorted(self._runs), sorted(self.sent.keys() - self._unfit))
            # A message that was sent after its time follows those that were moved before.
            by_time = sorted(self._runs, key=lambda one: (self.sent[one][0], self._due_ms.get(one, 0)))
            expected = sorted(self._runs, key=lambda one: (self.sent[one][0], self._due_ms.get(one, 0), one))
            self.expect("the order of the messages with the same key and time", by_time, expected)

    def _send(self, due_ms: int) -> int:
        """A partition has one key. The time 0 means no header."""
        draws, number = self.draws, len(self.sent)
        headers: list[tuple[str, bytes | None]] = draws.some([("empty", b""), ("none", None), ("é", b"\xff")], 300_000)
        if due_ms:
            self._due_ms[number] = due_ms
            headers.append((DELIVER_AT, b"%d" % due_ms))
        if due_ms and draws.happens(125_000):
            self._unfit.add(number)
            headers.append(draws.pick([(DELIVER_AT, b"soon"), ("tautolog.expires_at", b"%d" % due_ms)]))
        partition = draws.below(PARTITIONS)
        self.send(partition, b"key" * partition, headers)
        return due_ms

    def _numbers(self, topic: str) -> Counter[int]:
        return Counter(int(record.value or b"") for record in self.kafka.records(topic))

    def _effects(self) -> Counter[int]:
        if self._is_transactional:
            return self._numbers(_EFFECTS)
        return Counter(self.model.database.effects if self.store == "model" else self._runs)

    def _unfinished(self, until_ms: int) -> list[str]:
        done = self._effects() + self._numbers(DEAD)
        owed = (one for one in self.sent if self._due_ms.get(one, 0) <= until_ms or one in self._unfit)
        return [f"message {one} has not run" for one in owed if one not in done]

    def look(self) -> None:
        saved = [
            json.loads(one.value or b"")["levels"] for one in self.kafka.records(WAIT, 0) if one.key == b"positions"
        ]
        heads = {int(level): position[0] for level, position in (saved[-1] if saved else {}).items()}
        places, effects, dead = self._numbers(DUE), self._effects(), self._numbers(DEAD)
        for number in (one for one in places if self._due_ms[one] > self.wall_ms):
            self.broken(f"message {number} is in the due topic {self._due_ms[number] - self.wall_ms} ms early")
        for level in range(1, 27):
            places.update(
                int(one.value or b"") for one in self.kafka.records(WAIT, level) if one.offset >= heads.get(level, 0)
            )
            if self.kafka.start_offset(WAIT, level) > heads.get(level, 0):
                self.broken(f"level {level} of the wait topic loses messages that are not moved")
        for partition in range(PARTITIONS):
            offset = self.kafka.committed(DUE, partition)
            if self.kafka.start_offset(DUE, partition) > offset:
                self.broken("the due topic loses messages whose offsets are not committed")
            for record in (one for one in self.kafka.records(DUE, partition) if one.offset < offset):
                if int(record.value or b"") not in effects:
                    self.broken(f"offset {record.offset} of the due topic is committed, but has no effect")
        for number in self.finished():
            if number not in (dead if number in self._unfit else places if number in self._due_ms else effects):
                self.broken(f"the offset of message {number} is committed, but the message is nowhere")
        if self._is_transactional or not self.has_faults or self.store == "model":
            once = [effects] if self.store == "model" else [places, effects]  # "inbox" skips a second copy
            twice = [number for counts in once for number, count in counts.items() if count > 1]
            self.expect("the list of the messages that wait or have run twice", twice, [])
        self.expect("the list of the dead letters that could run", sorted(dead.keys() - self._unfit), [])


@pytest.mark.quick(
    "inbox-kill-kill-kill-pause-stop-kafka", "transactional-kafka", "transactional-kill-kill-kill-pause-stop-kafka"
)
@pytest.mark.parametrize("variant", _VARIANTS, ids=named)
@drawn(size(3, 40))
def test_delayed_message_runs_once_and_never_early(variant, draws):
    Delays.check(draws, variant)


@pytest.mark.parametrize("variant", size(_VARIANTS[:1], _VARIANTS[:-1]), ids=named)
@drawn(size(3, 20))
def test_the_same_with_aiokafka_and_a_broker(variant, draws):
    Delays.check(draws, variant, ServedKafka)


@drawn(2)
def test_shared_store_keeps_its_ids_when_the_clocks_of_the_workers_jump(draws):
    class CopyAfterJump(Delays):
        def script(self):
            self.start()
            self._due_ms[0] = self.wall_ms
            self.send(0, b"", [(DELIVER_AT, b"%d" % self.wall_ms)])
            self.wait(lambda: self._unfinished(self.wall_ms), 2000)
            self.set_clocks_ahead(2 * KEEP_IDS_SECONDS * 1000)
            (record,) = self.kafka.records(DUE)
            copy = self.kafka.produce(DUE, 0, record)
            self.wait(lambda: ["the copy is not finished"] * (self.kafka.committed(DUE, 0) <= copy), 2000)

    CopyAfterJump.check(draws, ("inbox", _ALL_FAULTS))
