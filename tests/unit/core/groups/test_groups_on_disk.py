"""Groups in a whole broker with a simulated disk: restart, power cut, compaction and a full disk."""

from __future__ import annotations

import pytest

from support.broker.whole_broker import PEER, WholeBroker, round_trip
from support.groups.group_transcript import subscription
from tautolog.core.runtime.node import Reply, Request
from tautolog.core.runtime.ports import Instant
from tautolog.protocol import codec
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.protocol.messages.describe_groups import DescribeGroupsRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from tautolog.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment
from tautolog.sim.disk import SimDisk


class GroupBroker(WholeBroker):
    """A whole broker with the topics `t` and `u`, and a coordinator."""

    def __init__(self, disk=None, **settings):
        super().__init__(disk, offsets_topic_num_partitions=2, group_initial_rebalance_delay_ms=0, **settings)
        topics = [CreatableTopic("t", 2, 1), CreatableTopic("u", 1, 1)]
        self.ask(CreateTopicsRequest(topics), 7)
        (found,) = self.ask(FindCoordinatorRequest(coordinator_keys=["g"]), 6).coordinators
        assert (found.error_code, found.host, found.port) == (0, "here", 9092)

    def join(self, instance_id=None, version=9):
        """Joins `g` as its only member. Returns the answer."""
        protocols = [JoinGroupRequestProtocol("range", subscription("t"))]
        body = JoinGroupRequest("g", 10_000, 20_000, "", instance_id, "consumer", protocols)
        body = round_trip(codec.request_codec(11, version), body)
        self.broker.receive(self.now(), PEER, Request(11, version, "app", body, "join"))
        effects = self.settle()
        while not (replies := [effect for effect in effects if isinstance(effect, Reply)]):
            effects = self.wait(1)
        return round_trip(codec.response_codec(11, version), replies[0].message)

    def wait(self, milliseconds):
        """Lets time pass. Returns the effects of the broker in this time."""
        effects = []
        end = self.monotonic_ms + milliseconds
        while (deadline := self.broker.next_wake()) is not None and deadline <= end:
            self.monotonic_ms = max(self.monotonic_ms, deadline)
            self.broker.wake(self.now())
            effects += self.settle()
        self.monotonic_ms = max(self.monotonic_ms, end)
        return effects

    def commit(self, offset, topic="t", member=("", -1), group_id="g"):
        part = OffsetCommitRequestPartition(0, offset)
        topics = [OffsetCommitRequestTopic(topic, partitions=[part])]
        answer = self.ask(OffsetCommitRequest(group_id, member[1], member[0], None, -1, topics), 9)
        return answer.topics[0].partitions[0].error_code

    def seen(self):
        """The description and the offsets of `g`."""
        (group,) = self.ask(DescribeGroupsRequest(["g"]), 6).groups
        (offsets,) = self.ask(OffsetFetchRequest(groups=[OffsetFetchRequestGroup("g", topics=None)]), 10).groups
        return group, offsets


def stable(broker, instance_id):
    """Creates a stable group with one member and one offset. Returns the id of the member."""
    joined = broker.join(instance_id, version=5 if instance_id else 3)
    given = [SyncGroupRequestAssignment(joined.member_id, b"all of t")]
    synced = broker.ask(SyncGroupRequest("g", 1, joined.member_id, instance_id, "consumer", "range", given), 5)
    assert (synced.error_code, synced.assignment) == (0, b"all of t")
    assert broker.commit(7, member=(joined.member_id, 1)) == 0
    return joined.member_id


@pytest.mark.parametrize("instance_id", [None, "place"])
def test_members_and_offsets_survive_a_restart(instance_id):
    broker = GroupBroker()
    member_id = stable(broker, instance_id)
    before = broker.seen()
    assert before[0].group_state == "Stable"
    broker.restart()
    assert broker.seen() == before
    assert broker.ask(HeartbeatRequest("g", 1, member_id, instance_id), 4).error_code == 0
    broker.wait(9_990)
    assert broker.seen()[0].group_state == "Stable"
    broker.wait(20)
    assert broker.seen()[0].group_state == "Empty"
    assert broker.seen()[1] == before[1]
    broker.restart()
    assert broker.seen()[0].group_state == "Empty"


