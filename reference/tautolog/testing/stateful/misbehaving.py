"""Clients that send what no client library would: requests that are repeated, stale, out of order or invalid.

They are the operators of `swarm`, and each works on its own topics and groups. `accept_loss` does not cover those.
They use any version of an API. Most know the error that each of their requests must get. The others leave that to the
checks inside the brokers, which know the state that a request meets.

They look into the brokers to aim their requests, so only the simulator has them.

* `competing members`: Members of both protocols join again, restart or stay away during a rebalance. They repeat
  requests, and use stale epochs and member ids.
* `changing members`: Members change their subscriptions, and compare the description of their group with what they were
  told.
* `share members`: Members of a share group use wrong epochs, and acknowledge records late or those of others.
* `offsets`: It commits and deletes offsets and groups, and reads them back.
* `competing transactions`, `stale transactions`: Producers use earlier epochs, and one group mixes plain and
  transactional commits.
* `pipelines`, `records`: Producers send batches twice, too early, malformed or with invalid timestamps. Consumers break
  their fetch sessions.
* `topics`, `configs`, `competing admins`: Admins make valid and invalid changes, also with wrong lists of replicas, and
  two of them at once.
* `invalid requests`, `stale brokers`: Each request is wrong in any state, or has an epoch that is over, and must be
  refused.
* `descriptions`: It compares each description with the memory of its broker.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, cast

from tautolog.campaign.swarm.operators.bad_members import BadMembers
from tautolog.campaign.swarm.operators.configs import Configs
from tautolog.campaign.swarm.operators.inspection import Inspection
from tautolog.campaign.swarm.operators.members import Members
from tautolog.campaign.swarm.operators.mistakes import Mistakes
from tautolog.campaign.swarm.operators.offsets import Offsets, ShareOffsets
from tautolog.campaign.swarm.operators.operator import Operator
from tautolog.campaign.swarm.operators.pipelines import Pipelines
from tautolog.campaign.swarm.operators.records import Records
from tautolog.campaign.swarm.operators.rivals import OtherRival, Rival
from tautolog.campaign.swarm.operators.sharers import Sharers
from tautolog.campaign.swarm.operators.stragglers import Stragglers
from tautolog.campaign.swarm.operators.topics import Topics
from tautolog.campaign.swarm.operators.transactions import Transactions
from tautolog.campaign.swarm.operators.transactors import Transactors
from tautolog.sim.clients.scripts import Script, ScriptClient
from tautolog.sim.guarantees import CheckFailed
from tautolog.testing.stateful.background import base as background
from tautolog.testing.stateful.brokers.simulator import SimulatorTransport
from tautolog.testing.stateful.brokers.transport import ClientHost
from tautolog.testing.stateful.model.violations import Sighting, Violation
from tautolog.testing.stateful.session import Session

CLIENTS: Final[dict[str, tuple[Sequence[type[Operator]], int]]] = {
    "competing members": ([BadMembers], 15),
    "changing members": ([Members], 60),
    "share members": ([Sharers], 30),
    "offsets": ([Offsets, ShareOffsets], 200),
    "competing transactions": ([Transactors], 25),
    "stale transactions": ([Transactions], 400),
    "pipelines": ([Pipelines], 60),
    "records": ([Records], 100),
    "topics": ([Topics], 80),
    "competing admins": ([Rival, OtherRival], 0),
    "configs": ([Configs], 150),
    "invalid requests": ([Mistakes], 50),
    "stale brokers": ([Stragglers], 200),
    "descriptions": ([Inspection], 100),
}
"""The operators behind each name, and the mean pause between their steps in milliseconds."""
DRAWN_CONFIGS: Final[dict[str, Sequence[object]]] = {
    "group.min.session.timeout.ms": [100],
    "group.initial.rebalance.delay.ms": [0, 0, 50],
    "group.consumer.assignment.interval.ms": [0, 0, 200],
    "group.share.assignment.interval.ms": [0, 0, 200],
    "group.share.min.session.timeout.ms": [3000],
    "group.share.session.timeout.ms": [3000],
    "group.streams.min.session.timeout.ms": [3000],
    "group.streams.session.timeout.ms": [3000],
    "group.streams.min.heartbeat.interval.ms": [1000],
    "group.streams.heartbeat.interval.ms": [1000],
    "group.streams.initial.rebalance.delay.ms": [0],
    "offsets.commit.timeout.ms": [5000, 1000],
    "offsets.retention.check.interval.ms": [1000],
    "auto.create.topics.enable": ["false", "true"],
    "errors.deadletterqueue.auto.create.topics.enable": ["true"],
}
"""The values from which a misbehaving example draws. Its members are short-lived, so their sessions must be short, too."""
ALLOWED_CONFIGS: Final = frozenset(
    {
        *DRAWN_CONFIGS,
        *("log.cleaner.backoff.ms", "log.retention.check.interval.ms", "log.flush.offset.checkpoint.interval.ms"),
        "replica.selector.class",
    }
)
"""All that such an example may set. With any other config, a right broker could send an unexpected error."""
PREFIX: Final = background.PREFIX + "misbehaving-"
_REQUEST_MS: Final = 6000
"""Longer than that of the other clients, so that the timeouts of the brokers end first."""
_SUSPENDED_MS: Final = 50
_AUDIT_MS: Final = 600_000
"""Each operator has a shorter limit of its own, and then says what it has waited for."""


class MisbehavingClients:
    """The misbehaving clients of one run. They make no new calls while the workload is suspended."""

    def __init__(self, session: Session, style: background.Style, is_suspended: Callable[[], bool]) -> None:
        self._session = session
        self._choices = style.choices
        self._is_suspended = is_suspended
        self._operators: list[Operator] = []
        self._hosts: list[ClientHost] = []
        cluster = cast("SimulatorTransport", session.transport).under_test(style.partitions, session.deletions)
        cluster.world.joins_produce_requests = True  # so that pipelined requests arrive together
        for name, (kinds, pause_ms) in CLIENTS.items():
            for kind in kinds if name in style.misbehaving else ():
                operator = kind(cluster, self._choices.stream(PREFIX + kind.name))
                self._operators.append(operator)
                node = self._node(kind.name, self._work(operator, pause_ms))
                self._hosts.append(session.transport.start_client(node.client_id, node))

    def _node(self, name: str, script: Script[None]) -> ScriptClient:
        chance = self._choices.stream(f"client/{PREFIX}{name}")
        script = self._noting_complaints(PREFIX + name, script)
        return ScriptClient(chance, script, client_id=PREFIX + name, request_timeout_ms=_REQUEST_MS)

    def _work(self, operator: Operator, pause_ms: int) -> Script[None]:
        while True:
            while self._is_suspended():
                yield _SUSPENDED_MS
            yield from operator.step()
            yield operator.stream.pick([0, operator.stream.between(1, 4 * pause_ms + 1)])

    def _noting_complaints(self, client: str, script: Script[None]) -> Script[None]:
        try:
            yield from script
        except CheckFailed as complaint:
            sighting = Sighting(self._session.now_ms(), client)
            self._session.model.violations.append(
                Violation("wrong-response", f"broker {complaint.node_id}: {complaint}", sighting=sighting)
            )

    def stop(self) -> None:
        """Kill the clients, also in the middle of a step."""
        while self._hosts:
            self._hosts.pop().kill()

    def audit(self) -> None:
        """In the healed cluster, check all that the clients have changed."""
        self.stop()

        def audit_all() -> Script[None]:
            for operator in self._operators:
                yield from operator.audit()

        node = self._node("auditor", audit_all())
        self._hosts.append(self._session.transport.start_client(node.client_id, node))
        if not self._session.wait(len(self._operators) * _AUDIT_MS, lambda: node.done):
            self._session.require("the misbehaving clients cannot read what they have changed")
        self.stop()
