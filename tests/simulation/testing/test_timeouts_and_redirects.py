"""With `check_invariants`, a timer must have its effect in time, and a client must be sent to the right broker."""

import pytest

from support.sizes import size
from tautolog.core.lifecycle import Lifecycle
from tautolog.core.partition.fetch.fetches import BY_RACK
from tautolog.core.quorum.follower import Follower
from tautolog.testing import SimulatedKafka
from tautolog.testing.stateful.report.trial import TrialCluster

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


OF_ONE_BROKER = [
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
