"""How fast a program works and commits, from the times of its messages. It reads no clock."""

from __future__ import annotations

from collections import deque
from statistics import median_high
from typing import Final

LONGEST_WORK_S: Final = 0.25
"""The latest time of a fault `after_fetch`. A longer time to the next commit is that of a timer, and not of the work."""
USUAL_COMMIT_S: Final = 5.0
"""The interval of the automatic commit in most clients."""
MARGIN_S: Final = 0.5
LONGEST_HOLD_S: Final = 20.0
"""Most clients give up a request after 30 s."""


class Pace:
    """The pace of all runs of a program."""

    def __init__(self) -> None:
        self.work_s = 0.02
        """The time from the last fetch of records to their commit."""
        self._fetched_at: dict[str, float] = {}
        self._committed_at: dict[str, float] = {}
        self._intervals: deque[float] = deque(maxlen=15)
        self._delays: deque[float] = deque(maxlen=15)
        """The times from a fetch to the next commit."""

    def forget_runs(self) -> None:
        """Keep only the measurements, because new runs may get the names of earlier ones."""
        self._fetched_at.clear()
        self._committed_at.clear()

    def fetched(self, run: str, now: float) -> None:
        """Note that a run has got records."""
        self._fetched_at.setdefault(run, now)

    def committed(self, run: str, now: float) -> bool:
        """Note that a run sends a commit. Return whether the run has got records since its last commit."""
        if run in self._committed_at:
            self._intervals.append(now - self._committed_at[run])
        self._committed_at[run] = now
        if run not in self._fetched_at:
            return False
        self._delays.append(now - self._fetched_at.pop(run))
        self.work_s = min(self._delays[-1], LONGEST_WORK_S)
        return True

    def interval_s(self, *, may_commit: bool) -> float:
        """The usual time between two commits.

        The median ignores the times in which the program had no records, and the commit with which it gives up a partition. If
        nearly each commit follows its fetch at once, the program has no timer, and a longer interval is only that of the load.
        """
        interval_s = median_high(self._intervals) if self._intervals else USUAL_COMMIT_S * may_commit
        prompt = [delay_s for delay_s in self._delays if delay_s < LONGEST_WORK_S]
        return min(interval_s, median_high(prompt)) if len(prompt) >= max(3, 0.75 * len(self._delays)) else interval_s

    def hold_s(self, *, may_commit: bool) -> float:
        """After so long without a commit, it is clear that the program waits for a request that is held."""
        return min(1.1 * self.interval_s(may_commit=may_commit) + MARGIN_S, LONGEST_HOLD_S)
