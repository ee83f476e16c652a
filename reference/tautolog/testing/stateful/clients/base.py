"""What the producers and consumers of a `Cluster` share. Each runs a client of the simulator, and reports what it sees."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, Final, NamedTuple

import attrs

from tautolog.core.runtime.ports import Instant
from tautolog.sim.choices import Choices
from tautolog.sim.clients.cluster import ClusterClient
from tautolog.testing.stateful.brokers.transport import Transport
from tautolog.testing.stateful.checks.history import ClusterHistory
from tautolog.testing.stateful.clients.error_log import BrokerError
from tautolog.testing.stateful.clients.refusals import Refusals
from tautolog.testing.stateful.model import Model
from tautolog.testing.stateful.model.records import SentRecord
from tautolog.testing.stateful.results import CallResult

REQUEST_MS: Final = 2000
RETRY_MS: Final = 10_000
"""How long a client repeats a send or a commit of offsets."""
SESSION_MS: Final = 6000
"""The least session timeout that Kafka allows by default."""
TRANSACTION_MS: Final = 20_000
POLL_MS: Final = 100


class SendCall(NamedTuple):
    """Who has sent a record, and when. A report needs this for the records that no step has sent."""

    at_ms: int
    client: str
    sent: SentRecord
    result: CallResult


@attrs.define
class HeldRequest:
    """A request that was held for a time. Unless it `is_step`, the workload has held it by itself."""

    at_ms: int
    client: str
    api: int
    for_ms: int
    is_step: bool
    correlation_id: int | None
    delivered_ms: int | None = None
    arrived_in: int | None = None
    """The number of the transaction that its client had begun last when it was delivered."""


class BackgroundCall(NamedTuple):
    """A change that a feature of the workload has asked for, so that no step shows it."""

    at_ms: int
    text: str
    result: CallResult


@attrs.frozen
class Surroundings:
    """What all clients of a run share."""

    transport: Transport
    choices: Choices
    model: Model
    history: ClusterHistory
    refusals: Refusals
    sends: dict[int, SendCall] = attrs.field(factory=dict)
    """By the number of the record."""
    held_requests: list[HeldRequest] = attrs.field(factory=list)
    background_calls: list[BackgroundCall] = attrs.field(factory=list)
    counts: Counter[str] = attrs.field(factory=lambda: Counter(sends=0, transactions=0, commits=0, faults=0))
    """The faults, and the work that has succeeded."""


class RecordedClient:
    """A client node on its host. `_look` takes its results after each of its steps."""

    def __init__(self, around: Surroundings, name: str, kind: Callable[..., ClusterClient], **options: Any) -> None:
        self.name = name
        self.is_alive = True
        self.is_stalled = False
        """Whether its application hangs. The client still retries and sends heartbeats."""
        self._around = around
        self._model, self._history, self.prefix = around.model, around.history, around.transport.prefix
        common = {"bootstrap": around.transport.bootstrap, "client_id": name, "request_timeout_ms": REQUEST_MS}
        self._node: Any = kind(around.choices.stream(f"client/{name}"), **common, **options)
        around.refusals.watch(name, self._node, self._refused)
        self.host = around.transport.start_client(name, self._node)
        self.host.on_step = lambda _: self._look()

    @property
    def node(self) -> Any:
        """The client of the simulator, for the features that observe its requests."""
        return self._node

    def kill(self) -> None:
        """End the client at once. Its calls without a result stay unknown."""
        if self.is_alive:  # the host may run a later client of this name
            self.is_alive = False
            self.host.kill()

    def _act(self, action: Callable[[Instant], object]) -> None:
        if self.is_alive:
            self.host.resume()
            self.host.act(action)

    def _refused(self, error: BrokerError) -> None:
        """Handle a refusal. A subclass adapts to those that leave it a choice."""
        self._around.refusals.end_run(self.name, error)

    def _explain(self, problem: str) -> str:
        """The error of a call that has timed out, with the errors after which the client has retried it."""
        return self._around.refusals.errors.explain(problem, self.name)

    def _seen_in(self, request: str) -> AbstractContextManager[None]:
        """The model's findings in this block show in the response to such a request."""
        return self._model.violations.seen_by(self.name, request)

    def _look(self) -> None:
        """Handle the results of the node."""
