"""The rules of a simulated run forbid a log whose order contradicts real time, and an older plan keeps its rules."""

import json

import attrs
import pytest

from tautolog.campaign.plans import run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.history.recorder import Recorder
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Seeded
from tautolog.sim.plan import PlanError
from tautolog.testing.scenarios.drawn_plans import empty_plan
from tautolog_checkers import Outcome
from tautolog_checkers.kafka.rules import named_rules


@pytest.fixture
def reordered(monkeypatch):
    """Each history gets a partition whose second record is stored before its first."""
    note = Recorder.note

    def note_after_sends(recorder, who, f, value, **extra):
        if f == "final-read":
            for offset, sent in ((1, -1), (0, -2)):
                process = recorder.new_process("late")
                recorder.invoke(process, "send", [["send", "late-0", sent]])
                recorder.complete(process, "ok", "send", [["send", "late-0", [offset, sent]]])
            recorder.whole(value["process"], "ok", "poll", [["poll", {"late-0": [[0, -2], [1, -1]]}]])
            value = value | {"ends": value["ends"] | {"late-0": 2}}
        note(recorder, who, f, value, **extra)

    monkeypatch.setattr(Recorder, "note", note_after_sends)


def rules_in(history):
    return next(event["value"] for event in map(json.loads, history.splitlines()) if event["f"] == "rules")


@pytest.mark.slow
@pytest.mark.usefixtures("reordered")
def test_reordered_log_violates_a_run_and_its_plan_but_no_older_plan():
    result = make_run(Seeded(0), attrs.evolve(PROFILES["calm"], seconds=1), None).execute()
    assert result.verdict.forbidden == ("log-nonlinearizable",)
    again = run_plan(result.plan)
    assert (again.outcome, again.digest) == (Outcome.VIOLATED, result.digest)

    settings = {name: value for name, value in result.plan.settings.items() if name != "linearizable"}
    older = run_plan(attrs.evolve(result.plan, settings=settings))
    assert (older.outcome, rules_in(older.history)) == (Outcome.HOLDS, "simulation")
    assert "linearizable" not in older.plan.settings


@pytest.mark.slow
@pytest.mark.usefixtures("reordered")
def test_reordered_log_violates_a_drawn_plan():
    assert run_plan(empty_plan("calm", 0, 1, ())).verdict.forbidden == ("log-nonlinearizable",)


@pytest.mark.parametrize("name", PROFILES)
def test_only_accepted_losses_and_repeated_sends_allow_a_reordered_log(name):
    profile = PROFILES[name]
    if name in {"swarm", "mixed-fsync"}:
        profile = attrs.evolve(profile, healing_ppm=0, blackout_ppm=0)
    run = make_run(Seeded(0), profile, Fsync(profile.fsync or "always"))
    is_forbidden = "log-nonlinearizable" in named_rules(run._rules()).forbidden
    assert is_forbidden == (name not in {"healing", "blackout", "control-duplicates"})


def test_setting_must_be_a_boolean():
    plan = empty_plan("calm", 0, 1, ())
    with pytest.raises(PlanError, match="wrong setting 'linearizable': yes"):
        run_plan(attrs.evolve(plan, settings={**plan.settings, "linearizable": "yes"}))
