"""The drills hold for the shipped code, and find bugs that a cluster with clients rarely reaches."""

import re

import attrs
import pytest
from benchmarks.bugs.sets import bugs_of

from support.bugs import each_bug, find, findings
from support.cycles import no_exception_in_a_cycle
from support.sizes import seeds
from tautolog.campaign import run as runs
from tautolog.campaign.plans import run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.swarm.drills import choice
from tautolog.campaign.swarm.drills.turns import FEATURE_DRILLS, FeatureDrill, turns
from tautolog.campaign.swarm.features import draw_mix
from tautolog.sim.choices import Seeded

pytestmark = pytest.mark.slow


def drill(name, seed):
    with no_exception_in_a_cycle():
        choice.run_drill(name, Seeded(seed).stream("drill"))


@pytest.mark.parametrize("name", choice.DRILLS)
def test_drill_holds(name):
    for seed in seeds(3, 100):
        drill(name, seed)


@each_bug("drills")
def test_drill_finds_a_bug(monkeypatch, bug):
    seeds = 50 if bug.run.drill in choice.DRILLS else 150  # those of the storage are shorter
    reasons = (finding.reason for finding in findings(bug, monkeypatch, seeds))
    assert re.search(bug.message, next(filter(None, reasons), "no run has failed"))


def test_failure_of_a_drill_is_the_verdict_of_its_seed(monkeypatch):
    monkeypatch.setattr(choice, "run_drill", lambda *_: {}["bug"])
    mix = draw_mix(Seeded(1), features=[], brokers=1, seconds=1)
    reasons = (
        runs.Run(Seeded(seed), PROFILES["swarm"], None, seed=seed, mix=mix).execute().verdict.reason
        for seed in range(9)
    )
    assert any(re.search(r"in the drill of the \w+: KeyError", reason) for reason in reasons)


@pytest.mark.parametrize("name", FEATURE_DRILLS)
def test_drill_of_a_feature_holds(name):
    for seed in seeds(1, 100):
        drill(name, seed)


@each_bug("feature_drills")
def test_drill_of_a_feature_finds_a_bug(monkeypatch, bug):
    find(bug, monkeypatch, 20)


def test_each_drill_of_a_feature_has_a_bug():
    assert {bug.run.drill for bug in bugs_of("feature_drills").values()} == FEATURE_DRILLS.keys()


def test_variants_take_turns_and_a_drill_without_its_extra_is_left_out(monkeypatch):
    def variants():
        return [one.below(7) for seed in range(8) for one in turns("new", Seeded(seed).stream("drill"), seed)]

    monkeypatch.setitem(FEATURE_DRILLS, "new", FeatureDrill(print, times=2, every=2))
    assert set(variants()) == set(range(7))
    monkeypatch.setitem(FEATURE_DRILLS, "new", FeatureDrill(print, needs=("tautolog", "not_installed")))
    assert variants() == []


def test_plan_repeats_the_drill_of_a_feature_that_has_failed(monkeypatch):
    monkeypatch.setitem(FEATURE_DRILLS, "frames", FeatureDrill(lambda stream: {}[stream.below(99), stream.below(99)]))
    monkeypatch.setattr(runs, "run_drills", lambda *_: None)
    monkeypatch.setattr(runs, "planned_mix", lambda choices, *_: draw_mix(choices, features=[], brokers=1, seconds=1))
    result = runs.run_seed(5, PROFILES["swarm"])
    assert "in the drill of the frames: KeyError: (5, " in result.verdict.reason
    assert run_plan(result.plan).verdict.reason == result.verdict.reason
    workload = {name: value for name, value in result.plan.workload.items() if name != "drill"}
    assert not run_plan(attrs.evolve(result.plan, workload=workload)).outcome


RARE_DRAWS = {
    "a repeated batch waits for an earlier sync than the batch before it": ("acknowledgements", 6203919),
    "a power cut takes back the empty batch of a repair": ("repair", 6203006),
    "a follower deletes records after the request has timed out": ("reads", 6202868),
    "a new replica lacks the deleted begin of an aborted transaction": ("reads", 6200252),
    "a restored log still knows the first batch of its producer": ("bucket", 6206099),
    "an operator elects an eligible replica that has lost its log": ("repeated decisions", 6207872),
}


@pytest.mark.parametrize(("name", "seed"), RARE_DRAWS.values(), ids=RARE_DRAWS)
def test_rare_draw_holds(name, seed):
    """The drill raises `CheckFailed` otherwise."""
    choice.run_feature_drill(name, Seeded(seed), seed)
