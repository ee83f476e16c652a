"""Messages that end the process of their worker.

* Such a message becomes a dead letter after a few crashes, but not before the third one, and not before its retries are used.
* No other message is blamed, however long it runs beside that one. All others are finished.
* A message that has survived its run is no suspect any more.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Final

import pytest

from support.draws import drawn
from support.sizes import size
from support.worker_world.kafka import PARTITIONS
from support.worker_world.scenario import DEAD, SOURCE, Scenario, named
from tautolog.worker import Message, Worker

pytestmark = pytest.mark.slow

_FOR_EVER: Final = 100
_SLOW_SECONDS: Final = 12
"""Longer than a suspect may hold up the others."""


class Crashes(Scenario):
    """A variant is the number of crashes of each such message, and whether a slow message runs beside them."""

    has_faults = True

    def __init__(self, draws, variant, kafka):
        crashes, self._has_slow = variant
        super().__init__(draws, variant, kafka)
        self.store, self._retries = "model", draws.choose("retries", [0, 1, 4])
        self.settings["guarantee"] = draws.pick(["at-least-once", "inbox", "transactional"])
        self._deadly = {3 * at + draws.between(1, 3): count for at, count in enumerate(crashes)}
        """The number of processes that each of these messages ends."""
        if len(crashes) > 1 and _FOR_EVER not in crashes:
            self._retries = 4  # each may be the one that runs alone at the third crash
        self.draws.detail(f"the crashes that each message causes: {self._deadly}")
        self._crashes = Counter[int]()
        self._done: set[int] = set()

    def worker(self) -> Worker:
        worker = super().worker()

        @worker.on(SOURCE, retries=self._retries)
        async def handle(message: Message) -> None:
            number = int(message.value or b"")
            await asyncio.sleep(
                _SLOW_SECONDS if self._has_slow and not number else self.draws.noise.pick([0, 0.02, 0.3])
            )
            if self._crashes[number] < self._deadly.get(number, 0):
                self._crashes[number] += 1
                self.hosts[0].kill()
                await asyncio.Event().wait()
            self._done.add(number)

        return worker

    def script(self) -> None:
        for _ in range(9):
            self.send(self.draws.below(PARTITIONS), self.draws.pick([None, None, b"a", b"b"]), [])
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
        least = max(3, self._retries + 1)
        for number in self._dead():
            if not self._crashes[number] or self._crashes.total() < least:
                self.broken(f"message {number} is a dead letter after these crashes: {dict(self._crashes)}")
        for number, count in self._crashes.items():
            if count > least + self._has_slow:
                self.broken(f"message {number} has ended {count} processes, with {self._retries} retries")


@pytest.mark.quick("[100]-True")
@pytest.mark.parametrize(
    "variant",
    [([_FOR_EVER], False), ([2], False), ([_FOR_EVER, _FOR_EVER], False), ([_FOR_EVER], True), ([2, 2], False)],
    ids=named,
)
@drawn(size(3, 60))
def test_only_the_message_that_ends_its_worker_becomes_a_dead_letter(variant, draws):
    Crashes.check(draws, variant)


@drawn(size(4, 40))
def test_message_that_ends_the_process_is_found_behind_a_long_run_of_its_key(draws):
    class BehindLongRun(Crashes):
        def script(self):
            self._retries, self._deadly = 1, {1: _FOR_EVER}
            super().script()

        def send(self, partition, key, headers):
            return super().send(0, b"one key", headers)

    BehindLongRun.check(draws, ([_FOR_EVER], True))


@pytest.mark.quick
@drawn(size(2, 40))
def test_suspect_that_is_given_up_at_a_stop_has_not_caused_a_crash(draws):
    class StoppedAfterCrash(Crashes):
        """The message never ends a process. It runs during one crash, and then outlasts each of several deployments."""

        def worker(self):
            worker = Scenario.worker(self)

            @worker.on(SOURCE, retries=0)
            async def handle(_message):
                self._runs += 1
                if self._is_stuck:
                    await asyncio.Event().wait()

            return worker

        def script(self):
            self._runs = 0
            self._is_stuck = True
            self.send(0, None, [])
            self.start()
            (host,) = self.hosts
            self._wait_for_run(1)
            host.kill()
            for run in range(2, 7):
                self.start(host)
                self._wait_for_run(run)
                self.stop(host)
            self._is_stuck = False
            self.start(host)
            self.wait(self.uncommitted, 0)
            self.expect("the list of the dead letters", self._dead(), [])

        def _wait_for_run(self, run):
            self.wait(lambda: [] if self._runs >= run else [f"run {run} of the message has not begun"], 0)

    StoppedAfterCrash.check(draws, ([], False))
