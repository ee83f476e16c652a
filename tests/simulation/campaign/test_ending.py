"""The last phase of `swarm` does the work of an operator only where a cluster needs one."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from support.clusters.damaged_cluster import DamagedCluster
from tautolog.campaign.applications import SharedState
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.campaign.swarm import repairs
from tautolog.campaign.swarm.ending import SwarmEnding, _Prober, set_far_clocks
from tautolog.campaign.swarm.features import Feature, draw_mix
from tautolog.invariants import loading
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.producer import Producer
from tautolog.sim.cluster import Cluster
from tautolog.sim.scheduler import Clock
from tautolog.sim.world import World


def test_last_write_gets_its_whole_delivery_timeout_after_a_long_wait():
    def prober(*arguments, **options):
        shared = SharedState(Mock(new_value=lambda: 1), {"audit": 1})
        client = Producer(*arguments, **options, delivery_timeout_ms=1000)
        return _Prober(client, shared, world.choices.stream("workload"), "prober")

    with World(Seeded(1)) as world:
        cluster = Cluster(world, 1)
        cluster.start([("audit", 1)])
        process = cluster.start_client("prober", prober)
        world.run_for(3000)
        process.act(process.node.write, [("audit", 0)])
        world.run_for(1500)
        assert (process.node.open, process.node.refused) == (0, [])


@pytest.mark.parametrize(("behind_ms", "left_ms"), [(20_000, 20_000), (29_990, 0), (36_000, 0)])
def test_clocks_are_set_only_if_a_broker_may_report_them(behind_ms, left_ms):
    clocks = [Clock(), Clock(offset_ms=-behind_ms)]
    set_far_clocks(clocks, 0, 30_000)
    assert [Clock().instant(0).wall_ms - one.instant(0).wall_ms for one in clocks] == [0, left_ms]


@pytest.mark.parametrize(("batches", "start", "restored"), [(1, 3, True), (2, 4, True), (1, 4, False)])
def test_only_copy_is_restored_if_its_damage_reaches_beyond_the_start_of_the_log(batches, start, restored):
    world = DamagedCluster(brokers=1, min_insync_replicas=1)
    world.fill()
    process = world.processes[1]
    path, position, size = world.place(1, 2)
    process.disk.spoil(path, position, bytes(batches * size), 2)
    world.fetch(2)
    assert world.run(100, lambda: world.problems(1))
    world.act(1, lambda broker: broker.replicas.get("t", 0).delete_records(start))
    repairs.restore_lost([SimpleNamespace(is_serving=True, disk=process.disk, node=process.broker)])
    assert bool(process.disk.unrepaired) != restored
    assert world.run(1000, lambda: not world.problems(1))


@pytest.mark.slow
def test_seed_whose_only_replica_gets_a_new_disk_holds(monkeypatch):
    monkeypatch.setattr(loading, "checks", list)
    monkeypatch.setattr(SwarmEnding, "finish_ms", 10_000)
    # The features that a seed plans change with each new feature.
    features = "damage logins odd-batches new-disks small-limits old-versions tiered-storage share-group classic-group"
    features += " liveness reassignment restless-members"
    seed = 5100523
    choices = Seeded(seed)
    mix = draw_mix(choices, features=list(map(Feature, features.split())), brokers=3, seconds=3)
    result = make_run(choices, PROFILES["swarm"], None, seed=seed, mix=mix).execute()
    assert not result.outcome, result.verdict.reason
    assert b"although it has lost its log" in result.history, "the seed no longer reaches this case"
