"""The operators that play bad clients meet bugs of the coordinators, and the checks in the brokers report them."""

import re

import pytest

from support.injected_bugs.coordinators import MORE, QUICK
from support.sizes import size
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Run
from tautolog.campaign.swarm.features import Focus, draw_mix
from tautolog.sim.choices import Seeded

pytestmark = pytest.mark.slow


def run(seed, operator):
    mix = draw_mix(Seeded(seed), focus=Focus.GROUPS, features=[], brokers=1)
    return Run(Seeded(seed), PROFILES["swarm"], None, seed=seed, mix=mix, clients=[f"operator-{operator}"]).execute()


@pytest.mark.parametrize("name", size([*QUICK], [*QUICK, *MORE]))
def test_a_bug_is_found(monkeypatch, name):
    bug = (QUICK | MORE)[name]
    bug.inject(monkeypatch)
    assert any(re.search(bug.message, run(seed, bug.profile).verdict.reason) for seed in range(120))


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("operator", ["crowd", "sharers", "transactors"])
def test_checks_raise_no_alarm_without_a_bug(operator, seed):
    result = run(seed, operator)
    assert not result.outcome, result.verdict.reason
