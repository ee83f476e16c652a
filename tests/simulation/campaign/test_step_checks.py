"""The checks of steps report a wrong step, also those of the known bugs, and change nothing in a run."""

from pathlib import Path

import attrs
import pytest
from benchmarks.bugs.runs import prepare
from benchmarks.bugs.sets import Runs

from support.bugs import each_bug, find
from support.sizes import size
from tautolog.campaign.plans import known_bug, run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.campaign.runs import base
from tautolog.campaign.tries import reproduce
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.runtime.protections import Protection
from tautolog.invariants import loading, steps
from tautolog.invariants.observer import Observer
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.plan import read as read_plan
from tautolog_checkers import Outcome
from tautolog_checkers.guarantees import GUARANTEES, broken_guarantee

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def only_these_checks(monkeypatch):
    monkeypatch.setattr(loading, "checks", list)


@each_bug("steps")
def test_wrong_step_is_found_and_names_its_guarantee(monkeypatch, bug):
    found = find(bug, monkeypatch, seeds=100).result.verdict
    assert broken_guarantee(found) != GUARANTEES["broker-failed"]


PLANNED = sorted(name for name in Protection if "drill" not in known_bug(name).workload)


@pytest.mark.parametrize("name", size([Protection.KIP_101_TRUNCATE_BY_EPOCH], PLANNED))
def test_known_bug_is_found_and_its_protection_raises_no_alarm(monkeypatch, name):
    plan = known_bug(name)
    monkeypatch.setattr(base, "BasicChecks", lambda: Observer(Fsync(plan.settings["fsync"]), steps.RULES))
    assert reproduce(plan.with_guarantee(None)).is_reproduced
    assert run_plan(attrs.evolve(plan, without=())).outcome is Outcome.HOLDS


def test_checks_change_nothing_in_a_run(monkeypatch):
    two = Runs(brokers=2, features=["transactions", "consumer-group", "compaction", "retention"])
    checked = prepare(two, 1).execute()
    monkeypatch.setattr(steps, "observer", lambda fsync, _, *more: Observer(fsync, more))
    assert checked.outcome is Outcome.HOLDS
    assert checked.digest == prepare(two, 1).execute().digest


def test_fixed_profile_reports_the_wrong_step_unless_it_must_show_the_damage(monkeypatch):
    monkeypatch.setattr(ProducerStates, "expiring", lambda states, *_: iter(states.producers.clear() or ()))
    configs = {"log.initial.task.delay.ms": "0", "log.retention.check.interval.ms": "500"}
    profile = attrs.evolve(PROFILES["calm"], seconds=2, small=True)

    def reason(profile):
        return make_run(Seeded(1), profile, Fsync.ALWAYS, configs=configs).execute().verdict.reason

    assert "is forgotten before" in reason(profile)
    assert "is forgotten before" not in reason(attrs.evolve(profile, control=True))


@pytest.mark.parametrize("path", sorted(Path(__file__).with_name("false_alarms").iterdir()), ids=lambda path: path.stem)
def test_rare_course_of_a_correct_broker_raises_no_alarm(path):
    result = run_plan(read_plan(path))
    assert result.outcome is Outcome.HOLDS, result.verdict.reason
