"""Ages that leave out the jumps of the date that nobody has confirmed.

A node cannot tell a clock that is a year ahead from a downtime of a year. So the length of such a jump does not count
in the age of any timestamp before its end. Here the date has jumped from day 100 to day 465, two days ago:

>>> day = 86_400_000
>>> expiry = Expiry(467 * day, (Jump(end_ms=465 * day, length_ms=365 * day),))
>>> [expiry.age_ms(timestamp * day) // day for timestamp in (99, 101, 466)]
[3, 1, 1]

The first record is from before the jump. The second one is from a producer whose clock is right if the jump is wrong.
The third one has the new date. So all three expire after their retention, whichever date is right.

`clock.py` notices the jumps, and decides which of them are confirmed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple, TypeAlias

BEFORE_ALL_MS: Final = -(2**63)
"""A time of day at which nothing has expired."""
LONG_JUMP_MS: Final = 3 * 86_400_000
"""Only a longer jump needs a confirmation, so that a machine can be off for a weekend."""
MAX_JUMPS: Final = 32


class Jump(NamedTuple):
    """The time of day has skipped `length_ms`, and has continued at `end_ms`."""

    end_ms: int
    length_ms: int

    @property
    def start_ms(self) -> int:
        return self.end_ms - self.length_ms

    def overlaps(self, other: Jump) -> bool:
        return self.start_ms < other.end_ms and other.start_ms < self.end_ms


Jumps: TypeAlias = tuple[Jump, ...]
"""The oldest comes first."""


def bounded(jumps: Iterable[Jump]) -> Jumps:
    """Sort the jumps, and join the oldest ones if there are too many. That makes no timestamp older."""
    ordered = sorted(jumps)
    if len(ordered) <= MAX_JUMPS:
        return tuple(ordered)
    oldest = ordered[: len(ordered) - MAX_JUMPS + 1]
    return Jump(oldest[-1].end_ms, sum(jump.length_ms for jump in oldest)), *ordered[len(oldest) :]


def after_step_back(jumps: Jumps, back_ms: int) -> Jumps:
    """Return what remains of the jumps after the clock was set back, which undoes the newest one first."""
    remaining = list(jumps)
    while remaining and back_ms > 0:
        jump = remaining.pop()
        if jump.length_ms - back_ms > LONG_JUMP_MS:
            remaining.append(Jump(jump.end_ms - back_ms, jump.length_ms - back_ms))
        back_ms -= jump.length_ms
    return tuple(remaining)


class Expiry(NamedTuple):
    """Measures ages at the time of day `now_ms`.

    If something would have expired without the jumps, `held_back` gets the time for which it will still be kept.
    """

    now_ms: int
    jumps: Jumps = ()
    held_back: Callable[[int], None] | None = None

    def at_most(self, now_ms: int) -> Expiry:
        """Measure at an earlier time, if `now_ms` is one."""
        return self._replace(now_ms=min(self.now_ms, now_ms))

    def age_ms(self, timestamp_ms: int) -> int:
        return self.now_ms - timestamp_ms - sum(jump.length_ms for jump in self.jumps if timestamp_ms < jump.end_ms)

    def exceeds(self, timestamp_ms: int, limit_ms: int) -> bool:
        """Whether the age of a timestamp is above the limit."""
        return self.reaches(timestamp_ms, limit_ms + 1)

    def reaches(self, timestamp_ms: int, limit_ms: int) -> bool:
        """Whether the age of a timestamp is at least the limit."""
        if self.now_ms - timestamp_ms < limit_ms:
            return False
        if not self.jumps:
            return True
        remaining_ms = limit_ms - self.age_ms(timestamp_ms)
        if remaining_ms > 0 and self.held_back is not None:
            self.held_back(remaining_ms)
        return remaining_ms <= 0


NO_EXPIRY: Final = Expiry(BEFORE_ALL_MS)
