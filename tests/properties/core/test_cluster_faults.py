"""Three brokers with random faults: no acknowledged record or offset is lost, and afterwards all replicas are in sync again."""

from __future__ import annotations

import pytest

from support.clusters.cluster_world import ClusterWorld
from support.sizes import seeds

pytestmark = pytest.mark.slow


def disturb(world):
    """Begin or end one fault at a random broker."""
    rng = world.rng
    process = rng.choice(list(world.processes.values()))
    drawn = rng.random()
    if drawn < 0.12 and process.up:
        process.kill()
    elif drawn < 0.20 and process.up:
        process.power_off()
    elif drawn < 0.25 and process.up:
        process.paused = True
    elif drawn < 0.45:
        if process.up:
            process.resume()
        else:
            process.start()
    elif drawn < 0.55:
        world.cut.add((process.node_id, rng.choice(list(world.processes))))
    elif drawn < 0.65:
        world.cut.clear()


def play(seed, steps=40, acks=-1, **options):
    """Run producers and a group with faults, then without. Return the number of acknowledged records."""
    world = ClusterWorld(seed, **options).start()
    world.create("orders", 2)
    world.create_groups()
    rng = world.rng
    sent = 0
    for _ in range(rng.randrange(steps // 2, steps + 1)):
        for _ in range(rng.randrange(5)):
            sent += 1
            index = rng.randrange(2)
            leader = world.leader("orders", index)
            if leader > 0:
                world.produce(leader, "orders", index, b"%d" % sent, acks=acks)
        world.commit(sent)
        disturb(world)
        world.run(rng.choice([5, 20, 100, 1000]))
        world.check()
    world.settled()
    return sum(map(len, world.acknowledged.values()))


@pytest.mark.parametrize("seed", range(2, 4))
def test_no_acknowledged_record_is_lost(seed):
    assert play(seed) > 0


def test_no_acknowledged_record_is_lost_in_many_runs():
    runs = seeds(2, 50)
    assert sum(play(seed) for seed in runs) > 10 * len(runs)


def test_killed_leader_is_replaced_at_once():
    world = ClusterWorld(1).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    world.produce(leader, "orders", 0, b"before")
    assert world.run(1000, lambda: world.acknowledged)
    world.processes[leader].kill()
    others = [process.broker for process in world.processes.values() if process.up]
    assert world.run(300, lambda: any(broker.replicas.get("orders", 0).leads for broker in others))
    world.produce(world.leader("orders", 0), "orders", 0, b"after")
    assert world.run(300, lambda: len(world.acknowledged["orders", 0]) == 2)


def test_leader_is_replaced_even_if_it_restarts_at_once():
    world = ClusterWorld(4).start()
    world.create("orders", partitions=3)
    index = next(index for index in range(3) if world.leader("orders", index) != world.controller().node_id)
    leader = world.leader("orders", index)
    world.processes[leader].kill()
    world.processes[leader].start()  # its old connections end, but its address answers
    assert world.run(500, lambda: world.leader("orders", index) not in {leader, -1})


def test_resumed_old_leader_acknowledges_nothing():
    world = ClusterWorld(2).start()
    world.create("orders")
    old = world.leader("orders", 0)
    world.processes[old].paused = True
    assert world.run(10_000, lambda: world.leader("orders", 0) not in {old, -1})
    world.processes[old].resume()
    world.produce(old, "orders", 0, b"late")
    world.run(3000)
    assert not world.acknowledged
    world.settled()


@pytest.mark.parametrize("order", [[1, 2, 3], [3, 1, 2], [2, 3, 1]])
def test_cluster_recovers_for_any_restart_order(order):
    world = ClusterWorld(3).start()
    world.create("orders")
    for number in range(20):
        world.produce(world.leader("orders", 0), "orders", 0, b"%d" % number)
    assert world.run(1000, lambda: len(world.acknowledged.get(("orders", 0), ())) == 20)
    for process in world.processes.values():
        process.kill()
    for node_id in order:
        world.processes[node_id].start()
        world.run(700)
    world.settled()


def test_min_insync_replicas_of_the_config_file_is_used_for_elr():
    world = ClusterWorld(5, min_insync_replicas=3).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    world.processes[leader % 3 + 1].kill()
    image = world.processes[leader].broker.metadata.image
    assert world.run(5000, lambda: image.partition("orders", 0).elr == [leader % 3 + 1])


@pytest.mark.parametrize("seed", range(3))
def test_record_survives_a_power_cut_of_all_brokers_at_its_acknowledgement(seed):
    world = ClusterWorld(seed).start()
    world.create("orders")
    world.run(500)
    world.produce(world.leader("orders", 0), "orders", 0, b"value")
    assert world.run(1000, lambda: world.acknowledged)
    for process in world.processes.values():
        process.power_off()
    world.settled()
