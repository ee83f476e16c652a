"""Gives each partition its side of replication: `leader/` if this broker leads it, and otherwise the fetcher for its leader."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from tautolog.core.channel import ControllerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.throttles import FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS
from tautolog.core.errors import require
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.follower.fetcher import Fetcher
from tautolog.core.partition.leader.followers import Followers
from tautolog.core.partition.leader.isr_changes import IsrChanges
from tautolog.core.partition.losses.former_replicas import ReturnedLog
from tautolog.core.partition.losses.log_reports import LogReports
from tautolog.core.partition.losses.truncation_guard import TruncationGuard
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.throttles import Throttle
from tautolog.core.remote.backpressure import Backpressure
from tautolog.core.runtime.node import Token
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.messages.fetch import FetchRequest, FetchResponse
from tautolog.protocol.topic_partition import TopicPartition

RELOAD_AFTER_EXCEPTION = Part.REPLICATION


class Replication:
    """Starts and stops the replication of each partition when its state changes (`placed`)."""

    def __init__(
        self,
        runtime: Runtime,
        channel: ControllerChannel,
        metadata: Metadata,
        config: BrokerConfig,
        partitions: Mapping[TopicPartition, Partition],
        restart: Callable[[Partition, int], None],
        *,
        node_id: int,
    ) -> None:
        self.reports = LogReports(runtime, channel, metadata, node_id)
        self._guard = TruncationGuard(runtime, metadata, self.reports)
        self.backpressure: Backpressure | None = None
        """The limit on records that wait for their upload. Tiered storage sets this attribute."""
        self.follows: Callable[[Partition], None] = lambda _partition: None
        """Called when this broker begins to follow a leader, and again in each leader epoch."""
        self._restart = restart
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._node_id = node_id
        self._partitions = partitions
        self._isr_changes = IsrChanges(runtime, channel, metadata, config, partitions, node_id=node_id)
        leader_throttle = Throttle(runtime, metadata, config, LEADER_RATE, LEADER_REPLICAS, node_id=node_id)
        self._follower_throttle = Throttle(runtime, metadata, config, FOLLOWER_RATE, FOLLOWER_REPLICAS, node_id=node_id)
        self._followers = Followers(runtime, metadata, config, partitions, self._isr_changes.caught_up, leader_throttle)
        self._fetchers: dict[int, Fetcher] = {}
        self._sources: dict[Partition, tuple[int, int]] = {}
        """The partitions that this broker follows, each with its leader and leader epoch."""

    def start(self) -> None:
        self._isr_changes.start()

    def reload(self) -> None:
        """Start again after an exception, which may have left a fetcher without a next fetch.

        New fetchers begin new sessions. The old ones have no partitions, so they end with their last response.
        """
        # `_sources` may be half changed, and name a fetcher that was never created
        for fetcher in self._fetchers.values():
            for partition in [*self._sources, *self._partitions.values()]:
                fetcher.leave(partition)
        self._sources.clear()
        self._fetchers.clear()
        self._isr_changes.reload()
        self.reports.reload()
        for partition in list(self._partitions.values()):
            self.placed(partition)

    @property
    def gone(self) -> set[int]:
        """The leaders whose processes have probably just ended. Clients should wait for their successors."""
        return {leader_id for leader_id, fetcher in self._fetchers.items() if fetcher.health.gone}

    def fetch(self, body: FetchRequest, token: Token) -> FetchResponse | None:
        """Handle the fetch of a follower. None means that it waits."""
        return self._followers.fetch(body, token)

    def opened(self, partition: Partition, state: PartitionImage, returned: ReturnedLog | None) -> None:
        """A partition has its log, but no role yet. `returned` describes records from an earlier time on this broker."""
        if returned is not None:
            self._guard.returned_logs[partition] = returned
        self.reports.opened(partition, partition.log, state)

    def placed(self, partition: Partition) -> None:
        """A partition has a new state: lead it, or fetch from its leader (`become_follower` in the model)."""
        self.reports.placed(partition)
        source = (partition.leader, partition.leader_epoch)
        if partition.leads or partition.leader < 0:
            self._stop_fetching(partition)
            if partition.leads and len(partition.replicas) > 1:
                self._followers.expect(partition)
                self._isr_changes.maybe_expand(partition)
        elif self._sources.get(partition) != source:
            # Also with the same leader: it may have followed another one in an epoch between, and truncated its log (KAFKA-7164).
            compares = True
            if Protection.KAFKA_7164_TRUNCATE_EACH_EPOCH in self._runtime.without:
                compares = self._sources.get(partition, (-1, -1))[0] != partition.leader
            self._stop_fetching(partition)
            self._sources[partition] = source
            self._fetcher(partition.leader).follow(partition, compares=compares)
            self.follows(partition)
        elif self._node_id in partition.isr:
            self._fetchers[partition.leader].resume(partition)

    def broker_changed(self, node_id: int) -> None:
        """A broker is fenced or unfenced."""
        self._isr_changes.broker_changed(node_id)

    def removed(self, partition: Partition) -> None:
        """Stop replicating a partition until it is `placed` again."""
        self.reports.removed(partition)
        self._stop_fetching(partition)

    def closed(self, partition: Partition) -> None:
        """This broker no longer has the partition."""
        self.removed(partition)
        self.reports.forget_loss(partition)
        self._guard.returned_logs.pop(partition, None)

    def _stop_fetching(self, partition: Partition) -> None:
        source = self._sources.pop(partition, None)
        if source is not None:
            self._fetchers[source[0]].leave(partition)

    def _fetcher(self, leader_id: int) -> Fetcher:
        fetcher = self._fetchers.get(leader_id)
        if fetcher is None:
            fetcher = self._fetchers[leader_id] = Fetcher(
                self._runtime,
                self._metadata,
                self._config,
                self._follower_throttle,
                self._restart,
                self._guard,
                backpressure=self.backpressure,
                node_id=self._node_id,
                leader_id=leader_id,
            )
        return fetcher

    def check_invariants(self) -> None:
        """Each follower is in the fetcher of its current leader, and in no other."""
        for partition, source in self._sources.items():
            is_open = self._partitions.get((partition.topic, partition.index)) is partition
            require(
                is_open and source == (partition.leader, partition.leader_epoch),
                "a follower fetches from its current leader",
                partition,
                source,
            )
        fetched = sum(len(fetcher.followed) for fetcher in self._fetchers.values())
        require(fetched == len(self._sources), "each follower is in exactly one fetcher", fetched, len(self._sources))
        for fetcher in self._fetchers.values():
            fetcher.check_invariants()
        self._followers.check_invariants()
        self._isr_changes.check_invariants()
        self.reports.check_invariants()
