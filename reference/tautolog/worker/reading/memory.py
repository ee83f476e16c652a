"""Shares a number of bytes among the topics and partitions of a worker, so that none starves.

One limit for all would let a few partitions with failing messages take everything, and stop the others for hours. Equal
parts would leave a busy partition too little among many idle ones. So half of the bytes go to any partition that asks.
The other half is reserved: in equal parts for the topics, and within a topic in equal parts for its partitions.
Each priority has a budget of its own, of equal size. Of 64 MiB, two topics of one priority can each rely on 16.

A partition with any room may take one thing of any size, so no message is too large to make progress. Two rules keep
that from stopping the others:

* The largest partition counts with at most the shared half and its own reserve.
* Many partitions that each take one large batch could still fill everything. So a topic has no room in the reserve of
  another one, and always has its own.

Each topic can thus exceed the limit by one batch. If too many do, the reader drops batches (`reading.py`).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping


class Budget:
    """The room at one moment. `used` has the bytes of each partition, by topic.

    With `cautious`, the bytes in the reserves also use up the shared half. That is for fetches, which run at the same
    time and bring whole batches, so that together they could take the reserve of the last partition that still works.

    >>> Budget(1000, {"orders": [300, 300]}).shared, Budget(1000, {"orders": [300, 300]}, cautious=True).shared
    (400, 0)
    >>> budget = Budget(1000, {"orders": [5000, 0]})
    >>> budget.room("orders", 5000), budget.room("orders", 0)
    (0, 250)
    >>> budget = Budget(1000, {"newsletters": [400, 400, 400, 0], "resets": [0]})
    >>> budget.room("newsletters", 0), budget.room("resets", 0)
    (0, 250)
    """

    def __init__(self, limit: int, used: Mapping[str, Collection[int]], *, cautious: bool = False) -> None:
        self._limit = limit
        self._half = limit // 2
        self._topic_reserve = max(1, self._half // len(used))
        self._partitions = used
        self._used = dict(zip(used, map(sum, used.values()), strict=True))
        self._total = sum(self._used.values())
        self._unused_reserves = sum(map(self._unused_reserve, used))
        self._own_part = {topic: 0 if cautious else self._topic_reserve // len(used[topic]) for topic in used}
        shared = [max(0, own - self._own_part[topic]) for topic in used for own in used[topic]]
        self._used_shared = sum(shared)
        self._largest_share = max(shared)

    @property
    def shared(self) -> int:
        """The bytes that are left of the half that is not reserved."""
        return max(0, self._half - self._used_shared)

    def reserved(self, topic: str) -> int:
        """The bytes that are reserved for each partition of a topic."""
        return max(1, self._topic_reserve // len(self._partitions[topic]))

    def free(self, topic: str) -> int:
        """The bytes that the partitions of a topic together may still take."""
        left = self._limit - self._total
        partition_excess = max(0, self._largest_share - self._half)
        own_reserve = self._unused_reserve(topic)
        beside_other_reserves = left + partition_excess - (self._unused_reserves - own_reserve)
        return max(beside_other_reserves, own_reserve)

    def room(self, topic: str, own: int) -> int:
        """The bytes that a partition may take which has `own` bytes."""
        shared = self.shared  # it is always free, because the reserves are the other half
        reserved = self.reserved(topic) - own
        return shared if shared >= reserved else min(self.free(topic), reserved)

    def grow(self, topic: str, before: int, after: int) -> None:
        """Record that the bytes of a partition have changed."""
        added = max(0, after - before)
        self._unused_reserves -= min(added, self._unused_reserve(topic))
        self._used_shared += max(0, after - max(before, self._own_part[topic]))
        self._used[topic] += added
        self._total += added
        self._largest_share = max(self._largest_share, after - self._own_part[topic])

    def _unused_reserve(self, topic: str) -> int:
        return max(0, self._topic_reserve - self._used[topic])
