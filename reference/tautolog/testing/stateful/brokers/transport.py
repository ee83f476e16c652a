"""What a `Cluster` needs from the simulator, or from the sockets to real brokers."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final, Literal, Protocol, TypeAlias

from tautolog.core.runtime.node import Request
from tautolog.sim.clients.link import ClientNode

Part: TypeAlias = Literal["request", "response"]
OBSERVERS: Final = ("admin", "reader")
"""The clients through which the cluster itself looks at the brokers."""
BROKERS: Final = "@brokers"
"""Stands for the client in a hold of a request between two simulated brokers."""


class WrongStepError(Exception):
    """A simulated broker has failed, and the run cannot go on, because the checks or a client have lost track of it."""


class UnreadableResponseError(WrongStepError):
    """A simulated broker has sent bytes that a client cannot decode."""

    def __init__(self, client: str, error: Exception) -> None:
        super().__init__(f"a client cannot decode a response: {error}")
        self.client = client


class ClientHost(Protocol):
    """Runs one client node, as `tautolog.sim.clients.process.ClientProcess` does."""

    on_step: Callable[[Any], None]

    def act(self, action: Callable[..., Any], *arguments: Any) -> None:
        """Call `action(now, *arguments)` soon, and then send the requests of the node."""

    def pause(self) -> None:
        """Let the node hear nothing, and stop its timers."""

    def resume(self) -> None:
        """End a pause."""

    def kill(self) -> None:
        """Close its connections, and never call the node again."""


class Transport(Protocol):
    """The time, the connections and the faults of one run."""

    bootstrap: Sequence[tuple[str, int]]
    prefix: str
    """The beginning of the names of topics, groups and transactional ids."""
    faults: Collection[str]
    starts_need_majority: bool
    """Whether `repair` waits for a broker that can become ready only beside a majority."""
    syncs_in_order: bool
    """Whether the brokers promise that a power cut tears no transaction, and lets no group skip later records."""
    is_real: bool
    """Whether the brokers are real. Then `run` raises `UnusableKafkaError` if one stays silent or slow."""
    time_scale: int
    """How many milliseconds pass for the brokers in one millisecond of the run."""

    def now_ns(self) -> int:
        """The time since the run began."""

    def start_client(self, name: str, node: ClientNode) -> ClientHost:
        """Start a client. An earlier one of this name has been killed."""

    def run(self, duration_ms: int, done: Callable[[], bool]) -> None:
        """Let this time pass, but return as soon as `done()` is true after an event."""

    def why_unreachable(self) -> str:
        """The reason why a connection has failed last, or an empty text."""

    def hold(
        self, api: int, part: Part, client: str | None, on_held: Callable[[str, Request | None], None]
    ) -> Callable[[], None]:
        """Hold the next request with this API key, or the next response to one, and all that follows it on its connection.

        None means any client but the `OBSERVERS`. The connection to the broker stays open, even if the client closes it.
        `on_held` gets the name of the client, and on real brokers the request. The returned function delivers the message, or disarms the hold.
        """

    def strike(self, fault: str, broker: int) -> None:
        """Begin a fault."""

    def repair(self, faults: Mapping[int, Collection[str]]) -> None:
        """End the faults of these brokers."""

    def agrees_on_coordinators(self) -> bool:
        """Whether all brokers are known to run, and to name the same coordinators of groups. Then none is stale."""

    def stopping_brokers(self) -> list[int]:
        """Those whose clean shutdown is not over, so that `repair` could not start them yet. Clients may see no sign of that."""

    def close(self) -> None:
        """End all clients."""
