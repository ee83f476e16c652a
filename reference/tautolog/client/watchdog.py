"""Finds partitions that a worker owns and cannot read.

A consumer that is cut off from a partition's leader still sends heartbeats to the group's coordinator on another broker. No timeout
of Kafka notices this, and no other member gets the partition. A healthy leader answers a fetch within a second, even without new
messages. So a partition without an answer for a minute is cut off.

A process that is frozen, or whose event loop is blocked, reads no answers. So the time between two checks counts as at most half of the
limit, which leaves the brokers time to answer afterwards.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import Generic, TypeVar

Partition = TypeVar("Partition", bound=Hashable)


class Watchdog(Generic[Partition]):
    """Measures the time since the last answer for each partition.

    >>> dog = Watchdog(60)
    >>> dog.silent(0, {"orders-0": 7}), dog.silent(30, {"orders-0": 7}), dog.silent(60, {"orders-0": 7})
    ([], [], ['orders-0'])
    """

    def __init__(self, silence_seconds: float) -> None:
        self.silence_seconds = silence_seconds
        self._seen: dict[Partition, tuple[int | None, float]] = {}
        self._checked = 0.0

    def silent(self, now: float, answers: Mapping[Partition, int | None]) -> list[Partition]:
        """The partitions without a new answer for too long.

        Args:
            now: Seconds on a clock that only moves forward.
            answers: For each partition that is being read, a value that changes with every answered fetch.

        """
        frozen_seconds = max(0.0, now - self._checked - self.silence_seconds / 2)
        seen = {partition: (answer, since + frozen_seconds) for partition, (answer, since) in self._seen.items()}
        self._checked = now
        self._seen = {
            partition: seen[partition] if partition in seen and seen[partition][0] == answer else (answer, now)
            for partition, answer in answers.items()
        }
        return [partition for partition, (_, since) in self._seen.items() if now - since >= self.silence_seconds]
