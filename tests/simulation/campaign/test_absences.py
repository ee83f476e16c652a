"""The focus `absences`, and the checks of the start of a log."""

import pytest

from support.clusters import sim_lab
from support.sizes import seeds
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Run
from tautolog.campaign.swarm.features import Feature, Focus, draw_mix
from tautolog.core.broker import Broker
from tautolog.core.partition.follower import fetcher
from tautolog.core.partition.partition import Partition
from tautolog.invariants import steps
from tautolog.invariants.observer import Observer
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.process import NodeFailed

pytestmark = pytest.mark.slow


def run(seed):
    mix = draw_mix(Seeded(seed), focus=Focus.ABSENCES, features=[Feature.RETENTION, Feature.COMPACTION])
    return Run(Seeded(seed), PROFILES["swarm"], None, seed=seed, mix=mix, clients=["operator-absences"]).execute()


@pytest.mark.parametrize("first", seeds(1, 5))
def test_seeds_find_a_follower_that_keeps_its_start_after_an_unclean_election(monkeypatch, first):
    with monkeypatch.context() as patch:
        patch.setattr(fetcher, "starts_in_remote", lambda _: True)  # such a log never lowers its start
        failed = next(result for result in map(run, range(first, first + 50)) if result.outcome)
    assert "nobody has deleted the batch" in failed.verdict.reason
    assert not run(failed.seed).outcome


def test_leader_that_has_missed_an_acknowledged_deletion_is_found(monkeypatch):
    observer, follow = Observer(Fsync.ALWAYS, steps.RULES), Partition.follow

    def watched(disk, *arguments, **options):
        broker = Broker(disk, *arguments, **options)
        observer.watch(broker, disk)
        return broker

    monkeypatch.setattr(sim_lab, "Broker", watched)
    with sim_lab.Lab(3) as lab:
        lab.write(3)
        leader = lab.leader
        partition = leader.node.replicas.get("orders", 0)
        successor = lab.brokers[partition.replicas[1] - 1]
        successor.kill()
        assert lab.until(lambda: len(partition.isr) == 2)
        lab.admin("delete_records", ("orders", 0), 2)
        monkeypatch.setattr(Partition, "follow", lambda self, high_watermark, _: follow(self, high_watermark, 0))
        monkeypatch.setattr(Partition, "starts_after", lambda *_: False)
        successor.start()
        assert lab.until(lambda: len(partition.isr) == 3)
        leader.stop()
        with pytest.raises(NodeFailed, match="deletion below 2 was acknowledged, but the new leader starts at 0"):
            lab.run(5000)
