"""What a follower remembers between two fetches: the state of each partition, and what its leader has yet to be told."""

from __future__ import annotations

from enum import Enum, auto

import attrs

from tautolog.core.partition.partition import Partition
from tautolog.protocol.topic_partition import TopicIdPartition


class FetchStage(Enum):
    """A replica that a reassignment adds goes through all three stages. Any other replica leaves `FOLLOWING` only to sync a `leading_gap`.

    The fetch that shows a new replica caught up may complete the reassignment, and then the old replicas are deleted. A power cut must
    not take the new copy after that, so the copy is synced before this fetch.
    """

    CATCHING_UP = auto()
    SYNCING = auto()
    """The partition is left out of the fetches until its log is durable."""
    FOLLOWING = auto()


@attrs.define(eq=False)
class FetchState:
    """One partition in a fetcher. Each leader epoch gets a new one."""

    partition: Partition
    sends_last_epoch: bool
    """Whether the leader can check the log for divergence. It is False only when the simulator replays a bug of Kafka."""
    stage: FetchStage = FetchStage.FOLLOWING
    requested: tuple[int, int] | None = None
    """The leader epoch and the offset of the last request. A response applies only while the partition is still there."""
    sent_start_offset: int = -1
    """The start of the log, as the leader knows it."""
    start_diverges: bool = False
    """Whether the deleted records are known not to be the leader's. Then the log must restart at the leader's start."""
    append_failed: bool = False
    """Whether the last append has failed. Only the first failure in a row is reported."""


@attrs.define(eq=False)
class SessionChanges:
    """The content of the next incremental fetch (KIP-227). The leader remembers all other positions."""

    epoch: int = 0
    """0 starts a new session, whose first fetch lists all partitions."""
    changed: dict[TopicIdPartition, None] = attrs.Factory(dict)
    forgotten: dict[TopicIdPartition, None] = attrs.Factory(dict)

    def add(self, key: TopicIdPartition) -> None:
        """Send the position of a partition."""
        self.changed[key] = None
        self.forgotten.pop(key, None)

    def remove(self, key: TopicIdPartition) -> None:
        """Tell the leader to stop sending a partition."""
        self.changed.pop(key, None)
        self.forgotten[key] = None
