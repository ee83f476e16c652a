"""The drill of the messages that end the process of their worker.

* Such a message becomes a dead letter after a few crashes, but not before the third one, and not before its retries are used.
* No other message is blamed, however long it runs beside that one. All others are finished.
* A message that has survived its run is no suspect any more.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Final

from support.drills.workers.hosts import DEAD, SOURCE, WorkerDrill
from support.drills.workers.kafka import PARTITIONS, Kafka
from tautolog.sim.choices import Stream
from tautolog.worker import Message, Worker

_FOR_EVER: Final = 100
_SLOW_SECONDS: Final = 12
"""Longer than a suspect may hold up the others."""


class CrashDrill(WorkerDrill):
    """One drill, with one host."""

    guarantee = "a message that ends its worker becomes a dead letter, and no other message does"
    has_faults = True

    def __init__(self, stream: Stream, kafka: Callable[[int], Kafka]) -> None:
        crashes, self._has_slow = stream.pick(
            [([_FOR_EVER], False), ([2], False), ([_FOR_EVER, _FOR_EVER], False), ([_FOR_EVER], True), ([2, 2], False)]
        )
        super().__init__(stream, kafka)
        self.store, self._retries = "model", stream.pick([0, 1, 4])
        self.settings["guarantee"] = stream.pick(["at-least-once", "inbox", "transactional"])
        self._deadly = {3 * at + stream.between(1, 3): count for at, count in enumerate(crashes)}
        """The number of processes that each of these messages ends."""
        if len(crashes) > 1 and _FOR_EVER not in crashes:
            self._retries = 4  # each may be the one that runs alone at the third crash
        self._crashes = Counter[int]()
        self._done: set[int] = set()

    def worker(self) -> Worker:
        """See `WorkerDrill.worker`."""
        worker = super().worker()

        @worker.on(SOURCE, retries=self._retries)
        async def handle(message: Message) -> None:
            number = int(message.value or b"")
            await asyncio.sleep(_SLOW_SECONDS if self._has_slow and not number else self.stream.pick([0, 0.02, 0.3]))
            if self._crashes[number] < self._deadly.get(number, 0):
                self._crashes[number] += 1
                self.hosts[0].kill()
                await asyncio.Event().wait()
            self._done.add(number)

        return worker

    def script(self) -> None:
        """See `WorkerDrill.script`."""
        for _ in range(9):
            self.send(self.stream.below(PARTITIONS), self.stream.pick([None, None, b"a", b"b"]), [])
        self.start()
        self.wait(self._restart_until_finished, 0)
        self.expect("the list of the dead letters", self._dead(), [n for n, count in self._deadly.items() if count > 2])
        self.expect("the list of the lost messages", sorted(self.sent.keys() - self._done - self._deadly.keys()), [])

    def _restart_until_finished(self) -> list[str]:
        self.hosts[0].start()
        return self.uncommitted()

    def _dead(self) -> list[int]:
        return sorted({int(letter.value or b"") for letter in self.kafka.records(DEAD)})

    def look(self) -> None:
        """See `WorkerDrill.look`."""
        least = max(3, self._retries + 1)
        for number in self._dead():
            if not self._crashes[number] or self._crashes.total() < least:
                self.broken(f"message {number} is a dead letter after these crashes: {dict(self._crashes)}")
        for number, count in self._crashes.items():
            if count > least + self._has_slow:
                self.broken(f"message {number} has ended {count} processes, with {self._retries} retries")
