"""Three brokers: leaders, followers, and answers while one broker is down."""

from __future__ import annotations

from typing import Any

from conformance.batches import batch
from conformance.cluster import NUMBERS, ClusterTalk
from conformance.talk import cluster_conversation
from tautolog.protocol.messages import alter_partition_reassignments as alter
from tautolog.protocol.messages import list_partition_reassignments as listing
from tautolog.protocol.messages import offset_commit, offset_fetch
from tautolog.protocol.messages import offset_for_leader_epoch as epochs
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from tautolog.protocol.messages.describe_cluster import DescribeClusterRequest
from tautolog.protocol.messages.describe_quorum import (
    DescribeQuorumRequest,
    DescribeQuorumRequestPartitionData,
    DescribeQuorumRequestTopicData,
)
from tautolog.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest, TopicRequest
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData

PREFERRED, UNCLEAN = 0, 1


def produce_request(talk: ClusterTalk, topic: str, acks: int = -1) -> ProduceRequest:
    """Two records for partition 0."""
    data = PartitionProduceData(0, batch(b"one", b"two"))
    return ProduceRequest(None, acks, 30000, [TopicProduceData(topic, talk.ids[topic], [data])])


def fill(talk: ClusterTalk, topic: str, leader: int) -> None:
    """Write two records. A new leader may need time."""
    talk.eventually(
        lambda: talk.quietly(produce_request(talk, topic), 9, f"{leader} setup"),
        lambda answer: answer.responses[0].partition_responses[0].error_code == 0,
    )


def describe(talk: ClusterTalk, topic: str, who: str = "1") -> None:
    """Note the leader, its epoch, and the replicas: all, in-sync and eligible ones."""
    talk.ask(DescribeTopicPartitionsRequest([TopicRequest(topic)], 2000, None), 0, who)


def metadata(talk: ClusterTalk, topic: str, who: str) -> None:
    """Note the partitions of one topic, and whether all brokers are listed."""
    answer = talk.quietly(MetadataRequest([MetadataRequestTopic(bytes(16), topic)], False, False, False), 9, who)
    talk.note(f"broker {who} says", [sorted(broker.node_id for broker in answer.brokers), answer.topics])


def elect(talk: ClusterTalk, kind: int, topic: str, *parts: int, version: int = 2, who: str = "1") -> None:
    """ElectLeaders for some partitions."""
    talk.ask(ElectLeadersRequest(kind, [TopicPartitions(topic, list(parts))], 30000), version, who)


@cluster_conversation
def leaders_move_at_a_controlled_shutdown(talk: ClusterTalk) -> None:
    """The next in-sync replica leads in the next epoch; the preferred one leads again when it is elected."""
    topic = talk.topic("t", [2, 3, 1], [3, 1, 2])
    fill(talk, topic, 2)
    metadata(talk, topic, "1")
    talk.stop(2)
    talk.led(topic, 3, [1, 3], asked=(1, 3))
    talk.led(topic, 3, [1, 3], index=1, asked=(1, 3))
    for who in "13":
        metadata(talk, topic, who)
    elect(talk, PREFERRED, topic, 0, 1)
    elect(talk, UNCLEAN, topic, 0)
    fill(talk, topic, 3)
    talk.start(2)
    talk.led(topic, 3, [1, 2, 3])
    talk.led(topic, 3, [1, 2, 3], index=1)
    describe(talk, topic)
    for version in range(3):
        elect(talk, PREFERRED, topic, 0, 1, 7, version=version, who="123"[version])
    talk.led(topic, 2, [1, 2, 3])
    describe(talk, topic)
    ask = epochs.OffsetForLeaderEpochRequest(
        -1, [epochs.OffsetForLeaderTopic(topic, [epochs.OffsetForLeaderPartition(0, -1, epoch) for epoch in (0,)])]
    )
    talk.eventually(lambda: talk.quietly(ask, 4, "2"), lambda a: a.topics[0].partitions[0].error_code == 0)
    talk.ask(ask, 4, "2")
    elect(talk, PREFERRED, "nowhere", 0)
    elect(talk, 5, topic, 0)


@cluster_conversation
def no_eligible_leader(talk: ClusterTalk) -> None:
    """The only replica is down: no leader, and neither kind of election finds one."""
    topic = talk.topic("t", [2])
    fill(talk, topic, 2)
    talk.stop(2)
    talk.led(topic, -1, None, asked=(1, 3))
    metadata(talk, topic, "1")
    describe(talk, topic)
    elect(talk, PREFERRED, topic, 0)
    elect(talk, UNCLEAN, topic, 0)
    talk.ask(produce_request(talk, topic), 9, "1")
    talk.start(2)
    talk.led(topic, 2, [2])
    describe(talk, topic)


