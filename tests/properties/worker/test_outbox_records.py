"""The outbox sends what has committed. Each run of a handler sends records with its own number, so those of a run that has not committed are seen.

* The target has the records of one run of each message, which has not failed. A copy has the id of the first one.
* The first copies of a key are in the order of their commits, in the partition that Kafka's Java client chooses.
* A record that Kafka refuses holds back only its key, and is sent when the topic takes it.
* Without faults, each record is sent once, and soon.
"""

from __future__ import annotations

import asyncio
from typing import Final

import pytest
from aiokafka.partitioner import DefaultPartitioner

from support.draws import drawn
from support.sizes import size
from support.worker_world.kafka import GROUP, PARTITIONS
from support.worker_world.scenario import SOURCE, Scenario, named
from support.worker_world.served import ServedKafka
from tautolog.worker import Message, Worker
from tautolog.worker.sending import relay_topic

pytestmark = pytest.mark.slow

_TARGET: Final = "invoices"
_KEYS: Final = (b"a", b"b", b"c", b"d", None)
_MOST_BYTES: Final = 2000
_PARTS: Final = 2
"""The records of one run."""
_VARIANTS: Final = (
    ("sqlite", ()),
    ("redis", ("kill", "kill", "pause", "stop", "kafka")),
    ("sqlite", ("stop", "kafka")),
    ("model", ("kafka",)),
    ("model", ("kill", "kill", "pause", "stop", "kafka", "store")),
    ("model", ()),
    ("model", ("kafka", "store")),
)
"""The first three also run beside a broker."""


class Outbox(Scenario):
    """With SQLite it has one worker, because a second one would wait for the lock in real time."""

    def __init__(self, draws, variant, kafka):
        store, self._faults = variant
        super().__init__(draws, variant, kafka)
        self.store, self.has_faults = store, bool(self._faults)
        self.settings["guarantee"] = "inbox"
        self._runs: list[int | None] = []
        """The message of each run that has returned."""
        self._failing: set[int] = set()
        self._large: set[int] = set()

    def worker(self) -> Worker:
        worker = Worker(GROUP, concurrency=3, **self.settings)

        @worker.on(SOURCE, first_delay=0.05, retries=100)
        async def handle(message: Message) -> None:
            number, run = int(message.value or b""), len(self._runs)
            self._runs.append(None)
            for part in range(_PARTS):
                padding = b" " * _MOST_BYTES * (number in self._large and not part)
                await worker.send(_TARGET, b"%d %d%b" % (run, part, padding), key=message.key, headers={"é": b"\xff"})
            await asyncio.sleep(0.01)
            if number in self._failing:
                self._failing.remove(number)
                raise OSError("this run fails after it has sent")
            self._runs[run] = number

        return worker

    def script(self) -> None:
        draws = self.draws
        self.shorten(relay_topic, REFUSED_SECONDS=1)  # `test_relay_problems.py` has the default
        self.kafka.create(_TARGET, {"max.message.bytes": str(_MOST_BYTES)})
        for _ in range(1 + (self.store != "sqlite") * draws.below(2)):
            self.start()
        self._large = {draws.below(9)} if draws.below(3) else set()
        draws.detail(f"the messages with a record that is too large: {sorted(self._large)}")
        for _ in range(3):
            for _ in range(draws.between(3, 4)):
                self._failing.update([len(self.sent)] * draws.happens(160_000))
                key = draws.below(len(_KEYS))
                self.send(key % PARTITIONS, _KEYS[key], [])
            if self.has_faults and draws.below(3):
                self.strike([_TARGET], self._faults)
            self.pass_time(draws.below(200))
        held = {one for large in self._large for one in self.sent if one == large or self._follows(one, large)}
        self.wait(lambda: self._missing([one for one in self.sent if one not in held]), 1500)
        self.kafka.reset_config(_TARGET, "max.message.bytes")
        self.wait(lambda: self._missing(list(self.sent)), 6000)
        self.pass_time(700)

    def _follows(self, number: int, other: int) -> bool:
        return number > other and self._key(number) is not None and self._key(number) == self._key(other)

    def _key(self, number: int) -> bytes | None:
        return self.sent[number][1].key

    def _missing(self, numbers: list[int]) -> list[str]:
        parts = ((record.value or b"").split() for record in self.kafka.records(_TARGET))
        found = {(self._runs[int(run)], int(part)) for run, part in parts}
        missing = (number for number in numbers for part in range(_PARTS) if (number, part) not in found)
        return [f"the records of message {number} are not sent" for number in missing]

    def look(self) -> None:
        ids: dict[tuple[int, int], bytes | None] = {}
        runs: dict[int, int] = {}
        for partition in range(PARTITIONS):
            first_copies: dict[bytes | None, list[tuple[int, int]]] = {}
            for record in self.kafka.records(_TARGET, partition):
                (run, part), headers = map(int, (record.value or b"").split()), dict(record.headers)
                if (number := self._runs[run]) is None or runs.setdefault(number, run) != run:
                    self.broken(f"a record of run {run} is sent, which has not committed")
                    return
                self.expect(
                    "the key and the header of a record", (record.key, headers["é"]), (self._key(number), b"\xff")
                )
                if (run, part) not in ids:
                    first_copies.setdefault(record.key, []).append((number, part))
                elif not self.has_faults:
                    self.broken(f"a record of message {number} is sent twice, without a fault")
                self.expect(
                    "the id of a copy", headers["tautolog.id"], ids.setdefault((run, part), headers["tautolog.id"])
                )
            first_copies.pop(None, None)
            for key, found in first_copies.items():
                self.expect(f"the partition of {key!r}", partition, DefaultPartitioner()(key, range(PARTITIONS), ()))
                expected = [(one, part) for one in self.sent if self._key(one) == key for part in range(_PARTS)]
                self.expect(f"the order of the records of the key {key!r}", found, expected[: len(found)])
        self.expect("the number of different ids", len(set(ids.values())), len(ids))


@pytest.mark.quick("model-kafka-store", "model-kill-kill-pause-stop-kafka-store", "sqlite-no fault")
@pytest.mark.parametrize("variant", _VARIANTS, ids=named)
@drawn(size(3, 40))
def test_target_gets_the_records_of_committed_runs_in_order(variant, draws):
    Outbox.check(draws, variant)


@pytest.mark.quick
@pytest.mark.parametrize("variant", size(_VARIANTS[2:3], _VARIANTS[:3]), ids=named)
@drawn(size(3, 20))
def test_the_same_with_aiokafka_and_a_broker(variant, draws):
    Outbox.check(draws, variant, ServedKafka)
