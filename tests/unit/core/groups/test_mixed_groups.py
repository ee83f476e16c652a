"""Details of consumer groups with members of both protocols, in which Tautolog does what Apache Kafka 4.4 does."""

from __future__ import annotations

import pytest

from support.groups.classic_members import ClassicMember
from support.groups.consumer_members import ConsumerMember, described, settle
from support.groups.group_world import GroupWorld
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from tautolog.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup


@pytest.fixture
def world():
    at_once = {"group.consumer.assignment.interval.ms": "0", "group.initial.rebalance.delay.ms": "0"}
    return GroupWorld(at_once, topics=(("t", 4), ("u", 2))).ready()


def mixed(world, **fields):
    modern, classic = ConsumerMember(world, "a", "t"), ClassicMember(world, "t", **fields)
    modern.beat()
    classic.join()
    return modern, classic


def leave(world, *member_ids):
    body = LeaveGroupRequest("g", members=[MemberIdentity(member_id) for member_id in member_ids])
    return [member.error_code for member in world.ask("leave_group", 5, body).members]


def test_members_that_leave_together_raise_the_epoch_once(world):
    _, classic = mixed(world)
    ConsumerMember(world, "b", "t").beat()
    before = described(world).group_epoch
    assert leave(world, "b", "nobody", classic.member_id) == [0, ErrorCode.UNKNOWN_MEMBER_ID, 0]
    assert described(world).group_epoch == before + 1


def test_group_whose_members_all_leave_together_stays_a_consumer_group(world):
    _, classic = mixed(world)
    assert leave(world, "a", classic.member_id) == [0, 0]
    assert described(world).group_state == "Empty"


def test_members_stay_if_their_removal_cannot_be_written(world):
    _, classic = mixed(world)
    world.disk_full = True
    assert all(leave(world, "a", classic.member_id))
    assert len(world.groups.groups["g"].members) == 2


def test_classic_member_keeps_its_instance_id_if_a_join_leaves_it_out(world):
    _, classic = mixed(world, instance_id="i")
    classic.instance_id = None
    classic.join()
    assert [member.instance_id for member in described(world).members] == [None, "i"]


def test_classic_member_that_replaces_a_static_one_starts_no_rebalance(world):
    settle(ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t", instance_id="i", server_assignor="range"))
    before = described(world).group_epoch
    assert ClassicMember(world, "t", instance_id="i").join().generation_id == before


def test_classic_member_must_keep_one_of_its_protocols(world):
    _, classic = mixed(world)
    classic.protocol = "other"
    assert classic.join().error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL


def test_subscription_is_read_only_after_the_member_has_its_id(world):
    mixed(world, protocol="range")
    body = JoinGroupRequest("g", 45_000, 60_000, "", None, "consumer", [JoinGroupRequestProtocol("range", b"")])
    response = world.ask("join_group", 9, body)
    assert response.error_code == ErrorCode.MEMBER_ID_REQUIRED
    body.member_id = response.member_id
    assert world.ask("join_group", 9, body).error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL


def test_classic_member_joins_again_only_when_all_its_partitions_are_free(world):
    first, second = ConsumerMember(world, "a", "t", server_assignor="range"), ConsumerMember(world, "b", "u")
    settle(first, second)
    classic = ClassicMember(world, "t", "u")
    classic.join()
    settle(first)
    assert classic.beat() == 0
    settle(second)
    assert classic.beat() == ErrorCode.REBALANCE_IN_PROGRESS


def test_waiting_member_learns_its_id_when_its_group_is_converted(world):
    first, second = ClassicMember(world, "t"), ClassicMember(world, "t")
    first.join()
    assert second.join() is None
    ConsumerMember(world, "a", "t").beat()
    [response] = [reply.message for reply in world.drain() if reply.message.error_code]
    assert response.error_code == ErrorCode.REBALANCE_IN_PROGRESS
    assert response.member_id in world.groups.groups["g"].members


def test_classic_member_fetches_offsets_with_a_wrong_generation(world):
    _, classic = mixed(world)
    body = OffsetFetchRequest(groups=[OffsetFetchRequestGroup("g", classic.member_id, classic.generation - 1)])
    assert world.ask("offset_fetch", 9, body).groups[0].error_code == ErrorCode.ILLEGAL_GENERATION


def test_only_a_static_member_converts_its_group_by_joining_with_the_classic_protocol(world):
    ConsumerMember(world, "a", "t").beat()
    classic = ClassicMember(world, "t")
    classic.member_id = "a"
    assert classic.join().error_code == 0
    assert described(world).members[0].member_type == 0


def test_converted_member_loses_its_partitions_if_it_subscribes_only_to_a_missing_topic(world):
    classic = ClassicMember(world, "missing", instance_id="i")
    classic.join()
    classic.sync([(classic, [("t", 0)])])
    assert classic.owned == {("t", 0)}
    successor = ConsumerMember(world, "a", "missing", instance_id="i")
    settle(successor)
    (member,) = described(world).members
    assert (member.assignment.topic_partitions, member.target_assignment.topic_partitions) == ([], [])
