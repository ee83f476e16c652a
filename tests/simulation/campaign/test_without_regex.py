"""Without the extra `regex` the broker refuses expressions, so the simulated clients must send none. `make test-installs` runs whole seeds."""

import pytest
from benchmarks.bugs.runs import prepare
from benchmarks.bugs.sets import Runs

from tautolog.core.groups.consumer import patterns

RESTLESS = Runs(brokers=1, features=["consumer-group", "restless-members"], focus="groups", seconds=1, faults=[])


@pytest.mark.slow
def test_seed_that_subscribes_with_an_expression_holds_without_the_library(monkeypatch):
    accepted, check = [], patterns.check

    def subscribes(seed):
        prepare(RESTLESS, seed).execute()
        return accepted

    monkeypatch.setattr(patterns, "check", lambda pattern: check(pattern) or accepted.append(pattern))
    seed = next(filter(subscribes, range(30)))
    monkeypatch.setattr(patterns, "AVAILABLE", False)
    result = prepare(RESTLESS, seed).execute()
    assert not result.outcome, result.verdict.reason
