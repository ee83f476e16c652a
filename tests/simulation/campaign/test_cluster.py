"""Three brokers in the simulator with all faults: the checkers and the invariants find nothing, and the model allows each step."""

from __future__ import annotations

import attrs
import pytest

from support.clusters.traces import failures
from support.sizes import seeds, size
from tautolog.campaign.profiles import PROFILES


@pytest.mark.slow
def test_some_seeds_of_a_cluster_hold():
    cluster = PROFILES["cluster"]
    assert failures(attrs.evolve(cluster, seconds=size(8, cluster.seconds)), seeds(1, 20)) == []


RARE = [
    pytest.param("consumer-groups", 24, id="ignored answer to a heartbeat had an assignment"),
    pytest.param("consumer-groups", 569, id="first attempt of a commit arrives late"),
    pytest.param("share-groups", 1513, id="clocks differ by an hour"),
    pytest.param("small-cluster", 452, id="controller loses a record that others have fetched"),
]


@pytest.mark.slow
@pytest.mark.parametrize(("profile", "seed"), size(RARE[-1:], RARE))
def test_rare_run_raises_no_false_alarm(profile, seed):
    assert failures(attrs.evolve(PROFILES[profile], slowdown=1), [seed]) == []  # these seeds were found at this pace


@pytest.mark.slow
def test_static_member_that_misses_a_rebalance_raises_no_false_alarm():
    assert failures(PROFILES["small-cluster"], [1234]) == []
