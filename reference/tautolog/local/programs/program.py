"""A command of the user: its instances start again when they end, and a fault can wait for a moment in their traffic."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import IO, Any, Final, NamedTuple

from tautolog.client.traffic import FETCHES, Exchange, Place
from tautolog.local.programs.names import MOMENTS
from tautolog.local.programs.process_tree import POLL_S
from tautolog.local.programs.run import Run

RESTART_S: Final = (0.2, 2.0)
"""The shortest and the longest wait after a run has ended by itself."""
LONGEST_WORK_S: Final = 0.25
"""The latest time of a fault `after_fetch`. A longer time to the next commit is that of a timer, and not of the work."""
SLOW_PRODUCE_S: Final = 0.1
"""How long a produce is held before the fault. A program that does not wait for the answer commits in this time."""
TAKEOVER_S: Final = 8.0
"""How long a run is absent at most. Another instance hears of the rebalance with its next heartbeat, after 3 to 5 s."""
ABSENT_S: Final = 0.5
"""How long a run is absent after the takeover, or if nobody can take over."""


class Armed(NamedTuple):
    """A fault that waits for its moment. `share`, from 0 to 1, says how far into the work a fault `after_fetch` comes."""

    fault: str
    moment: str
    topic: str
    share: float


class Program:
    """Runs `instances` copies. `start` starts the instance with a number, with its output in a file, or raises `OSError`."""

    def __init__(self, start: Callable[[int, IO[bytes]], Run], instances: int, log: Path) -> None:
        self.runs: dict[int, Run] = {}
        """The last run of each instance."""
        self._start = start
        self._numbers = range(1, instances + 1)
        self._log = log.open("ab", buffering=0)
        self._tasks: set[asyncio.Task[None]] = set()
        self._armed: Armed | None = None
        self._striking = self._struck = 0
        self._failures = dict.fromkeys(self._numbers, 0)
        """How often each instance has ended by itself since it committed, or since a fault."""
        self._unused = instances
        """The lowest number of instances that had no connection at one time."""
        self._seen: set[str] = set()
        self._readers: dict[Place, Run] = {}
        self._starts: dict[Place, int] = {}
        """Where the present reader of each partition has begun."""
        self._fetched_at: dict[Run, float] = {}
        self._work_s = 0.02

    def begin(self) -> None:
        """Start the instances. Raises `OSError`."""
        for number in self._numbers:
            self._start_run(number)
            self._spawn(self._keep_running(number))

    async def close(self) -> None:
        """Kill all processes for good."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for run in self.runs.values():
            await run.end("is killed at the end of the test")
        self._log.close()

    def state(self) -> dict[str, Any]:
        """Describe the program for the process of the test."""
        return {
            "striking": bool(self._striking),
            "struck": self._struck,
            "failures": min(self._failures.values()),
            "unused": self._unused,
            "seen": sorted(self._seen),
            "reads": [(*place, offset) for place, offset in self._starts.items()],
        }

    def forget_failures(self) -> None:
        """Count the ends from 0 again, because the earlier ones have an explanation."""
        self._failures = dict.fromkeys(self._numbers, 0)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _say(self, text: str) -> None:
        self._log.write(f"--- {text}\n".encode())

    def _start_run(self, number: int) -> None:
        self.runs[number] = self._start(number, self._log)

    async def _keep_running(self, number: int) -> None:
        while True:
            run = self.runs[number]
            if not run.has_ended:
                self._say(f"{run.name} has ended ({await run.until_ended()})")
            if run.fault not in {"kill", "stop"}:
                self._failures[number] += 1
                await asyncio.sleep(min(RESTART_S[0] * self._failures[number], RESTART_S[1]))
            try:
                self._start_run(number)
            except OSError as error:
                self._say(f"it cannot start again: {error}")
                run.fault = None

    # faults

    async def strike_all(self, fault: str) -> None:
        """Cause a fault in each instance now, or end it with `resume`. After `kill` and `stop`, wait for the next start."""
        runs = list(self.runs.values())
        for run in runs:
            if fault == "resume":
                run.resume()
            else:
                self._strike(run, fault, "")
        for run in runs:
            await self._take_effect(run)

    def arm(self, armed: Armed | None) -> None:
        """Let a fault wait for its moment. A stable group has no rebalance, so for that moment a first fault causes one."""
        self._armed = None
        if armed is not None and armed.moment == "in_rebalance":
            self._striking += 1
            self._spawn(self._cause_rebalance(armed))
        else:
            self._armed = armed

    async def _cause_rebalance(self, armed: Armed) -> None:
        run = self.runs[1 + int(armed.share * len(self.runs))]
        self._strike(run, armed.fault, "")
        await self._outlast(run)
        self._striking -= 1
        self._armed = armed

    async def meet(self, run: Run, exchange: Exchange, moment: str | None) -> None:
        """Look at a message of a run, which the proxy holds until this returns."""
        if run.has_ended:
            return
        self._unused = min(self._unused, sum(not one.connections for one in self.runs.values()))
        if exchange.key in FETCHES and exchange.answer is None:
            for place in exchange.places:
                if self._readers.get(place) is not run:
                    self._readers[place], self._starts[place] = run, exchange.offsets.get(place, 0)
        if moment is None:
            return
        self._measure(run, moment)
        armed = self._armed
        if armed is None or armed.moment != moment or run.fault is not None:
            return
        if moment == "after_fetch" and all(topic != armed.topic for topic, _ in exchange.places):
            return
        self._armed = None
        self._striking += 1
        if moment == "after_fetch":
            self._spawn(self._spring(run, armed, armed.share * self._work_s, None))
        else:
            begun = asyncio.Event()
            self._spawn(self._spring(run, armed, SLOW_PRODUCE_S * (moment == "before_produce"), begun))
            await begun.wait()

    def _measure(self, run: Run, moment: str) -> None:
        self._seen.add(moment)
        if moment == "after_fetch":
            self._fetched_at.setdefault(run, time.monotonic())
        elif moment == "before_commit" and run in self._fetched_at:
            self._work_s = min(time.monotonic() - self._fetched_at.pop(run), LONGEST_WORK_S)
            self.forget_failures()

    async def _spring(self, run: Run, armed: Armed, delay_s: float, begun: asyncio.Event | None) -> None:
        try:
            await asyncio.sleep(delay_s)
            self._strike(run, armed.fault, MOMENTS[armed.moment])
        finally:
            if begun is not None:
                begun.set()
        await self._outlast(run)
        self._striking -= 1
        self._struck += 1

    def _strike(self, run: Run, fault: str, when: str) -> None:
        run.strike(fault, when)
        self._say(f"{fault}: {run.name} {when}".strip())

    async def _take_effect(self, run: Run) -> None:
        while run.fault in {"kill", "stop"} and run in self.runs.values():  # noqa: ASYNC110  # the end of a process is polled anyway
            await asyncio.sleep(POLL_S)
        if run.is_absent:
            await run.sessions.leave_groups()

    async def _outlast(self, run: Run) -> None:
        """Wait until a fault is over. An absent run returns when another instance works on its partitions."""
        places = [place for place, reader in self._readers.items() if reader is run]
        await self._take_effect(run)
        if not run.reachable.is_set():
            deadline = time.monotonic() + TAKEOVER_S * bool(
                places and len(self.runs) > 1 and "in_rebalance" in self._seen
            )
            while time.monotonic() < deadline and all(self._readers[place] is run for place in places):  # noqa: ASYNC110  # same
                await asyncio.sleep(POLL_S)
            await asyncio.sleep(ABSENT_S)
            run.resume()
        self.forget_failures()
