"""The operators that know the right answers use one broker without faults.

So each of their changes has a certain result. Then the broker restarts with a log that it cannot open for a while, and they read all again.
"""

import pytest

from support.clusters.scripted_cluster import TOPIC, ScriptedCluster
from support.draws import drawn
from support.sizes import size
from tautolog.campaign.swarm.operators.configs import Configs, Tuning
from tautolog.campaign.swarm.operators.features import Features
from tautolog.campaign.swarm.operators.inspection import Inspection
from tautolog.campaign.swarm.operators.members import Members
from tautolog.campaign.swarm.operators.mistakes import Mistakes
from tautolog.campaign.swarm.operators.offsets import Offsets, ShareOffsets
from tautolog.campaign.swarm.operators.records import Records
from tautolog.campaign.swarm.operators.topics import Topics
from tautolog.campaign.swarm.operators.transactions import Transactions
from tautolog.core.partition.storage.log_manager import OPEN_AGAIN_MS
from tautolog.invariants.loading.metadata import MetadataLoads
from tautolog.protocol.records.record import Record

VARIANTS = {
    "topics": {Topics: 10, Records: 10, Features: 3},
    "offsets": {Offsets: 12, Transactions: 4, Configs: 8},
    "members": {Members: 30, ShareOffsets: 10},
}
"""Operators with their numbers of steps."""
ALWAYS = {Tuning: 5, Inspection: 15, Mistakes: 10}


class Cluster(ScriptedCluster):
    def received(self):
        """Most requests only read, so a load after each would repeat the last one."""


@pytest.mark.slow
@pytest.mark.parametrize("variant", VARIANTS)
@drawn(size(2, 50))
def test_each_change_of_an_operator_has_its_effect_and_survives_a_restart(variant, draws):
    snapshot_bytes = draws.choose("bytes between snapshots", [100_000, 1000])
    cluster = Cluster(draws, 1, {"metadata.log.max.record.bytes.between.snapshots": snapshot_bytes})
    cluster.start()
    cluster.create(TOPIC, [[1], [1]])
    cluster.write(TOPIC, 0, [Record(0, cluster.instant().wall_ms, b"key", b"value")])
    operators = {kind(cluster.under_test, draws): steps for kind, steps in (VARIANTS[variant] | ALWAYS).items()}
    turns = [operator for operator, steps in operators.items() for _ in range(steps)]
    while turns:
        operator = turns.pop(draws.below(len(turns)))
        cluster.play(operator.step())
        if isinstance(operator, Tuning):  # it has no model, and its next step may undo this one
            MetadataLoads().before_restart(cluster.running)
    cluster.loads.before_restart(cluster.running)
    draws.step("restart with a log that cannot be read, until after the first retry")
    cluster.restart(1)
    cluster.processes[1].disk.fail("read", f"*{TOPIC}*", times=1000)
    cluster.run(OPEN_AGAIN_MS + 1000)
    cluster.processes[1].disk.heal()
    cluster.wait(cluster.unsettled)
    for operator in operators:
        cluster.play(operator.audit())
