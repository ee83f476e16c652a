"""Chooses the operators of a seed and runs them. It also prepares the logins and the quotas of the workload."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from tautolog.campaign.participants import Participants
from tautolog.campaign.swarm.features import Feature, Focus, Mix
from tautolog.campaign.swarm.operators import logins, security
from tautolog.campaign.swarm.operators.absences import Absences
from tautolog.campaign.swarm.operators.bad_members import BadMembers
from tautolog.campaign.swarm.operators.configs import Configs, Tuning
from tautolog.campaign.swarm.operators.features import Features
from tautolog.campaign.swarm.operators.inspection import Inspection
from tautolog.campaign.swarm.operators.members import Members
from tautolog.campaign.swarm.operators.mistakes import Mistakes
from tautolog.campaign.swarm.operators.offsets import Offsets, ShareOffsets
from tautolog.campaign.swarm.operators.operator import Asker, ClusterUnderTest, Operator
from tautolog.campaign.swarm.operators.pipelines import Pipelines
from tautolog.campaign.swarm.operators.raising import Raising
from tautolog.campaign.swarm.operators.records import Records
from tautolog.campaign.swarm.operators.rivals import OtherRival, Rival
from tautolog.campaign.swarm.operators.sharers import Sharers
from tautolog.campaign.swarm.operators.spreading import Spreading
from tautolog.campaign.swarm.operators.stragglers import Stragglers
from tautolog.campaign.swarm.operators.tiers import Tiers
from tautolog.campaign.swarm.operators.topics import Topics
from tautolog.campaign.swarm.operators.transactions import Transactions
from tautolog.campaign.swarm.operators.transactors import Transactors
from tautolog.campaign.swarm.operators.zombies import Zombies
from tautolog.sim.clients.logins import Login
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.clients.scripts import Script, ScriptClient
from tautolog.sim.guarantees import CheckFailed
from tautolog.sim.listeners import as_configured
from tautolog.sim.process import NodeFailed

KINDS: Final[tuple[tuple[type[Operator], Feature, int, int], ...]] = (
    (Topics, Feature.ADMIN, 300_000, 14),
    (Records, Feature.ADMIN, 300_000, 12),
    (Offsets, Feature.ADMIN, 250_000, 14),
    (ShareOffsets, Feature.ADMIN, 150_000, 10),
    (Members, Feature.ADMIN, 400_000, 30),
    (Transactions, Feature.ADMIN, 150_000, 6),
    (BadMembers, Feature.ADMIN, 200_000, 360),
    (Transactors, Feature.ADMIN, 150_000, 400),
    (Pipelines, Feature.ADMIN, 100_000, 120),
    (Sharers, Feature.ADMIN, 120_000, 240),
    (Configs, Feature.ADMIN, 200_000, 10),
    (Tuning, Feature.ADMIN, 600_000, 5),
    (Features, Feature.ADMIN, 60_000, 4),
    (Inspection, Feature.ADMIN, 300_000, 25),
    (Mistakes, Feature.ADMIN, 250_000, 15),
    (Stragglers, Feature.ADMIN, 150_000, 12),
    (Rival, Feature.ADMIN, 120_000, 60),
    (OtherRival, Feature.ADMIN, 0, 60),
    (Spreading, Feature.SPREADING, 1_000_000, 50),
    (Tiers, Feature.TIERED_STORAGE, 1_000_000, 100),
    (Raising, Feature.RETENTION, 600_000, 80),
    (Absences, Feature.RETENTION, 0, 80),
    (security.Acls, Feature.LOGINS, 500_000, 10),
    (security.Users, Feature.LOGINS, 300_000, 8),
    (security.Quotas, Feature.QUOTAS, 700_000, 8),
)
"""Each operator, its feature, how many of a million seeds with this feature have it, and its number of steps in a run."""

_OF_QUORUM: Final[Mapping[type[Operator], int]] = {
    Topics: 800_000,
    Stragglers: 700_000,
    Rival: 400_000,
    Configs: 300_000,
    Tuning: 300_000,
    Spreading: 1_000_000,
    Tiers: 1_000_000,
    Raising: 1_000_000,
}
"""The operators of a seed with the focus on the quorum. They keep the metadata log busy, so that a node that is away misses something."""

_OF_FOCUS: Final[Mapping[tuple[type[Operator], Focus], int]] = {
    (Pipelines, Focus.MOVES): 1_000_000,
    (Pipelines, Focus.REPLICATION): 300_000,
    (Raising, Focus.REPLICATION): 300_000,
    (Pipelines, Focus.LOGS): 200_000,
    (Transactors, Focus.MOVES): 1_000_000,
}
"""How many of a million seeds with a focus have an operator, also without its feature."""


class _Node(ScriptClient):
    def unfinished(self) -> list[str]:
        """The audit is not the work of this process, because a fault may have ended it for ever."""
        return []


class Operators:
    """The operators of one seed. Create it before the brokers start."""

    def __init__(self, participants: Participants, mix: Mix) -> None:
        self._participants = participants
        self._mix = mix
        world = self._world = participants.world
        world.joins_produce_requests = True
        self._cluster = ClusterUnderTest(world, participants.brokers, mix.settings, participants.shared.topics)
        self._mechanism = world.choices.stream("workload/mechanism").pick(logins.MECHANISMS)
        self._admitted = False
        self._operators: list[Operator] = []
        self._auditor: ClientProcess | None = None
        if Feature.LOGINS in mix or Feature.QUOTAS in mix:
            for broker in participants.brokers:
                broker.adapt = as_configured
        if Feature.LOGINS in mix:
            world.login_of = self._login_of

    def _login_of(self, process: ClientProcess) -> Login:
        return logins.login_of(self._mechanism, process) if self._admitted else logins.ROOT

    def populate(self) -> None:
        """Prepare the cluster for the clients that the workload has chosen, and add the processes of the operators."""
        participants, stream = self._participants, self._world.choices.stream
        founder = Asker(self._cluster, stream("workload/founder"))
        if Feature.LOGINS in self._mix or Feature.QUOTAS in self._mix:
            process = self._start("founder", partial(self._prepare, founder))
            self._world.run_for(100_000, lambda: process.node.done)
            process.kill()
        self._admitted = True
        likelier = 2 if self._mix.focus is Focus.ADMIN else 1
        for kind, feature, per_million, steps in KINDS:
            host, own = f"operator-{kind.name}", stream(f"workload/operator-{kind.name}")
            odds = _OF_QUORUM.get(kind, 0) if self._mix.focus is Focus.QUORUM else per_million * likelier
            has_rival = kind is OtherRival and self.has(Rival)
            chosen = feature in self._mix and (own.happens(odds) or has_rival)
            chosen = chosen or kind.focus is self._mix.focus
            if (kind, self._mix.focus) in _OF_FOCUS:
                chosen = chosen or own.happens(_OF_FOCUS[kind, self._mix.focus])
            if kind is Raising and (self._mix.brokers == 1 or Feature.LIVENESS in self._mix):
                chosen = False  # without a broker that is gone for good, its topic would commit nothing
            if chosen and (participants.wanted is None or host in participants.wanted):
                self._operators.append(kind(self._cluster, own))
                script = partial(self._work, self._operators[-1], steps)
                participants.add(participants.others, host, partial(self._node, script))

    def has(self, kind: type[Operator]) -> bool:
        """Whether this seed has an operator."""
        return any(type(operator) is kind for operator in self._operators)

    def _prepare(self, founder: Asker) -> Script[None]:
        if self._admitted:  # the end of the faults has started this process again
            return
        if Feature.QUOTAS in self._mix:
            yield from security.throttle(founder, [process.host for process in self._participants.clients])
        if Feature.LOGINS in self._mix:
            yield from logins.admit(founder, self._mechanism)

    def _work(self, operator: Operator, steps: int) -> Script[None]:
        pause_ms = 1000 * self._mix.seconds // steps
        if (
            isinstance(operator, Zombies) and self._mix.focus is not Focus.MOVES
        ):  # they send many requests, and each replica adds to the cost of one
            pause_ms *= self._mix.replicas
        while not self._participants.shared.quiet:
            yield from operator.step()
            yield operator.stream.pick([0, operator.stream.below(4 * pause_ms)])

    def unfinished(self) -> list[str]:
        """Start the audit of all operators, when the cluster is at rest. Return whether it still runs."""
        if self._operators and self._auditor is None:
            for operator in self._operators:
                self._world.processes[f"operator-{operator.name}"].kill()
            self._auditor = self._start("auditor", self._audit)
        return [] if self._auditor is None or self._auditor.node.done else ["the audit of the operators"]

    def _audit(self) -> Script[None]:
        for operator in self._operators:
            yield from operator.audit()

    def _start(self, host: str, script: Callable[[], Script[None]]) -> ClientProcess:
        process = self._world.add_client(host, partial(self._node, script))
        process.start()
        return process

    def _node(self, script: Callable[[], Script[None]], process: ClientProcess) -> _Node:
        chance, timeout_ms = self._participants.own_stream(process), 3 * self._mix.timeout_ms
        return _Node(chance, self._blaming(script()), client_id=process.host, request_timeout_ms=timeout_ms)

    def _blaming(self, script: Script[None]) -> Script[None]:
        """A wrong answer is a failure of its broker. Any other exception is a bug of the operator."""
        try:
            yield from script
        except CheckFailed as error:
            self._world.fail(NodeFailed(self._cluster.brokers[error.node_id - 1].name, error))
