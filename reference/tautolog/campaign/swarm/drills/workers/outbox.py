"""The drill of the outbox. Each run of a handler sends records with its own number, so those of a run that has not committed are seen.

* The target has the records of one run of each message, which has not failed. A copy has the id of the first one.
* The first copies of a key are in the order of their commits, in one partition.
* A record that Kafka refuses holds back only its key, and is sent when the topic takes it.
* Without faults, each record is sent once, and soon.
"""

from __future__ import annotations

import asyncio
import tempfile
from importlib import import_module
from importlib.util import find_spec
from typing import Final

from tautolog.campaign.swarm.drills.expecting import expect, fail
from tautolog.campaign.swarm.drills.workers.hosts import GROUP, PARTITIONS, SOURCE, WorkerDrill
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.programs.program import Program
from tautolog.worker import Message, Worker

_TARGET: Final = "invoices"
_KEYS: Final = (b"a", b"b", b"c", b"d")
_MOST_BYTES: Final = 2000
_PARTS: Final = 2
"""The records of one run."""


class OutboxDrill(WorkerDrill):
    """One drill. With SQLite it has one worker, which is never killed, because the locks of its file would stay in this process."""

    def __init__(self, stream: Stream) -> None:
        has_redis, self.has_faults = stream.pick([(False, False), (True, True), (False, True), (True, False)])
        super().__init__(stream)
        self._has_redis = has_redis and all(map(find_spec, ("redis", "fakeredis", "lupa")))
        self._runs: list[int | None] = []
        """The message of each run that has returned."""
        self._failing: set[int] = set()
        self._large: set[int] = set()

    def run(self) -> None:
        """See `WorkerDrill.run`."""
        with tempfile.TemporaryDirectory() as folder:
            self.settings |= {"guarantee": "inbox", "store": f"sqlite:///{folder}/store.db"}
            if self._has_redis:
                redis = import_module("tautolog.sim.programs.redis")  # before the clocks are pinned
                self.settings["store"] = f"redis://redis:{redis.PORT}/0"
                self.world.add(Program(self.world.machine("redis"), "redis", redis.RedisServer(keeps_data=True).serve))
            super().run()

    def worker(self) -> Worker:
        """See `WorkerDrill.worker`."""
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
        """See `WorkerDrill.script`."""
        stream = self.stream
        self.create(_TARGET, {"max.message.bytes": str(_MOST_BYTES)})
        if self._has_redis:
            self.world.processes["redis"].start()
        for _ in range(1 + self._has_redis * self.has_faults * stream.below(2)):
            self.start()
        self._large = {stream.below(12)} if stream.below(3) else set()
        for _ in range(3):
            for _ in range(stream.between(4, 7)):
                self._failing.update([len(self.sent)] * (stream.below(6) == 0))
                key = stream.below(len(_KEYS))
                self.send(key % PARTITIONS, _KEYS[key], [])
            if self.has_faults and stream.below(3):
                self.strike([_TARGET], gently=not self._has_redis)
            self.pass_time(stream.below(200))
        held = [
            one for one in self.sent for large in self._large if one >= large and self._key(one) == self._key(large)
        ]
        self.wait(lambda: self._missing([one for one in self.sent if one not in held]), 1500, Guarantee.OUTBOX)
        while not self.cluster.is_ready():
            self.pass_time(100)
        self.cluster.ask(requests.alter_configs(_TARGET, {"max.message.bytes": None}), 1)
        self.wait(lambda: self._missing(list(self.sent)), 6000, Guarantee.OUTBOX)
        self.pass_time(700)

    def _key(self, number: int) -> bytes | None:
        return self.sent[number][1].key

    def _missing(self, numbers: list[int]) -> list[str]:
        parts = ((record.value or b"").split() for record in self.records(_TARGET))
        whole = {self._runs[int(run)] for run, part in parts if int(part) == _PARTS - 1}
        return [f"the records of message {number} are not sent" for number in numbers if number not in whole]

    def look(self) -> None:
        """See `WorkerDrill.look`."""
        ids: dict[tuple[int, int], bytes | None] = {}
        runs: dict[int, int] = {}
        for partition in range(PARTITIONS):
            first_copies: dict[bytes | None, list[tuple[int, int]]] = {}
            for record in self.records(_TARGET, partition):
                (run, part), headers = map(int, (record.value or b"").split()), dict(record.headers)
                if (number := self._runs[run]) is None or runs.setdefault(number, run) != run:
                    fail(f"a record of run {run} is sent, which has not committed", Guarantee.OUTBOX)
                expect(
                    "the key and the header of a record",
                    (record.key, headers["é"]),
                    (self._key(number), b"\xff"),
                    Guarantee.OUTBOX,
                )
                if (run, part) not in ids:
                    first_copies.setdefault(record.key, []).append((number, part))
                elif not self.has_faults:
                    fail(f"a record of message {number} is sent twice, without a fault", Guarantee.OUTBOX)
                expect(
                    "the id of a copy",
                    headers["tautolog.id"],
                    ids.setdefault((run, part), headers["tautolog.id"]),
                    Guarantee.OUTBOX,
                )
            for key, found in first_copies.items():
                expected = [(one, part) for one in self.sent if self._key(one) == key for part in range(_PARTS)]
                expect(f"the order of the records of the key {key!r}", found, expected[: len(found)], Guarantee.OUTBOX)
        expect("the number of different ids", len(set(ids.values())), len(ids), Guarantee.OUTBOX)
