"""The drill of the administration: the operators that know the right answers use one broker without faults.

So each of their changes has a certain result. Then the broker restarts with a log that it cannot open for a while, and they read all again.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from support.drills.operated.cluster import TOPIC, OperatedCluster
from tautolog.campaign.swarm.operators.configs import Configs, Tuning
from tautolog.campaign.swarm.operators.features import Features
from tautolog.campaign.swarm.operators.inspection import Inspection
from tautolog.campaign.swarm.operators.members import Members
from tautolog.campaign.swarm.operators.mistakes import Mistakes
from tautolog.campaign.swarm.operators.offsets import Offsets, ShareOffsets
from tautolog.campaign.swarm.operators.operator import Operator
from tautolog.campaign.swarm.operators.records import Records
from tautolog.campaign.swarm.operators.topics import Topics
from tautolog.campaign.swarm.operators.transactions import Transactions
from tautolog.core.partition.replicas import OPEN_AGAIN_MS
from tautolog.invariants.loading.metadata import MetadataLoads
from tautolog.protocol.records.record import Record
from tautolog.sim.choices import Stream

_VARIANTS: Final[tuple[Mapping[type[Operator], int], ...]] = (
    {Topics: 10, Records: 10, Features: 3},
    {Offsets: 12, Transactions: 4, Configs: 8},
    {Members: 30, ShareOffsets: 10},
)
"""Operators with their numbers of steps."""
_ALWAYS: Final[Mapping[type[Operator], int]] = {Tuning: 5, Inspection: 15, Mistakes: 10}


class AdministrationDrill(OperatedCluster):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._steps = {**stream.pick(_VARIANTS), **_ALWAYS}
        super().__init__(stream, 1, {"metadata.log.max.record.bytes.between.snapshots": stream.pick([100_000, 1000])})

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops the broker."""
        self.start()
        self.create(TOPIC, [[1], [1]])
        self.write(TOPIC, 0, [Record(0, self.instant().wall_ms, b"key", b"value")])
        operators = {kind(self.under_test, self.stream): steps for kind, steps in self._steps.items()}
        turns = [operator for operator, steps in operators.items() for _ in range(steps)]
        while turns:
            operator = turns.pop(self.stream.below(len(turns)))
            self.play(operator.step())
            if isinstance(operator, Tuning):  # it has no model, and its next step may undo this one
                MetadataLoads().before_restart(self.running)
        self.loads.before_restart(self.running)
        self._restart_with_unreadable_log()
        for operator in operators:
            self.play(operator.audit())

    def received(self) -> None:
        """Most requests only read, so a load after each would repeat the last one."""

    def _restart_with_unreadable_log(self) -> None:
        """The error outlasts the first retry, so that one must plan another."""
        disk = self.processes[1].disk
        self.end(1, power=self.stream.below(2) == 0)
        self.start_node(1)
        disk.fail("read", f"*{TOPIC}*", times=1000)
        self.run(OPEN_AGAIN_MS + 1000)
        disk.heal()
        self.wait(self.unsettled)
