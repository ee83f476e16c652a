"""The campaigns also hold if nearly each piece of long work is paused, so that faults and requests come between its slices."""

import pytest

from support.clusters.traces import failures
from support.sizes import seeds, size
from tautolog.campaign.profiles import PROFILES
from tautolog.core.runtime.limits import NodeLimits


@pytest.fixture(autouse=True)
def small_slices(monkeypatch):
    monkeypatch.setattr(NodeLimits, "slice_cost", 60)
    monkeypatch.setattr(NodeLimits, "fetched_batches_at_once", 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    "profile", ["small-cluster", *size([], ["cluster", "transactions", "consumer-groups", "share-groups"])]
)
def test_seeds_hold(profile):
    assert failures(PROFILES[profile], seeds(1, 3)) == []
