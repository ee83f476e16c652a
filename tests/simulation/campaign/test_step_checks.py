"""The checks of steps report a wrong step, also those of the known bugs, and change nothing in a run."""

import re

import attrs
import pytest

from support.injected_bugs.steps import MORE, QUICK
from support.sizes import size
from tautolog.campaign import run as runs
from tautolog.campaign.plans import known_bug, run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.swarm.features import Feature, draw_mix
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.protections import Protection
from tautolog.invariants import loading, steps
from tautolog.invariants.observer import Observer
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.faults import Fault
from tautolog_checkers import Outcome
from tautolog_checkers.guarantees import GUARANTEES, broken_guarantee

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def only_these_checks(monkeypatch):
    monkeypatch.setattr(loading, "checks", list)


def run(seed, description):
    brokers, *features = description.split()
    mix = draw_mix(Seeded(seed), features=list(map(Feature, features)), brokers=int(brokers))
    return runs.Run(Seeded(seed), PROFILES["swarm"], None, seed=seed, mix=mix).execute()


@pytest.mark.parametrize("name", size([*QUICK], [*QUICK, *MORE]))
def test_wrong_step_is_found_and_names_its_guarantee(monkeypatch, name):
    bug = (QUICK | MORE)[name]
    bug.inject(monkeypatch)
    verdicts = (run(seed, bug.profile).verdict for seed in range(100))
    found = next((verdict for verdict in verdicts if re.search(bug.message, verdict.reason)), None)
    assert found is not None
    assert broken_guarantee(found) != GUARANTEES["broker-failed"]


@pytest.mark.parametrize("name", size([Protection.KIP_101_TRUNCATE_BY_EPOCH], sorted(Protection)))
def test_known_bug_is_found_and_its_protection_raises_no_alarm(monkeypatch, name):
    plan = known_bug(name)
    monkeypatch.setattr(runs, "BasicChecks", lambda: Observer(Fsync(plan.settings["fsync"]), steps.RULES))
    assert run_plan(plan).outcome is Outcome.VIOLATED
    assert run_plan(attrs.evolve(plan, without=())).outcome is Outcome.HOLDS


def test_voter_that_returns_after_its_removal_is_found(monkeypatch):
    monkeypatch.setattr(Voters, "minus", lambda voters, gone: Voters(one for one in voters if one.voter_id != gone))
    options = {"mix": draw_mix(Seeded(0), features=[], brokers=3), "plan": [Fault(2000, "remove-voter", ("broker-2",))]}
    configs = {"controller.quorum.auto.join.enable": "true"}
    result = runs.Run(Seeded(0), PROFILES["swarm"], None, seed=0, configs=configs, **options).execute()
    assert "node 2 votes again by itself" in result.verdict.reason


def test_checks_change_nothing_in_a_run(monkeypatch):
    description = "2 transactions consumer-group compaction retention"
    checked = run(1, description)
    monkeypatch.setattr(steps, "checks", lambda mix: [])
    assert checked.outcome is Outcome.HOLDS
    assert checked.digest == run(1, description).digest
