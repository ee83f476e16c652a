"""Decides how many workers a group needs, without I/O.

The *demand* of a partition is the share of one worker that it needs to keep up and to clear its backlog in time. The policy chooses the
smallest number of workers with the least overload. So it starts no worker that would not help, and never more workers than partitions.

The overload depends on which partitions share a worker. The policy records the assignment of each number of workers that it has seen. For
any other number it expects round robin, which is the default assignor. With another assignor, it may therefore need several steps.

The policy adds workers early and removes them late, at a lower load, because each change costs a rebalance.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

ADD_ABOVE, REMOVE_BELOW = 0.9, 0.7
"""A worker is added above the first share of a worker's capacity, and removed only if the others stay below the second share."""
LEAST_GAIN = 0.1
"""More workers must reduce the overload by at least this share of one worker's capacity."""
CATCH_UP_SECONDS = 60.0
"""The time in which a backlog should be cleared."""
ADD_AFTER_SECONDS = 15.0
"""The minimum time between a change and the next additional worker."""
REMOVE_AFTER_SECONDS = 60.0
"""The time for which fewer workers must be enough before any is removed."""

Assignment = Sequence[Collection[str]]
"""The partitions of each worker, as TOPIC-NUMBER."""


class Load(NamedTuple):
    """The load of one partition: the share of a worker that its new messages need, and the time that a worker needs for its backlog."""

    utilization: float
    backlog_seconds: float

    @property
    def demand(self) -> float:
        return self.utilization + self.backlog_seconds / CATCH_UP_SECONDS


class Policy:
    """Decides the number of workers of one group."""

    def __init__(self) -> None:
        self._changed = -math.inf
        self._preferable_since: dict[int, float] = {}
        self._partitions: set[str] = set()
        self._assignments: dict[int, Assignment] = {}

    def decide(
        self,
        now: float,
        assignment: Assignment,
        loads: Mapping[str, Load],
        least: int,
        most: int,
        *,
        may_remove: bool = True,
    ) -> int:
        """Return the new number of workers, from `least` to `most`. Call this every few seconds, but not during a rebalance."""
        workers = len(assignment)
        if self._partitions != loads.keys():
            self._partitions, self._assignments = set(loads), {}
        self._assignments[workers] = assignment
        counts = range(least, max(least, min(most, max(workers, len(loads)))) + 1)
        demands = {count: self._demands(count, loads) for count in counts}
        enough, ample = _least_overloaded(demands, ADD_ABOVE), _least_overloaded(demands, REMOVE_BELOW)
        is_behind = any(load.demand > 1 for load in loads.values())  # that partition would delay any that joined it
        # Fewer workers can also relieve an overload: partitions 0 and 4 share one of four workers, but not one of three.
        preferable = [count for count in enough if workers not in enough or (count in ample and not is_behind)]
        since = self._preferable_since = {count: self._preferable_since.get(count, now) for count in preferable}
        wanted = workers
        if workers not in enough and enough[-1] > workers:
            if workers < least or now - self._changed >= ADD_AFTER_SECONDS:
                wanted = min(count for count in enough if count > workers)
        elif may_remove and now - self._changed >= REMOVE_AFTER_SECONDS:
            wanted = min([workers, *(count for count in since if now - since[count] >= REMOVE_AFTER_SECONDS)])
        if wanted != workers:
            self._changed = now
        return wanted

    def _demands(self, workers: int, loads: Mapping[str, Load]) -> list[float]:
        assignment = self._assignments.get(workers) or round_robin(loads, workers)
        return [sum(loads[partition].demand for partition in partitions) for partitions in assignment]


def round_robin(partitions: Collection[str], workers: int) -> Assignment:
    """The assignment of Kafka's round-robin assignor.

    >>> round_robin(["orders-10", "orders-9", "mails-0"], 2)
    [['mails-0', 'orders-10'], ['orders-9']]
    """
    ordered = sorted(partitions, key=lambda name: (topic_of(name), int(name.rpartition("-")[2])))
    return [ordered[worker::workers] for worker in range(workers)]


def topic_of(partition: str) -> str:
    """The topic in TOPIC-NUMBER."""
    return partition.rpartition("-")[0]


def _least_overloaded(demands: Mapping[int, Sequence[float]], capacity: float) -> list[int]:
    """The numbers of workers whose overload is within `LEAST_GAIN` of the lowest."""
    overload = {count: sum(max(0.0, demand - capacity) for demand in demands[count]) for count in demands}
    tolerated = min(overload.values()) + LEAST_GAIN * capacity
    return [count for count in demands if overload[count] <= tolerated]
