"""Many partitions in one topic, and many topics."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from benchmarks.growth_scenarios.cluster import CHECK_MS, Cluster
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.metadata import MetadataRequest
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.record import build

CONFIGS = {"cleanup.policy": "compact,delete", "retention.ms": str(30 * 86_400_000)}
IN_A_REQUEST = 100
"""The number of topics that a tool creates with one request."""


def partitions(cluster: Cluster, size: int) -> Iterator[str]:
    cluster.start()
    yield "create"
    cluster.create_topics(["wide"], size, CONFIGS)
    yield from _life(cluster, ["wide"])


def topics(cluster: Cluster, size: int) -> Iterator[str]:
    names = [f"topic-{number}" for number in range(size)]
    cluster.start()
    yield "create"
    for first in range(0, size, IN_A_REQUEST):
        cluster.create_topics(names[first : first + IN_A_REQUEST], 1, CONFIGS)
    yield from _life(cluster, names)


def _life(cluster: Cluster, names: list[str]) -> Iterator[str]:
    yield "use"
    _produce(cluster)
    _produce(cluster)
    _fetch(cluster)
    assert len(cluster.call(None, 12, MetadataRequest(None)).topics) == len(names)
    assert cluster.call(None, 0, DescribeTopicPartitionsRequest([], 2000)).topics
    yield "hand over"
    cluster.crash()
    yield "load"
    cluster.restart()
    yield "elect"
    elected = cluster.call(None, 2, ElectLeadersRequest(0, None), accepted=ErrorCode.ELECTION_NOT_NEEDED)
    assert elected.replica_election_results
    yield "compact"
    cluster.skip(days=8)  # the next batch begins a segment
    _produce(cluster)
    cluster.run(CHECK_MS)
    cluster.rest()
    yield "expire"
    cluster.skip(days=31)
    logs = [one.log for process in cluster.running() for one in process.broker.replicas.partitions.values()]
    cluster.wait(lambda: all(log.start_offset == 3 for log in logs), CHECK_MS)
    yield "delete"
    cluster.delete_topics(names)


def _by_leader(cluster: Cluster) -> list[dict[str, list[int]]]:
    led: dict[int, dict[str, list[int]]] = defaultdict(lambda: defaultdict(list))
    for topic in cluster.running()[0].broker.image.topics.values():
        for index, state in enumerate(topic.partitions):
            led[state.leader][topic.name].append(index)
    return list(led.values())


def _first(led: dict[str, list[int]]) -> tuple[str, int]:
    return next((name, indexes[0]) for name, indexes in led.items())


def _produce(cluster: Cluster) -> None:
    """Write one record to each partition, with one request for each leader."""
    batch = build([(b"key", b"value")], timestamp=cluster.instant().wall_ms)
    for led in _by_leader(cluster):
        data = [
            TopicProduceData(name, partition_data=[PartitionProduceData(index, batch) for index in indexes])
            for name, indexes in led.items()
        ]
        cluster.call(_first(led), 9, ProduceRequest(None, -1, 30_000, data))


def _fetch(cluster: Cluster) -> None:
    for led in _by_leader(cluster):
        wanted = [
            FetchTopic(name, partitions=[FetchPartition(index, partition_max_bytes=1 << 20) for index in indexes])
            for name, indexes in led.items()
        ]
        answer = cluster.call(_first(led), 12, FetchRequest(min_bytes=1, session_epoch=0, topics=wanted))
        assert all(part.records for topic in answer.responses for part in topic.partitions)
