"""Share groups: members, assignments, timeouts, failed writes, and restarts of the coordinator."""

from __future__ import annotations

import pytest

from support.groups.consumer_members import ConsumerMember
from support.groups.group_world import GroupWorld
from support.groups.share_states import ShareMember, described
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_share_group_offsets import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
)
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.delete_share_group_offsets import (
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic,
)
from tautolog.protocol.messages.describe_share_group_offsets import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic,
)
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

AT_ONCE = {"group.share.assignment.interval.ms": "0"}


def world_of(partitions=4, settings=()):
    return GroupWorld(AT_ONCE | dict(settings), topics=(("t", partitions), ("u", 1))).ready()


def settle(*members, rounds=4):
    """Let each member send a few heartbeats."""
    for _ in range(rounds):
        for member in members:
            member.beat()


def pass_time(world, milliseconds, *members, step=5000):
    """Let time pass, while these members send their heartbeats."""
    for _ in range(0, milliseconds, step):
        for _ in world.wait(step):
            pass
        for member in members:
            member.beat()


def test_partitions_are_assigned_when_their_state_is_initialized():
    world = world_of()
    member = ShareMember(world, "a", "t")
    assert member.beat().assignment.topic_partitions == []
    assert len(world.others.starts) == 4
    assert set(world.others.starts.values()) == {-1}
    member.beat()
    assert member.indexes() == [0, 1, 2, 3]
    assert member.beat().assignment is None
    assert world.others.requests == 4


def test_offset_fetch_for_a_share_group_is_no_error():
    world = world_of()
    ShareMember(world, "a", "t").beat()
    assert world.groups.offsets.check_fetch("g", "", -1) == ErrorCode.NONE


def test_members_share_partitions():
    world = world_of(partitions=2)
    members = [ShareMember(world, name, "t") for name in "abc"]
    settle(*members)
    assert sorted(len(member.owned) for member in members) == [1, 1, 2]
    members[0].request(-1)
    settle(*members[1:])
    assert sorted(member.indexes() for member in members[1:]) == [[0], [1]]


def test_many_joins_need_few_assignments():
    world = GroupWorld(topics=(("t", 4),)).ready()  # with the default interval of one second
    members = [ShareMember(world, name, "t") for name in "abcd"]
    settle(*members)
    assert [len(member.owned) for member in members] == [0, 0, 0, 0]
    pass_time(world, 1000, step=1000)
    settle(*members)
    assert [len(member.owned) for member in members] == [1, 1, 1, 1]


@pytest.mark.parametrize("answers", [ErrorCode.UNKNOWN_SERVER_ERROR, False])
def test_initialization_is_repeated(answers):
    world = world_of()
    member = ShareMember(world, "a", "t")
    world.others.failing = answers
    settle(member)
    assert member.indexes() == []
    assert world.others.requests == (16 if answers else 4)
    world.others.failing = None
    if answers is False:
        world.restart()  # the coordinator has moved while it waited for an answer
    settle(member)
    assert member.indexes() == [0, 1, 2, 3]


def test_silent_member_loses_its_partitions():
    world = world_of()
    first, second = ShareMember(world, "a", "t"), ShareMember(world, "b", "t")
    settle(first, second)
    assert len(first.owned) == 2
    pass_time(world, 50_000, first)
    assert first.indexes() == [0, 1, 2, 3]
    assert second.beat().error_code == ErrorCode.UNKNOWN_MEMBER_ID


def test_group_survives_a_restart_of_its_coordinator():
    world = world_of()
    first, second = ShareMember(world, "a", "t"), ShareMember(world, "b", "t", "u")
    settle(first, second)
    before = described(world)
    assert [len(member.subscribed_topic_names) for member in before.members] == [1, 2]
    requests = world.others.requests
    world.restart()
    assert described(world) == before
    settle(first, second)
    assert described(world) == before
    assert world.others.requests == requests, "the coordinator knows the initialized partitions"
    world.restart()
    pass_time(world, 50_000)
    assert described(world).members == [], "sessions expire after a restart, too"
    pass_time(world, 700_000, step=100_000)
    assert described(world).group_state == "Empty", "an empty share group stays, because it has a state"


def test_failed_write_changes_nothing():
    world = world_of()
    first, second = ShareMember(world, "a", "t"), ShareMember(world, "b", "t")
    settle(first)
    before = described(world)
    world.disk_full = True
    assert second.beat().error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert first.request(-1).error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert described(world) == before
    world.disk_full = False
    settle(first, second)
    assert [len(member.owned) for member in (first, second)] == [2, 2]


def test_deleted_topic_is_forgotten():
    world = world_of()
    member = ShareMember(world, "a", "t", "u")
    settle(member)
    assert len(member.owned) == 5
    world.controller.drop("t")
    settle(member)
    epoch = described(world).group_epoch
    settle(member)
    assert (len(member.owned), described(world).group_epoch) == (1, epoch)
    world.controller.make("t", 2)
    settle(member)
    assert len(member.owned) == 3


