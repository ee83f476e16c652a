"""The base of all clients: connections, version negotiation, and one result for each request.

A client uses no socket. It puts `Send(Destination, Request)` into its outbox, and the process that runs it opens the connection. The
client then receives `Reply(token, message)` for each answer, and `Lost(reason)` when the connection ends. The first request on a
new connection is ApiVersions. Other requests wait for its answer, and use the highest version that both sides support. Each call
ends exactly once: with an answer, or with a `Failure` that says whether the request may have reached the broker.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from math import ceil
from typing import Final, NamedTuple, TypeAlias, cast

from tautolog.core.runtime.node import Reply, Request, Send
from tautolog.core.runtime.ports import Chance, Instant
from tautolog.core.runtime.timers import Timer, Timers
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_keys import API_VERSIONS
from tautolog.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from tautolog.sim.clients.errors import name_of_code
from tautolog.sim.clients.logins import Login

WAIT_FOR_MEMBERS: Final = (api_keys.JOIN_GROUP, api_keys.SYNC_GROUP)
"""The answers to JoinGroup and SyncGroup wait for the other members. Later requests on the connection wait, too."""
SETUP_TIMEOUT_MS: Final = 10_000
"""The timeout for the answer to ApiVersions on a new connection, as Kafka's socket.connection.setup.timeout.ms."""

SPOKEN: Final[Mapping[int, tuple[int, int]]] = api_keys.VERSIONS | {
    api_keys.METADATA: (1, 13),
    api_keys.API_VERSIONS: (0, 4),
    api_keys.INIT_PRODUCER_ID: (0, 5),
    api_keys.ADD_PARTITIONS_TO_TXN: (0, 3),
    api_keys.TXN_OFFSET_COMMIT: (0, 5),
    api_keys.CONSUMER_GROUP_HEARTBEAT: (1, 1),  # from version 1 the client chooses its member id
    api_keys.SHARE_FETCH: (2, 2),
    api_keys.SHARE_ACKNOWLEDGE: (2, 2),
}
"""By API key: the lowest and the highest version that these clients support. They support all, except in the listed APIs."""


class Destination(NamedTuple):
    """The target of a connection. Destinations with different lanes use different connections to the same endpoint."""

    host: str
    port: int
    lane: str = "data"
    login: Login | None = None
    """Replaces the login of the process."""


class Lost(NamedTuple):
    """The connection to the sender has ended. `reason` is `refused`, `closed`, `reset` or `login refused`."""

    reason: str


class Hangup(NamedTuple):
    """Close the connection to this address."""

    to: Destination


class Failure(NamedTuple):
    """A request without an answer. `sent` says whether it may have reached the broker."""

    reason: str
    sent: bool


Outcome: TypeAlias = Message | Failure
Finish: TypeAlias = Callable[[Outcome], None]
Build: TypeAlias = Callable[[int], Message]
"""Creates the body of a request for a version."""
ClientEffect: TypeAlias = Send | Hangup


class Call:
    """One request without a result."""

    __slots__ = ("address", "answered", "build", "finish", "highest", "key", "request", "sent", "timeout_ms", "timer")

    def __init__(self, address: Destination, key: int, build: Build, finish: Finish) -> None:
        self.address = address
        self.key = key
        self.build = build
        self.finish = finish
        self.highest = 32767
        self.answered = True
        self.sent = False
        self.request: Request | None = None
        self.timeout_ms = 0
        self.timer: Timer | None = None


class _Line:
    """The state of one connection: the broker's versions, the requests that wait for them, and the unanswered requests."""

    __slots__ = ("pending", "throttled_until_ms", "versions", "waiting")

    def __init__(self) -> None:
        self.versions: dict[int, tuple[int, int]] | None = None
        self.waiting: list[int] = []
        self.pending: list[int] = []
        self.throttled_until_ms: int | None = None


