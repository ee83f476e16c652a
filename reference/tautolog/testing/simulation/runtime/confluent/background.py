"""The part of a client that librdkafka runs in its own threads: a client node on the loop of the application's process.

So it goes on while the application's threads are busy, stops with a pause of the process, and ends with a kill.
"""

from __future__ import annotations

import json
import socket
from collections import deque
from collections.abc import Callable
from itertools import takewhile
from typing import Any, Final, TypeVar

import attrs
from confluent_kafka import KafkaError

from tautolog.core.runtime.ports import Instant
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.metadata import MetadataResponse
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.cluster import ClusterClient
from tautolog.sim.clients.link import Build, Destination, Failure, Finish, Hangup, Lost, Outcome
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.process import NodeFailed, State
from tautolog.testing.simulation.runtime.confluent import statistics
from tautolog.testing.simulation.runtime.confluent.settings import Settings
from tautolog.testing.simulation.runtime.confluent.statistics import Fields
from tautolog.testing.simulation.runtime.threads import Waiters, background_loop, wait_until

T = TypeVar("T")

SAME_ERROR_MS: Final = 30_000
"""librdkafka does not report the failure of a broker again for this time."""


class Urgent:
    """An event that does not wait behind records, errors and delivery reports."""


@attrs.frozen
class Statistics(Urgent):
    """The event for `stats_cb`."""

    text: str


class Node(ClusterClient):
    """What all clients have: librdkafka's timeouts, its reports of lost connections, and the queue that `poll` serves."""

    kind = "producer"
    """For librdkafka, an admin client is a producer."""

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
        self._began_ms = self.now.monotonic_ms
        self._refresh_regularly()
        if self.settings["statistics.interval.ms"]:
            self._refresh()  # as librdkafka, it connects before it is needed; only the statistics show this
            self._count_later()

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

    def put_first(self, event: Urgent) -> None:
        """Queue an event behind the other urgent ones."""
        self.events.insert(sum(1 for _ in takewhile(lambda one: isinstance(one, Urgent), self.events)), event)

    # statistics

    def _count_later(self) -> None:
        def count() -> None:  # without a callback, the event still ends a producer's `poll`
            self.put_first(Statistics(json.dumps(self._statistics()) if self.settings["stats_cb"] else ""))
            self._count_later()

        self.after(self.settings["statistics.interval.ms"], count)

    def _statistics(self) -> Fields:
        topics: Fields = {}
        for topic, index in self._known_partitions():
            fields = topics.setdefault(topic, statistics.TOPIC | {"topic": topic, "partitions": {}})
            fields["partitions"][index] = self._partition_statistics((topic, index))
        known = list(self.brokers.items()) or [(-1, address) for address in self._bootstrap]
        brokers = [self._broker_statistics(*item) for item in known]
        return statistics.CLIENT | {
            "name": f"{self.client_id}#{self.kind}-1",
            "client_id": self.client_id,
            "type": self.kind,
            "ts": 1000 * self.now.monotonic_ms,
            "time": self.now.wall_ms // 1000,
            "age": 1000 * (self.now.monotonic_ms - self._began_ms),
            "replyq": len(self.events),
            "metadata_cache_cnt": len(self.topics),
            "brokers": {broker["name"]: broker for broker in brokers},
            "topics": topics,
        }

    def _known_partitions(self) -> list[TopicPartition]:
        """Librdkafka lists the partition -1, too. It has the records whose partition is not chosen yet."""
        leaders = {topic: self.topics[topic].leaders if topic in self.topics else {} for topic in self._wanted}
        return [(topic, index) for topic in leaders for index in (*sorted(leaders[topic]), -1)]

    def _partition_statistics(self, partition: TopicPartition) -> Fields:
        view, index = self.topics.get(partition[0]), partition[1]
        leader, epoch = view.leaders.get(index, (-1, -1)) if view else (-1, -1)
        return statistics.PARTITION | {"partition": index, "broker": leader, "leader": leader, "leader_epoch": epoch}

    def _broker_statistics(self, number: int, address: Destination) -> Fields:
        endpoint, name = address[:2], f"{address.host}:{address.port}"
        is_up = any(one[:2] == endpoint and line.versions is not None for one, line in self._lines.items())
        led = [partition for partition, leader in self._leaders.items() if leader == address]
        return statistics.BROKER | {
            "name": f"{name}/{'bootstrap' if number < 0 else number}",
            "nodeid": number,
            "nodename": name,
            "source": "configured" if number < 0 else "learned",
            "state": "UP" if is_up else "DOWN" if endpoint in self._down else "INIT",
            "toppars": {f"{topic}-{index}": {"topic": topic, "partition": index} for topic, index in led},
        }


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
