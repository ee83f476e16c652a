"""Three brokers in the simulator with all faults: the checkers and the invariants find nothing, and the model allows each step."""

from __future__ import annotations

import pytest

from support.traces import failures
from tautolog.campaign.profiles import PROFILES


def test_some_seeds_of_a_cluster_hold():
    assert failures(PROFILES["cluster"], range(2)) == []


@pytest.mark.nightly
@pytest.mark.parametrize("first", range(0, 2000, 50))
def test_two_thousand_seeds_of_a_cluster_hold(first):
    assert failures(PROFILES["cluster"], range(first, first + 50)) == []
