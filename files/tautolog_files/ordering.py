"""Puts the lines of a log in the order of their times, for files that were joined or were written late.

Two clients have each written a file, and `cat` has joined them. The second client was the earlier one:

>>> by_time(["a", "a", "b", "b"], [2000, 2010, 1000, 1010])
[2, 3, 0, 1]

Programs that share a file read the clock before they write, so a time can be a little less than the one before it. That
is jitter, and the lines stay as they are:

>>> by_time(["a", "b", "a", "b"], [1002, 1001, 2000, 2001]) is None
True

"A little" is measured by the usual step from one line of a writer to its next, because a log may use any unit of time.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from itertools import accumulate
from operator import sub
from statistics import median_high

JITTERS_IN_A_STEP = 100
"""A time that goes back by no more than this part of the usual step is jitter."""


class ClockWentBackError(ValueError):
    """The times contradict the order of one writer's own lines, so no order agrees with both."""

    def __init__(self, position: int, earlier: int) -> None:
        super().__init__(f"the time at position {position} is before the time at position {earlier}")
        self.position = position
        self.earlier = earlier


def by_time(writers: Sequence[Hashable], times: Sequence[float], ranks: Sequence[int] = ()) -> list[int] | None:
    """Return the positions of the lines in the order of their times, or None if the lines agree with the times.

    Args:
        writers: who has written each line. The lines of one writer keep their order.
        times: the time of each line.
        ranks: among the lines with the same time, those with the lower rank come first.

    Raises:
        ClockWentBackError: the time of a writer goes back by more than the usual step.

    """
    longest_return = max(map(sub, accumulate(times, max), times), default=0)
    if not longest_return:
        return None
    step = _usual_step(writers, times)
    if longest_return * JITTERS_IN_A_STEP <= step:
        return None
    keys: list[tuple[float, int]] = []
    latest: dict[Hashable, int] = {}
    for position, writer in enumerate(writers):
        key = times[position], ranks[position] if ranks else 0
        earlier = latest.get(writer)
        if earlier is None or key >= keys[earlier]:
            latest[writer] = position
        elif times[earlier] - times[position] > step:
            raise ClockWentBackError(position, earlier)
        else:
            key = keys[earlier]
        keys.append(key)
    return sorted(range(len(keys)), key=keys.__getitem__)


def _usual_step(writers: Sequence[Hashable], times: Sequence[float]) -> float:
    steps = []
    last: dict[Hashable, float] = {}
    for writer, time in zip(writers, times, strict=True):
        if time > last.get(writer, time):
            steps.append(time - last[writer])
        last[writer] = time
    return median_high(steps) if steps else 0
