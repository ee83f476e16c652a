"""Consumer groups with the protocol of KIP-848: rebalances, timeouts, failed writes and restarts of the coordinator."""

from __future__ import annotations

import pytest

from support.groups.classic_members import ClassicMember
from support.groups.consumer_members import ConsumerMember, described, settle
from support.groups.group_transcript import subscription
from support.groups.group_world import GroupWorld
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.groups.consumer import patterns
from tautolog.core.runtime.protections import Protection
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)

AT_ONCE = {"group.consumer.assignment.interval.ms": "0"}


def world_of(partitions=4, settings=(), without=()):
    return GroupWorld(AT_ONCE | dict(settings), topics=(("t", partitions), ("u", 1)), without=without).ready()


def pass_time(world, milliseconds, *members, step=5000):
    """Let time pass, while these members send their heartbeats."""
    for _ in range(0, milliseconds, step):
        for _ in world.wait(step):
            pass
        for member in members:
            member.beat()


def test_partition_moves_only_after_its_owner_has_revoked_it():
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    first.beat()
    assert first.indexes() == [0, 1, 2, 3]
    second.beat()
    assert second.indexes() == []
    assert described(world).group_state == "Reconciling"
    first.request(first.epoch)  # this heartbeat asks it to revoke two partitions; the member does not do it yet
    second.beat()
    assert second.indexes() == []
    first.owned = {place for place in first.owned if place[1] < 2}
    first.beat()
    second.beat()
    assert (first.indexes(), second.indexes()) == ([0, 1], [2, 3])
    assert described(world).group_state == "Stable"


def test_unmoved_partitions_are_never_revoked():
    world = world_of(partitions=6)
    members = [ConsumerMember(world, name, "t") for name in "abc"]
    kept = {}
    for count in (1, 2, 3):
        settle(*members[:count])
        for member in members[:count]:
            kept.setdefault(member, set(member.owned))
            assert member.owned <= kept[member], "a member loses partitions, but gets no others"
            kept[member] = set(member.owned)
    assert [len(member.owned) for member in members] == [2, 2, 2]


def test_many_joins_need_few_assignments():
    world = GroupWorld(topics=(("t", 4),)).ready()  # with the default interval of one second
    members = [ConsumerMember(world, name, "t") for name in "abcd"]
    settle(*members)
    assert [len(member.owned) for member in members] == [4, 0, 0, 0]
    assert (described(world).group_state, described(world).assignment_epoch) == ("Assigning", 2)
    pass_time(world, 1000, step=1000)
    settle(*members)
    assert [len(member.owned) for member in members] == [1, 1, 1, 1]
    assert described(world).assignment_epoch == described(world).group_epoch


def test_silent_member_loses_its_partitions():
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    settle(first, second)
    pass_time(world, 40_000, first)
    assert first.indexes() == [0, 1]
    pass_time(world, 10_000, first)
    assert first.indexes() == [0, 1, 2, 3]
    assert second.beat().error_code == ErrorCode.UNKNOWN_MEMBER_ID


def test_member_that_does_not_revoke_is_removed():
    world = world_of()
    first = ConsumerMember(world, "a", "t", rebalance_timeout_ms=10_000)
    second = ConsumerMember(world, "b", "t")
    first.beat()
    second.beat()
    for _ in range(2):
        assert first.request(first.epoch).error_code == 0  # it is alive, but still works on its partitions
        pass_time(world, 5000, second)
    assert first.request(first.epoch).error_code == ErrorCode.UNKNOWN_MEMBER_ID
    assert second.indexes() == [0, 1, 2, 3]


def test_group_survives_a_restart_of_its_coordinator():
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t", instance_id="two")
    first.beat()
    second.beat()
    first.beat()  # the answer asks it to revoke two partitions, and it has not confirmed this yet
    assert first.commit(7, 0) == 0
    before = described(world)
    world.restart()
    assert described(world) == before
    second.beat()
    assert second.indexes() == [], "the new coordinator knows that the first member has not revoked"
    settle(first, second)
    assert (first.indexes(), second.indexes()) == ([0, 1], [2, 3])
    world.restart()
    pass_time(world, 50_000)
    assert described(world).members == [], "sessions expire after a restart, too"


