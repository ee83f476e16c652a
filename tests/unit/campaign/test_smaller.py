"""A failure of a campaign becomes smaller, even if some smaller plans cannot run."""

from types import SimpleNamespace

import attrs
import pytest

from tautolog.campaign import executor
from tautolog.campaign.plans import run_plan
from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan, PlanError
from tautolog.sim.shrinking import shrink


def test_client_with_a_fault_can_be_missing_in_a_constant_workload(monkeypatch):
    plan = Plan(
        2,
        [Fault(500, "kill", ("producer-2",), 100), Fault(900, "power-off", ("broker-1",), 100)],
        settings={"fsync": "never", "constant": ["network", "disk", "cuts", "character"]},
        workload={"profile": "control-unsynced", "brokers": 1, "seconds": 1, "clients": ["producer-1", "producer-2"]},
    )
    constant = attrs.evolve(plan, settings={**plan.settings, "constant": [*plan.settings["constant"], "workload"]})
    with pytest.raises(PlanError, match="producer-2"):
        run_plan(constant)
    monkeypatch.setattr(executor, "shrink", lambda _, first_failing: first_failing([constant]))
    failure = run_plan(plan)
    assert executor.smaller(failure) is failure


def test_smaller_plan_that_crashes_the_simulator_is_left_out(monkeypatch):
    verdict = SimpleNamespace(forbidden=("vanished",), cause=None)
    failure, small = (SimpleNamespace(verdict=verdict, plan=name) for name in ("large", "small"))
    monkeypatch.setattr(executor, "run_plan", {"small": small}.__getitem__)
    monkeypatch.setattr(executor, "shrink", lambda _, first_failing: first_failing(["crashing", "small"]))
    found = []
    assert executor.smaller(failure, 1, found.append) is small
    assert found == [small]


def smallest(plan, fails):
    return shrink(plan, lambda plans: next((number for number, one in enumerate(plans) if fails(one)), None))


def test_plan_of_swarm_loses_features_and_brokers_and_its_faults_become_simpler():
    faults = (
        Fault(500, "kill", ("broker-5",), on="sync", delay_us=70, lasting=True),
        Fault(600, "cut", ("broker-3", "broker-4"), 900),
    )
    workload = {"brokers": 5, "features": ["admin", "compaction", "reader", "transactions"]}

    def fails(plan):
        killed = any(fault.kind == "kill" for fault in plan.faults)
        return killed and "compaction" in plan.workload["features"] and plan.workload["brokers"] > 1

    small = smallest(Plan(0, faults, {"fsync": "never"}, workload=workload), fails)
    assert small.workload == {"brokers": 2, "features": ["compaction"]}
    assert small.settings["fsync"] == "always"
    assert small.faults == (Fault(500, "kill", ("broker-2",), 100, on="sync"),)


def test_plan_of_another_profile_keeps_its_brokers_and_its_fsync():
    plan = Plan(0, settings={"fsync": "never"}, workload={"brokers": 3})
    assert smallest(plan, lambda _: True) == plan


def test_smaller_plan_must_break_the_same_guarantee(monkeypatch):
    def failure(guarantee):
        verdict = SimpleNamespace(forbidden=("broker-failure",), cause=SimpleNamespace(guarantee=guarantee))
        return SimpleNamespace(verdict=verdict, plan=None)

    results = [failure("replicas agree"), failure("no id is given twice")]
    monkeypatch.setattr(executor, "run_plan", results.__getitem__)
    monkeypatch.setattr(executor, "shrink", lambda _, first_failing: first_failing([0, 1]))
    assert executor.smaller(failure("no id is given twice")) is results[1]


def test_shrinking_that_finds_nothing_still_shows_progress(monkeypatch):
    failure, found = SimpleNamespace(plan=None), []
    monkeypatch.setattr(executor, "SILENT_SECONDS", 0)
    monkeypatch.setattr(executor, "run_plan", lambda _: None)
    monkeypatch.setattr(executor, "shrink", lambda _, first_failing: first_failing([0, 1]))
    executor.smaller(failure, 1, found.append)
    assert found == [failure, failure]
