"""Groups with a replicated `__consumer_offsets`: answers wait for the replicas, but only until a timeout."""

from __future__ import annotations

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from tautolog.sim import requests


def cluster(**settings):
    """A cluster of three brokers, and the id of the coordinator of all groups."""
    world = ClusterWorld(1, **settings).start()
    world.create("orders")
    world.ask(1, FindCoordinatorRequest(key_type=0, coordinator_keys=["any"]), 4)
    world.run(1000)
    return world, world.leader(OFFSETS_TOPIC, 0)


def commit(group_id, offset):
    return requests.commit_offset(group_id, "orders", offset)


@pytest.mark.slow
def test_commit_does_not_wait_for_later_commits():
    world, coordinator = cluster()
    late = []

    def send(number):
        began = world.now_ms

        def answered(answer):
            assert answer.topics[0].partitions[0].error_code == 0
            late.append(world.now_ms - began)

        world.send(coordinator, commit(f"group-{number % 20}", number), 9, answered)

    for number in range(300):
        world.after(number, lambda number=number: send(number))
    world.run(1000)
    assert len(late) == 300
    assert max(late) < 100


def test_waiting_join_fails_when_the_coordinator_moves():
    world, old = cluster(group_initial_rebalance_delay_ms=60_000)
    join = JoinGroupRequest("orders", 30_000, 60_000, "", None, "consumer", [JoinGroupRequestProtocol("range", b"")])
    answers = []
    world.send(old, join, 3, answers.append)
    world.run(100)
    world.cut = {(old, other) for other in world.processes} | {(other, old) for other in world.processes}
    world.send(old, commit("another", 1), 9, lambda _: None)  # it cannot be committed any more
    assert world.run(
        20_000, lambda: world.processes[old % 3 + 1].broker.image.partition(OFFSETS_TOPIC, 0).leader != old
    )
    assert not answers
    world.cut.clear()
    assert world.run(10_000, lambda: answers)
    assert answers[0].error_code == ErrorCode.NOT_COORDINATOR


def test_commit_without_followers_fails_after_a_timeout():
    world, coordinator = cluster()
    for process in world.processes.values():
        process.paused = process.node_id != coordinator
    answer = world.ask(coordinator, commit("orders", 1), 9, 6000)
    assert answer.topics[0].partitions[0].error_code == ErrorCode.NOT_COORDINATOR


def test_broker_says_once_why_it_cannot_create_the_offsets_topic():
    world = ClusterWorld(1, **{"offsets.topic.segment.bytes": "600"}).start()
    for _ in range(3):
        (found,) = world.ask(1, FindCoordinatorRequest(key_type=0, coordinator_keys=["any"]), 4).coordinators
        assert found.error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
    (report,) = [line for line in world.reports if f"{OFFSETS_TOPIC} cannot be created" in line]
    assert "segment.bytes" in report