@pytest.mark.parametrize("again", [False, True])
def test_failed_write_changes_nothing(again):
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    if again:
        settle(first)
    before = described(world)
    world.disk_full = True
    assert second.beat().error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert described(world) == before
    world.disk_full = False
    settle(first, second)
    assert (first.indexes(), second.indexes()) == ([0, 1], [2, 3])


def test_new_partitions_are_assigned():
    world = world_of()
    member = ConsumerMember(world, "a", "t", "later")
    settle(member)
    world.controller.make("later", 3)
    settle(member)
    assert len(member.owned) == 7
    world.controller.drop("t")
    settle(member)
    assert len(member.owned) == 3


def test_full_group_refuses_members():
    world = world_of(settings={"group.consumer.max.size": "1"})
    ConsumerMember(world, "a", "t", instance_id="one").beat()
    assert ConsumerMember(world, "b", "t").beat().error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    ConsumerMember(world, "a", "t", instance_id="one").request(-2)
    back = ConsumerMember(world, "c", "t", instance_id="one")
    assert (back.beat().error_code, back.indexes()) == (0, [0, 1, 2, 3])


def test_deleted_group_leaves_no_records():
    world = world_of()
    member = ConsumerMember(world, "a", subscribed_topic_regex="t|u", subscribed_topic_names=None)
    settle(member)
    assert len(member.owned) == 5
    assert member.commit(7, 0) == 0
    member.request(-1)
    assert world.ask("delete_groups", 2, DeleteGroupsRequest(["g"])).results[0].error_code == 0
    latest = {record.key: record.value for record in world.records()}
    assert {int.from_bytes(key[:2], "big") for key in latest} == {1, 3, 5, 6, 7, 8, 16}
    assert set(latest.values()) == {None}


def test_deleted_group_leaves_no_record_of_a_regular_expression_that_outlasted_its_member(monkeypatch):
    world = world_of()
    member = ConsumerMember(world, "a", subscribed_topic_regex="t|u", subscribed_topic_names=None)
    settle(member)
    monkeypatch.setattr(patterns, "AVAILABLE", False)  # a broker without the library keeps the topics of expressions
    world.restart()
    member.request(-1)
    assert world.ask("delete_groups", 2, DeleteGroupsRequest(["g"])).results[0].error_code == 0
    latest = {record.key: record.value for record in world.records()}
    assert set(latest.values()) == {None}


def test_empty_classic_group_becomes_a_consumer_group_and_keeps_its_offsets():
    world = world_of()
    assert ConsumerMember(world, "", "t").commit(5, 0, epoch=-1) == 0
    member = ConsumerMember(world, "a", "t")
    settle(member)
    assert member.indexes() == [0, 1, 2, 3]
    assert world.groups.offsets.fetch("g", "t", bytes(16), 0).offset == 5
    world.restart()
    assert described(world).group_state == "Stable"
    assert world.groups.offsets.fetch("g", "t", bytes(16), 0).offset == 5


def test_deleted_group_stays_deleted_if_a_classic_member_had_only_asked_for_its_id():
    world = world_of()
    protocols = [JoinGroupRequestProtocol("range", subscription("t"))]
    asked = world.ask("join_group", 5, JoinGroupRequest("g", 10_000, 10_000, "", None, "consumer", protocols))
    assert asked.error_code == ErrorCode.MEMBER_ID_REQUIRED
    member = ConsumerMember(world, "a", "t")
    settle(member)
    member.request(-1)
    assert world.ask("delete_groups", 2, DeleteGroupsRequest(["g"])).results[0].error_code == 0
    world.restart()
    assert "g" not in world.groups.groups


def test_regular_expressions_follow_the_topics():
    world = world_of()
    member = ConsumerMember(world, "a", subscribed_topic_regex="t.*", subscribed_topic_names=None)
    settle(member)
    assert len(member.owned) == 4
    world.controller.make("two", 2)
    world.controller.make("not-this", 2)
    settle(member)
    assert len(member.owned) == 6
    assert ConsumerMember(world, "b", subscribed_topic_regex="(").beat().error_code == 128


