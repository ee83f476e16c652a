"""Decides how many jobs may wait for Kafka's acknowledgement without a place among the running handlers.

With none, 16 handlers would finish 16 messages in each round trip, however fast the CPU is. With a fixed number, a
throttled broker would get a queue of minutes, which a stop or a rebalance would have to wait for, or to repeat. So the
window follows Kafka's speed, as that of TCP does. It begins empty, doubles in each round trip in which it is used, and
shrinks when acknowledgements are late.

>>> window = WriteWindow()
>>> window.enter(1000)
False
>>> window.acknowledged(1000, seconds=0.02)
>>> window.enter(1000), window.enter(1000)
(True, False)
"""

from __future__ import annotations

from collections.abc import Sequence

from tautolog.worker.message import Record

MAX_BYTES = 8 * 2**20
TASK_BYTES, RECORD_BYTES = 8000, 600
"""About the memory that Python needs for a task that waits, and for a record without its content."""
LATE_SECONDS = 0.3
"""A write may take twice as long before the window stops growing, and must not count as slow then (`runners.py`)."""


def memory_of(records: Sequence[Record]) -> int:
    """The bytes that a job needs while it waits for these records."""
    size = TASK_BYTES
    for record in records:
        size += RECORD_BYTES + record.size
    return size


class WriteWindow:
    """The memory of the jobs that have given up their places."""

    def __init__(self) -> None:
        self._limit = 0
        self._used = 0
        self._wanted = 0  # twice the last need that found no room, so that light traffic opens no large window

    def enter(self, size: int) -> bool:
        """Take this many bytes if the window has them. Then `leave` must follow."""
        if self._used + size > self._limit:
            self._wanted = 2 * (self._used + size)
            return False
        self._used += size
        return True

    def leave(self, size: int) -> None:
        self._used -= size

    def acknowledged(self, size: int, seconds: float) -> None:
        """Note the end of a write, in the window or not."""
        if seconds > LATE_SECONDS:
            self._limit = max(0, self._limit - size)
        elif self._wanted > self._limit:
            self._limit = min(MAX_BYTES, self._limit + size)