@cluster_conversation
def too_few_in_sync_replicas(talk: ClusterTalk) -> None:
    """While a follower is down, the leader refuses acks=all before the append, but accepts other acks. The follower stays eligible."""
    topic = talk.topic("t", [1, 2, 3], min_insync_replicas="3")
    fill(talk, topic, 1)
    talk.stop(3)
    talk.led(topic, 1, [1, 2], asked=(1, 2))
    describe(talk, topic)
    for version in (3, 9, 11, 13):
        talk.ask(produce_request(talk, topic), version, "1")
    talk.ask(produce_request(talk, topic, acks=1), 9, "1")
    talk.start(3)
    talk.led(topic, 1, [1, 2, 3])
    describe(talk, topic)
    talk.ask(produce_request(talk, topic), 9, "1")


def reassign(talk: ClusterTalk, topic: str, *rows: tuple[int, list[int] | None], change: bool = True) -> None:
    """AlterPartitionReassignments: partition and replicas; None cancels."""
    parts = [alter.ReassignablePartition(*row) for row in rows]
    request = alter.AlterPartitionReassignmentsRequest(30000, change, [alter.ReassignableTopic(topic, parts)])
    talk.ask(request, 1, "1")


def reassignments(talk: ClusterTalk, topic: str | None, *parts: int, quietly: bool = False) -> Any:
    """ListPartitionReassignments, of everything without a topic."""
    topics = None if topic is None else [listing.ListPartitionReassignmentsTopics(topic, list(parts))]
    request = listing.ListPartitionReassignmentsRequest(30000, topics)
    return talk.quietly(request, 0, "1 setup") if quietly else talk.ask(request, 0, "1")


@cluster_conversation
def partitions_reassigned(talk: ClusterTalk) -> None:
    """A reassignment to running brokers ends soon. Invalid replicas are refused for each partition."""
    topic = talk.topic("t", [1, 2], [2, 3])
    fill(talk, topic, 1)
    reassignments(talk, None)
    reassign(talk, topic, (0, [3, 2]), (1, [2, 3]))
    talk.eventually(lambda: reassignments(talk, None, quietly=True), lambda answer: not answer.topics)
    talk.led(topic, 3, [2, 3])
    metadata(talk, topic, "1")
    reassign(talk, topic, (0, None), (7, [1]), (7, None))
    reassign(talk, topic, (0, []))
    reassign(talk, topic, (0, [1, 1]))
    reassign(talk, topic, (0, [1, 9]))
    reassign(talk, topic, (0, [-1, 2]))
    reassign(talk, topic, (1, [2]), change=False)
    reassign(talk, "nowhere", (0, [1]))
    reassignments(talk, topic, 0, 7)
    reassignments(talk, "nowhere", 0)
    fill(talk, topic, 3)


@cluster_conversation
def reassignment_waits_for_a_broker(talk: ClusterTalk) -> None:
    """A new replica on a stopped broker never catches up. The reassignment is listed until it is cancelled."""
    topic = talk.topic("t", [1, 2])
    fill(talk, topic, 1)
    talk.stop(3)
    reassign(talk, topic, (0, [1, 3]))
    reassignments(talk, None)
    reassignments(talk, topic, 0)
    describe(talk, topic)
    reassign(talk, topic, (0, None))
    reassignments(talk, None)
    describe(talk, topic)
    reassign(talk, topic, (0, None))
    talk.start(3)


@cluster_conversation
def brokers_described(talk: ClusterTalk) -> None:
    """DescribeCluster names the fenced broker only when asked; creation counts the brokers that run."""
    for who in "123":
        answer = talk.quietly(DescribeClusterRequest(False, 1, False), 2, who)
        talk.note(
            f"broker {who} says",
            [answer.error_code, answer.controller_id in NUMBERS, sorted(answer.brokers, key=lambda b: b.broker_id)],
        )
    talk.stop(2)
    for fenced in (False, True):
        answer = talk.quietly(DescribeClusterRequest(False, 1, fenced), 2, "1")
        talk.note(f"with fenced ones: {fenced}", sorted(answer.brokers, key=lambda broker: broker.broker_id))
    for replicas in (3, 4):
        talk.ask(CreateTopicsRequest([CreatableTopic(f"too-many-{replicas}", 1, replicas)], 30000, True), 7, "1")
    talk.start(2)
    talk.ask(CreateTopicsRequest([CreatableTopic("too-many", 1, 4)], 30000), 7, "3")


@cluster_conversation
def quorum_described(talk: ClusterTalk) -> None:
    """Any broker lists the voters. Positions and times are not compared."""

    def request(topic: str, part: int) -> DescribeQuorumRequest:
        return DescribeQuorumRequest(
            [DescribeQuorumRequestTopicData(topic, [DescribeQuorumRequestPartitionData(part)])]
        )

    for version in range(3):
        for who in "123":
            answer = talk.quietly(request("__cluster_metadata", 0), version, who)
            part = answer.topics[0].partitions[0]
            voters = sorted(voter.replica_id for voter in part.current_voters)
            behind = all(voter.log_end_offset <= part.high_watermark + 100 for voter in part.current_voters)
            nodes = [[node.node_id, node.listeners[0].name] for node in answer.nodes] if version == 2 else None
            seen = [answer.error_code, part.error_code, part.leader_id in NUMBERS, voters, behind, len(part.observers)]
            texts = [answer.error_message, part.error_message] if version == 2 else None
            talk.note(f"v{version}, broker {who}", [*seen, nodes and sorted(nodes), texts])
    talk.ask(request("nowhere", 0), 2, "1")
    talk.ask(request("__cluster_metadata", 1), 2, "1")