def test_new_regular_expression_gets_a_topic_that_another_member_reads():
    world = world_of()
    first = ConsumerMember(world, "a", "t")
    settle(first)
    second = ConsumerMember(world, "b", subscribed_topic_regex="t.*", subscribed_topic_names=None)
    settle(first, second)
    assert (len(first.owned), len(second.owned)) == (2, 2)


def test_new_regular_expression_gets_its_topics_after_a_restart():
    world = world_of()
    member = ConsumerMember(world, "a", subscribed_topic_regex="t.*", subscribed_topic_names=None)
    assert member.beat().assignment.topic_partitions == []
    world.restart()
    settle(member)
    assert member.indexes() == [0, 1, 2, 3]


def test_hostile_regular_expression_does_not_stop_the_broker():
    world = world_of()
    world.controller.make("a" * 200 + "!", 1)
    member = ConsumerMember(world, "a", subscribed_topic_regex="(a*)*(a*)*(a*)*b", subscribed_topic_names=None)
    member.beat()
    assert member.beat().error_code == 0  # Python's `re` would need longer than the age of the universe
    assert member.owned == set()


# -- each protection, and the bug without it


def moved_early(without):
    """Whether two members own one partition."""
    world = world_of(without=without)
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    first.beat()
    second.beat()
    return bool(first.owned & second.owned)


def given_back(without):
    """The coordinator takes a partition away and gives it back. Return whether another member gets it then, too."""
    world = world_of(without=without)
    first, second, third = (ConsumerMember(world, name, "t") for name in "abc")
    first.beat()
    second.beat()
    first.beat()  # it revokes two partitions
    second.request(-1)
    first.beat()  # it has revoked them, and gets them back
    assert first.indexes() == [0, 1, 2, 3]
    third.beat()
    return bool(first.owned & third.owned)


def late_commit(without):
    """A member commits an offset of a partition that it has lost, with its current epoch. Return whether this is accepted."""
    world = world_of(without=without)
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    settle(first, second)
    return first.commit(1, 3) == 0


def old_commit(without):
    """The same with an old epoch."""
    world = world_of(without=without)
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    first.beat()
    old = first.epoch
    settle(first, second)
    return first.commit(1, 3, epoch=old) == 0


@pytest.mark.parametrize(
    ("protection", "bug"),
    [
        (Protection.KIP_848_WITHHOLD_UNRELEASED, moved_early),
        (Protection.KAFKA_16147_PARTITION_EPOCH, given_back),
        (Protection.KIP_1251_ASSIGNMENT_EPOCH, late_commit),
        (Protection.MEMBER_EPOCH_FENCE, old_commit),
    ],
)
def test_protection_prevents_its_bug(protection, bug):
    assert not bug(())
    assert bug([protection])


def test_owner_may_commit_with_the_epoch_in_which_it_got_the_partition():
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    first.beat()
    old = first.epoch
    settle(first, second)
    assert first.epoch > old
    assert first.commit(1, 0, epoch=old) == 0
    assert second.commit(1, 2, epoch=old) == ErrorCode.STALE_MEMBER_EPOCH


def test_commit_that_no_newer_epoch_can_mend_gets_a_final_error():
    """librdkafka repeats a commit after STALE_MEMBER_EPOCH without end, and completes no revocation meanwhile."""
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    settle(first, second)
    assert first.commit(1, 3) == ErrorCode.UNKNOWN_MEMBER_ID
    assert (first.beat().error_code, first.commit(1, 0)) == (0, 0)


def test_member_may_commit_for_a_topic_that_nobody_in_its_group_reads():
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    first.beat()
    old = first.epoch
    settle(first, second)
    assert first.commit(5, 0, topic="u", epoch=old) == ErrorCode.STALE_MEMBER_EPOCH
    assert first.commit(6, 0, topic="u") == 0
    assert world.groups.offsets.fetch("g", "u", bytes(16), 0).offset == 6


