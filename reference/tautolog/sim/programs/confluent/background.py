"""The part of a client that librdkafka runs in its own threads: a client node on the loop of the application's process.

So it goes on while the application's threads are busy, stops with a pause of the process, and ends with a kill.
"""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Callable
from typing import Any, Final, TypeVar

from confluent_kafka import KafkaError

from tautolog.core.runtime.ports import Instant
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.metadata import MetadataResponse
from tautolog.sim.clients.cluster import ClusterClient
from tautolog.sim.clients.link import Build, Destination, Failure, Finish, Hangup, Lost, Outcome
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.process import NodeFailed, State
from tautolog.sim.programs.confluent.settings import Settings
from tautolog.sim.programs.threads import Waiters, background_loop, wait_until

T = TypeVar("T")

SAME_ERROR_MS: Final = 30_000
"""librdkafka does not report the failure of a broker again for this time."""


class Node(ClusterClient):
    """What all clients have: librdkafka's timeouts, its reports of lost connections, and the queue that `poll` serves."""

    def __init__(self, settings: Settings, chance: Any, **options: Any) -> None:
        servers = [one.strip().rpartition("://")[2].partition(":") for one in settings["bootstrap.servers"].split(",")]
        bootstrap = [(host, int(port) if port.isdigit() else 9092) for host, _, port in servers]
        super().__init__(chance, bootstrap=bootstrap, client_id=settings["client.id"], **options)
        self._allow_auto_create = bool(settings["allow.auto.create.topics"])
        self.settings = settings
        self.events: deque[Any] = deque()
        self.fatal: KafkaError | None = None
        """The error after which the client cannot be used any more."""
        self._down: dict[tuple[str, int], int] = {}
        """The brokers whose last connection failed, with the time of the last report."""

    def _begin(self) -> None:
        self._refresh_regularly()

    def _refresh_regularly(self) -> None:
        if self._wanted:
            self._refresh()
        if (interval_ms := self.settings["topic.metadata.refresh.interval.ms"]) > 0:
            self.after(interval_ms, self._refresh_regularly)

    def renew_metadata(self) -> None:
        """Ask for metadata now."""
        self._refresh()

    def perform(self, now: Instant, action: Callable[[], object]) -> None:
        """Run a call of the application as a step."""
        self.now = now
        action()
        self._advance()

    def backoff_ms(self, attempt: int, *, base: int | None = None, most: int | None = None) -> int:
        """The time before the next attempt."""
        base, most = base or self.settings["retry.backoff.ms"], most or self.settings["retry.backoff.max.ms"]
        return super().backoff_ms(attempt, base=base, most=most)

    def call(self, address: Destination, key: int, build: Build, finish: Finish, **options: Any) -> int:
        """Send a request. Its timeout is `socket.timeout.ms`."""
        options.setdefault("timeout_ms", self.settings["socket.timeout.ms"])
        return super().call(address, key, build, finish, **options)

    def ask(
        self,
        target: Callable[[], Destination | None],
        key: int,
        body: Message,
        accept: Callable[[Any], bool],
        *,
        is_wanted: Callable[[], bool] = lambda: True,
        highest: int = 32767,
    ) -> None:
        """Send a request to `target()`, and again after each failure, until `accept` takes an answer or nobody wants one."""

        def attempt(number: int) -> None:
            def finish(outcome: Outcome | None) -> None:
                if isinstance(outcome, Failure):
                    self._turn += 1
                    self._unreachable(address)
                elif outcome is not None and is_wanted() and accept(outcome):
                    return
                self.after(self.backoff_ms(number), lambda: attempt(number + 1))

            if is_wanted():
                address = target()
                if address is None:
                    finish(None)
                else:
                    self.call(address, key, lambda _: body, finish, highest=highest)

        attempt(0)

    def _unreachable(self, address: Destination | None) -> None:  # noqa: ARG002  # a consumer forgets its coordinator
        self.refresh_soon()

    def _metadata_answered(self, outcome: Outcome) -> None:
        if isinstance(outcome, MetadataResponse):
            self._down.clear()
        super()._metadata_answered(outcome)

    def _drop(self, address: Destination, reason: str) -> None:
        super()._drop(address, reason)
        broker, now_ms = (address.host, address.port), self.now.monotonic_ms
        if broker in self._down and now_ms - self._down[broker] < SAME_ERROR_MS:
            return
        self._down[broker] = now_ms
        code = KafkaError._TIMED_OUT if reason == "timed out" else KafkaError._TRANSPORT
        self.report(KafkaError(code, f"{address.host}:{address.port}: connection {reason}"))
        known = list(self.brokers.values()) or self._bootstrap
        if all((one.host, one.port) in self._down for one in known):
            self.report(KafkaError(KafkaError._ALL_BROKERS_DOWN, f"{len(known)}/{len(known)} brokers are down"))

    def report(self, error: KafkaError) -> None:
        """Queue an error for `error_cb`."""
        if self.settings["error_cb"] or error.fatal():
            self.events.append(error)


