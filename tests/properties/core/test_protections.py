"""Each protection is necessary: without it, the bug that it prevents appears.

The scenarios are short and fixed. The campaigns try random faults until one seed shows the bug.
"""

from __future__ import annotations

from functools import partial

import pytest

from properties.core import test_cluster_faults
from properties.core.quorum import test_quorum_voters
from support.clusters.cluster_world import ClusterWorld
from support.sizes import size
from tautolog.core.errors import InvariantBroken
from tautolog.core.runtime.protections import Protection
from tautolog.protocol.messages.broker_registration import BrokerRegistrationRequest
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.sim.guarantees import CheckFailed

BUG = (AssertionError, CheckFailed, InvariantBroken)


class Scenario(ClusterWorld):
    """Five brokers, so that two can fail and the others still elect a controller; one partition on three of them."""

    def __init__(self, seed, without, **settings):
        super().__init__(seed, brokers=5, without=without, **settings)
        self.start()
        self.create("orders", factor=3)
        self.first = self.leader("orders", 0)
        self.replicas = self.state.replicas
        self.others = [node_id for node_id in self.replicas if node_id != self.first]

    @property
    def state(self):
        return self.controller().broker.controller.image.partition("orders", 0)

    def write(self, value, acks=-1):
        before = len(self.committed.get(("orders", 0), []))
        self.produce(self.leader("orders", 0), "orders", 0, value, acks)
        self.run(100)
        self.check()
        return len(self.committed["orders", 0]) > before

    def crash(self, node_id, *, power=False):
        process = self.processes[node_id]
        process.power_off() if power else process.kill()
        self.run(2000)

    def restart(self, node_id):
        self.processes[node_id].start()
        self.run(3000)

    def nothing_is_lost(self):
        """The current leader has every committed record."""
        leader = self.leader("orders", 0)
        if leader < 0:
            return  # unavailable, but nothing is lost
        log = self.processes[leader].broker.replicas.get("orders", 0).log
        assert log.end_offset >= len(self.committed["orders", 0])


def too_small_isr_commits_nothing(seed, without):
    world = Scenario(seed, without)
    assert world.write(b"one")
    for node_id in world.others:
        world.crash(node_id)
    world.write(b"two", acks=1)
    world.crash(world.first)
    world.restart(world.others[0])
    world.restart(world.others[1])
    world.nothing_is_lost()


def last_replica_loses_its_disk(seed, without):
    world = Scenario(seed, without, synced=False)
    assert world.write(b"one")
    for node_id in world.others:
        world.crash(node_id)
    world.crash(world.first, power=True)
    world.restart(world.first)
    world.nothing_is_lost()


def eligible_replica_loses_its_disk(seed, without):
    world = Scenario(seed, without, synced=False)
    assert world.write(b"one")
    for node_id in world.others:
        world.crash(node_id)
    world.crash(world.state.elr[0], power=True)
    eligible = world.state.elr[0]
    world.crash(world.first)
    world.restart(eligible)
    world.nothing_is_lost()


def unclean_election_is_disabled(seed, without):
    world = Scenario(seed, without, min_insync_replicas=1)
    for node_id in world.others:
        world.crash(node_id)
    assert world.write(b"one")
    world.crash(world.first)
    world.restart(world.others[0])
    world.nothing_is_lost()


def leader_returns_with_old_metadata(seed, without):
    """It has lost a record, and registers again. The metadata that deposes it is late."""
    world = Scenario(seed, without, synced=False)
    assert world.write(b"one")
    process, carry = world.processes[world.first], world.carry

    def lose(kind):
        world.carry = lambda sender, call: (sender is process and isinstance(call.body, kind)) or carry(sender, call)

    lose(BrokerRegistrationRequest)
    process.power_off(silent=True)
    process.start()
    world.run(300)
    lose(FetchRequest)
    world.run(1000)
    world.act(world.first, lambda broker: broker.lifecycle.start())
    world.run(5000)
    partition = process.broker.replicas.partitions.get(("orders", 0))
    assert partition is None or not partition.leads or partition.log.end_offset == 1


def shows_the_bug(play, seed, *protections):
    try:
        play(seed, without=frozenset(protections))
    except BUG:
        return True
    return False


SCENARIOS = {
    Protection.KIP_966_HIGH_WATERMARK_MIN_ISR: too_small_isr_commits_nothing,
    Protection.KIP_966_LAST_REPLICA_STANDING: last_replica_loses_its_disk,
    Protection.KIP_966_UNCLEAN_SHUTDOWN: eligible_replica_loses_its_disk,
    Protection.KIP_106_CLEAN_ELECTION: unclean_election_is_disabled,
    Protection.KIP_380_BROKER_GENERATION: leader_returns_with_old_metadata,
}


NOT_IN_KAFKA = Protection.ELECT_BY_LOGS, Protection.FOLLOWER_KEEPS_COMMITTED
"""These would hide the bugs that Kafka had in its elections."""


def fails_only_without(protection, play, seeds):
    """Whether a seed shows the bug without the protection, and not with it."""
    seed = next((seed for seed in seeds if shows_the_bug(play, seed, protection, *NOT_IN_KAFKA)), None)
    return seed is not None and not shows_the_bug(play, seed, *NOT_IN_KAFKA) and not shows_the_bug(play, seed)


@pytest.mark.slow
@pytest.mark.parametrize("protection", SCENARIOS, ids=str)
def test_scenario_fails_only_without_its_protection(protection):
    assert fails_only_without(protection, SCENARIOS[protection], range(20))


QUORUM = (
    Protection.QUORUM_UP_TO_DATE_VOTE,
    Protection.QUORUM_LAST_FETCHED_EPOCH,
    Protection.QUORUM_PRE_VOTE,
    Protection.QUORUM_FLUSH_BEFORE_FETCH,
)
PARTITIONS = {
    Protection.KIP_101_TRUNCATE_BY_EPOCH: test_cluster_faults.play,
    Protection.KIP_106_CLEAN_ELECTION: test_cluster_faults.play,
    Protection.KIP_966_HIGH_WATERMARK_MIN_ISR: partial(test_cluster_faults.play, acks=1),
    Protection.KAFKA_13141_DIVERGING_FETCH: test_cluster_faults.play,
}


@pytest.mark.slow
@pytest.mark.parametrize("protection", size(QUORUM[:1], QUORUM), ids=str)
def test_campaign_finds_the_bug_in_the_quorum(protection):
    assert fails_only_without(protection, test_quorum_voters.play, range(300))


@pytest.mark.slow
def test_campaign_with_five_voters_finds_votes_of_an_earlier_round():
    """Few seeds lead to two leaders, so the search starts with one that is known to."""
    play = partial(test_quorum_voters.play, members=5)
    assert fails_only_without(Protection.QUORUM_COUNT_VOTES_OF_EPOCH, play, [161, *range(300)])


@pytest.mark.slow
@pytest.mark.parametrize("protection", size([Protection.KIP_106_CLEAN_ELECTION], [*PARTITIONS]), ids=str)
def test_campaign_finds_the_bug_in_the_replicas(protection):
    """Few seeds lead to an unclean election or to a diverging fetch that counts, so two such seeds come first."""
    assert fails_only_without(protection, PARTITIONS[protection], [89, 183, *range(300)])