def test_topic_can_be_deleted_while_its_state_is_initialized():
    world = world_of()
    member = ShareMember(world, "a", "t", "u")
    world.ask("share_group_heartbeat", 1, ShareGroupHeartbeatRequest("g", "a", 0, None, member.topics))
    world.controller.drop("t")  # the share coordinator has not answered yet
    settle(member)
    assert len(member.owned) == 1


def test_repeated_request_after_a_lost_answer():
    world = world_of()
    member = ShareMember(world, "a", "t")
    joined = member.beat().member_epoch
    assert member.request(joined).member_epoch == joined + 1  # the answer is lost
    assert member.request(joined).member_epoch == joined + 1
    assert member.request(joined - 1).error_code == ErrorCode.FENCED_MEMBER_EPOCH
    assert member.request(joined + 2).error_code == ErrorCode.FENCED_MEMBER_EPOCH


def test_full_group_refuses_members():
    world = world_of(settings={"group.share.max.size": "1"})
    member = ShareMember(world, "a", "t")
    settle(member)
    assert ShareMember(world, "b", "t").beat().error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    assert ShareMember(world, "", "t").beat().error_code == ErrorCode.INVALID_REQUEST
    assert member.beat().error_code == 0


@pytest.mark.parametrize(("group_id", "member_id"), [("g" * 40_000, "a"), ("g", "a" * 40_000)], ids=["group", "member"])
def test_id_that_is_too_long_for_a_record_is_refused(group_id, member_id):
    world = world_of()
    assert ShareMember(world, member_id, "t", group_id=group_id).beat().error_code == ErrorCode.INVALID_REQUEST
    assert world.records() == []


def test_deleted_group_leaves_no_records_and_no_states():
    world = world_of()
    member = ShareMember(world, "a", "t")
    settle(member)
    delete = DeleteGroupsRequest(["g"])
    assert world.ask("delete_groups", 2, delete).results[0].error_code == ErrorCode.NON_EMPTY_GROUP
    member.request(-1)
    world.ask("delete_groups", 2, delete)
    for _ in world.wait(0):
        pass
    assert [effect.message.results[0].error_code for effect in world.drain()] == [0]
    latest = {record.key: record.value for record in world.records()}
    assert {int.from_bytes(key[:2], "big") for key in latest} == {10, 11, 12, 13, 14, 15}
    assert set(latest.values()) == {None}
    assert world.others.starts == {}


def test_group_stays_if_its_states_cannot_be_deleted():
    world = world_of()
    member = ShareMember(world, "a", "t")
    settle(member)
    member.request(-1)
    for failing, error in ((ErrorCode.UNKNOWN_SERVER_ERROR,) * 2, (None, 0)):
        world.others.failing = failing
        world.ask("delete_groups", 2, DeleteGroupsRequest(["g"]))
        for _ in world.wait(0):
            pass
        assert [effect.message.results[0].error_code for effect in world.drain()] == [error]
    assert "g" not in world.groups.groups


def test_member_that_joins_while_offsets_are_deleted_gets_new_ones():
    world = world_of()
    member = ShareMember(world, "a", "t")
    settle(member)
    member.request(-1)
    world.others.starts = dict.fromkeys(world.others.starts, 7)
    body = DeleteShareGroupOffsetsRequest("g", [DeleteShareGroupOffsetsRequestTopic("t")])
    world.ask("delete_share_group_offsets", 0, body)  # the share coordinator has not answered yet
    member.epoch = 0
    settle(member)
    assert member.indexes() == [0, 1, 2, 3]
    assert set(world.others.starts.values()) == {-1}


def test_start_offset_is_changed_while_its_state_is_initialized():
    world = world_of(partitions=1)
    for epoch in (0, -1):
        world.ask("share_group_heartbeat", 1, ShareGroupHeartbeatRequest("g", "a", epoch, None, ["t"]))
    topic = AlterShareGroupOffsetsRequestTopic("t", [AlterShareGroupOffsetsRequestPartition(0, 7)])
    world.ask("alter_share_group_offsets", 0, AlterShareGroupOffsetsRequest("g", [topic]))
    for _ in world.wait(0):
        pass
    assert [effect.message.responses[0].partitions[0].error_code for effect in world.drain()] == [0]
    member = ShareMember(world, "a", "t")
    settle(member)
    assert (member.indexes(), list(world.others.starts.values())) == ([0], [7])


def test_start_offset_is_not_confirmed_if_the_group_cannot_be_written():
    world = world_of(partitions=1)
    topic = AlterShareGroupOffsetsRequestTopic("t", [AlterShareGroupOffsetsRequestPartition(0, 7)])
    world.ask("alter_share_group_offsets", 0, AlterShareGroupOffsetsRequest("g", [topic]))
    world.disk_full = True
    for _ in world.wait(0):
        pass
    (effect,) = world.drain()
    assert effect.message.responses[0].partitions[0].error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE


@pytest.mark.slow
def test_many_groups_are_described_together():
    world = world_of()
    groups = [DescribeShareGroupOffsetsRequestGroup(name, None) for name in ["", *map(str, range(4000))]]
    answer = world.ask("describe_share_group_offsets", 1, DescribeShareGroupOffsetsRequest(groups))
    assert [group.error_code for group in answer.groups] == [ErrorCode.INVALID_GROUP_ID] + [0] * 4000


@pytest.mark.parametrize("deleted", [False, True])
def test_topic_can_be_deleted_while_its_lag_is_computed(deleted):
    world = world_of(partitions=1)
    settle(ShareMember(world, "a", "t"))
    world.others.starts = dict.fromkeys(world.others.starts, 7)
    group = DescribeShareGroupOffsetsRequestGroup("g", [DescribeShareGroupOffsetsRequestTopic("t", [0])])
    world.ask("describe_share_group_offsets", 1, DescribeShareGroupOffsetsRequest([group]))
    steps = world.wait(1)
    next(steps)  # the share coordinator has answered, and the leader has not
    if deleted:
        world.controller.drop("t")
    assert len(list(steps)) == 1
    list(world.wait(1))  # after the start of the log, the coordinator asks for its end
    (effect,) = world.drain()
    part = effect.message.groups[0].topics[0].partitions[0]
    assert (part.start_offset, part.lag) == ((-1, -1) if deleted else (7, 2))


def test_group_has_one_type():
    world = world_of()
    ShareMember(world, "a", "t").beat()
    assert ConsumerMember(world, "b", "t").beat().error_code == ErrorCode.GROUP_ID_NOT_FOUND
    assert ConsumerMember(world, "b", "t").commit(1, 0, epoch=-1) == ErrorCode.GROUP_ID_NOT_FOUND
    ConsumerMember(world, "b", "t", group_id="other").beat()
    assert ShareMember(world, "a", "t", group_id="other").beat().error_code == ErrorCode.GROUP_ID_NOT_FOUND


def world_with_a_failed_deletion():
    """The share coordinators are not ready, so the group coordinator will repeat the deletion of the group."""
    world = world_of()
    member = ShareMember(world, "a", "t")
    settle(member)
    member.request(-1)
    world.others.failing = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    world.ask("delete_groups", 2, DeleteGroupsRequest(["g"]))
    return world


def test_repeated_deletion_does_not_remove_the_states_of_a_new_member():
    world = world_with_a_failed_deletion()
    world.others.failing = None
    topic = AlterShareGroupOffsetsRequestTopic("t", [AlterShareGroupOffsetsRequestPartition(0, 7)])
    altered = world.ask("alter_share_group_offsets", 0, AlterShareGroupOffsetsRequest("g", [topic]))
    member = ShareMember(world, "b", "t")
    member.beat()
    pass_time(world, 15_000, member)
    assert len(member.owned) == len(world.others.starts) == 4
    assert altered.error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE


def test_group_can_be_deleted_if_it_has_missed_the_deletion_of_its_topic():
    world = world_of()
    member = ShareMember(world, "a", "t")
    settle(member)
    member.request(-1)
    world.disk_full = True
    world.controller.drop("t")
    world.disk_full, world.others.failing = False, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    world.ask("delete_groups", 2, DeleteGroupsRequest(["g"]))
    pass_time(world, 5000)
    assert "g" not in world.groups.groups


@pytest.mark.parametrize("replaced_by", ["a second deletion", "a new leader epoch"])
def test_repeated_deletion_does_not_remove_the_states_of_a_group_that_was_replaced(replaced_by):
    world = world_with_a_failed_deletion()
    world.others.failing = None
    if replaced_by == "a second deletion":
        world.ask("delete_groups", 2, DeleteGroupsRequest(["g"]))
        list(world.wait(0))
        assert "g" not in world.groups.groups
    else:
        world.groups.reload()
    member = ShareMember(world, "b", "t")
    member.beat()
    pass_time(world, 15_000, member)
    assert len(member.owned) == len(world.others.starts) == 4


def test_former_coordinator_does_not_repeat_its_deletion(monkeypatch):
    world = world_with_a_failed_deletion()
    list(world.wait(0))
    world.others.failing = None
    monkeypatch.setattr(world.groups.journal, "partition", lambda _: None)  # the partition has moved away
    pass_time(world, 5000)
    assert len(world.others.starts) == 4  # the next coordinator may have members that use them


def test_repeated_initialization_leaves_no_state_of_a_deleted_group():
    world = world_of()
    world.others.failing = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    member = ShareMember(world, "a", "t")
    member.beat()
    member.request(-1)
    world.others.failing = None
    for _ in range(2):  # an admin client repeats the request after a temporary error
        world.ask("delete_groups", 2, DeleteGroupsRequest(["g"]))
        pass_time(world, 5000)
    assert "g" not in world.groups.groups
    assert not world.others.starts