class ClientNode:
    """The base class of producer, consumer and admin client: connections, versions, timeouts, timers.

    `speaks` replaces the supported versions of some API keys, to simulate an older client. Times are in milliseconds.
    """

    def __init__(
        self,
        chance: Chance,
        *,
        client_id: str,
        request_timeout_ms: int = 30_000,
        speaks: Mapping[int, tuple[int, int]] | None = None,
    ) -> None:
        self.client_id = client_id
        self.request_timeout_ms = request_timeout_ms
        self.chance = chance
        self.now = Instant(0, 0)
        self.timers = Timers()
        self.outbox: list[ClientEffect] = []
        self.timed_out = 0
        """The number of requests without an answer in time. It excludes requests that waited for other members of a group."""
        self.unsupported: set[tuple[Destination, int]] = set()
        """The brokers and API keys of the calls that have failed for lack of a common version."""
        self.speaks = {**SPOKEN, **(speaks or {})}
        self.before_request: list[Callable[[Request], None]] = []
        """Each of these gets each request of `call` just before it leaves, and may set optional fields of its body."""
        self.after_response: list[Callable[[Request, Outcome], None]] = []
        """Each of these gets the outcome of each such request, before its caller does."""
        self.throttle_scale = 0
        """How many milliseconds of a throttle time are one millisecond of the client. With 0 it ignores them, as librdkafka does.

        Otherwise it acts as the Java client: it sends nothing on that connection, and its timeouts do not count that time (KIP-219).
        """
        self._lines: dict[Destination, _Line] = {}
        self._calls: dict[int, Call] = {}
        self._correlation = 0

    def limit_versions(self, highest: Mapping[int, int]) -> None:
        """Use no higher versions of these API keys. With -1, the client does not use the API."""
        for key, version in highest.items():
            self.speaks[key] = self.speaks[key][0], min(version, self.speaks[key][1])

    # the methods of a node

    def start(self, now: Instant) -> None:
        self.now = now
        self._begin()

    def receive(self, now: Instant, sender: Destination, message: Reply | Lost) -> None:
        """Handle an answer, or the end of a connection."""
        self.now = now
        if isinstance(message, Lost):
            self._drop(sender, message.reason)
        else:
            self._answered(message.token, cast("Message | None", message.message))
        self._advance()

    def wake(self, now: Instant) -> None:
        """Run the timers that are due."""
        self.now = now
        for action in self.timers.due(now.monotonic_ms):
            action()
        self._advance()

    def next_wake(self) -> int | None:
        """The time of the next `wake`, in `monotonic_ms`."""
        return self.timers.next_deadline()

    # for subclasses

    def _begin(self) -> None:
        """Called by `start`."""

    def _advance(self) -> None:
        """Called at the end of every step, to send requests."""

    def after(self, delay_ms: int, action: Callable[[], None]) -> Timer:
        """Run `action` in `delay_ms`."""
        return self.timers.at(self.now.monotonic_ms + delay_ms, action)

    def advance_in(self, delay_ms: int) -> None:
        """Make sure that there is a step in `delay_ms`. Like every step, it ends with `_advance`."""
        self.after(delay_ms, lambda: None)

    def backoff_ms(self, attempt: int, *, base: int = 100, most: int = 1000) -> int:
        """The exponential backoff before the next attempt, with 20 % jitter (KIP-580)."""
        full = min(most, base << min(attempt, 16))
        return max(1, full * (80 + self.chance.below(41)) // 100)

    def call(
        self,
        address: Destination,
        key: int,
        build: Build,
        finish: Finish,
        *,
        timeout_ms: int | None = None,
        highest: int = 32767,
        answered: bool = True,
    ) -> int:
        """Send a request as soon as the connection's versions are known. `finish` is called exactly once.

        `build` creates the body for the chosen version, which is at most `highest`. If `answered` is False (acks 0), the call ends
        when the request is sent.
        """
        self._correlation += 1
        number = self._correlation
        call = Call(address, key, build, finish)
        call.highest = highest
        call.answered = answered
        self._calls[number] = call
        call.timeout_ms = self.request_timeout_ms if timeout_ms is None else timeout_ms
        call.timer = self.after(call.timeout_ms, lambda: self._expired(number))
        line = self._lines.get(address)
        if line is None:
            line = self._lines[address] = _Line()
            self._ask_versions(address, line, self.speaks[API_VERSIONS][1])
        if line.versions is None or line.waiting or self._is_throttled(line):
            line.waiting.append(number)
        else:
            self._transmit(line, number)
        return number

    def _agreed(self, offered: Mapping[int, tuple[int, int]], key: int, highest: int = 32767) -> int | None:
        low, high = self.speaks[key]
        their_low, their_high = offered.get(key, (0, -1))
        version = min(high, their_high, highest)
        return version if version >= max(low, their_low) else None

    # connections and versions

    def _ask_versions(self, address: Destination, line: _Line, version: int) -> None:
        body = ApiVersionsRequest(client_software_name="tautolog", client_software_version="1")
        self._correlation += 1
        number = self._correlation
        call = Call(address, API_VERSIONS, lambda _: body, partial(self._learned, address, line, version))
        call.sent = True
        call.timeout_ms = min(self.request_timeout_ms, SETUP_TIMEOUT_MS)
        call.timer = self.after(call.timeout_ms, lambda: self._expired(number))
        self._calls[number] = call
        line.pending.append(number)
        self.outbox.append(Send(address, Request(API_VERSIONS, version, self.client_id, body, number)))

    def _learned(self, address: Destination, line: _Line, version: int, outcome: Outcome) -> None:
        if not isinstance(outcome, ApiVersionsResponse):
            return  # the connection has ended, and `_drop` ends its requests
        offered = {api.api_key: (api.min_version, api.max_version) for api in outcome.api_keys}
        if outcome.error_code == ErrorCode.UNSUPPORTED_VERSION and version > 0:
            self._ask_versions(address, line, self._agreed(offered, API_VERSIONS, version - 1) or 0)
            return
        if outcome.error_code != ErrorCode.NONE:  # its list of APIs is empty, which does not mean that it has none
            self.hang_up(address, f"ApiVersions gets {name_of_code(outcome.error_code)}")
            return
        line.versions = offered | {API_VERSIONS: offered.get(API_VERSIONS, (version, version))}
        self._transmit_waiting(address, line)

    def _is_throttled(self, line: _Line) -> bool:
        return line.throttled_until_ms is not None and self.now.monotonic_ms < line.throttled_until_ms

    def _throttle(self, address: Destination, line: _Line, throttle_ms: int) -> None:
        line.throttled_until_ms = max(line.throttled_until_ms or 0, self.now.monotonic_ms + throttle_ms)
        self.after(throttle_ms, partial(self._transmit_waiting, address, line))

    def _transmit_waiting(self, address: Destination, line: _Line) -> None:
        if self._lines.get(address) is not line or line.versions is None or self._is_throttled(line):
            return
        waiting, line.waiting = line.waiting, []
        for number in waiting:
            if number in self._calls:
                self._transmit(line, number)

    def _transmit(self, line: _Line, number: int) -> None:
        call = self._calls[number]
        version = self._agreed(line.versions or {}, call.key, call.highest)
        if version is None:
            self.unsupported.add((call.address, call.key))
            self._finish(number, Failure("unsupported version", sent=False))
            return
        call.sent = True
        call.request = Request(call.key, version, self.client_id, call.build(version), number)
        for observe in self.before_request:
            observe(call.request)
        self.outbox.append(Send(call.address, call.request))
        if call.answered:
            line.pending.append(number)
        else:
            self._finish(number, Failure("no answer wanted", sent=True))

    def _answered(self, number: int, message: Message | None) -> None:
        call = self._calls.get(number)
        if call is None:
            return
        line = self._lines.get(call.address)
        if line is not None and number in line.pending:
            line.pending.remove(number)
            if self.throttle_scale and (throttle_ms := getattr(message, "throttle_time_ms", 0)) > 0:
                self._throttle(call.address, line, ceil(throttle_ms / self.throttle_scale))
        self._finish(number, message if message is not None else Failure("no answer wanted", sent=True))

    def _finish(self, number: int, outcome: Outcome) -> None:
        call = self._calls.pop(number)
        if call.timer is not None:
            call.timer.cancel()
        if call.request is not None:
            for observe in self.after_response:
                observe(call.request, outcome)
        call.finish(outcome)

    def _expired(self, number: int) -> None:
        """Close the connection of a request without an answer in time, as Kafka's clients do."""
        call = self._calls.get(number)
        if call is None:
            return
        line = self._lines[call.address]
        if (
            line.throttled_until_ms is not None
            and (due_ms := line.throttled_until_ms + call.timeout_ms) > self.now.monotonic_ms
        ):
            call.timer = self.timers.at(due_ms, lambda: self._expired(number))
            return
        self.timed_out += not any(self._calls[other].key in WAIT_FOR_MEMBERS for other in line.pending)
        self.hang_up(call.address, "timed out")

    def hang_up(self, address: Destination, reason: str = "closed here") -> None:
        """Close a connection. Its requests fail."""
        if address in self._lines:
            self.outbox.append(Hangup(address))
            self._drop(address, reason)

    def _drop(self, address: Destination, reason: str) -> None:
        line = self._lines.pop(address, None)
        if line is None:
            return
        for number in line.pending + line.waiting:
            call = self._calls.get(number)
            if call is not None:
                self._finish(number, Failure(reason, sent=call.sent))
