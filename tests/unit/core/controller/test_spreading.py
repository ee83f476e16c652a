"""Partitions that were placed while a broker was away move to it when it has returned, in a cluster with simulated time."""

from collections import Counter

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.configs.definitions import Resource
from tautolog.core.metadata import displaced
from tautolog.protocol.messages.create_topics import CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest
from tautolog.sim import requests

pytestmark = pytest.mark.slow

AWAY = 3
LONG_MS = 6000


def without_a_broker(brokers=3, **settings):
    world = ClusterWorld(
        1, brokers, min_insync_replicas=1, leader_imbalance_check_interval_seconds=1, **settings
    ).start()
    world.run(200)
    kill(world, AWAY)
    return world


def kill(world, node_id):
    world.processes[node_id].kill()
    assert world.run(10_000, lambda: world.controller() and image(world).brokers[node_id].fenced)
    world.run(100)


def image(world):
    return world.controller().broker.image


def create(world, name, partitions, factor, assigned=()):
    assignments = [CreatableReplicaAssignment(*one) for one in enumerate(assigned)]
    body = CreateTopicsRequest([CreatableTopic(name, partitions, factor, assignments)], 5000)
    assert not world.ask(1, body, 7).topics[0].error_code
    world.run(100)


def configure(world, resource, name, value):
    body = requests.alter_configs(resource, {name: value}, Resource.BROKER)
    assert not world.ask(1, body, 1).responses[0].error_code


def assign(world, topic, index, replicas):
    answer = world.ask(1, requests.reassign(topic, index, replicas), 0)
    assert not answer.responses[0].partitions[0].error_code


def states(world):
    return [state for topic in image(world).topics.values() for state in topic.partitions]


def replicas(world):
    return Counter(node_id for state in states(world) for node_id in state.replicas)


def leaders(world):
    return Counter(state.leader for state in states(world))


def arriving(world):
    return sum(bool(state.adding) for state in states(world))


def come_back(world):
    """Start the broker, and wait until the controller has nothing more to do."""
    world.processes[AWAY].start()
    return world.run(LONG_MS, lambda: world.controller() and not displaced.notes(image(world)))


def moving_slowly(**settings):
    """Six partitions with 10,000 bytes each, two of which should move."""
    world = without_a_broker(replica_fetch_response_max_bytes=1000, **settings)
    create(world, "t", 6, 1)
    for index in range(6):
        for _ in range(10):
            world.produce(world.leader("t", index), "t", index, bytes(930))
    world.processes[AWAY].start()
    assert world.run(LONG_MS, lambda: arriving(world))
    return world


@pytest.mark.parametrize("factor", [1, 2, 3])
def test_replicas_and_leaders_spread_out(factor):
    world = without_a_broker()
    create(world, "t", 2, factor)
    world.ask(1, requests.create_partitions("t", 6, timeout_ms=5000), 3)
    assert AWAY not in leaders(world)
    assert come_back(world)
    world.run(1500)
    assert (replicas(world), leaders(world)) == (dict.fromkeys([1, 2, 3], 2 * factor), dict.fromkeys([1, 2, 3], 2))
    assert [name for kind, name in image(world).configs if kind == displaced.RESOURCE] == ["founding"]


@pytest.mark.parametrize(("racks", "expected"), [("aabaa", 5), ("baaaa", 2)])
def test_racks_come_before_the_counts(monkeypatch, racks, expected):
    make_node = ClusterWorld.make_node

    def in_rack(world, process):
        process.settings = {"broker.rack": racks[process.node_id - 1]}
        return make_node(world, process)

    monkeypatch.setattr(ClusterWorld, "make_node", in_rack)
    world = without_a_broker(4)
    create(world, "t", 6, 2)
    assert come_back(world)
    assert all({racks[node_id - 1] for node_id in state.replicas} == {"a", "b"} for state in states(world))
    assert replicas(world)[AWAY] >= expected


