"""Runs seeds in a process of its own until one does not hold, within a limit of processor time.

This module imports Tautolog only when it searches, because the copy of the source that has the bug may not even load.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import traceback
from collections.abc import Sequence
from itertools import count, islice
from pathlib import Path
from typing import NamedTuple, NoReturn

from benchmarks.bugs.sets import ROOT, Runs

HOLDS, VIOLATED, UNKNOWN = "holds", "violated", "unknown"
CRASH, TIME_OVER = "crash of the simulator", "time over"
"""How a run ends without a verdict."""

TICK_SECONDS = 0.25


class Order(NamedTuple):
    """The kinds of `runs` take turns, so each seed has one number for each of them. `most` limits the runs from `first` on."""

    runs: Sequence[Runs]
    first: int
    seconds: float
    without: Sequence[str] = ()
    most: int | None = None
    shrink: bool = False

    def describe(self, number: int) -> str:
        """The run with a number."""
        seed, kind = divmod(number, len(self.runs))
        return f"seed {seed}" + (f" of {self.runs[kind].profile}" if len(self.runs) > 1 else "")


class Stop(NamedTuple):
    """Why a search has stopped. `number` is that of the last run, or None if the source does not load."""

    ending: str
    number: int | None
    seconds: float
    reason: str
    faults: Sequence[int] = ()
    """How many faults the failure had before and after it was made smaller."""


def search(source: Path, order: Order) -> Stop:
    """Search in a new process, with the package in the folder `source`."""
    paths = os.pathsep.join(filter(None, [str(source), os.environ.get("PYTHONPATH")]))
    done = subprocess.run(  # the command is a constant
        [sys.executable, "-m", __name__, json.dumps(order)],
        cwd=ROOT, env=os.environ | {"PYTHONPATH": paths, "PYTHONHASHSEED": "0"},
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    if done.returncode:
        return Stop(CRASH, None, 0, f"the process ends with code {done.returncode}: {done.stderr[-200:]}")
    return Stop(*json.loads(done.stdout.splitlines()[-1]))


def _processor_seconds() -> float:
    """The runs of workers have processes of their own. Their time counts when they have ended."""
    return sum(os.times()[:4])


class _Search:
    """Ends the process with one line of JSON about the last run."""

    def __init__(self, order: Order) -> None:
        self._order = order
        self._number: int | None = None
        self._began = _processor_seconds()

    def run(self) -> NoReturn:
        order = self._order
        try:
            from benchmarks.bugs.runs import run  # see the docstring of the module
            from tautolog.campaign.executor import smaller

            self._began = _processor_seconds()
            signal.signal(signal.SIGPROF, self._tick)
            signal.setitimer(signal.ITIMER_PROF, TICK_SECONDS, TICK_SECONDS)
            for self._number in islice(count(order.first), order.most):  # the timer reports it
                self._tick()
                seed, kind = divmod(self._number, len(order.runs))
                outcome, reason, result = run(order.runs[kind], seed, order.without)
                if outcome:
                    stop = self._stop(str(outcome), reason)
                    if order.shrink and result is not None and stop.ending == VIOLATED:
                        stop = stop._replace(faults=[len(one.plan.faults) for one in (result, smaller(result))])
                    _exit(stop)
        except Exception as error:  # noqa: BLE001  # it is the result of this search
            while error.__cause__ is not None:
                error = error.__cause__
            place = _place(traceback.extract_tb(error.__traceback__))
            _exit(self._stop(CRASH, f"{type(error).__name__}: {error} {place}"))
        _exit(self._stop(HOLDS))

    def _tick(self, *_: object) -> None:
        if _processor_seconds() - self._began > self._order.seconds:
            _exit(self._stop(TIME_OVER))

    def _stop(self, ending: str, reason: str = "") -> Stop:
        signal.setitimer(signal.ITIMER_PROF, 0)
        return Stop(ending, self._number, _processor_seconds() - self._began, reason)


def _exit(stop: Stop) -> NoReturn:
    print(json.dumps(stop), flush=True)
    os._exit(0)  # an exception would end in the broker or in a task of asyncio, which contain it


def _place(stack: traceback.StackSummary) -> str:
    """The innermost function of Tautolog in a stack."""
    for frame in reversed(stack):
        _, inside, path = Path(frame.filename).as_posix().rpartition("/tautolog/")
        if inside:
            return f"in {frame.name} ({path}:{frame.lineno})"
    return ""


if __name__ == "__main__":
    kinds, *rest = json.loads(sys.argv[1])
    _Search(Order([Runs(*one) for one in kinds], *rest)).run()
