"""Members of consumer groups change their topics, their assignor or their protocol, also while a rebalance is under way."""

from __future__ import annotations

import pytest

from support.groups.classic_members import ClassicMember
from support.groups.consumer_members import ConsumerMember, described, settle
from support.groups.group_world import GroupWorld
from tautolog.protocol.errors import ErrorCode

ALL = [("t", index) for index in range(4)]


def world_of(interval_ms=0, **settings):
    timing = {"group.consumer.assignment.interval.ms": str(interval_ms), "group.initial.rebalance.delay.ms": "0"}
    return GroupWorld(timing | settings, topics=(("t", 4), ("u", 1))).ready()


def topics_in(world, answer):
    return [world.image.by_id[topic.topic_id].name for topic in answer.assignment.topic_partitions]


def rebalance(*members):
    for member in members * 4:
        member.follow() if isinstance(member, ClassicMember) else member.beat()


def test_static_members_that_return_with_another_assignor_get_its_assignment():
    """KAFKA-20434."""
    world = world_of()
    members = [ConsumerMember(world, name, "t", instance_id=name) for name in "ba"]
    settle(*members)
    assert [member.indexes() for member in members] == [[0, 1], [2, 3]]
    for member in members:
        member.request(-2)
    members = [ConsumerMember(world, name * 2, "t", instance_id=name, server_assignor="range") for name in "ba"]
    settle(*members)
    assert [member.indexes() for member in members] == [[2, 3], [0, 1]]


def test_wish_for_an_assignor_starts_a_rebalance_only_if_the_assignor_changes():
    world = world_of()
    member = ConsumerMember(world, "a", "t")
    member.beat()
    assert member.request(member.epoch, server_assignor="uniform").member_epoch == member.epoch
    assert ConsumerMember(world, "b", server_assignor="uniform").beat().member_epoch == member.epoch
    ConsumerMember(world, "c", server_assignor="range").beat()
    assert member.request(member.epoch, server_assignor="range").member_epoch == member.epoch + 1


def test_static_member_returns_without_the_wishes_of_its_last_process():
    """A relative of KAFKA-19720: a client that has no regular expression and no assignor leaves these fields out."""
    world = world_of()
    first = ConsumerMember(world, "a", instance_id="i", subscribed_topic_regex="t", server_assignor="range")
    settle(first)
    first.request(-2)
    second = ConsumerMember(world, "b", "u", instance_id="i")
    settle(second)
    assert (second.indexes(), described(world).assignor_name) == ([0], "uniform")


def test_member_is_not_told_a_topic_that_it_has_given_up_before_the_next_target_assignment():
    """KAFKA-19431."""
    world = world_of(interval_ms=1000)
    member = ConsumerMember(world, "a", "t", "u")
    member.beat()
    assert topics_in(world, member.request(member.epoch, subscribed_topic_names=["u"])) == ["u"]
    assert topics_in(world, member.request(member.epoch, subscribed_topic_names=["t", "u"])) == ["t", "u"]


def test_member_is_not_told_a_topic_that_it_has_given_up_while_it_revokes():
    """KAFKA-19431."""
    world = world_of()
    member = ConsumerMember(world, "a", "t", "u")
    member.beat()
    ConsumerMember(world, "b", "t").beat()
    member.request(member.epoch)
    assert topics_in(world, member.request(member.epoch, subscribed_topic_names=["t"])) == ["t"]


def test_classic_member_is_not_told_a_topic_that_it_has_given_up_while_it_revokes():
    """KAFKA-19431: Java's client joins again after such an assignment, and never revokes."""
    world = world_of()
    modern, classic = ConsumerMember(world, "a"), ClassicMember(world, "t", "u")
    modern.beat()
    rebalance(classic, modern)
    modern.request(modern.epoch, subscribed_topic_names=["t"])
    classic.join()
    classic.topics, classic.owned = ["t"], set(ALL)
    classic.join()
    assert classic.sync() == 0
    assert classic.owned < set(ALL)


