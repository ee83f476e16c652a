"""A failure is found again after its run has changed: by faults that are tied to events, and by tries."""

import json
from itertools import islice
from types import SimpleNamespace

import attrs
import pytest

from tautolog.campaign import executor
from tautolog.campaign.plans import run_plan
from tautolog.campaign.tries import reproduce
from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan, PlanError, from_json
from tautolog.sim.tying import TimedEvent, tie, tied_plans, variations
from tautolog_checkers import Outcome

KILL = Plan(0, (Fault(1000, "kill", ("broker-1",), 100),), {"guarantee": "saved"})


def is_tied(plan):
    return any(fault.on for fault in plan.faults)


@pytest.mark.parametrize(
    ("timed_seeds", "tied_seeds", "expected"),
    [({0, 2}, {0, 2, 5}, True), ({0, 2}, {0, 5}, False), ({0}, {1, 2, 3}, False)],
    ids=["more seeds", "as many seeds", "not its own seed"],
)
def test_plan_is_tied_only_if_more_seeds_fail(timed_seeds, tied_seeds, expected):
    def fails(plan):
        return plan.seed in (tied_seeds if is_tied(plan) else timed_seeds)

    assert is_tied(tie(KILL, [TimedEvent(998_000_000, "vote")], fails)) == expected


@pytest.mark.slow
def test_tied_faults_strike_at_the_same_times_and_last_as_long():
    faults = (Fault(900, "kill", ("broker-1",), 50), Fault(1700, "pause", ("broker-2",), 300))
    workload = {"profile": "cluster", "brokers": 3, "seconds": 1, "clients": []}
    plan, events = Plan(0, faults, {"fsync": "always", "constant": []}, workload=workload), []
    timed = run_plan(plan, events=events)
    assert timed.digest == run_plan(plan).digest
    tied = run_plan(next(tied_plans(plan, events)))
    assert tied.struck[-1].on
    assert [fault.at_ms for fault in tied.struck] == pytest.approx([900, 1700], abs=1)
    healed = next(event for event in map(json.loads, tied.history.splitlines()) if event["f"] == "heal")
    assert healed["time"] // 1_000_000 == pytest.approx(1700 + 300, abs=2)


def test_variations_are_valid_plans_that_keep_simultaneous_faults_together():
    waiting = Fault(7, "kill", ("@leader",), on="vote")
    plan = Plan(0, (Fault(5, "kill", ("a",)), Fault(5, "kill", ("b",)), waiting))
    varied = list(islice(variations(plan), 30))
    assert all(from_json(other.as_json()) == other != plan for other in varied)
    assert all(other.faults[0].at_ms == other.faults[1].at_ms <= 105 and other.faults[2].at_ms == 7 for other in varied)
    kinds = {(other.seed == 0, other.faults == plan.faults) for other in varied}
    assert kinds == {(False, True), (True, False), (False, False)}


def result_of(plan, guarantee):
    cause = guarantee and SimpleNamespace(guarantee=guarantee)
    outcome = Outcome.VIOLATED if guarantee else Outcome.HOLDS
    return SimpleNamespace(plan=plan, outcome=outcome, verdict=SimpleNamespace(cause=cause))


def test_failure_of_a_campaign_is_tied_with_its_own_seed_and_guarantee(monkeypatch):
    def run(plan, events=None):
        if events is not None:
            events.append(TimedEvent(998_000_000, "vote"))
        return result_of(plan, "saved" if is_tied(plan) else "other")

    monkeypatch.setattr(executor, "run_plan", run)
    failure = result_of(KILL, "saved")
    plan = executor.tied(failure, 200).plan
    assert (plan.seed, plan.faults[0].on, plan.faults[0].delay_us) == (0, "vote", 2000)
    assert executor.tied(failure, -1) is failure


@pytest.mark.parametrize(
    ("broken", "expected"),
    [
        ({0: "saved"}, (True, 0, 0)),
        ({1: "other", 3: "saved"}, (True, 3, 3)),
        ({2: "other"}, (False, 2, 5)),
        ({6: "saved"}, (False, 0, 5)),
    ],
)
def test_tries_look_for_the_saved_guarantee_and_hide_no_other_violation(broken, expected):
    found = reproduce(attrs.evolve(KILL, faults=()), 5, lambda plan: result_of(plan, broken.get(plan.seed)))
    assert (found.is_reproduced, found.result.plan.seed, found.tries) == expected


def test_variation_that_cannot_run_is_no_try():
    def run(plan):
        raise PlanError("has a fault of producer-2, which is not in the run")

    assert reproduce(KILL, 5, run, result_of(KILL, None)).tries == 0
