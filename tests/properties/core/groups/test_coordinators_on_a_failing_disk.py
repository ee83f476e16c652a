"""Bad members, transactional producers or members of a share group have one broker to themselves.

The disk refuses the first attempt of many writes, the clients fall silent until their timers end, and the broker restarts. The rules in
`invariants` check each step, and a load of the coordinators must give their live state.
"""

import pytest

from support.clusters.busy_operators import BusySharers, BusyTransactors
from support.clusters.scripted_cluster import SESSION_MS, TOPIC, ScriptedCluster
from support.draws import drawn
from support.sizes import size
from tautolog.campaign.swarm.operators.bad_members import BadMembers
from tautolog.campaign.swarm.operators.operator import error_of
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.limits import SHIPPED, NodeLimits

TINY = NodeLimits(journal_read_bytes=1, offset_key_bytes=1, producer_id_block=1, highest_producer_epoch=6)


class Cluster(ScriptedCluster):
    def __init__(self, draws):
        super().__init__(draws, 1, {})
        self.limits = TINY if draws.choose("tiny limits", [False, True]) else SHIPPED
        self._disk = self.processes[1].disk
        self.start()
        self.create(TOPIC, [[1], [1]])

    def exchange(self, ask):
        """Often the disk refuses the writes of a request. Then the client mostly repeats it, and meets what the failure has left."""
        if self.draws.happens(500_000):
            self._refuse_writes(1)
            faults = len(self._disk.system.faults)
            outcome = super().exchange(ask)
            refused = len(self._disk.system.faults) < faults
            self._disk.heal()
            if refused:
                self.draws.detail("the disk has refused its write")
            if not (refused and error_of(outcome)) or self.draws.happens(125_000):
                return outcome
        return super().exchange(ask)

    def _refuse_writes(self, times):
        for topic in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC):
            self._disk.fail("append", f"*{topic}-*.log", times=times)

    def fall_silent(self, *, refused):
        """Sessions, locks and transactions end. No client repeats the writes of these timers, so the coordinator must."""
        self.draws.step(f"all clients fall silent{', and the disk refuses three writes' * refused}")
        if refused:
            self._refuse_writes(3)
        for _ in range(6):
            self.run(SESSION_MS // 4)
            for check in self.checks:
                check.finish(self.running)
        self._disk.heal()


@pytest.mark.quick("BadMembers-80")
@pytest.mark.parametrize(("kind", "steps"), [(BadMembers, 80), (BusyTransactors, 20), (BusySharers, 50)])
@drawn(size(3, 50))
def test_coordinators_keep_their_rules_and_their_logs_give_their_state(kind, steps, draws):
    cluster = Cluster(draws)
    operator, restart = kind(cluster.under_test, draws), draws.below(steps)
    for step in range(steps):
        cluster.play(operator.step())
        cluster.run(draws.noise.pick([0, 0, 5, 30]))
        if step == restart:
            cluster.restart(1)
            cluster.wait(cluster.unsettled)
        elif draws.happens(15_000):
            cluster.fall_silent(refused=draws.happens(650_000))
    cluster.fall_silent(refused=True)
    cluster.loads.finish(cluster.running)
