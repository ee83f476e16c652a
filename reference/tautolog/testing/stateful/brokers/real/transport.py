"""The transport to real brokers: the clients of the simulator, on TCP sockets and the real clock.

The clients run only while the cluster waits. They own their connections, so the faults of the network need no access to a broker.
The other faults are injected in threads, so that the clients go on while a broker stops or starts.
"""

from __future__ import annotations

import secrets
import selectors
import socket
import ssl
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final

import attrs

from tautolog.core.runtime.node import Reply, Request, Send
from tautolog.core.runtime.ports import Instant
from tautolog.net.security import tls
from tautolog.net.security.settings import SettingsError
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.messages.api_keys import API_VERSIONS
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.scram import LoginError
from tautolog.sim.clients.link import SPOKEN, ClientEffect, ClientNode, Destination, Lost
from tautolog.testing.fixtures.brokers import Kafka
from tautolog.testing.stateful.brokers.features import API_KEYS, api_name
from tautolog.testing.stateful.brokers.real import handshake
from tautolog.testing.stateful.brokers.real.connection import BrokerConnection, Exchange
from tautolog.testing.stateful.brokers.real.health import Health
from tautolog.testing.stateful.brokers.real.identifiers import Identifiers
from tautolog.testing.stateful.brokers.real.processes import Action, processes_of
from tautolog.testing.stateful.brokers.real.transcript import Entry, Transcript
from tautolog.testing.stateful.brokers.targets import (
    DEFAULT_PREFIX,
    MOST_BROKERS,
    ExternalKafka,
    addresses,
    security_of,
)
from tautolog.testing.stateful.brokers.transport import OBSERVERS, Part
from tautolog.testing.stateful.brokers.unusable import MalformedResponseError, MissingApiError, UnusableKafkaError
from tautolog.testing.stateful.model.violations import Sighting, Violation

OF_CONNECTIONS: Final = ("cut-off", "lose-responses")
LINGER_MS: Final = 10_000
"""How long after a request its connection stays open if the client has given up. A response tells a slow broker from a dead one."""
LONGEST_SLEEP_MS: Final = 200
_THREADS: Final = ThreadPoolExecutor(MOST_BROKERS, "tautolog-faults")
"""The threads that inject faults. They stay alive, because a user's `start` may use `PR_SET_PDEATHSIG`, with which a broker
ends with the thread that has started it."""
_Selector: Final = getattr(selectors, "PollSelector", selectors.DefaultSelector)
"""Each turn has a new selector, and epoll would need a system call for each socket."""


def faults_of(target: Kafka | ExternalKafka) -> tuple[str, ...]:
    """The faults of real brokers."""
    return tuple(dict.fromkeys([*processes_of(target).faults, *OF_CONNECTIONS]))


@attrs.define(eq=False)
class _Hold:
    api: int
    part: Part
    client: str | None
    on_held: Callable[[str, Request], None]
    caught: Exchange | None = None


class SocketClient:
    """Runs one client node. See `ClientHost` for the methods."""

    def __init__(self, transport: SocketTransport, name: str, node: ClientNode) -> None:
        self.name, self.node = name, node
        self.on_step: Callable[[Any], None] = lambda _: None
        self.connections: dict[Destination, BrokerConnection] = {}
        self.runs = self._is_alive = True
        self._transport = transport

    def act(self, action: Callable[..., Any], *arguments: Any) -> None:
        """Call `action(now, *arguments)`, and carry out the effects of the node."""
        if not self._is_alive:
            return
        action(self._transport.now(), *arguments)
        self.on_step(self.node)
        while self.node.outbox and self._is_alive:
            self._transport.carry_out(self, self.node.outbox.pop(0))
        while self.node.unsupported:
            address, key = self.node.unsupported.pop()
            problem = f"lacks {api_name(key)} in the versions that the client {self.name} can use"
            self._transport.health.report(MissingApiError(f"{self._transport.health.name(address)} {problem}"))

    def pause(self) -> None:
        """Responses wait on their connections."""
        self.runs = False
        for connection in self.connections.values():
            connection.is_disturbed = True

    def resume(self) -> None:
        self.runs = self._is_alive

    def kill(self) -> None:
        self.pause()
        self._is_alive = False
        for address in list(self.connections):
            self._transport.abandon(self.connections.pop(address), at_once=True)


