"""The operator `raising` and its faults find a broker that acts on configs which the cluster has replaced."""

import attrs
import pytest
from benchmarks.bugs import edits
from benchmarks.bugs.sets import bugs_of

from support.clusters import sim_lab
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.campaign.swarm import clients
from tautolog.campaign.swarm.features import Feature, draw_mix
from tautolog.campaign.swarm.operators import choice
from tautolog.campaign.swarm.operators.raising import Raising
from tautolog.core.broker import Broker
from tautolog.invariants import steps as step_checks
from tautolog.invariants.observer import Observer
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "lag_ms"),
    [("removal_needs_no_confirmation", "4000"), ("smaller_isr_comes_before_the_config", "400")],
)
def test_bug_is_found_by_seeds_with_only_this_operator(monkeypatch, name, lag_ms):
    bug = bugs_of("steps")[name]
    edits.inject(bug, monkeypatch.setattr)
    kinds = [(kind, feature, 1_000_000, steps) for kind, feature, _, steps in choice.KINDS if kind is Raising]
    monkeypatch.setattr(choice, "KINDS", kinds)
    monkeypatch.setattr(clients, "draw_faults", lambda *_, **__: [])  # the other scenarios only make the search longer
    for seed in (11, *range(4, 40)):  # 11 finds both bugs; the others may do so after a change of the broker
        mix = attrs.evolve(draw_mix(Seeded(seed), features=[Feature.RETENTION], brokers=3), timeout_ms=400, seconds=2)
        options = {"clients": ["operator-raising"], "configs": {"replica.lag.time.max.ms": lag_ms}}
        result = make_run(Seeded(seed), PROFILES["swarm"], None, seed=seed, mix=mix, **options).execute()
        if result.outcome:
            break
    assert bug.message in result.verdict.reason


@pytest.mark.slow
def test_commit_is_judged_by_the_config_that_has_allowed_it(monkeypatch):
    """One step lowers `min.insync.replicas` and raises it again, as in a broker that catches up."""
    observer = Observer(Fsync.ALWAYS, step_checks.RULES)

    def watched(disk, *arguments, **options):
        broker = Broker(disk, *arguments, **options)
        observer.watch(broker, disk)
        return broker

    def lower_and_raise(_now):
        topic = leader.node.image.topics["orders"]
        for topic.configs["min.insync.replicas"] in ("2", "3"):
            leader.node.replicas.logs._log_configs.clear()
            leader.node.replicas._configure(partition, topic)

    monkeypatch.setattr(sim_lab, "Broker", watched)
    with sim_lab.Lab(3, configs={"min.insync.replicas": "3"}) as lab:
        leader = lab.leader
        partition = leader.node.replicas.get("orders", 0)
        next(one for one in lab.brokers if one not in {leader, lab.controller}).kill()
        assert lab.until(lambda: len(partition.isr) == 2)
        assert lab.sent(lab.producer(acks=1, idempotent=False), b"waits").outcome == "ok"
        lab.run(1000)
        assert partition.high_watermark == 0
        leader.loop.call_now(lambda _: leader.server.driver.step(lower_and_raise))
        lab.run(1000)
        assert (partition.high_watermark, leader.is_serving) == (1, True)