class Background(ClientProcess):
    """Runs a node in the process of the calling thread."""

    def __init__(self, node: Node) -> None:
        loop = background_loop()
        super().__init__(loop.machine, f"confluent-kafka on {loop.machine.host}", lambda _: node)
        self.loop, self.node, self.state = loop, node, State.RUNNING
        self._waiters = Waiters()
        self._conditions: list[Callable[[], object]] = []
        self._has_complained = False
        self._step(node.start)

    def run(self, action: Callable[[], T]) -> T:
        """Run a call of the application on the node. The application gets its result or its exception."""
        results: list[T] = []
        super()._step(self.node.perform, lambda: results.append(action()))
        self._notify()
        return results[0]

    def wait(self, condition: Callable[[], object], seconds: float) -> bool:
        """Block the calling thread until the condition holds, at most for `seconds`. Return whether it holds."""
        self._conditions.append(condition)
        try:
            wait_until(lambda: condition() or self.state is State.DOWN, [self._waiters], seconds)
        finally:
            self._conditions.remove(condition)
        return bool(condition())

    def stop(self) -> None:
        """Close the connections. What the node has not sent is lost."""
        if self.state is not State.DOWN and not self.loop.is_closed():
            self.state = State.DOWN
            for address in list(self._connections):
                self._close(address)
            if self._wake is not None:
                self._wake.cancel()
            self._waiters.wake()

    def lost(self, connection: Any, reason: str) -> None:
        """Notify the node that a connection has ended or was refused."""
        self._complain(connection.address, reason)
        super().lost(connection, reason)

    def _complain(self, address: Destination, reason: str) -> None:
        """Write to the log of the run once if the first connection fails, because a wrong address looks like a silent application."""
        if not self.node.brokers and not self._has_complained:
            self._has_complained = True
            self.site.on_report(self.host, "warning", f"confluent-kafka: {address.host}:{address.port}: {reason}")

    def _close(self, address: Destination) -> None:
        """Close a connection as librdkafka does: the broker still gets what was sent."""
        if connection := self._connections.pop(address, None):
            connection.transport.close()

    def _send(self) -> None:
        outbox = self.node.outbox
        effects, outbox[:] = list(outbox), []
        for effect in effects:
            if isinstance(effect, Hangup):
                self._close(effect.to)
                continue
            outbox.append(effect)
            try:
                super()._send()
            except socket.gaierror:
                outbox.clear()
                self._complain(effect.to, "no host has this name")
                self.loop.call_soon(self._step, self.node.receive, effect.to, Lost("refused"))

    def _step(self, action: Callable[..., Any], *arguments: Any) -> None:
        if self.state is not State.DOWN:
            try:
                super()._step(action, *arguments)
            except Exception as error:  # noqa: BLE001  # a bug of Tautolog must end the run; the loop would only log it
                self.site.fail(NodeFailed(self.name, error))
            self._notify()

    def _notify(self) -> None:
        if any(condition() for condition in self._conditions):  # most steps concern nobody, and a switch is expensive
            self._waiters.wake()