@pytest.mark.parametrize(
    "subscription",
    [
        {"subscribed_topic_names": ["t", "u"]},
        pytest.param(
            {"subscribed_topic_regex": "u"}, marks=pytest.mark.skipif(not patterns.AVAILABLE, reason="needs google-re2")
        ),
    ],
    ids=["name", "unresolved pattern"],
)
def test_subscription_alone_keeps_other_members_from_committing(subscription):
    world = world_of(settings={"group.consumer.assignment.interval.ms": "10000"})
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t", **subscription)
    first.beat()
    second.beat()
    assert not second.owned
    assert first.commit(6, 0, topic="u") == ErrorCode.UNKNOWN_MEMBER_ID


def test_partition_of_a_former_subscription_is_free_only_after_its_revocation():
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "u")
    settle(first, second)
    second.request(second.epoch, second.owned, subscribed_topic_names=[])
    first.beat()
    assert first.commit(6, 0, topic="u") == ErrorCode.UNKNOWN_MEMBER_ID
    second.request(second.epoch, ())
    assert first.commit(6, 0, topic="u") == 0


def test_lost_partition_does_not_refuse_the_other_offsets_of_a_commit():
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    first.beat()
    old = first.epoch
    settle(first, second)
    assert second.commit(9, 3) == 0

    def stored():
        return {index: one.offset for index, one in world.groups.groups.get("g").offsets["t"].items()}

    assert (first.commit(5, 0, 3, epoch=old), stored()) == (ErrorCode.STALE_MEMBER_EPOCH, {3: 9})
    assert (first.commit(5, 0, 3, version=8), stored()) == (ErrorCode.UNSUPPORTED_VERSION, {3: 9})
    assert (first.commit(5, 0, 3), stored()) == (0, {0: 5, 3: 9})
    assert (first.commit(6, 3, 0), stored()) == (ErrorCode.UNKNOWN_MEMBER_ID, {0: 6, 3: 9})


def test_unchanged_position_of_a_lost_partition_succeeds_and_is_not_stored():
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    first.beat()
    old = first.epoch
    assert first.commit(5, 3) == 0
    settle(first, second)
    records = len(world.records())
    assert (first.commit(5, 3), first.commit(6, 3), len(world.records())) == (0, ErrorCode.UNKNOWN_MEMBER_ID, records)
    assert first.commit(5, 3, epoch=old) == ErrorCode.STALE_MEMBER_EPOCH
    assert second.commit(9, 3) == 0
    assert first.commit(5, 3, 0) == 0, "the new owner has gone on"
    assert first.commit(9, 3) == ErrorCode.UNKNOWN_MEMBER_ID, "both have processed the same records"
    assert {index: one.offset for index, one in world.groups.groups.get("g").offsets["t"].items()} == {0: 5, 3: 9}


def test_unchanged_position_does_not_rewind_a_topic_that_nobody_reads_any_more():
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    first.beat()
    assert first.commit(5, 3) == 0
    settle(first, second)
    assert second.commit(9, 3) == 0
    for member in (first, second):
        member.owned = set()
        member.epoch = member.request(member.epoch, (), subscribed_topic_names=["u"]).member_epoch
    settle(first, second)
    assert (first.commit(5, 3), world.groups.offsets.fetch("g", "t", bytes(16), 3).offset) == (0, 9)
    assert (first.commit(2, 3), world.groups.offsets.fetch("g", "t", bytes(16), 3).offset) == (0, 2)


def test_classic_member_may_repeat_the_position_of_a_lost_partition_and_it_is_not_stored():
    """An error would make it give up all its partitions."""
    world = world_of(settings={"group.initial.rebalance.delay.ms": "0"})
    old, new = ClassicMember(world, "t"), ConsumerMember(world, "b", "t")

    def commit(offsets):
        parts = [OffsetCommitRequestPartition(index, offset) for index, offset in offsets.items()]
        topics = [OffsetCommitRequestTopic("t", partitions=parts)]
        answer = world.ask("offset_commit", 8, OffsetCommitRequest("g", old.generation, old.member_id, topics=topics))
        return {part.partition_index: part.error_code for part in answer.topics[0].partitions}

    old.join()
    assert old.sync([(old, [("t", index) for index in range(4)])]) == 0
    assert commit({3: 5}) == {3: 0}
    for _ in range(3):
        new.beat()
        old.follow()
    assert (old.owned, new.indexes()) == ({("t", 0), ("t", 1)}, [2, 3])
    assert new.commit(9, 3) == 0
    assert commit({0: 7, 3: 5}) == {0: 0, 3: 0}
    assert commit({3: 6}) == commit({3: 9}) == {3: ErrorCode.ILLEGAL_GENERATION}
    assert {index: one.offset for index, one in world.groups.groups.get("g").offsets["t"].items()} == {0: 7, 3: 9}


