"""The profiles with a small workload. Their runs are fast, so that a campaign can try many seeds."""

import attrs
import pytest

from support.sizes import seeds, size
from tautolog.campaign.plans import run_plan
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import run_seed
from tautolog_checkers import Outcome


@pytest.mark.slow
@pytest.mark.parametrize("name", ["small", "small-cluster"])
def test_small_run_holds_and_its_plan_repeats_it(name):
    result = run_seed(2, attrs.evolve(PROFILES[name], seconds=size(18, PROFILES[name].seconds)))
    assert result.outcome is Outcome.HOLDS, result.verdict.reason
    assert result.plan.workload["clients"] == ["producer-1", "group-1-member-1", "group-1-member-2"]
    assert run_plan(result.plan).digest == result.digest


@pytest.mark.slow
def test_seeds_raise_no_alarm():
    results = (run_seed(seed, PROFILES["small"]) for seed in seeds(1, 200))
    assert {one.seed: one.verdict.reason for one in results if one.outcome is not Outcome.HOLDS} == {}