def test_moves_are_few_and_throttled_and_survive_the_controller():
    world = moving_slowly(auto_replica_rebalance_rate=2000, auto_replica_rebalance_max_moves=1)
    assert not world.run(3000, lambda: arriving(world) != 1)
    copied = sum(one.log.size_bytes for one in world.processes[AWAY].broker.replicas.partitions.values())
    assert 3000 < copied < 9000
    active = world.controller()
    active.kill()
    active.start()
    assert world.run(30_000, lambda: world.controller() and not displaced.notes(image(world)))
    assert replicas(world) == {1: 2, 2: 2, 3: 2}
    logs = [world.processes[world.leader("t", index)].broker.replicas.get("t", index).log for index in range(6)]
    assert [log.end_offset for log in logs] == [10] * 6


@pytest.mark.quick("cordon")
@pytest.mark.parametrize("cause", ["cordon", "failure", "switch", "operator"])
def test_move_is_cancelled(cause):
    world = moving_slowly(auto_replica_rebalance_rate=100)
    if cause == "cordon":
        configure(world, str(AWAY), "cordoned.log.dirs", "*")
    elif cause == "failure":
        kill(world, AWAY)
    elif cause == "switch":
        configure(world, "", "auto.replica.rebalance.enable", "false")
    else:
        for index in [index for index, state in enumerate(states(world)) if state.adding]:
            assign(world, "t", index, None)
    world.run(3500)
    assert replicas(world) == {1: 3, 2: 3}


@pytest.mark.quick
def test_nothing_moves_that_an_operator_has_decided():
    world = without_a_broker()
    create(world, "assigned", -1, -1, [[1], [1], [1]])
    create(world, "confirmed", 4, 1)
    assign(world, "confirmed", 0, image(world).partition("confirmed", 0).replicas)
    create(world, "free", 2, 1)
    assert come_back(world)
    moved = {name for name, topic in image(world).topics.items() for one in topic.partitions if AWAY in one.replicas}
    assert moved == {"free"}


@pytest.mark.quick
def test_broker_that_an_operator_has_drained_stays_empty():
    world = ClusterWorld(1, min_insync_replicas=1, leader_imbalance_check_interval_seconds=1).start()
    create(world, "old", -1, -1, [[1, AWAY]])
    kill(world, AWAY)
    create(world, "t", 6, 1)
    assign(world, "old", 0, [1, 2])
    world.processes[AWAY].start()
    assert not world.run(LONG_MS, lambda: world.controller() and arriving(world) and replicas(world)[AWAY] > 1)
    assert AWAY not in replicas(world)


def test_moves_wait_for_a_cordon_and_for_the_move_of_an_operator():
    world = without_a_broker()
    create(world, "t", 6, 1)
    configure(world, str(AWAY), "cordoned.log.dirs", "*")
    assert not come_back(world)
    assert AWAY not in replicas(world)
    configure(world, str(AWAY), "cordoned.log.dirs", None)
    create(world, "other", -1, -1, [[1]])
    world.cut.update({(1, 2), (2, 1)})
    assign(world, "other", 0, [1, 2])
    assert not world.run(2500, lambda: world.controller() and AWAY in replicas(world))
    world.cut.clear()
    assert world.run(30_000, lambda: world.controller() and replicas(world)[AWAY] == 2)


def test_nothing_moves_if_it_is_switched_off():
    world = without_a_broker(auto_replica_rebalance_enable="false")
    create(world, "t", 6, 1)
    world.processes[AWAY].start()
    assert not world.run(LONG_MS, lambda: AWAY in replicas(world))


@pytest.mark.quick
def test_partition_waits_until_the_returned_broker_has_room_for_it():
    world = without_a_broker()
    create(world, "t", 6, 1)
    for index in range(6):
        world.produce(world.leader("t", index), "t", index, bytes(3000))
    world.processes[AWAY].start()
    disk = world.processes[AWAY].broker.disk
    disk.space = 20_000, 1000 + 5000  # the margin, and room for one partition
    world.run(LONG_MS, lambda: arriving(world) or replicas(world)[AWAY])
    disk.space = 20_000, 1000 + 2000
    world.run(LONG_MS)
    assert replicas(world)[AWAY] == 1
    disk.space = 20_000, 10_000
    assert world.run(LONG_MS, lambda: replicas(world) == {1: 2, 2: 2, 3: 2})
