"""The drill of the coordinators: bad members, transactional producers or members of a share group have one broker to themselves.

The disk refuses the first attempt of many writes, the clients fall silent until their timers end, and the broker restarts. The rules in
`invariants` check each step, and a load of the coordinators must give their live state.
"""

from __future__ import annotations

from typing import Final

from support.drills.operated.busy import BusySharers, BusyTransactors
from support.drills.operated.cluster import SESSION_MS, TOPIC, OperatedCluster
from tautolog.campaign.swarm.operators.bad_members import BadMembers
from tautolog.campaign.swarm.operators.operator import error_of
from tautolog.campaign.swarm.operators.zombies import Zombies
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.sim.choices import Stream
from tautolog.sim.clients.link import Outcome
from tautolog.sim.clients.scripts import Ask

_VARIANTS: Final[tuple[tuple[type[Zombies], int], ...]] = ((BadMembers, 80), (BusyTransactors, 20), (BusySharers, 50))
"""Each operator with its number of steps."""


class CoordinatorDrill(OperatedCluster):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._kind, self._steps = stream.pick(_VARIANTS)
        super().__init__(stream, 1, {})
        tiny = NodeLimits(journal_read_bytes=1, offset_key_bytes=1, producer_id_block=1, highest_producer_epoch=6)
        self.limits = stream.pick([SHIPPED, tiny])
        self._disk = self.processes[1].disk

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops the broker."""
        self.start()
        self.create(TOPIC, [[1], [1]])
        stream, operator = self.stream, self._kind(self.under_test, self.stream)
        restart = stream.below(self._steps)
        for step in range(self._steps):
            self.play(operator.step())
            self.run(stream.pick([0, 0, 5, 30]))
            if step == restart:
                self.restart(1)
                self.wait(self.unsettled)
            elif stream.happens(15_000):
                self._fall_silent(refused=stream.below(3) > 0)
        self._fall_silent(refused=True)
        self.loads.finish(self.running)

    def exchange(self, ask: Ask) -> Outcome:
        """Often the disk refuses the writes of a request. Then the client mostly repeats it, and meets what the failure has left."""
        if self.stream.below(2):
            self._refuse_writes(1)
            faults = len(self._disk.system.faults)
            outcome = super().exchange(ask)
            refused = len(self._disk.system.faults) < faults
            self._disk.heal()
            if not (refused and error_of(outcome) and self.stream.below(8)):
                return outcome
        return super().exchange(ask)

    def _refuse_writes(self, times: int) -> None:
        for topic in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC):
            self._disk.fail("append", f"*{topic}-*.log", times=times)

    def _fall_silent(self, *, refused: bool) -> None:
        """Sessions, locks and transactions end. No client repeats the writes of these timers, so the coordinator must."""
        if refused:
            self._refuse_writes(3)
        for _ in range(6):
            self.run(SESSION_MS // 4)
            for check in self.checks:
                check.finish(self.running)
        self._disk.heal()
