"""Partitions without a cluster: the drill decides who leads them, and who is in sync."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, cast

from support.runtime import FakeRuntime
from tautolog.core.log.config import LogConfig
from tautolog.core.log.log import Log
from tautolog.core.log.work import RecoveryWork
from tautolog.core.metadata.image import PartitionImage, Topic
from tautolog.core.metadata.records import Endpoint, RegisterBrokerRecord
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Stream
from tautolog.sim.disk import SimDisk

NODES: Final = (1, 2, 3)


def place(partition: Partition, now: Instant, isr: Sequence[int], elected: int | None = None) -> PartitionImage:
    """Give a partition its next state, with a new leader epoch if a node is `elected`."""
    epochs = partition.leader_epoch + (elected is not None), partition.partition_epoch + 1
    state = PartitionImage(list(NODES), list(isr), elected or partition.leader, *epochs)
    partition.update(state, now, frozenset())
    return state


class Placed(FakeRuntime):
    """The runtime of node 1. The port of each node is its id."""

    def __init__(self, stream: Stream, settings: Mapping[str, object], limits: NodeLimits) -> None:
        super().__init__(stream, settings, limits)
        self.stream, self.disk = stream, cast("SimDisk", self.storage)
        self.partitions: dict[TopicPartition, Partition] = {}
        for node_id in NODES:
            endpoints = [Endpoint(CONTROLLERS, "node", node_id)]
            self.metadata.image.apply(RegisterBrokerRecord(node_id, bytes(16), 1, endpoints, [], None))

    def create(self, name: str, count: int, config: LogConfig, texts: Mapping[str, str]) -> list[Partition]:
        """Add a topic that this node leads. Its logs have `config`, and the metadata has `texts`."""
        image, topic = (
            self.metadata.image,
            Topic(name, name.encode().ljust(16), internal=False, partitions=[], configs=dict(texts)),
        )
        image.topics[name] = image.by_id[topic.topic_id] = topic
        for index in range(count):
            log = Log(
                self.storage,
                f"{name}-{index}",
                config,
                self.report,
                self.when_durable,
                RecoveryWork(limits=self.limits),
            )
            log.open(self.now)
            partition = Partition(name, topic.topic_id, index, log, node_id=1, report=self.report)
            self.partitions[name, index] = partition
            topic.partitions.append(place(partition, self.now, NODES, 1))
        return [self.partitions[name, index] for index in range(count)]

    def get(self, topic: str, index: int) -> Partition | None:
        """As `Replicas.get`."""
        return self.partitions.get((topic, index))

    def by_id(self, topic_id: bytes, index: int) -> Partition:
        """The partition that a fetch names."""
        return self.partitions[self.metadata.image.by_id[topic_id].name, index]