class SocketTransport:
    """The clients of one run with real brokers. See `Transport` for the methods."""

    starts_need_majority = True
    is_real = True
    syncs_in_order = False

    def __init__(self, target: Kafka | ExternalKafka) -> None:
        if not target.bootstrap:
            raise ValueError("this Kafka is not running: use it in a `with` block")
        self.bootstrap: Sequence[tuple[str, int]] = addresses(target.bootstrap)
        self.prefix = f"{DEFAULT_PREFIX if isinstance(target, Kafka) else target.prefix}{secrets.token_hex(6)}-"
        self.faults: Collection[str] = faults_of(target)
        self.time_scale = 1 if isinstance(target, Kafka) else target.time_scale
        self.health = Health(self.time_scale)
        self.identifiers = Identifiers(self.bootstrap, self.prefix, self.time_scale)
        self.on_turn: Callable[[], None] = lambda: None
        """It is called between the steps of the clients, and never while a broker stops or starts. So it may raise."""
        self.transcript: Transcript | None = None
        self.deviations: list[Violation] | None = None
        """If this is a list, it gets the mistakes that consumers ignore, and the run goes on behind them."""
        self.exercised: set[tuple[int, int]] = set()
        """The API key and the version of each request."""
        self._security = None if isinstance(target, Kafka) else security_of(target.client_config)
        max_versions = {} if isinstance(target, Kafka) else target.max_versions
        self._max_versions = {API_KEYS[name]: -1 if most is None else most for name, most in max_versions.items()}
        self._processes = processes_of(target)
        self._faulty_processes: set[int] = set()
        self._network_faults: set[tuple[str, int | None]] = set()
        self._clients: dict[str, SocketClient] = {}
        self._connections: dict[BrokerConnection, SocketClient | None] = {}
        """Each connection with its client, or with None after the client has closed it."""
        self._holds: list[_Hold] = []
        self._notices: list[Action] = []
        """The calls of `on_held`. They wait until no client is in the middle of a step."""
        self._waker, self._woken = socket.socketpair()
        self._waker.settimeout(0)
        self._began_ns = time.monotonic_ns()

    # time

    def now_ns(self) -> int:
        """Real time, divided by `time_scale`."""
        return (time.monotonic_ns() - self._began_ns) // self.time_scale

    def now(self) -> Instant:
        """The clocks of the clients."""
        return Instant(self._now_ms(), time.time_ns() // 1_000_000)

    def _now_ms(self) -> int:
        return self.now_ns() // 1_000_000

    def run(self, duration_ms: int, done: Callable[[], bool]) -> None:
        """Serve the sockets and the timers of the clients. Raises `UnusableKafkaError`."""
        __tracebackhide__ = True
        end_ms = self._now_ms() + duration_ms
        while True:
            self.on_turn()
            self._notify()
            self.health.check_silences(self._now_ms())
            if (diagnosis := self.health.diagnosis) is not None:
                self.health.diagnosis = None
                raise diagnosis
            if done() or self._now_ms() >= end_ms:
                return
            self._turn(end_ms)

    def _notify(self) -> None:
        while self._notices:
            self._notices.pop(0)()

    def _turn(self, end_ms: int) -> None:
        clients = [client for client in self._clients.values() if client.runs]
        wakes = [wake for client in clients if (wake := client.node.next_wake()) is not None]
        due = [connection.undelivered[0].due_ms for connection in self._connections if connection.undelivered]
        wakes += [due_ms for due_ms in due if due_ms > self._now_ms()]
        sleep_ms = min(LONGEST_SLEEP_MS, min([end_ms, *wakes]) - self._now_ms())
        with _Selector() as selector:
            selector.register(self._woken, selectors.EVENT_READ, partial(self._woken.recv, 4096))
            for connection in self._connections:
                if self._has_news(connection):
                    sleep_ms = 0
                if connection.socket is not None:
                    writes = bool(connection.outgoing) and not self._has("cut-off", connection)
                    events = selectors.EVENT_READ | selectors.EVENT_WRITE * writes
                    selector.register(connection.socket, events, partial(self._receive, connection))
            ready = selector.select(sleep_ms * self.time_scale / 1000)
        for key, _ in ready:
            key.data()
        for connection in list(self._connections):
            self._send(connection)
            self._deliver(connection)
            if self._connections[connection] is None:
                self._linger(connection)
        for client in clients:
            if client.runs and (wake := client.node.next_wake()) is not None and wake <= self._now_ms():
                client.act(client.node.wake)

    def _wake(self, *_: object) -> None:
        """End the sleep of a turn, from any thread, also after the run."""
        with suppress(OSError):
            self._waker.send(b"!")

    # connections

    def start_client(self, name: str, node: ClientNode) -> SocketClient:
        node.limit_versions(self._max_versions)
        client = self._clients[name] = SocketClient(self, name, node)
        client.act(node.start)
        return client

    def carry_out(self, client: SocketClient, effect: ClientEffect) -> None:
        """Send a request of a client, or close its connection."""
        if not isinstance(effect, Send):
            if effect.to in client.connections:
                self.abandon(client.connections.pop(effect.to))
            return
        if (connection := client.connections.get(effect.to)) is None:
            connection = BrokerConnection(effect.to, self._security, client.name, self._wake)
            client.connections[effect.to], self._connections[connection] = connection, client
        connection.unsent.append(exchange := Exchange(effect.message))
        self.exercised.add((exchange.request.key, exchange.request.version))
        self._catch(connection, exchange, "request")
        self._send(connection)

    def abandon(self, connection: BrokerConnection, *, at_once: bool = False) -> None:
        """The client has closed a connection. A held request is as if it were in the network, and can still arrive."""
        self._connections[connection] = None
        if not any(exchange.is_held for exchange in connection.unsent):
            connection.unsent.clear()
            if at_once:
                connection.close()

    def give_up(self, client: str) -> None:
        """Close the connections on which a client is waiting, so that the transcript has these requests."""
        for connection in self._clients[client].connections.values():
            if connection.in_flight:
                self._close_after(connection, "none")

    def _linger(self, connection: BrokerConnection) -> None:
        if connection.socket is not None and not connection.unsent:
            if not connection.in_flight:
                connection.close()
            elif self._now_ms() - connection.in_flight[0].sent_ms >= LINGER_MS:
                self._fail(connection, TimeoutError("it accepts connections, but requests time out"))
        if connection.is_closed:
            del self._connections[connection]

    def _send(self, connection: BrokerConnection) -> None:
        try:
            is_ready = connection.is_ready()
        except (OSError, ProtocolError, LoginError, SettingsError) as error:
            self._fail(connection, error)
            return
        if self._has("cut-off", connection):
            connection.is_disturbed = True
        elif is_ready:
            try:
                connection.send(self._now_ms())
            except OSError as error:
                self._fail(connection, error)

    def _receive(self, connection: BrokerConnection) -> None:
        is_abandoned = self._connections[connection] is None
        try:
            for exchange in connection.receive():
                if exchange.problem:
                    self._deviates(connection, exchange)
                self.health.responded(connection, exchange, self._now_ms(), late=is_abandoned)
                self.identifiers.responded(connection.client, exchange, self._now_ms())
                if is_abandoned:
                    connection.is_disturbed = True  # the next requests have waited behind this one
                elif self._has("lose-responses", connection):
                    connection.has_lost_a_response = connection.is_disturbed = True
                else:
                    latency_ms = connection.pacing.min_latency_ms(exchange.request.key, exchange.response)
                    exchange.due_ms = exchange.sent_ms + latency_ms
                    connection.undelivered.append(exchange)
                    self._catch(connection, exchange, "response")
        except OSError as error:
            self._fail(connection, error)
        except ProtocolError as error:
            request = connection.in_flight[0].request if connection.in_flight else None
            self.health.malformed(connection.address, request, error)
            self._close_after(connection, str(error))

    def _deviates(self, connection: BrokerConnection, exchange: Exchange) -> None:
        finding = self.health.malformation(connection.address, exchange.request, exchange.problem)
        self._transcribe(connection, attrs.evolve(exchange))
        exchange.problem, exchange.wrong_bytes = "", b""  # the client gets the mended response
        if self.deviations is None:
            self.health.report(MalformedResponseError(finding))
        else:
            self.deviations.append(Violation("wrong-response", finding, sighting=Sighting(self.now_ns() / 1e6)))

    def _transcribe(self, connection: BrokerConnection, exchange: Exchange) -> None:
        if self.transcript is not None:
            broker = self.health.name(connection.address)
            self.transcript.entries.append(Entry(self.now_ns() / 1e6, connection.client, broker, exchange))

    def _close_after(self, connection: BrokerConnection, problem: str) -> None:
        if connection.in_flight:
            connection.in_flight[0].note_problem(problem, bytes(connection.incoming))
            self._transcribe(connection, connection.in_flight[0])
        connection.close()

    def _fail(self, connection: BrokerConnection, error: Exception) -> None:
        if isinstance(error, ssl.SSLError):
            error = ConnectionError(tls.explain(error))
        if isinstance(error, LoginError | SettingsError) and not self.health.node_ids:
            self.health.report(UnusableKafkaError(f"cannot log in to {self.health.name(connection.address)}: {error}"))
        self.health.failed(connection, error, self._now_ms())
        self._close_after(connection, f"none ({self.health.last_failure})")

    def _has_news(self, connection: BrokerConnection) -> bool:
        """Whether the client can get a response now, or hear of the end of the connection."""
        client = self._connections[connection]
        has_news = connection.is_closed
        if connection.undelivered:
            has_news = not connection.undelivered[0].is_held and connection.undelivered[0].due_ms <= self._now_ms()
        return has_news and client is not None and client.runs and not self._has("cut-off", connection)

    def _deliver(self, connection: BrokerConnection) -> None:
        while self._has_news(connection) and (client := self._connections[connection]) is not None:
            if connection.undelivered:
                self._transcribe(connection, connection.undelivered[0])
                client.act(self._respond, client.node, connection.address, connection.undelivered.popleft())
            else:
                self.abandon(client.connections.pop(connection.address))
                client.act(client.node.receive, connection.address, Lost("closed"))

    def _respond(self, now: Instant, node: ClientNode, address: Destination, exchange: Exchange) -> None:
        try:
            node.receive(now, address, Reply(exchange.request.token, exchange.response))
        except (LookupError, ValueError, RecordsError) as error:
            exchange.note_problem(f"the client cannot use it ({error!r})")
            self.health.malformed(address, exchange.request, exchange.problem)

    def why_unreachable(self) -> str:
        return self.health.last_failure

    def check_handshake(self) -> None:
        """Raise `HandshakeError` if the brokers are silent only because of the version of ApiVersions."""
        newest = SPOKEN[API_VERSIONS][1]
        for host, port in self.bootstrap:
            self.on_turn()
            handshake.check(
                Destination(host, port), self._security, min(newest, self._max_versions.get(API_VERSIONS, newest))
            )

    # faults

    def agrees_on_coordinators(self) -> bool:
        """The test cannot look into real brokers."""
        return False

    def stopping_brokers(self) -> list[int]:
        """None, because the user's function returns when the broker has stopped."""
        return []

    def hold(
        self, api: int, part: Part, client: str | None, on_held: Callable[[str, Request], None]
    ) -> Callable[[], None]:
        self._holds.append(hold := _Hold(api, part, client, on_held))
        return partial(self._release, hold)

    def _catch(self, connection: BrokerConnection, exchange: Exchange, part: Part) -> None:
        for hold in self._holds:
            is_meant = connection.client not in OBSERVERS if hold.client is None else connection.client == hold.client
            if is_meant and (hold.api, hold.part) == (exchange.request.key, part):
                self._holds.remove(hold)
                hold.caught, exchange.is_held, connection.is_disturbed = exchange, True, True
                self._notices.append(partial(hold.on_held, connection.client, exchange.request))
                return

    def _release(self, hold: _Hold) -> None:
        if hold in self._holds:
            self._holds.remove(hold)
        elif hold.caught is not None:
            hold.caught.is_held, hold.caught = False, None
            for connection in self._connections:
                self._send(connection)

    def _has(self, fault: str, connection: BrokerConnection) -> bool:
        faults = self._network_faults
        return bool(faults) and (fault, self.health.node_ids.get(connection.address[:2])) in faults

    def strike(self, fault: str, broker: int) -> None:
        if fault not in self._processes.faults:
            self._network_faults.add((fault, broker))
            return
        self._faulty_processes.add(broker)
        self.health.expect_responses(None)
        self._in_threads([partial(self._processes.inject, fault, broker)])

    def repair(self, faults: Mapping[int, Collection[str]]) -> None:
        self._network_faults = {(fault, broker) for fault, broker in self._network_faults if broker not in faults}
        for connection in self._connections:
            if connection.has_lost_a_response and not self._has("lose-responses", connection):
                connection.close()  # a stream cannot go on after a gap
            self._send(connection)
        if of_processes := {broker: kinds for broker, kinds in faults.items() if broker in self._faulty_processes}:
            try:
                self._in_threads(self._processes.repairs(of_processes))
            finally:
                self._faulty_processes -= of_processes.keys()
                self.health.expect_responses(None if self._faulty_processes else self._now_ms())

    def _in_threads(self, actions: Iterable[Action]) -> None:
        futures = [_THREADS.submit(action) for action in actions]
        for future in futures:
            future.add_done_callback(self._wake)
        while not all(future.done() for future in futures):
            self._notify()
            self._turn(self._now_ms() + LONGEST_SLEEP_MS)
        for future in futures:
            future.result()

    def close(self) -> None:
        for client in self._clients.values():
            client.kill()
        for connection in self._connections:
            connection.close()
        self._waker.close()
        self._woken.close()
