"""Measures the steps of brokers and adds them up for each phase."""

from __future__ import annotations

import cProfile
import pstats
import time
from collections.abc import Callable
from typing import Any

import attrs


@attrs.define
class Cost:
    """The cost of all steps of a phase, and of the longest one."""

    total: float = 0
    longest: float = 0
    longest_step: str = ""


class Meter:
    def __init__(self) -> None:
        self.costs: dict[str, Cost] = {}
        self.phase = ""

    def begin(self, phase: str) -> None:
        self.phase = phase
        self.costs[phase] = Cost()

    def step(self, name: str, act: Callable[[], Any], *, serving: bool = True) -> None:
        """Run one step. If the broker is not `serving` yet, nobody waits for the step, and only the total has it."""
        if self.phase:
            cost = self._measure(name, act)
            self.costs[self.phase].total += cost
            self._note(name, cost if serving else 0)
        else:
            act()

    def _note(self, name: str, cost: float) -> None:
        phase = self.costs[self.phase]
        if cost > phase.longest:
            phase.longest, phase.longest_step = cost, name

    def _measure(self, _name: str, act: Callable[[], Any]) -> float:
        act()
        return 0


class Stopwatch(Meter):
    """Milliseconds of processor time."""

    _collecting_since = 0.0

    def _measure(self, _name: str, act: Callable[[], Any]) -> float:
        began = time.thread_time()
        act()
        return (time.thread_time() - began) * 1000

    def collecting(self, event: str, details: dict[str, int]) -> None:
        """For `gc.callbacks`. A collection counts even between two steps, because a server has nothing between its steps."""
        if event == "start":
            self._collecting_since = time.thread_time()
        elif self.phase:
            pause_ms = (time.thread_time() - self._collecting_since) * 1000
            self._note(f"collector, generation {details['generation']}", pause_ms)


class Profiler(Meter):
    """Finds the functions that take the time of one phase, in the steps that have `step` in their name."""

    def __init__(self, phase: str, step: str) -> None:
        super().__init__()
        self._wanted = phase, step
        self._profile = cProfile.Profile()

    def _measure(self, name: str, act: Callable[[], Any]) -> float:
        if self.phase == self._wanted[0] and self._wanted[1] in name:
            self._profile.runcall(act)
        else:
            act()
        return 0

    def print_stats(self) -> None:
        pstats.Stats(self._profile).sort_stats("cumulative").print_stats(40)
