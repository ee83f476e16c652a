"""Measures one bug in a copy of the source. It counts as found only if the same run holds without it."""

from __future__ import annotations

import json
import math
import shutil
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from benchmarks.bugs.edits import PACKAGE, DoesNotApply, write
from benchmarks.bugs.search import CRASH, HOLDS, TIME_OVER, VIOLATED, Order, Stop, search
from benchmarks.bugs.sets import Bug

FOUND, MISSED, SKIPPED = "found", "not found", "does not apply"
BASELINE_SECONDS = 600
"""The limit for one run without a bug."""
MOST_STOPS = 10
"""A search gives up after this many runs that neither hold nor count, because each of them costs a new process."""


class Measurement(NamedTuple):
    """The result for one bug. `seconds` is infinite unless it was found, and `notes` describe other runs that did not hold."""

    status: str
    seconds: float
    text: str
    notes: Sequence[str] = ()
    faults: Sequence[int] = ()
    """See `Stop.faults`."""


class Source:
    """A copy of the package without any bug. So the user can edit the source during a measurement."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._baseline: dict[str, Stop] = {}
        shutil.copytree(PACKAGE, folder / "tautolog")

    def measure(self, bug: Bug, order: Order) -> Measurement:
        """Search for one bug. A crash of the simulator and an unknown verdict are noted, and the search continues."""
        if not bug.edits:
            return self._find(self._folder, order._replace(without=[bug.name]))
        with TemporaryDirectory(prefix="tautolog-bug-") as folder:
            try:
                write(bug, shutil.copytree(self._folder / "tautolog", Path(folder, "tautolog")))
            except DoesNotApply as problem:
                return Measurement(SKIPPED, math.inf, str(problem))
            return self._find(Path(folder), order)

    def _without_bug(self, order: Order, number: int) -> Stop:
        order = Order(order.runs, number, BASELINE_SECONDS, most=1)
        if (key := json.dumps(order)) not in self._baseline:
            self._baseline[key] = search(self._folder, order)
        return self._baseline[key]

    def _find(self, source: Path, order: Order) -> Measurement:
        number, spent, status = order.first, 0.0, MISSED
        notes: dict[str, str] = {}  # the first run of each kind is enough
        for _ in range(MOST_STOPS):
            stop = search(source, order._replace(first=number, seconds=order.seconds - spent))
            spent += stop.seconds
            if stop.number is None:
                return Measurement(CRASH, math.inf, stop.reason, list(notes.values()))
            if stop.ending in {TIME_OVER, HOLDS}:
                number = stop.number + (stop.ending == HOLDS)
                break
            baseline, run = self._without_bug(order, stop.number), order.describe(stop.number)
            if baseline.ending != HOLDS:
                notes[run] = f"{run} does not hold without the bug either: {baseline.reason}"
            elif stop.ending == VIOLATED:
                return Measurement(FOUND, spent, f"{run}: {stop.reason}", list(notes.values()), stop.faults)
            else:
                status = stop.ending
                notes.setdefault(stop.ending, f"{run}, after {spent:.1f} s, {stop.ending}: {stop.reason}")
            number = stop.number + 1
        return Measurement(status, math.inf, f"no violation in {number - order.first} runs", list(notes.values()))