def test_broker_chooses_the_member_id_in_version_0():
    world = world_of()
    body = ConsumerGroupHeartbeatRequest(
        "g", "", 0, rebalance_timeout_ms=1000, subscribed_topic_names=["t"], topic_partitions=[]
    )
    answer = world.ask("consumer_group_heartbeat", 0, body)
    assert answer.member_id == "AAAAAAAAAAAAAAAAAAAABA"


def join_classic(world, kind="consumer", **fields):
    protocols = [JoinGroupRequestProtocol("range", subscription("t"))]
    return world.ask("join_group", 3, JoinGroupRequest("g", 10_000, 10_000, "", None, kind, protocols), **fields)


def test_protocol_of_an_empty_group_can_change():
    world = world_of()
    member = ConsumerMember(world, "a", "t")
    settle(member)
    assert member.commit(5, 0) == 0
    assert join_classic(world, "connect").error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    member.request(-1)
    join_classic(world, "connect")
    assert world.groups.groups["g"].type == "classic"
    assert world.groups.offsets.fetch("g", "t", bytes(16), 0).offset == 5
    assert member.beat().error_code == ErrorCode.GROUP_ID_NOT_FOUND
    world.restart()
    assert world.groups.groups["g"].type == "classic"


def test_group_with_members_of_both_protocols_survives_a_restart():
    world = world_of()
    member = ConsumerMember(world, "a", "t")
    settle(member)
    old = join_classic(world)
    assert old.generation_id == 3
    member.beat()
    member.beat()
    before = described(world)
    assert [one.member_type for one in before.members] == [1, 0]
    world.restart()
    assert described(world) == before
    assert (
        world.ask("heartbeat", 4, HeartbeatRequest("g", 3, old.member_id)).error_code == ErrorCode.REBALANCE_IN_PROGRESS
    )
    member.request(-1)
    assert world.groups.groups["g"].type == "classic"
    world.restart()
    assert list(world.groups.groups["g"].members) == [old.member_id]


def test_silent_classic_member_of_a_consumer_group_is_removed():
    world = world_of()
    member = ConsumerMember(world, "a", "t")
    settle(member)
    join_classic(world)
    settle(member)
    assert member.indexes() == [0, 1]
    pass_time(world, 15_000, member)
    assert member.indexes() == [0, 1, 2, 3]


def test_migration_policy_can_forbid_the_change():
    world = world_of(settings={"group.consumer.migration.policy": "disabled", "group.initial.rebalance.delay.ms": "0"})
    join_classic(world)
    pass_time(world, 1000, step=1000)
    assert ConsumerMember(world, "a", "t").beat().error_code == ErrorCode.GROUP_ID_NOT_FOUND


@pytest.mark.parametrize("policy", ["disabled", "DISABLED", "upgrade", "downgrade"])
def test_only_a_disabled_migration_keeps_classic_members_out_of_a_consumer_group(policy):
    world = world_of(settings={"group.consumer.migration.policy": policy})
    settle(ConsumerMember(world, "a", "t"))
    error = join_classic(world).error_code
    expected = (ErrorCode.INCONSISTENT_GROUP_PROTOCOL, 1) if policy.lower() == "disabled" else (ErrorCode.NONE, 2)
    assert (error, len(described(world).members)) == expected


