"""Retention works in slices, and only a leader deletes by time."""

import pytest

from support.clusters.damaged_cluster import DamagedCluster
from tautolog.common.steps import finish
from tautolog.core.log.compaction.rounds import Due
from tautolog.core.runtime.jumps import Expiry


@pytest.mark.parametrize("deposed", [False, True])
def test_retention_by_time_ends_with_the_leadership(deposed):
    world = DamagedCluster(brokers=2, log_retention_ms=100)
    world.write((b"k", b"v"))
    world.run(500)
    replicas = world.processes[world.first].broker.replicas
    partition = replicas.get("t", 0)
    steps = replicas.maintenance._retaining(partition, Due(Expiry(2**62), 1), partition.log)
    next(steps)
    if deposed:
        partition.leader = world.second
    finish(steps)
    assert partition.log.start_offset == (0 if deposed else 1)
