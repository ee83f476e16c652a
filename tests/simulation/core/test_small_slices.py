"""The campaigns also hold if nearly each piece of long work is paused, so that faults and requests come between its slices."""

import pytest

from support.traces import failures
from tautolog.campaign.profiles import PROFILES
from tautolog.core.partition import partition
from tautolog.core.runtime import slices


@pytest.fixture(autouse=True)
def small_slices(monkeypatch):
    monkeypatch.setattr(slices, "BUDGET", 60)
    monkeypatch.setattr(partition, "FETCHED_AT_ONCE", 1)


@pytest.mark.slow
def test_some_seeds_hold():
    assert failures(PROFILES["small-cluster"], range(3)) == []


@pytest.mark.nightly
@pytest.mark.parametrize("profile", ["small-cluster", "cluster", "transactions", "consumer-groups", "share-groups"])
def test_many_seeds_hold(profile):
    assert failures(PROFILES[profile], range(10)) == []