def test_synced_groups_survive_a_power_cut():
    disk = SimDisk()
    broker = GroupBroker(disk)
    stable(broker, None)
    disk.sync_all()
    before = broker.seen()
    broker.commit(8)
    disk.power_cut()
    broker.restart()
    assert broker.seen() == before


@pytest.mark.slow
def test_compaction_keeps_the_latest_group_and_offsets():
    broker = GroupBroker(log_cleaner_backoff_ms=1000)
    configs = [
        AlterableConfig("internal.segment.bytes", 0, "4096"),
        AlterableConfig("min.cleanable.dirty.ratio", 0, "0.01"),
    ]
    altered = broker.ask(IncrementalAlterConfigsRequest([AlterConfigsResource(2, "__consumer_offsets", configs)]), 1)
    assert not altered.responses[0].error_code
    stable(broker, None)
    broker.wait(10_010)
    for offset in range(300):
        assert broker.commit(offset) == 0
        assert broker.commit(offset, "u") == 0
    before = broker.seen()
    sizes = [partition.log.size_bytes for partition in broker.broker.replicas.of_topic("__consumer_offsets")]
    broker.wait(60_000)
    smaller = [partition.log.size_bytes for partition in broker.broker.replicas.of_topic("__consumer_offsets")]
    assert sum(smaller) < sum(sizes) / 3
    broker.restart()
    assert broker.seen() == before


def test_deleting_a_topic_deletes_its_offsets():
    broker = GroupBroker()
    broker.commit(1)
    broker.commit(2, "u")
    broker.ask(DeleteTopicsRequest(topic_names=["t"]), 5)
    for _ in range(2):
        (topic,) = broker.seen()[1].topics
        assert topic.partitions[0].committed_offset == 2
        broker.restart()


def test_deleting_the_offsets_topic_deletes_the_groups():
    broker = GroupBroker()
    stable(broker, None)
    broker.ask(DeleteTopicsRequest(topic_names=["__consumer_offsets"]), 5)
    for _ in range(2):
        assert broker.seen()[0].error_code == ErrorCode.NOT_COORDINATOR
        assert broker.commit(1) == ErrorCode.NOT_COORDINATOR
        broker.restart()
    broker.ask(FindCoordinatorRequest("g"), 3)
    assert broker.seen()[0].error_code == ErrorCode.GROUP_ID_NOT_FOUND


def test_full_disk_refuses_only_commits():
    broker = GroupBroker()
    member_id = stable(broker, None)
    before = broker.seen()
    broker.disk.full = True
    assert broker.commit(8, member=(member_id, 1)) == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert broker.commit(8, group_id="h") == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert broker.seen() == before
    assert broker.ask(HeartbeatRequest("g", 1, member_id), 4).error_code == 0
    assert len([line for line in broker.reports if "cannot be written" in line]) == 1
    broker.disk.full = False
    assert broker.commit(9, member=(member_id, 1)) == 0
    after = broker.seen()
    broker.restart()
    assert broker.seen() == after


def test_offsets_expire_by_the_wall_clock():
    broker = GroupBroker(offsets_retention_minutes=1, offsets_retention_check_interval_ms=1000, clock_settle_ms=0)
    broker.commit(1)
    broker.wait(59_000)
    assert broker.seen()[1].topics
    broker.wait(2_500)
    assert not broker.seen()[1].topics
    assert broker.seen()[0].error_code == ErrorCode.GROUP_ID_NOT_FOUND

    broker.commit(1)
    now = broker.now()
    broker.broker.wake(Instant(now.monotonic_ms + 1000, now.wall_ms + 60_000))
    assert not broker.seen()[1].topics
