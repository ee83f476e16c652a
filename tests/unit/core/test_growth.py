"""The scenarios of `benchmarks/growth.py`, with counts of calls in place of times.

The sizes and the budget of a step are a twentieth of the real ones. So the same work needs about the same number of slices.
"""

import os

import pytest
from benchmarks.growth_scenarios import SCENARIOS, run

from support.calls import CallCounter
from tautolog.core.groups import target_jobs
from tautolog.core.runtime.limits import SHIPPED, NodeLimits

SCALE = 20
MOST_GROWTH = 13
LONGEST_STEP = 25_000
"""In calls. About 300,000 calls take 100 ms. This is a twentieth of it, and the part of a step that does not shrink with the size."""

LONGER_STEPS = {("topics", "create"): 33_000}
"""An answer is encoded in one step. The one for 100 new topics has 3,800 configs, at each size."""


@pytest.mark.slow
@pytest.mark.parametrize("name", SCENARIOS)
def test_work_grows_linearly_and_no_step_is_long(name, monkeypatch):
    monkeypatch.setattr(NodeLimits, "slice_cost", SHIPPED.slice_cost // SCALE)
    monkeypatch.setattr(target_jobs, "AT_ONCE", target_jobs.AT_ONCE // SCALE)
    scenario = SCENARIOS[name]
    count = max(scenario.usual // SCALE, 5)
    usual, large = run(scenario, count, CallCounter()), run(scenario, 10 * count, CallCounter())
    growth = {phase: cost.total / usual[phase].total for phase, cost in large.items()}
    assert max(growth.values()) <= MOST_GROWTH, growth
    limits = {phase: LONGER_STEPS.get((name, phase), LONGEST_STEP) for phase in large}
    assert {phase: cost for phase, cost in large.items() if cost.longest > limits[phase]} == {}


@pytest.mark.slow
def test_scenario_runs_to_its_end_if_the_kernel_evicts_the_logs(monkeypatch):
    def evicted(*_):
        raise BlockingIOError

    monkeypatch.setattr(os, "preadv", evicted, raising=False)
    assert "delete" in run(SCENARIOS["topics"], 5, CallCounter())