def test_classic_members_stay_in_a_consumer_group_when_the_migration_is_disabled():
    def join(member_id, instance_id):
        protocols = [JoinGroupRequestProtocol("range", subscription("t"))]
        request = JoinGroupRequest("g", 10_000, 10_000, member_id, instance_id, "consumer", protocols)
        return world.ask("join_group", 5, request).error_code

    world = world_of()
    settle(ConsumerMember(world, "a", "t", instance_id="new"))
    dynamic = join_classic(world)
    assert join("", "old") == ErrorCode.NONE
    world.config = BrokerConfig({**world.settings, "group.consumer.migration.policy": "disabled"})
    world.restart()
    assert join(dynamic.member_id, None) == join("", "old") == ErrorCode.NONE
    assert join("", "new") == join("a", None) == join("", "third") == ErrorCode.INCONSISTENT_GROUP_PROTOCOL


def test_broker_without_re2_keeps_the_topics_of_a_regular_expression(monkeypatch):
    world = world_of()
    member = ConsumerMember(world, "a", subscribed_topic_names=None, subscribed_topic_regex="t.*")
    settle(member)
    monkeypatch.setattr(patterns, "AVAILABLE", False)
    monkeypatch.setattr(patterns, "matching", None)
    world.restart()
    settle(member)
    assert member.indexes() == [0, 1, 2, 3]


def test_group_of_a_broker_with_other_settings_is_kept():
    """The group's records name an assignor and a regular expression that this broker does not accept."""
    world = world_of()
    member = ConsumerMember(world, "a", "t", subscribed_topic_regex="t.*", server_assignor="range")
    settle(member)
    [saved] = world.groups.groups["g"].members.values()
    assert (saved.assignor, described(world).members[0].subscribed_topic_regex) == ("range", "t.*")
    world.config = BrokerConfig({**world.settings, "group.consumer.assignors": "uniform"})
    world.restart()
    settle(member)
    assert member.indexes() == [0, 1, 2, 3]
    assert described(world).assignor_name == "uniform"
    assert patterns.matching("(", ["t"]) == ()


def test_member_that_does_not_revoke_is_removed_when_the_log_can_be_written_again():
    world = world_of()
    first, second = ConsumerMember(world, "a", "t", rebalance_timeout_ms=10_000), ConsumerMember(world, "b", "t")
    settle(first, second, rounds=1)
    for step in range(20):
        first.request(first.epoch)
        world.disk_full = step == 1
        pass_time(world, 5000, second)
    assert second.indexes() == [0, 1, 2, 3]


def test_deleted_group_leaves_nothing_in_memory():
    world = world_of()
    member = ConsumerMember(world, "a", "t")
    member.beat()
    member.request(-1)
    world.ask("delete_groups", 2, DeleteGroupsRequest(["g"]))
    assert not world.groups.heartbeats._checked


def test_invalid_expression_does_not_keep_a_member_from_leaving():
    member = ConsumerMember(world_of(), "a", "t")
    member.beat()
    assert member.request(member.epoch, member.owned, subscribed_topic_regex="(").error_code != 0
    assert member.request(-1, None, subscribed_topic_regex="(").error_code == 0


def test_fenced_member_learns_that_before_its_expression_is_checked():
    member = ConsumerMember(world_of(), "a", "t")
    member.beat()
    assert member.request(member.epoch + 1, subscribed_topic_regex="(").error_code == ErrorCode.FENCED_MEMBER_EPOCH


def test_static_member_that_leaves_without_an_id_is_fenced_in_version_0():
    world = world_of()
    ConsumerMember(world, "a", "t", instance_id="i").beat()
    body = ConsumerGroupHeartbeatRequest("g", "", -2, instance_id="i")
    errors = [world.ask("consumer_group_heartbeat", version, body).error_code for version in (0, 1)]
    assert errors == [ErrorCode.FENCED_INSTANCE_ID, ErrorCode.INVALID_REQUEST]


def test_unchanged_position_with_too_much_metadata_is_refused():
    world = world_of()
    first, second = ConsumerMember(world, "a", "t"), ConsumerMember(world, "b", "t")
    first.beat()
    first.commit(5, 3)
    settle(first, second)
    topic = OffsetCommitRequestTopic("t", partitions=[OffsetCommitRequestPartition(3, 5, -1, "m" * 4097)])
    response = world.ask("offset_commit", 9, OffsetCommitRequest("g", first.epoch, "a", topics=[topic]))
    assert response.topics[0].partitions[0].error_code == ErrorCode.OFFSET_METADATA_TOO_LARGE
