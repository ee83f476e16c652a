"""The operators that play bad clients meet bugs of the coordinators, and the checks in the brokers report them."""

import pytest
from benchmarks.bugs.runs import prepare
from benchmarks.bugs.sets import Runs

from support.bugs import each_bug, find
from support.sizes import every

pytestmark = pytest.mark.slow


@each_bug("coordinators")
def test_a_bug_is_found(monkeypatch, bug):
    assert find(bug, monkeypatch, seeds=120)


@pytest.mark.parametrize("seed", every(2, range(2)))
@pytest.mark.parametrize("operator", ["crowd", "sharers", "transactors"])
def test_checks_raise_no_alarm_without_a_bug(operator, seed):
    result = prepare(Runs(focus="groups", features=[], brokers=1, clients=[f"operator-{operator}"]), seed).execute()
    assert not result.outcome, result.verdict.reason
