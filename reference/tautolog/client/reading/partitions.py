"""Reads brokers and partitions. A value is None if its broker does not answer, or if the user may not see it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from enum import StrEnum
from typing import Any, Final

import attrs

from tautolog.client.admin.configs import BROKER, DESCRIBE_CONFIGS
from tautolog.client.errors import Failed
from tautolog.client.link import Link, NotYet, Unanswered, Unsupported
from tautolog.client.protocol import LATEST, LIST_OFFSETS, Api
from tautolog.common.text import count
from tautolog.core.free_space import FreeSpace, sizes_of
from tautolog.core.remote import sizes as remote
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages import describe_quorum as quorum
from tautolog.protocol.messages.describe_cluster import DescribeClusterRequest
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.describe_log_dirs import DescribeLogDirsRequest
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.metadata import MetadataResponse, MetadataResponseTopic
from tautolog.protocol.topic_partition import TopicPartition

DESCRIBE_LOG_DIRS: Final = Api(api_keys.DESCRIBE_LOG_DIRS, 1, 4)
DESCRIBE_QUORUM: Final = Api(api_keys.DESCRIBE_QUORUM, 0, 1)
DESCRIBE_CLUSTER: Final = Api(api_keys.DESCRIBE_CLUSTER, 2, 2)
NOBODY: Final = -1
"""The active controller if there is none, because most controllers are down."""
CONSUMER, ANY_REPLICA = -1, -2
"""The replica id of a consumer, and that of a tool that asks any replica for its end offset."""
AT_ONCE: Final = 1000
"""The number of partitions in one request. A larger request would delay the other clients of the broker."""
OLD_METADATA: Final = "the leaders and in-sync replicas may be out of date, because there is no active controller"


class Condition(StrEnum):
    """What a client can tell about a partition. The worst comes first."""

    OFFLINE = "offline"
    UNKNOWN = "unknown"
    UNDER_REPLICATED = "under-replicated"
    IN_SYNC = "in sync"


@attrs.frozen
class PartitionState:
    """One partition. `lag` has the number of missing records of each follower."""

    topic: str
    index: int
    leader: int
    replicas: list[int]
    in_sync: list[int]
    lag: dict[int, int | None]

    @property
    def topic_partition(self) -> TopicPartition:
        """The topic and the index."""
        return self.topic, self.index

    @property
    def healthy(self) -> bool:
        """Whether it has a leader and every replica is in sync."""
        return self.leader >= 0 and set(self.in_sync) == set(self.replicas)


@attrs.frozen
class View:
    """The state of the cluster at one moment. `controller` is the active controller, or `NOBODY`. A broker that is down is None."""

    cluster_id: str | None
    controller: int
    brokers: dict[int, Any]
    partitions: list[PartitionState]
    fenced: dict[int, tuple[str, int]] = attrs.field(factory=dict)
    """The addresses of the brokers that are registered, but get no clients."""

    @property
    def running(self) -> list[int]:
        """The brokers that serve clients."""
        return [node_id for node_id, broker in self.brokers.items() if broker is not None]

    def condition(self, partition: PartitionState) -> Condition:
        """Only the controller changes the metadata. Without it, or until it notices a failure, the metadata is old."""
        if partition.leader < 0:
            return Condition.OFFLINE
        if self.controller == NOBODY or any(self.brokers.get(node_id) is None for node_id in partition.in_sync):
            return Condition.UNKNOWN
        return Condition.IN_SYNC if partition.healthy else Condition.UNDER_REPLICATED

    def gaps(self) -> list[str]:
        """Say why the condition of some partitions is unknown."""
        if self.controller == NOBODY:
            return [OLD_METADATA]
        if unknown := sum(self.condition(partition) is Condition.UNKNOWN for partition in self.partitions):
            return [f"the state of {count(unknown, 'partition')} is unknown, because a replica is not responding"]
        return []

    def nodes(self) -> list[dict[str, Any]]:
        """Describe each broker that is registered or has replicas, and the active controller."""
        known = ({*self.brokers, self.controller} - {NOBODY}).union(*(one.replicas for one in self.partitions))
        found = []
        for node_id in sorted(known):
            held = [partition for partition in self.partitions if node_id in partition.replicas]
            broker = self.brokers.get(node_id)
            lags = [partition.lag.get(node_id, 0) for partition in held]
            found.append(
                {
                    "broker": node_id,
                    "address": None if broker is None else f"{broker.host}:{broker.port}",
                    "rack": None if broker is None else broker.rack,
                    "state": "controller" if node_id == self.controller else "down" if broker is None else "up",
                    "leads": sum(partition.leader == node_id for partition in held),
                    "replicas": len(held),
                    "in_sync": sum(node_id in partition.in_sync for partition in held),
                    "lag": None if broker is None or None in lags else sum(filter(None, lags)),
                }
            )
        return found


def look(link: Link) -> View:
    """Read the brokers, the leaders and the followers."""
    metadata = link.metadata()
    states = _states(metadata)
    ends: dict[int, dict[TopicPartition, int]] = {}

    def ask(node_id: int) -> Any:
        copied = [at for at, state in states.items() if len(state.replica_nodes) > 1 and node_id in state.replica_nodes]
        ends[node_id] = _offsets_of(link, node_id, copied, LATEST, ANY_REPLICA)
        return link.maybe(node_id, DESCRIBE_CLUSTER, DescribeClusterRequest(include_fenced_brokers=True))

    listed = {broker.node_id: broker for broker in metadata.brokers}
    registered = [other for answer in link.each(listed, ask).values() if answer for other in answer.brokers]
    fenced = {other.broker_id: (other.host, other.port) for other in registered if other.broker_id not in listed}
    brokers = {
        node_id: None if node_id in link.silent else listed.get(node_id) for node_id in sorted({*listed, *fenced})
    }
    partitions = []
    for partition, state in sorted(states.items()):
        end = ends.get(state.leader_id, {}).get(partition)
        lag = {}
        for node_id in state.replica_nodes:
            if node_id != state.leader_id:
                own = ends.get(node_id, {}).get(partition)
                lag[node_id] = None if own is None or end is None else max(0, end - own)
        partitions.append(PartitionState(*partition, state.leader_id, state.replica_nodes, state.isr_nodes, lag))
    return View(metadata.cluster_id, _controller(link, metadata), brokers, partitions, fenced)


def has_controller(link: Link) -> bool:
    """Whether the cluster has an active controller, which keeps its metadata up to date."""
    return _controller(link, link.metadata([])) != NOBODY


def leaders(metadata: MetadataResponse) -> dict[TopicPartition, int]:
    """The leader of each partition."""
    return {partition: state.leader_id for partition, state in _states(metadata).items()}


def offsets(
    link: Link, led_by: dict[TopicPartition, int], timestamp: int, *, committed: bool = False
) -> dict[TopicPartition, int]:
    """Ask the leaders for the offsets at a time, or for `LATEST` or `EARLIEST`. Partitions without an answer are left out."""
    found: dict[TopicPartition, int] = {}
    for leader in set(led_by.values()) - {NOBODY}:
        led = [partition for partition, node_id in led_by.items() if node_id == leader]
        found |= _offsets_of(link, leader, led, timestamp, CONSUMER, int(committed))
    return found


def all_offsets(
    link: Link, wanted: Collection[TopicPartition], timestamp: int, *, committed: bool = False
) -> dict[TopicPartition, int]:
    """Like `offsets`, but wait for an election, and raise `Failed` unless each partition has answered."""
    found: dict[TopicPartition, int] = {}

    def ask() -> None:
        led_by = leaders(link.metadata(sorted({topic for topic, _ in wanted})))
        led: dict[int, list[TopicPartition]] = {}
        for partition in wanted:
            if partition not in found:
                led.setdefault(led_by.get(partition, NOBODY), []).append(partition)
        if NOBODY in led:
            topic, index = led[NOBODY][0]
            raise NotYet(f"partition {index} of {topic} on {link.cluster} has no leader; see tautolog cluster health")
        for leader, its in led.items():
            for request in _offset_requests(its, timestamp, CONSUMER, int(committed)):
                for answered in link.ask(leader, LIST_OFFSETS, request).topics:
                    for one in answered.partitions:
                        link.expect(f"partition {one.partition_index} of {answered.name}", one.error_code)
                        found[answered.name, one.partition_index] = one.offset
        if any(partition not in found for partition in wanted):
            raise NotYet(f"{link.cluster} omitted the offsets of some partitions from its response: try again")

    link.retrying(ask)
    return {partition: found[partition] for partition in wanted}


def of_topic(link: Link, name: str) -> MetadataResponseTopic:
    """Return the metadata of a topic. Raises `Failed` if it does not exist."""
    (found,) = link.retrying(lambda: link.metadata([name])).topics
    if found.error_code:
        raise Failed(link.cluster.refusal(f"topic {name}", found.error_code, None))
    return found


def sizes(link: Link, nodes: Iterable[int]) -> dict[int, dict[TopicPartition, int]]:
    """The bytes of the replicas on each broker that answers."""
    return {node_id: sizes_of(answer) for node_id, answer in _log_dirs(link, nodes).items()}


def free_space(link: Link, nodes: Iterable[int]) -> FreeSpace:
    """The replicas and the free space of each broker that answers."""
    return FreeSpace(_log_dirs(link, nodes))


def _log_dirs(link: Link, nodes: Iterable[int]) -> dict[int, Any]:
    answers = {node_id: link.maybe(node_id, DESCRIBE_LOG_DIRS, DescribeLogDirsRequest(None)) for node_id in nodes}
    return {node_id: answer for node_id, answer in answers.items() if answer and answer.results}


def remote_sizes(link: Link, nodes: Iterable[int]) -> dict[TopicPartition, int]:
    """The bytes in the object store of each tiered partition, from the first of these brokers that answers."""
    for node_id in nodes:
        resource = DescribeConfigsResource(BROKER, str(node_id), [remote.CONFIG])
        if answer := link.maybe(node_id, DESCRIBE_CONFIGS, DescribeConfigsRequest([resource])):
            return remote.read((one.name, one.value) for result in answer.results for one in result.configs)
    return {}


def in_requests(partitions: Iterable[TopicPartition]) -> list[dict[str, list[int]]]:
    """Split partitions into requests of at most `AT_ONCE`. Each has the indexes by topic."""
    requests: list[dict[str, list[int]]] = []
    for number, (topic, index) in enumerate(partitions):
        if number % AT_ONCE == 0:
            requests.append({})
        requests[-1].setdefault(topic, []).append(index)
    return requests


def from_request(request: dict[str, list[int]]) -> list[TopicPartition]:
    """Return the partitions of one item of `in_requests`."""
    return [(topic, index) for topic, indexes in request.items() for index in indexes]


def _states(metadata: MetadataResponse) -> dict[TopicPartition, Any]:
    return {(topic.name or "", state.partition_index): state for topic in metadata.topics for state in topic.partitions}


def _offsets_of(
    link: Link, node_id: int, partitions: list[TopicPartition], timestamp: int, replica_id: int, isolation: int = 0
) -> dict[TopicPartition, int]:
    found: dict[TopicPartition, int] = {}
    for request in _offset_requests(partitions, timestamp, replica_id, isolation):
        answer = link.maybe(node_id, LIST_OFFSETS, request)
        for topic in answer.topics if answer else ():
            found |= {(topic.name, one.partition_index): one.offset for one in topic.partitions if not one.error_code}
    return found


def _offset_requests(
    partitions: list[TopicPartition], timestamp: int, replica_id: int, isolation: int
) -> Iterator[ListOffsetsRequest]:
    for wanted in in_requests(sorted(partitions)):
        topics = [
            ListOffsetsTopic(name, [ListOffsetsPartition(index, -1, timestamp) for index in indexes])
            for name, indexes in wanted.items()
        ]
        yield ListOffsetsRequest(replica_id, isolation, topics)


def _controller(link: Link, metadata: MetadataResponse) -> int:
    """Return the leader of the metadata quorum."""
    topic = quorum.DescribeQuorumRequestTopicData("__cluster_metadata", [quorum.DescribeQuorumRequestPartitionData(0)])
    try:
        answer = link.ask(link.to_controller(), DESCRIBE_QUORUM, quorum.DescribeQuorumRequest([topic]))
    except Unsupported:  # a Kafka with ZooKeeper
        return metadata.controller_id
    except Unanswered:
        return NOBODY
    if answer.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
        return metadata.controller_id
    return next((one.leader_id for topic in answer.topics for one in topic.partitions if not one.error_code), NOBODY)
