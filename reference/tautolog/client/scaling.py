"""Decides how many workers a group needs, from measured rates and without I/O.

The *service rate* is the number of messages that a worker can process per second. The demand of a partition is its arrival rate,
plus its lag divided by the time in which the group should catch up. As in Kafka, partitions are assigned to workers in turn. The
policy chooses the smallest number of workers at which none is overloaded. It does not start workers that would not help: there are
never more workers than partitions. A partition that overloads a single worker is reported instead.

The policy adds workers early and removes them late, at a lower load. It decides nothing during a rebalance.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from attrs import define, field

ADD_ABOVE, REMOVE_BELOW = 0.9, 0.7
"""A worker is added above the first share of the service rate, and removed only if the others stay below the second share."""
LEAST_GAIN = 0.1
"""An additional worker must contribute at least this share of its service rate."""


class Load(NamedTuple):
    """The load of one partition: arriving messages per second, and waiting messages."""

    arrival_rate: float
    lag: int


@define
class ServiceRate:
    """The number of messages that one worker can finish per second, estimated from the workers' reports.

    An overloaded worker works at its service rate. For any other worker, the rate is divided by the used share of its capacity.
    """

    value: float | None = None

    def observe(self, rate: float, busy: float, *, behind: bool) -> None:
        """Update the estimate with one worker: its rate, the used share of its capacity, and whether messages wait."""
        if rate <= 0 or busy <= 0:
            return
        shown = rate / busy
        if self.value is None or shown > self.value:
            self.value = shown if self.value is None else (self.value + shown) / 2
        elif behind and busy > ADD_ABOVE:
            self.value = (self.value + shown) / 2


@define
class Policy:
    """Decides the number of workers, between `least` and `most`.

    Attributes:
        least, most: the limits from the user.
        catch_up_seconds: the time in which the waiting messages should be finished.
        add_after_seconds: the minimum time between a change and the next additional worker.
        remove_after_seconds: the time for which fewer workers must be enough before one is removed.

    """

    least: int
    most: int
    catch_up_seconds: float = 60.0
    add_after_seconds: float = 15.0
    remove_after_seconds: float = 60.0
    _changed: float = field(default=float("-inf"), init=False)
    _last_needed: float = field(default=float("-inf"), init=False)

    def decide(self, now: float, workers: int, loads: Sequence[Load], service_rate: float | None) -> int:
        """Return the new number of workers. Call this every few seconds, but not during a rebalance."""
        wanted = workers
        if service_rate:
            demands = [load.arrival_rate + load.lag / self.catch_up_seconds for load in loads]
            enough = self._needed(demands, service_rate * ADD_ABOVE)
            enough_after_removal = max(enough, self._needed(demands, service_rate * REMOVE_BELOW))
            if enough_after_removal >= workers:
                self._last_needed = now
            if enough > workers and now - self._changed >= self.add_after_seconds:
                wanted = enough
            elif now - max(self._last_needed, self._changed) >= self.remove_after_seconds:
                wanted = enough_after_removal
        wanted = max(self.least, min(wanted, self.most))
        if wanted != workers:
            self._changed = now
        return wanted

    def _needed(self, demands: Sequence[float], capacity: float) -> int:
        """The smallest number of workers with the least overload. An additional worker must contribute at least `LEAST_GAIN`."""
        useful = max(self.least, min(self.most, len(demands)))
        overload = {workers: _overload(demands, workers, capacity) for workers in range(self.least, useful + 1)}
        least = min(overload.values())
        return next(workers for workers, left in overload.items() if left <= least + LEAST_GAIN * capacity)


def hot_partitions(loads: Mapping[str, Load], service_rate: float | None) -> list[str]:
    """The partitions with more arriving messages than one worker can process. More workers do not help there.

    >>> hot_partitions({"orders:0": Load(50, 0), "orders:1": Load(500, 0)}, 100.0)
    ['orders:1']
    """
    return [name for name, load in loads.items() if service_rate and load.arrival_rate > service_rate]


def _overload(demands: Sequence[float], workers: int, capacity: float) -> float:
    """Return the messages per second that this number of workers cannot process."""
    left = (sum(demands[worker::workers]) - capacity for worker in range(workers))
    return sum(over for over in left if over > 0)
