"""With `check_invariants`, a timer must have its effect in time, and a client must be sent to the right broker."""

import pytest

from support.sizes import size
from tautolog.core.lifecycle import Lifecycle
from tautolog.core.partition.fetch.fetches import BY_RACK
from tautolog.core.quorum.follower import Follower
from tautolog.core.replication import membership
from tautolog.testing import SimulatedKafka
from tautolog.testing.conformance.report.trial import TrialCluster

pytestmark = pytest.mark.slow
CONFIG = {
    "producer.id.expiration.ms": 1000,
    "leader.imbalance.check.interval.seconds": 1,
    "replica.selector.class": BY_RACK,
}


def started(brokers):
    cluster = TrialCluster(SimulatedKafka(brokers, check_invariants=True, config=CONFIG), 0, None)
    cluster.create_topic("orders", 2)
    return cluster


def nothing(*_):
    pass


def no_work(*_):
    yield from ()


def renew_classic(rebalances, group, member):
    member.session_timer = None
    rebalances.expect(group, member, member.session_timeout_ms)


def beat_while_opening(lifecycle, beat=Lifecycle._beat):
    lifecycle._opening = lambda: True
    beat(lifecycle)


def silence(protocol):
    def steps(cluster):
        cluster.start_consumer("member", "billing", ["orders"], protocol=protocol)
        cluster.pause_consumer("member")

    return steps


def abandon_a_member_id(cluster):
    cluster.hold("JoinGroup", response=True)
    silence("classic")(cluster)


def keep_a_partition(cluster):
    cluster.start_consumer("member", "billing", ["orders"], protocol="consumer")
    member = cluster.session.consumers["member"]
    member.node.membership.max_poll_interval_ms = member.node.max_poll_interval_ms = 60_000  # or it would leave
    cluster.wait(200)
    member.is_stalled = True
    cluster.start_consumer("other", "billing", ["orders"], protocol="consumer")


def transact(cluster):
    cluster.start_producer("shop", transactional_id="shop")
    cluster.send("shop", "orders")
    cluster.commit_transaction("shop")


def restart_a_leader(cluster):
    cluster.fault("kill", max(cluster.leader("orders", index).value for index in (0, 1)), for_ms=500)


def follow(cluster):
    cluster.start_workload(applications=[], features=["read uncommitted", "follower fetching"])


def share_slowly(cluster):
    cluster.start_workload(applications=["background-writer"], features=["share groups"], every_ms=20_000)
    for name in ["background-writer", "share groups"] * 15:
        cluster.take_turn(name, wait_ms=200)


def postpone_locks(leader, shared):
    shared.timer = leader._runtime.after(60_000, nothing)


OF_ONE_BROKER = [
    (1, "share.leader.ShareLeader._expire", postpone_locks, share_slowly, "keeps a record of .* locked"),
    (1, "groups.classic.rebalances.Rebalances._expire_session", renew_classic, silence("classic"), "the silent member"),
    (
        1,
        "groups.sessions.Sessions._check",
        lambda sessions, key: (sessions.forget(*key), sessions.expect(*key, 6000)),
        silence("consumer"),
        "the silent member",
    ),
    (
        1,
        "groups.classic.rebalances.Rebalances._reservation_over",
        lambda rebalances, *member: rebalances.reserve(*member, 6000),
        abandon_a_member_id,
        "the unused member id",
    ),
    (
        1,
        "groups.exclusive_steps.ExclusiveSteps._expect_revocation",
        lambda steps, *member: steps._remove_if_overdue(*member, 60_000),
        keep_a_partition,
        "does not revoke",
    ),
    (1, "transactions.markers.Markers._written", nothing, transact, "is decided and not complete"),
    (1, "log.producers.states.ProducerStates.expiring", no_work, transact, "the expired producer"),
    (1, "partition.fetch.fetches.Fetches._preferred_replica", lambda *_: 1, follow, "not a follower in the ISR"),
    (1, "api.metadata.controller_id", lambda _: 9, transact, "broker 9 as the controller"),
]
OF_A_CLUSTER = [
    (
        3,
        "api.find_coordinator.coordinator_of",
        lambda image, topic, _: image.partition(topic, 0).replicas[1],
        transact,
        "as the coordinator of shop",
    ),
    (3, "partition.leader.isr_changes.IsrChanges._send", nothing, restart_a_leader, "neither accepted nor given up"),
    (3, "partition.follower.fetcher.Fetcher._start", nothing, restart_a_leader, "stays out of the ISR"),
    (
        3,
        "controller.partitions.NEXT_MS",
        60_000,
        lambda cluster: (cluster.wait(1000), restart_a_leader(cluster)),
        "lacks its preferred leader",
    ),
    (
        3,
        "quorum.follower.Follower._expect",
        lambda follower, *_, expect=Follower._expect: expect(follower, 60_000),
        lambda cluster: (cluster.wait(1000), cluster.fault("pause", "controller")),
        "knows no active controller",
    ),
    (3, "lifecycle.Lifecycle._beat", beat_while_opening, restart_a_leader, "stays fenced"),
]
CASES = OF_ONE_BROKER + size(OF_A_CLUSTER[:2], OF_A_CLUSTER)


