"""What `/ready` and the metrics say about a cluster in simulated time."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.configs.definitions import Resource
from tautolog.net.monitor import health
from tautolog.protocol.messages.create_topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from tautolog.sim import requests


def cluster():
    """Return a cluster, its active controller, and the two other nodes."""
    world = ClusterWorld(1).start()
    world.run(1000)
    active = world.controller().node_id
    return world, active, *(node_id for node_id in world.processes if node_id != active)


def problems(world, node_id):
    return {kind: number for kind, number in health.problems(world.processes[node_id].broker).items() if number}


def create(world, name, replicas, least):
    config = CreatableTopicConfig("min.insync.replicas", str(least))
    topic = CreatableTopic(name, -1, -1, [CreatableReplicaAssignment(0, replicas)], [config])
    assert not world.ask(1, CreateTopicsRequest([topic], 5000), 7).topics[0].error_code


def test_active_controller_counts_the_problems_of_a_dead_broker():
    world, active, other, dead = cluster()
    create(world, "offline", [dead], 1)
    create(world, "refusing", [active, dead], 2)
    create(world, "behind", [active, other, dead], 2)
    create(world, "moving", [active], 1)
    world.ask(other, requests.alter_configs(str(other), {"leader.replication.throttled.rate": "9"}, Resource.BROKER), 1)
    world.run(100)
    assert problems(world, active) == {"throttle-left": 1}
    assert health.quorum(world.processes[active].broker).spare == 1
    world.processes[dead].kill()
    world.ask(active, requests.reassign("moving", 0, [dead]), 0)
    world.run(6000)
    kinds = "voter-silent", "broker-down", "no-leader", "under-min-isr", "under-replicated", "moving"
    assert (problems(world, active), problems(world, other)) == (dict.fromkeys(kinds, 1), {})
    assert health.quorum(world.processes[active].broker).spare == 0
    assert health.why_not_ready(world.processes[other].broker) is None


@pytest.mark.slow
def test_voter_with_a_new_disk_does_not_count_and_the_next_failure_is_visible():
    world, active, other, replaced = cluster()
    process = world.processes[replaced]
    process.replace_disk()
    process.start()
    world.run(500)  # it gets the vote when the old disk has been silent for longer
    assert problems(world, active) == {"voter-disk-replaced": 1}
    assert health.quorum(world.processes[active].broker).spare == 0
    world.processes[other].kill()
    world.run(8000)
    assert problems(world, active) == problems(world, replaced) == {"no-controller": 1}
    assert health.why_not_ready(world.processes[active].broker) == "the broker has found no active controller"
    world.processes[active].paused = True
    assert world.run(5000, lambda: health.why_not_ready(process.broker))


def test_broker_that_is_cut_off_is_not_ready_until_it_is_unfenced():
    world, active, other, alone = cluster()
    broker = world.processes[alone].broker
    world.cut |= {pair for node_id in (active, other) for pair in ((alone, node_id), (node_id, alone))}
    world.run(5000)
    reasons = {health.why_not_ready(broker): None}
    world.cut.clear()
    world.run(8000, lambda: reasons.setdefault(health.why_not_ready(broker)))
    assert [reason for reason in reasons if reason] == [
        "the broker has found no active controller",
        "the broker is fenced",
    ]
    assert health.why_not_ready(broker) is None
