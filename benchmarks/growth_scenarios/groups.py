"""Many groups, many members of one group, and many committed offsets."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from functools import partial

from benchmarks.growth_scenarios.cluster import CHECK_MS, TIMEOUT_MS, Cluster, errors
from support.groups.streams_members import StreamsMember
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import consumer_group_heartbeat as beating
from tautolog.protocol.messages import offset_commit as committing
from tautolog.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.describe_groups import DescribeGroupsRequest
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from tautolog.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from tautolog.protocol.messages.streams_group_heartbeat import KeyValue, Subtopology, TopicInfo, Topology
from tautolog.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment

COORDINATOR = OFFSETS_TOPIC, 0
TOPIC = "orders"
GROUP = "readers"
SESSION_MS = 45_000
PARTITIONS = 20
"""The committed offsets of one group."""


def groups(cluster: Cluster, size: int) -> Iterator[str]:
    names = [f"group-{number}" for number in range(size)]
    _start(cluster, 1)
    yield "create"
    joined = cluster.call_all(COORDINATOR, 1, (_joining(name, "member") for name in names))
    yield "use"
    beats = [
        beating.ConsumerGroupHeartbeatRequest(name, "member", answer.member_epoch)
        for name, answer in zip(names, joined, strict=True)
    ]
    cluster.call_all(COORDINATOR, 1, beats)
    cluster.call_all(COORDINATOR, 9, (_commit(beat.group_id, [0], "member", beat.member_epoch) for beat in beats))
    assert len(_listed(cluster)) == size
    yield "hand over"
    cluster.crash(COORDINATOR)
    assert len(_listed(cluster)) == size
    yield "load"
    cluster.restart()
    yield "expire"
    cluster.run(SESSION_MS)
    cluster.rest()
    assert {group.group_state for group in _listed(cluster)} == {"Empty"}
    yield "delete"
    cluster.call(COORDINATOR, 2, DeleteGroupsRequest(names))
    assert not _listed(cluster)


def offsets(cluster: Cluster, size: int) -> Iterator[str]:
    names = [f"group-{number}" for number in range(size // PARTITIONS)]

    def commit(some: list[str]) -> None:
        cluster.call_all(COORDINATOR, 9, (_commit(name, range(PARTITIONS)) for name in some))

    _start(cluster, PARTITIONS)
    yield "create"
    commit(names)
    yield "use"
    commit(names)
    assert _committed(cluster, names) == size
    yield "hand over"
    cluster.crash(COORDINATOR)
    assert _committed(cluster, names[-1:]) == PARTITIONS
    yield "load"
    cluster.restart()
    yield "compact"
    log = cluster.leading(COORDINATOR).broker.replicas.get(*COORDINATOR).log
    cluster.skip(days=8)  # the next batch begins a segment
    commit(names[:1])
    cluster.wait(lambda: sum(batch.record_count for batch, _ in log.reader.batches(0)) < 1.5 * size, CHECK_MS)
    yield "expire"
    cluster.skip(days=31)
    cluster.wait(lambda: not _listed(cluster), CHECK_MS)
    yield "refill"
    commit(names)
    yield "delete"
    cluster.delete_topics([TOPIC])
    cluster.rest()
    assert _committed(cluster, names) == 0


def classic_members(cluster: Cluster, size: int) -> Iterator[str]:
    def join(member_id: str) -> JoinGroupRequest:
        protocols = [JoinGroupRequestProtocol("range", b"subscription")]
        return JoinGroupRequest(GROUP, SESSION_MS, 300_000, member_id, None, "growth", protocols)

    def rebalance() -> list[HeartbeatRequest]:
        first = cluster.call_all(COORDINATOR, 9, [join("")] * size, accepted=ErrorCode.MEMBER_ID_REQUIRED)
        joined = _together(cluster, 9, [join(answer.member_id) for answer in first])
        shares = [SyncGroupRequestAssignment(answer.member_id, b"assignment") for answer in joined]
        syncs = [
            SyncGroupRequest(GROUP, one.generation_id, one.member_id, None, None, None, shares if one.members else [])
            for one in joined
        ]
        _together(cluster, 4, syncs)
        return [HeartbeatRequest(GROUP, answer.generation_id, answer.member_id) for answer in joined]

    def members() -> int:
        return len(cluster.call(COORDINATOR, 5, DescribeGroupsRequest([GROUP])).groups[0].members)

    _start(cluster, 1)
    yield "create"
    beats = rebalance()
    yield "use"
    cluster.call_all(COORDINATOR, 4, beats)
    cluster.call_all(COORDINATOR, 9, (_commit(GROUP, [0], beat.member_id, beat.generation_id) for beat in beats))
    yield "hand over"
    cluster.crash(COORDINATOR)
    assert members() == size
    yield "load"
    cluster.restart()
    yield "expire"
    cluster.run(SESSION_MS)
    assert members() == 0
    yield "refill"
    beats = rebalance()
    yield "delete"
    cluster.call_all(COORDINATOR, 5, (LeaveGroupRequest(GROUP, "", [MemberIdentity(b.member_id)]) for b in beats))
    assert members() == 0


def consumer_members(cluster: Cluster, size: int) -> Iterator[str]:
    """The members of KIP-848. The topic has a partition for each."""
    ids = [f"member-{number}" for number in range(size)]
    owned: dict[str, list[int]] = {}

    def rebalance() -> list[beating.ConsumerGroupHeartbeatRequest]:
        beats = [_joining(GROUP, member_id) for member_id in ids]
        owned.update((member_id, []) for member_id in ids)
        for _ in range(20):
            answers = cluster.call_all(COORDINATOR, 1, beats)
            beats = [_next(answer) for answer in answers]
            owned.update((beat.member_id, _indexes(beat)) for beat in beats if beat.topic_partitions is not None)
            if set(map(len, owned.values())) == {1} and len({beat.member_epoch for beat in beats}) == 1:
                return beats
            cluster.run(1000)
        raise TimeoutError("the rebalance did not end")

    def members() -> int:
        return len(cluster.call(COORDINATOR, 1, ConsumerGroupDescribeRequest([GROUP])).groups[0].members)

    _start(cluster, size)
    yield "create"
    beats = rebalance()
    yield "use"
    beats = [_next(answer) for answer in cluster.call_all(COORDINATOR, 1, beats)]
    cluster.call_all(COORDINATOR, 9, (_commit(GROUP, owned[b.member_id], b.member_id, b.member_epoch) for b in beats))
    yield "hand over"
    cluster.crash(COORDINATOR)
    assert members() == size
    yield "load"
    cluster.restart()
    yield "expire"
    cluster.run(SESSION_MS)
    assert members() == 0
    yield "refill"
    rebalance()
    yield "delete"
    cluster.call_all(COORDINATOR, 1, (beating.ConsumerGroupHeartbeatRequest(GROUP, one, -1) for one in ids))
    assert members() == 0


def streams_members(cluster: Cluster, size: int) -> Iterator[str]:
    """Each thread gets a task, with two standby tasks in unequal zones. The large group is assigned in slices."""
    topology = Topology(0, [Subtopology("0", [TOPIC], state_changelog_topics=[TopicInfo("changelog")])])
    ask = partial(cluster.call, COORDINATOR, 0)
    members = [
        StreamsMember(ask, GROUP, f"member-{number}", topology, client_tags=[KeyValue("zone", "abcaba"[number % 6])])
        for number in range(size)
    ]

    def rebalance(staying: list[StreamsMember]) -> None:
        expected = {("0", index): 3 for index in range(size)}
        for _ in range(20):
            answers = cluster.call_all(COORDINATOR, 0, [member.request() for member in staying])
            for member, answer in zip(staying, answers, strict=True):
                member.take(answer)
            copies = Counter(task for member in staying for task in (*member.active, *member.standby))
            if copies == expected and len({member.epoch for member in staying}) == 1:
                return
            cluster.run(1000)
        raise TimeoutError("the rebalance did not end")

    _start(cluster, size)
    cluster.create_topics(["changelog"], size)
    yield "create"
    rebalance(members)
    yield "use"
    members.pop().beat(member_epoch=-1)
    rebalance(members)


def _start(cluster: Cluster, partitions: int) -> None:
    cluster.start().create_topics([TOPIC], partitions)
    cluster.find_coordinator(0)
    assert not _listed(cluster)


def _listed(cluster: Cluster) -> list:
    return cluster.call(COORDINATOR, 5, ListGroupsRequest()).groups


def _together(cluster: Cluster, version: int, bodies: list) -> list:
    """Send requests that wait for each other."""
    answers: list = []
    node_id = cluster.leading(COORDINATOR).node_id
    for body in bodies:
        cluster.post(node_id, version, body, answers.append)
    assert cluster.run(TIMEOUT_MS, lambda: len(answers) == len(bodies))
    assert not [error for answer in answers for error in errors(answer)]
    return answers


def _joining(group_id: str, member_id: str) -> beating.ConsumerGroupHeartbeatRequest:
    return beating.ConsumerGroupHeartbeatRequest(
        group_id, member_id, 0, rebalance_timeout_ms=300_000, subscribed_topic_names=[TOPIC], topic_partitions=[]
    )


def _next(answer: beating.ConsumerGroupHeartbeatResponse) -> beating.ConsumerGroupHeartbeatRequest:
    """The heartbeat that accepts the assignment in an answer."""
    owned = answer.assignment and [
        beating.ConsumerGroupHeartbeatRequestTopicPartitions(topic.topic_id, topic.partitions)
        for topic in answer.assignment.topic_partitions
    ]
    return beating.ConsumerGroupHeartbeatRequest(GROUP, answer.member_id, answer.member_epoch, topic_partitions=owned)


def _indexes(beat: beating.ConsumerGroupHeartbeatRequest) -> list[int]:
    return [index for topic in beat.topic_partitions for index in topic.partitions]


def _commit(
    group_id: str, indexes: Iterable[int], member_id: str = "", epoch: int = -1
) -> committing.OffsetCommitRequest:
    parts = [committing.OffsetCommitRequestPartition(index, 1) for index in indexes]
    topic = committing.OffsetCommitRequestTopic(TOPIC, partitions=parts)
    return committing.OffsetCommitRequest(group_id, epoch, member_id, topics=[topic])


def _committed(cluster: Cluster, names: Iterable[str]) -> int:
    asked = (OffsetFetchRequest(groups=[OffsetFetchRequestGroup(name, topics=None)]) for name in names)
    answers = cluster.call_all(COORDINATOR, 9, asked)
    return sum(len(topic.partitions) for answer in answers for topic in answer.groups[0].topics)