@cluster_conversation
def requests_to_a_follower(talk: ClusterTalk) -> None:
    """A follower refers clients to the leader. Consumers may read from it."""
    topic = talk.topic("t", [1, 2])
    fill(talk, topic, 1)
    for who in "23":
        for version in (7, 9, 13):
            talk.ask(produce_request(talk, topic), version, who)
        parts = [ListOffsetsPartition(0, -1, timestamp) for timestamp in (-1,)]
        talk.ask(ListOffsetsRequest(-1, 0, [ListOffsetsTopic(topic, parts)]), 7, who)
        asked = [epochs.OffsetForLeaderPartition(0, -1, 0)]
        talk.ask(epochs.OffsetForLeaderEpochRequest(-1, [epochs.OffsetForLeaderTopic(topic, asked)]), 4, who)
        delete = DeleteRecordsTopic(topic, [DeleteRecordsPartition(0, 1)])
        talk.ask(DeleteRecordsRequest([delete], 30000), 2, who)
    for who in "123":
        for version, epoch in ((4, -1), (10, -1), (11, 0), (12, 0), (12, 7), (16, 7), (17, 0)):
            talk.eventually(
                lambda who=who: talk.quietly(fetch_request(talk, topic, 0), 11, who),
                lambda a: a.responses[0].partitions[0].high_watermark != 0,
            )
            talk.ask(fetch_request(talk, topic, epoch), version, who)


def fetch_request(talk: ClusterTalk, topic: str, epoch: int) -> FetchRequest:
    """A consumer's fetch of partition 0 from its beginning."""
    part = FetchPartition(0, epoch, 0, -1, -1, 1 << 20)
    return FetchRequest(
        max_wait_ms=0,
        min_bytes=1,
        max_bytes=1 << 20,
        session_id=0,
        session_epoch=-1,
        topics=[FetchTopic(topic, talk.ids[topic], [part])],
    )


@cluster_conversation
def coordinator_moves(talk: ClusterTalk) -> None:
    """Only the coordinator accepts the requests of a group. When it stops, another coordinator has the same offsets."""
    topic, group = talk.topic("t", [1, 2, 3]), talk.group()

    def coordinator(who: str, *, other: int = 0) -> int:
        find = FindCoordinatorRequest(group, 0, [group])
        answer = talk.eventually(
            lambda: talk.quietly(find, 4, who),
            lambda a: a.coordinators[0].error_code == 0 and a.coordinators[0].node_id != other,
        )
        return int(answer.coordinators[0].node_id)

    def commit(offset: int) -> offset_commit.OffsetCommitRequest:
        part = offset_commit.OffsetCommitRequestPartition(0, offset, -1, "here")
        return offset_commit.OffsetCommitRequest(
            group, -1, "", None, -1, [offset_commit.OffsetCommitRequestTopic(topic, talk.ids[topic], [part])]
        )

    asked = offset_fetch.OffsetFetchRequestGroup(
        group, None, -1, [offset_fetch.OffsetFetchRequestTopics(topic, talk.ids[topic], [0])]
    )
    fetch = offset_fetch.OffsetFetchRequest(groups=[asked], require_stable=False)

    def note(text: str, body: Any, version: int, broker: int) -> None:
        talk.note(text, talk.quietly(body, version, str(broker)))

    first = coordinator("1")
    talk.note("all brokers name the same one", [coordinator(who) == first for who in "123"])
    talk.eventually(lambda: talk.quietly(commit(5), 8, str(first)), lambda a: a.topics[0].partitions[0].error_code == 0)
    note("offsets", fetch, 8, first)
    others = [number for number in NUMBERS if number != first]
    for other in others:
        note("commit elsewhere", commit(9), 8, other)
        note("fetch elsewhere", fetch, 8, other)
    talk.stop(first)
    second = coordinator(str(others[0]), other=first)
    talk.note("it moved", second in others)
    talk.eventually(lambda: talk.quietly(fetch, 8, str(second)), lambda a: a.groups[0].error_code == 0)
    note("offsets", fetch, 8, second)
    note("commit", commit(6), 8, second)
    talk.start(first)
    third = coordinator(str(first))
    talk.eventually(lambda: talk.quietly(fetch, 8, str(third)), lambda a: a.groups[0].error_code == 0)
    note("offsets", fetch, 8, third)