def test_classic_member_joins_again_only_for_a_new_target_assignment():
    """KAFKA-20272: until then, each SyncGroup was refused, and the member joined without a pause."""
    world = world_of(interval_ms=1000)
    modern, classic = ConsumerMember(world, "a", "t"), ClassicMember(world, "t")
    modern.beat()
    classic.join()
    assert (classic.sync(), classic.beat()) == (0, 0)
    list(world.wait(1000))
    assert classic.beat() == 0, "the heartbeats of the other member compute the assignment"
    modern.beat()
    assert classic.beat() == ErrorCode.REBALANCE_IN_PROGRESS
    rebalance(classic, modern)
    assert len(classic.owned) == len(modern.owned) == 2


def test_classic_members_get_a_new_partition_although_no_other_member_sends_heartbeats():
    """A relative of KAFKA-20272."""
    world = world_of(**{"group.consumer.migration.policy": "upgrade"})
    modern, classic = ConsumerMember(world, "a", "t"), ClassicMember(world, "t")
    modern.beat()
    classic.join()
    modern.request(-1)
    rebalance(classic)
    world.controller.grow("t", 5)
    rebalance(classic)
    assert len(classic.owned) == 5


@pytest.mark.parametrize(("protocol", "converted"), [("stream", False), ("cooperative-sticky", True)])
def test_group_whose_assignor_sends_its_own_data_stays_a_classic_group(protocol, converted):
    """KAFKA-18134: the coordinator's assignments would lack this data. The usual assignors of clients do not need theirs."""
    world = world_of()
    classic = ClassicMember(world, "t", protocol=protocol)
    classic.join()
    classic.sync([(classic, ALL)], user_data=b"tasks")
    assert ConsumerMember(world, "a", "t").beat().error_code == (0 if converted else ErrorCode.GROUP_ID_NOT_FOUND)


def test_group_stays_a_classic_group_if_a_member_could_not_join_again(monkeypatch):
    """kafka-go sends version 1 of the subscription without the owned partitions, which a consumer group needs in each JoinGroup."""
    monkeypatch.setattr("support.groups.classic_members.pack_partitions", lambda _: b"")
    world = world_of()
    classic = ClassicMember(world, "t", protocol="range")
    classic.join()
    classic.sync([(classic, ALL)])
    assert ConsumerMember(world, "a", "t").beat().error_code == ErrorCode.GROUP_ID_NOT_FOUND
    assert classic.join().error_code == 0


@pytest.mark.parametrize("assignment", ["cleared", "smaller"])
def test_conversion_gives_away_no_partition_that_a_cooperative_member_still_has(assignment):
    """A relative of KAFKA-17733: in a rebalance, the last assignment of a member does not say what it owns."""
    world = world_of()
    first, second = ClassicMember(world, "t"), ClassicMember(world, "u")
    first.join()
    first.sync([(first, ALL)])
    second.join()
    first.join()
    second.joined()
    if assignment == "cleared":
        ClassicMember(world, "u").join()
    else:
        first.sync([(first, ALL[:1])])
        first.owned = set(ALL)  # it has not revoked the others yet
    modern = ConsumerMember(world, "a", "t")
    settle(modern)
    assert modern.indexes() == []
    rebalance(first, modern)
    assert sorted([*modern.indexes(), *(index for _, index in first.owned)]) == [0, 1, 2, 3]
    assert modern.owned


def test_two_conversions_give_away_no_partition_that_a_member_still_has():
    """A relative of KAFKA-17733: the only member with the new protocol restarts before the classic one has revoked."""
    world = world_of()
    modern, classic = ConsumerMember(world, "a"), ClassicMember(world, "t")
    modern.beat()
    rebalance(classic, modern)
    classic_owns = set(classic.owned)
    modern.request(modern.epoch, subscribed_topic_names=["t"])
    modern.request(-1)
    modern = ConsumerMember(world, "b", "t")
    settle(modern)
    assert (classic_owns, modern.indexes()) == (set(ALL), [])
