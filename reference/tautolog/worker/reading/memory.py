"""Shares a number of bytes among the partitions of a worker, so that none starves.

One limit for all would let a few partitions with failing messages take everything, and stop the others for hours. Equal parts would
leave a busy partition too little among many idle ones. So half of the bytes go to any partition that asks, and the other half is
reserved in equal parts.

A partition with any room may take one thing of any size, so no message is too large to make progress. The largest partition counts
with at most half of the bytes, so such a message does not stop the others either.
"""

from __future__ import annotations

from collections.abc import Collection


class Budget:
    """The room at one moment. `used` has the bytes of each partition.

    >>> budget = Budget(1000, [5000, 0])
    >>> budget.room(5000), budget.room(0)
    (0, 250)
    """

    def __init__(self, limit: int, used: Collection[int]) -> None:
        self._limit = limit
        self._half = limit // 2
        self._total = sum(used)
        self._largest = max(used, default=0)
        self.reserved = max(1, self._half // max(1, len(used)))
        """The part that is reserved for each partition."""

    @property
    def free(self) -> int:
        """The bytes that all partitions together may still take."""
        return max(0, self._limit - self._total + max(0, self._largest - self._half))

    @property
    def shared(self) -> int:
        """The bytes that are left of the half that is not reserved."""
        return max(0, self._half - self._total)

    def room(self, own: int) -> int:
        """The bytes that a partition may take which has `own` bytes."""
        return min(self.free, max(self.shared, self.reserved - own))

    def grow(self, before: int, after: int) -> None:
        """Record that the bytes of a partition have changed."""
        self._total += max(0, after - before)
        self._largest = max(self._largest, after)
