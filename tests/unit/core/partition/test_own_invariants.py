"""The parts of `core/partition` notice a state that breaks their invariants, and refuse a change that their role forbids."""

from functools import partial

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.errors import IllegalChange


@pytest.fixture(scope="module")
def brokers():
    """The replicas of a leader and of its follower, whose fetch waits. No test may leave a change behind."""
    world = ClusterWorld(1, brokers=2, default_replication_factor=2).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    world.produce(leader, "orders", 0, b"first")
    world.run(50)
    return {"leader": world.processes[leader].broker.replicas, "follower": world.processes[3 - leader].broker.replicas}


def partition(replicas):
    return replicas.get("orders", 0)


def session(replicas):
    return next(iter(partition(replicas).sessions.values()))


def fetcher(replicas):
    return replicas.replication._fetchers[partition(replicas).leader]


def purgatory(replicas):
    return partition(replicas).purgatory


@pytest.mark.parametrize(
    ("role", "part", "name", "value", "invariant"),
    [
        ("leader", partition, "leader", -1, "only a leader tracks followers"),
        ("leader", partition, "leader_epoch", 9, "positions end with their leader epoch"),
        ("leader", partition, "in_sync", None, "tracks their positions"),
        ("leader", partition, "isr", [9], "the current ISR"),
        ("leader", partition, "sessions", {}, "knows each of its followers"),
        ("leader", purgatory, "awaiting_flush", [(2, None), (1, None)], "in the order of their offsets"),
        ("leader", session, "dirty", {"orders-0": None}, "only while nothing is new"),
        ("leader", lambda replicas: replicas.long_requests, "waiting", {7: 1}, "long request is counted"),
        ("follower", purgatory, "awaiting_commit", [(2, None)], "only on the leader"),
        ("follower", partition, "leader_epoch", 9, "from its current leader"),
        ("follower", fetcher, "followed", {}, "exactly one fetcher"),
        ("follower", lambda replicas: fetcher(replicas)._throttled, "held", {(b"", 0): None}, "are throttled"),
    ],
)
def test_broken_state_is_noticed(brokers, monkeypatch, role, part, name, value, invariant):
    replicas = brokers[role]
    replicas.check_invariants()
    monkeypatch.setattr(part(replicas), name, value)
    with pytest.raises(IllegalChange, match=invariant):
        replicas.check_invariants()


def test_leader_refuses_the_steps_of_a_follower(brokers):
    leader = partition(brokers["leader"])
    for truncate in (partial(leader.truncate, 0), leader.discard):
        with pytest.raises(IllegalChange, match="a leader never truncates"):
            truncate(lambda: None)
    with pytest.raises(IllegalChange, match="follows another broker"):
        leader.follow(1, 1)
    assert (leader.log_start_offset, leader.log_end_offset, leader.truncating) == (0, 1, False)
