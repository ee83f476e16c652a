"""Replication throttles (KIP-73): they limit the bytes that a broker sends as a leader, or fetches as a follower, in a second.

A throttle has a rate on the broker, and a list of replicas on each topic. All bytes of the listed replicas count, but only a replica that
is not in sync has to wait. Bytes count after they have passed, so a batch of any size gets through, and the next one waits for longer.

A follower also throttles the replicas that the controller adds by itself (`core/metadata/displaced.py`). They need no list, and have a
rate of their own while the broker has none.
"""

from __future__ import annotations

import math
from functools import lru_cache
from typing import Final

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import BadValue, trim
from tautolog.core.configs.throttles import FOLLOWER_RATE, FOLLOWER_REPLICAS
from tautolog.core.metadata import displaced
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.runtime import Runtime

UNLIMITED: Final = 2**63 - 1

PORTION_MS: Final = 50
"""A replica waits until the bytes of this time are free. Otherwise it would fetch one small batch after another without a pause."""
LOOK_AGAIN_MS: Final = 500
"""The longest time until a waiting replica notices a change of the configs."""


class Throttle:
    """A token bucket for one direction on one broker. `rate` and `replicas` are the names of its configs.

    In place of tokens it stores a time, `_used_until_ms`: when the bytes counted so far would have passed at exactly the rate.
    """

    def __init__(
        self, runtime: Runtime, metadata: Metadata, config: BrokerConfig, rate: str, replicas: str, *, node_id: int
    ) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._rate_name = rate
        self._replicas_name = replicas
        self._node_id = node_id
        self._rate = UNLIMITED
        self._has_own_rate = False
        self._used_until_ms = 0.0

    @property
    def active(self) -> bool:
        """Whether the broker has a rate. A new rate starts a new count, so that a higher one helps at once."""
        try:
            rate = max(self._config.get_int(self._rate_name), 1)
        except BadValue:  # an older release has stored any text
            rate = UNLIMITED
        self._has_own_rate = rate != UNLIMITED
        if rate == UNLIMITED and self._rate_name == FOLLOWER_RATE and displaced.has_moves(self._metadata.image):
            rate = self._config.get_int(displaced.RATE)
        if rate != self._rate:
            self._rate, self._used_until_ms = rate, self._runtime.now.monotonic_ms - PORTION_MS
        return rate != UNLIMITED

    def covers(self, partition: Partition) -> bool:
        """Whether the bytes of this partition count."""
        if not self.active:
            return False
        if not self._has_own_rate:
            return displaced.is_arriving(self._metadata.image, partition.topic_id, partition.index, self._node_id)
        return is_listed(self._metadata, self._replicas_name, partition, self._node_id)

    def wait_ms(self) -> int:
        """Return how long a replica that is not in sync waits before it asks again. 0 means that it may copy."""
        if not self.active:
            return 0
        return min(max(0, math.ceil(self._used_until_ms) + PORTION_MS - self._runtime.now.monotonic_ms), LOOK_AGAIN_MS)

    def free_bytes(self) -> int:
        """Return how many bytes may pass now."""
        return max(0, int((self._runtime.now.monotonic_ms - self._begin_ms()) * self._rate / 1000))

    def count(self, size: int, *, in_sync: bool) -> None:
        """Count bytes of a partition that the throttle covers."""
        until_ms = self._begin_ms() + size * 1000 / self._rate
        if in_sync:  # nothing limits these bytes, so an hour above the rate would stop the other replicas for hours
            until_ms = min(until_ms, self._runtime.now.monotonic_ms + self._window_ms())
        self._used_until_ms = max(self._used_until_ms, until_ms)

    def _begin_ms(self) -> float:
        """The time since which the rate has gone unused. An idle throttle saves up at most one window."""
        return max(self._used_until_ms, self._runtime.now.monotonic_ms - self._window_ms())

    def _window_ms(self) -> int:
        sample_ms = 1000 * self._config.get_int("replication.quota.window.size.seconds")
        return sample_ms * self._config.get_int("replication.quota.window.num")


def is_listed(metadata: Metadata, name: str, partition: Partition, node_id: int) -> bool:
    """Whether the topic's list with this name has the replica of this partition on this broker."""
    if name == FOLLOWER_REPLICAS and displaced.is_arriving(
        metadata.image, partition.topic_id, partition.index, node_id
    ):
        return True
    topic = metadata.image.by_id.get(partition.topic_id)
    text = None if topic is None else topic.configs.get(name)
    if not text:
        return False
    entries = _entries(text)
    return "*" in entries or f"{partition.index}:{node_id}" in entries


@lru_cache(maxsize=1024)
def _entries(text: str) -> frozenset[str]:
    """The entries of a list, without leading zeros. They stay texts, because a number may have any length."""
    return frozenset(":".join(part.lstrip("0") or "0" for part in trim(item).split(":")) for item in text.split(","))
