"""Clusters that a conversation can hold in a state in between, for as long as it needs.

Broker 1 is the only controller, and no session or lag times out. So a broker that stands still stays in sync, and keeps its partitions.
Apache Kafka runs as three processes. Tautolog runs step by step in simulated time, so its answers do not depend on the machine.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Protocol

from conformance import debugger
from conformance.talk import KEYS, Closed, Connection
from support.clusters.cluster_world import ClusterWorld
from tautolog.core.configs.broker import KAFKAS_REPLICAS
from tautolog.core.runtime.control import METADATA_TOPIC_ID
from tautolog.core.runtime.node import Call, Peer, Request
from tautolog.experiments.systems.kafka import ApacheKafka, start_all
from tautolog.local.ports import free_port
from tautolog.protocol import codec
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_keys import FETCH
from tautolog.sim.stepped.cluster import ReplyTo, SteppedProcess

_GROUPS = ("consumer", "share", "streams")
_LOGS = ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
SETTINGS = {
    "auto.create.topics.enable": "false",
    "auto.leader.rebalance.enable": "false",
    "broker.session.timeout.ms": "3600000",
    "replica.lag.time.max.ms": "3600000",
    "offsets.commit.timeout.ms": "2000",
    "share.coordinator.write.timeout.ms": "2000",
    "group.share.record.lock.duration.ms": "600000",
    "group.share.max.record.lock.duration.ms": "600000",
    "group.streams.initial.rebalance.delay.ms": "0",
    **{f"{log}.{name}": "1" for log in _LOGS for name in ("num.partitions", "replication.factor")},
    **{f"{log}.min.isr": "1" for log in _LOGS[1:]},
    **{f"group.{kind}.{limit}session.timeout.ms": "3600000" for kind in _GROUPS for limit in ("", "max.")},
    **{f"group.{kind}.assignment.interval.ms": "0" for kind in _GROUPS},
}
"""Settings of both clusters. Each type of coordinator has one partition, so that a conversation can choose its broker."""


class HeldCluster(Protocol):
    """Three brokers, 1 to 3. Each state lasts for one `with` block."""

    def connect(self, number: int, client_id: str) -> Connection:
        """A new connection to a broker."""

    def pause(self, seconds: float) -> None:
        """Let time pass."""

    def seconds(self) -> float:
        """The time of the brokers."""

    def still(self, number: int) -> AbstractContextManager[None]:
        """A broker does nothing."""

    def behind(self, number: int) -> AbstractContextManager[None]:
        """A broker answers, but applies no new metadata."""

    def loading(self, number: int) -> AbstractContextManager[None]:
        """No coordinator of a broker finishes a load."""


class _Debugged(ApacheKafka):
    """A node to which a debugger can attach."""

    debugger_port = 0

    def java(self, heap: str, main: str, *arguments: str) -> list[str]:
        program, *rest = super().java(heap, main, *arguments)
        self.debugger_port = self.debugger_port or free_port()
        return [program, "-XX:TieredStopAtLevel=1", debugger.java_option(self.debugger_port), *rest]


class HeldKafka:
    """A cluster of Apache Kafka."""

    def __init__(self, folder: Path, settings: dict[str, str]) -> None:
        self._nodes = [_Debugged(folder / str(n), settings=settings, heap="384m", node_id=n) for n in (1, 2, 3)]
        for node in self._nodes[1:]:
            node.nodes = self._nodes[:1]
            node.settings = settings | {"process.roles": "broker", "listeners": f"PLAINTEXT://{node.bootstrap}"}

    @contextmanager
    def running(self) -> Iterator[HeldKafka]:
        """Start the brokers, and kill them at the end."""
        try:
            start_all(self._nodes)
            yield self
        finally:
            for node in self._nodes:
                node.kill()

    def connect(self, number: int, client_id: str) -> Connection:
        connection = Connection(("127.0.0.1", self._nodes[number - 1].port), client_id)
        connection.socket.settimeout(120)
        return connection

    def pause(self, seconds: float) -> None:
        time.sleep(seconds)

    def seconds(self) -> float:
        return time.monotonic()

    @contextmanager
    def still(self, number: int) -> Iterator[None]:
        pid = self._nodes[number - 1].process.pid
        os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(pid, signal.SIGCONT)

    def behind(self, number: int) -> AbstractContextManager[None]:
        return self._stopped_in(number, "kafka.server.metadata.BrokerMetadataPublisher.onMetadataUpdate")

    def loading(self, number: int) -> AbstractContextManager[None]:
        return self._stopped_in(
            number,
            "org.apache.kafka.coordinator.common.runtime.CoordinatorLoaderImpl.doLoad",
            "kafka.coordinator.transaction.TransactionStateManager.loadTransactionMetadata",
        )

    @contextmanager
    def _stopped_in(self, number: int, *methods: str) -> Iterator[None]:
        node = self._nodes[number - 1]
        breakpoints = debugger.Breakpoints(node.debugger_port, list(methods), node.folder / "jdb.log")
        try:
            yield
        finally:
            breakpoints.release()


class _SteppedConnection(Connection):
    """Passes requests to a broker without a socket. They are encoded all the same, because a version lacks some fields."""

    def __init__(self, process: SteppedProcess, number: int, client_id: str) -> None:
        self._process = process
        self._peer = Peer(number, "/127.0.0.1")
        self._answers: dict[int, bytes] = {}
        super().__init__(("", 0), client_id)

    def connect(self, address: tuple[str, int]) -> Any:
        return SimpleNamespace(close=partial(self._step, self._process.broker.disconnected, self._peer))

    def _step(self, *step: Any) -> None:
        self._process.later(1, partial(self._process.step, *step))

    def send(self, body: Message, version: int) -> None:
        self.correlation += 1
        key = KEYS[type(body).__name__]
        frame = bytearray().join(codec.encode_request(key, version, self.correlation, self.client_id, body))
        self.awaited.append((key, version, self.correlation))
        token = partial(self._answered, *self.awaited[-1])
        request = Request(key, version, self.client_id, codec.decode_request(frame[4:])[-1], ReplyTo(token))
        self._step(self._process.broker.receive, self._peer, request)

    def _answered(self, key: int, version: int, correlation: int, answer: Message) -> None:
        self._answers[correlation] = b"".join(codec.encode_response(key, version, correlation, answer))[4:]

    def ready(self, seconds: float) -> bool:
        return self._process.cluster.run(int(1000 * seconds), lambda: self.awaited[0][2] in self._answers)

    def receive(self) -> Message:
        if self.awaited[0][2] not in self._answers and not self.ready(120):
            raise Closed
        key, version, correlation = self.awaited.pop(0)
        return codec.decode_response(key, version, self._answers.pop(correlation))[1]


class HeldOurs(ClusterWorld):
    """A new cluster of Tautolog."""

    def __init__(self, settings: dict[str, str]) -> None:
        super().__init__(0)
        self.voters = self.voters[:1]
        self._numbers = count(10**6)
        self._delayed: dict[int, list[Callable[[], None]]] = {}
        """For each broker that is behind: its fetches of metadata."""
        for number, process in self.processes.items():
            self.settings = KAFKAS_REPLICAS | settings | ({} if number == 1 else {"process.roles": "broker"})
            process.start()
        assert self.run(20_000, lambda: all(process.ready for process in self.processes.values())), self.reports

    def connect(self, number: int, client_id: str) -> Connection:
        return _SteppedConnection(self.processes[number], next(self._numbers), client_id)

    def pause(self, seconds: float) -> None:
        self.run(int(1000 * seconds))

    def seconds(self) -> float:
        return self.now_ms / 1000

    @contextmanager
    def still(self, number: int) -> Iterator[None]:
        self.processes[number].paused = True
        yield
        self.processes[number].resume()

    @contextmanager
    def behind(self, number: int) -> Iterator[None]:
        self._delayed[number] = []
        assert self.run(10_000, lambda: self._delayed[number])
        yield
        for carry in self._delayed.pop(number):
            carry()

    def carry(self, sender: SteppedProcess, call: Call) -> None:
        topics = call.body.topics if call.key == FETCH else []
        if sender.node_id in self._delayed and any(topic.topic_id == METADATA_TOPIC_ID for topic in topics):
            self._delayed[sender.node_id].append(partial(super().carry, sender, call))
        else:
            super().carry(sender, call)

    @contextmanager
    def loading(self, number: int) -> Iterator[None]:
        broker = self.processes[number].broker
        journals = [broker.groups.journal, broker.transactions.journal, broker.share_coordinator.journal]
        for journal in journals:  # a load that begins later looks like one that has begun
            journal._hand_over = lambda index, after_ms=None, real=journal._hand_over: real(index, after_ms or 500)
        yield
        for journal in journals:
            del journal._hand_over
