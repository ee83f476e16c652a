"""A failure of a campaign becomes smaller, even if some smaller plans cannot run."""

import attrs
import pytest

from tautolog.campaign import executor
from tautolog.campaign.plans import run_plan
from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan, PlanError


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