@pytest.mark.parametrize(("brokers", "name", "wrong", "steps", "finding"), CASES, ids=[case[1] for case in CASES])
def test_broken_part_is_found(brokers, name, wrong, steps, finding, monkeypatch):
    def run():
        steps(cluster)
        cluster.wait(25_000)

    cluster = started(brokers)
    monkeypatch.setattr(f"tautolog.core.{name}", wrong)
    with pytest.raises(AssertionError, match=finding):
        run()


def test_time_does_not_count_while_the_coordinator_has_a_fault():
    with started(1) as cluster:
        silence("classic")(cluster)
        cluster.fault("pause", 1, for_ms=9000)
        cluster.wait(10_000)
    assert not cluster.findings.is_violated


def test_follower_that_is_removed_before_its_lag_time_is_found(monkeypatch):
    def run():
        cluster.wait(1000)
        cluster.send("shop", "orders")
        cluster.fault("pause", 2 if cluster.leader("orders").value == 3 else 3)
        cluster.send("shop", "orders")

    monkeypatch.setattr(membership, "lagging", lambda *values, find=membership.lagging: find(*values[:-1], 100))
    cluster = started(3)
    cluster.start_producer("shop")
    with pytest.raises(AssertionError, match="ms after it had all records"):
        run()


def test_follower_may_stay_out_of_the_isr_until_its_fetch_brings_the_new_start(monkeypatch):
    opening, beat = [], Lifecycle._beat
    config = {"log.retention.check.interval.ms": 50, "replica.fetch.wait.max.ms": 2900}

    def beat_fenced(lifecycle):
        lifecycle._opening = lambda: bool(opening)
        beat(lifecycle)

    monkeypatch.setattr(Lifecycle, "_beat", beat_fenced)
    with TrialCluster(SimulatedKafka(check_invariants=True, config=config), 0, None) as cluster:
        cluster.create_topic("orders", config={"retention.ms": 100})
        cluster.start_producer("shop")
        opening.append(True)
        cluster.fault("kill", 2 if cluster.leader("orders").value == 3 else 3, for_ms=100)
        cluster.wait(1500)
        cluster.send("shop", "orders")
        cluster.wait(300)
        opening.clear()
        cluster.wait(4000)
    assert not cluster.findings.is_violated


def test_past_fault_does_not_excuse_the_expired_offset_of_a_living_group():
    """KAFKA-4682, without the checks inside the brokers."""
    config = {"offsets.retention.minutes": 1, "offsets.retention.check.interval.ms": 1000}
    cluster = TrialCluster(SimulatedKafka(config=config, without=["KIP_211_ACTIVE_GROUP_OFFSETS"]), 0, None)
    cluster.create_topic("orders")
    cluster.start_producer("shop")
    cluster.send("shop", "orders")
    cluster.start_consumer("member", "billing", ["orders"])
    cluster.poll("member")
    cluster.commit("member")
    cluster.fault("pause", 2, for_ms=100)
    for _ in range(32):
        cluster.poll("member", timeout_ms=2000)
    assert cluster._finish(None).cause.name == "lost-commit"
