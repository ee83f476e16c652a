"""If a process ends, other brokers take over without waiting for a timeout."""

import pytest

from support.sizes import size
from tautolog.experiments.cluster import three_brokers
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.cluster import Cluster, Topic
from tautolog.sim.world import World

SEEDS = range(size(4, 20))


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_new_leader_within_half_a_second_after_a_kill(seed):
    with three_brokers(seed) as cluster:
        cluster.start([Topic("orders", 1, {})])
        leader = cluster.leader("orders", 0)
        leader.kill()
        killed_ms = cluster.world.now_ms
        cluster.wait(lambda: cluster.leader("orders", 0) is not leader, "another broker leads")
        assert cluster.world.now_ms < killed_ms + 500
        (gone,) = (number for number, process in enumerate(cluster.brokers, 1) if process is leader)
        listed = cluster.leader("orders", 0).node.listed
        assert gone in listed, "librdkafka needs the old leader in the list until it has moved to the new one"
        cluster.world.run_for(4000)
        assert gone not in listed


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_leader_goes_on_after_both_followers_are_killed(seed):
    with three_brokers(seed) as cluster:
        cluster.start([Topic("orders", 1, {"min.insync.replicas": "1"})])
        leader = cluster.leader("orders", 0)
        partition = leader.node.replicas.get("orders", 0)
        for broker in cluster.brokers:
            if broker is not leader:
                broker.kill()
        assert cluster.world.run_for(500, lambda: len(partition.in_sync.isr) == 1), "it waits for dead replicas"


@pytest.mark.slow
@pytest.mark.parametrize("end", ["stop", "kill"])
@pytest.mark.parametrize("seed", SEEDS)
def test_new_controller_within_half_a_second(end, seed):
    with World(Seeded(seed)) as world:
        brokers = Cluster(world, 3, fsync=Fsync.INTERVAL).brokers

        def controllers():
            return [broker for broker in brokers if broker.node and broker.node.quorum.leader]

        for broker in brokers:
            broker.start()
        assert world.run_for(10_000, controllers)
        world.run_for(1000)
        (first,) = controllers()
        getattr(first, end)()
        assert world.run_for(500, lambda: set(controllers()) - {first})
