"""Chooses the level in which a message waits next. Time counts in ticks of half a second.

Level `n` keeps each message for `2 ** (n - 1)` ticks. So messages leave a level in the order in which they came, and only its first
message must be watched. A message takes the longest level that does not pass its time: one hop for each set bit of its delay.
Messages with the same time leave their last levels in the same tick, whatever their paths were, so they can be sorted there.

Only the workers' clocks matter. A wrong one makes a message late by at most its error, and early only if both the
moving and the handling worker are ahead.
"""

from __future__ import annotations

TICK_MS = 500
LEVELS = range(1, 27)
"""The partitions of the wait topic that are levels. The last one keeps a message for 194 days."""
POSITIONS = 0
"""The partition with the positions of the mover. A topic that a broker creates by itself usually has no other."""


def next_wait(due_ms: int, now_ms: int) -> tuple[int, int]:
    """Return the level for a message, and the tick at which it leaves this level.

    >>> next_wait(3_000, 0), next_wait(3_000, 2_000), next_wait(3_000, 9_000)
    ((3, 4), (2, 6), (1, 6))
    """
    now, due = now_ms // TICK_MS, -(-due_ms // TICK_MS)
    if due <= now:
        return LEVELS[0], due
    level = min((due - now).bit_length(), LEVELS[-1])
    return level, now + (1 << level - 1)


def is_due(due_ms: int, now_ms: int) -> bool:
    """Whether the first tick at or after this time has begun."""
    return due_ms <= now_ms - now_ms % TICK_MS


def kept_ticks(level: int, now_ms: int) -> range:
    """A message stays in this level if it leaves at one of these ticks.

    A later tick comes from a clock that was ahead, or this clock was set back. Such a message would hold up all behind it, so it
    hops at once. A hop that comes too early does no harm. One tick is allowed for the usual difference between clocks.
    """
    now = now_ms // TICK_MS
    return range(now + 1, now + (1 << level - 1) + 2)
