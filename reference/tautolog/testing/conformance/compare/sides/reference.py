"""Tautolog's brokers in virtual time, behind the interface of real ones."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from functools import partial
from itertools import count
from typing import Any, Final

from tautolog.core.configs.broker import KAFKAS_REPLICAS
from tautolog.core.runtime.node import Disconnect, Effect, Peer
from tautolog.protocol.codec import decode_request, encode_response
from tautolog.sim.choices import SeededStream
from tautolog.sim.stepped.cluster import CLIENT, SteppedCluster, SteppedProcess, host_of
from tautolog.sim.stepped.networks import OrderedCalls
from tautolog.testing.conformance.compare.sides.brokers import Address

_FIXED: Final = {
    # The target may wait here. Its client waits with it, or switches the wait off for its own group.
    "group.initial.rebalance.delay.ms": "0",
    "group.consumer.assignment.interval.ms": "0",
    "group.share.assignment.interval.ms": "0",
    # More partitions would only make the start slower.
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
}
_INTERNAL_TOPICS: Final = ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")


class Reference(SteppedCluster):
    """A new cluster with these broker configs, and Kafka's defaults. See `Side` for the methods."""

    def __init__(self, brokers: int = 1, settings: Mapping[str, str] | None = None, prefix_length: int = 22) -> None:
        factors = {f"{topic}.replication.factor": str(min(3, brokers)) for topic in _INTERNAL_TOPICS}
        all_settings = {**KAFKAS_REPLICAS, **(settings or {}), **factors, **_FIXED}
        super().__init__(SeededStream(0, "reference"), range(1, brokers + 1), all_settings, network=OrderedCalls)
        self._prefix_length = prefix_length
        self._numbers = count(CLIENT.connection)
        self._clients: dict[int, _Connection] = {}
        self.start()

    def connect(self, address: Address | None) -> _Connection:
        processes = self.processes.values()
        process = next(process for process in processes if address is None or address[0] == host_of(process.node_id))
        peer = Peer(next(self._numbers), "/127.0.0.1")
        self._clients[peer.connection] = _Connection(process, peer)
        return self._clients[peer.connection]

    def pause(self, seconds: float) -> None:
        self.run(round(seconds * 1000))

    def wall_ms(self) -> int:
        return self.instant().wall_ms

    def new_prefix(self) -> str:
        return f"{next(self._numbers)}-".rjust(self._prefix_length, "r")

    def effect_left(self, process: SteppedProcess, effect: Effect) -> None:  # noqa: ARG002  # the peer is enough
        if type(effect) is Disconnect and effect.peer.connection in self._clients:
            self._clients[effect.peer.connection].close()


class _Connection:
    """As on a server, a request begins when the one before it has ended."""

    def __init__(self, process: SteppedProcess, peer: Peer) -> None:
        self._process = process
        self._peer = peer
        self._requests: deque[bytes] = deque()
        self._responses: deque[bytes] = deque()
        self._is_closed = False

    def send(self, frame: bytes) -> None:
        self._requests.append(frame)
        if len(self._requests) == 1:
            self._process.later(1, self._begin)

    def _begin(self) -> None:
        if not self._is_closed:
            key, version, correlation_id, client_id, body = decode_request(bytearray(self._requests[0][4:]))
            assert body is not None, "the comparison sends only versions that the reference has"
            respond = partial(self._respond, key, version, correlation_id)
            self._process.request(body, version, respond, peer=self._peer, client_id=client_id)

    def _respond(self, key: int, version: int, correlation_id: int, message: Any) -> None:
        if message is not None and not self._is_closed:
            self._responses.append(b"".join(encode_response(key, version, correlation_id, message))[4:])
        self._requests.popleft()
        if self._requests:
            self._process.later(1, self._begin)

    def receive(self, seconds: float) -> bytes | None:
        if seconds and not self._responses:
            self._process.cluster.run(round(seconds * 1000), lambda: self._responses or self._is_closed)
        if self._responses:
            return self._responses.popleft()
        if self._is_closed:
            raise ConnectionResetError
        return None

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._process.later(0, partial(self._process.step, self._process.broker.disconnected, self._peer))
