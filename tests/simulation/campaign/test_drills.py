"""The drills hold for the shipped code, and find bugs that a cluster with clients rarely reaches."""

import re

import pytest

from support.bugs import each_bug, findings
from support.sizes import seeds
from tautolog.campaign import run as runs
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.swarm.drills import choice
from tautolog.campaign.swarm.features import draw_mix
from tautolog.sim.choices import Seeded

pytestmark = pytest.mark.slow


def drill(name, seed):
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
