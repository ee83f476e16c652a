"""The checks of `swarm` know when a classic member of a consumer group must be told to join again."""

from random import Random
from types import SimpleNamespace

import pytest

from support.clusters.scripted_cluster import TOPIC, ScriptedCluster
from support.draws import Draws
from support.groups.classic_members import ClassicMember
from support.groups.consumer_members import ConsumerMember, settle
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.sim.guarantees import CheckFailed


def wait_for_partitions(monkeypatch):
    """Return the errors of a member's heartbeats while none, one and both of its two partitions are free."""
    monkeypatch.setattr("support.draws.note", lambda _text: None)
    cluster = ScriptedCluster(Draws(Random(0)), 1, {"group.consumer.assignment.interval.ms": "0"})
    cluster.start()
    for topic in (TOPIC, "other"):
        cluster.create(topic, [[1]])
    cluster.ask(1, FindCoordinatorRequest("g"), 3)
    cluster.wait(lambda: cluster.unsettled() if OFFSETS_TOPIC in cluster.image.topics else ["there is no coordinator"])
    world = SimpleNamespace(ask=lambda _api, version, body: cluster.ask(1, body, version))
    owners = [ConsumerMember(world, "a", TOPIC), ConsumerMember(world, "b", "other")]
    settle(*owners, rounds=2)
    for owner in owners:
        owner.request(owner.epoch, owner.owned, subscribed_topic_names=[])
    waiting = ClassicMember(world, TOPIC, "other")
    waiting.join()
    assert (waiting.sync(), waiting.owned) == (0, set())
    errors = [waiting.beat()]
    for owner in owners:
        owner.request(owner.epoch, ())
        errors.append(waiting.beat())
    return errors


def test_member_joins_again_only_when_all_of_its_partitions_are_free(monkeypatch):
    assert wait_for_partitions(monkeypatch) == [0, 0, ErrorCode.REBALANCE_IN_PROGRESS]


def test_checks_find_a_member_that_is_never_told(monkeypatch):
    monkeypatch.setattr(ExclusiveGroup, "can_get_the_rest", lambda *_: False)
    with pytest.raises(CheckFailed, match="must get REBALANCE_IN_PROGRESS"):
        wait_for_partitions(monkeypatch)
