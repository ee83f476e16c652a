"""One incarnation of a broker on the user's clock, network and disk. The server's `Driver` runs it, so it waits for syncs as a server does."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from operator import index
from typing import Any, Final, Generic, TypeVar

import attrs

from tautolog.core.broker import Broker
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.runtime.clock import CONFIRMED, EACH_DATE
from tautolog.core.runtime.node import CONTROLLERS, ITSELF, Answer, Call, Failure, FailureKind, Outcome, Peer, Request
from tautolog.core.runtime.ports import StorageError, SyncFailed
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.store_calls import URL
from tautolog.core.services import CLIENTS
from tautolog.embedded.disk import claim
from tautolog.net.server.durability import RunningSync, Series
from tautolog.net.server.node import Driver, Fsync
from tautolog.net.server.ports import Clock, Disk, Network
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import build, records
from tautolog.sim import requests
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.scripts import key_of
from tautolog.sim.cluster import CLUSTER_ID, NODE_PORT, PORT
from tautolog.sim.stepped.cluster import host_of

T = TypeVar("T")

SYNC_MS: Final = 1
"""A sync takes time, so that a power cut can meet it."""
TIMEOUT_MS: Final = 5000
"""How long the broker may work on a request of a client."""


@attrs.define
class Response(Generic[T]):
    """The response to a request. It is filled in as the clock advances, unless the node is killed first.

    Attributes:
        value: the result. It is None until the request has succeeded.
        error: the Kafka error name, such as `NOT_LEADER_OR_FOLLOWER`, or an empty string. After `REQUEST_TIMED_OUT` or a leader change,
            the record may still be in the log.

    """

    value: T | None = None
    error: str = ""


class Node:
    """A combined broker and controller. To restart it after `kill`, create a new `Node` on the same disk.

    A bug in the broker surfaces as an exception from a clock callback.

    Args:
        node_id: the node id, from 1 to 255.
        voters: the ids of all nodes of the cluster.
        clock: the node's time source.
        network: carries this node's requests, and may delay, reorder or drop them. `callee_of` returns a request's destination. A
            request that gets no outcome times out.
        disk: the node's storage.
        settings: broker configs by their Kafka names. Tiered storage is rejected, because there is no object store.
        fsync: as for `tautolog serve --fsync`.
        without: protections to disable (`tautolog simulate --without list`).
        seed: seeds the random numbers, together with the node id and the time.

    Attributes:
        ready: whether the node has joined its cluster, and serves clients.
        failure: the error that stopped the node, such as a failed sync.
        log: the lines that the node has logged.

    """

    def __init__(
        self,
        node_id: int,
        voters: Iterable[int],
        *,
        clock: Clock,
        network: Network,
        disk: Disk,
        settings: Mapping[str, str] | None = None,
        fsync: str = "always",
        without: Iterable[str] = (),
        seed: int = 0,
    ) -> None:
        voters, settings = list(voters), dict(settings or {})
        if node_id not in voters or len(set(voters)) < len(voters) or not all(0 < one < 256 for one in voters):
            raise ValueError(f"the voters must be distinct ids from 1 to 255, and include the node {node_id}: {voters}")
        for name, value in settings.items():
            if not isinstance(value, str):
                raise TypeError(f"{name}: the value of a setting is a text, not {value!r}")
        if wrong := BrokerConfig.check(settings) or (URL in settings and f"{URL}: a node has no object store"):
            raise ValueError(wrong)
        self.ready = False
        self.failure: BaseException | None = None
        self.log: list[str] = []
        self._id, self._seed, self._clock, self._disk, self._fsync = node_id, seed, clock, disk, Fsync(fsync)
        self._running = self._started = False
        self._connections = itertools.count(1)
        self._calls = _TimedCalls(clock, network, self.answered)
        self._make_broker = partial(
            Broker,
            node_id=node_id,
            cluster_id=CLUSTER_ID,
            endpoint=(host_of(node_id), PORT),
            node_endpoint=(host_of(node_id), NODE_PORT),
            voters=[Voter(one, bytes(16), [VoterEndpoint(CONTROLLERS, host_of(one), NODE_PORT)]) for one in voters],
            syncs_always=self._fsync is Fsync.ALWAYS,
            syncs_at_intervals=self._fsync is Fsync.INTERVAL,
            settings={CONFIRMED: str(EACH_DATE)} | settings,  # a test that skips days wants to see things expire
            without=frozenset(map(Protection, [without] if isinstance(without, str) else without)),
        )

    def start(self) -> None:
        """Recover from disk, and start joining the cluster. A disk that belongs to another node is rejected.

        As on a real server, an empty disk counts as a replacement, and does not inherit the lost disk's vote.
        """
        if self._started:
            raise RuntimeError("a node starts only once; create a new one on its disk")
        now = self._clock.now()  # both times, because the monotonic one may begin again with each start
        chance = Seeded(self._seed).stream(f"{self._id} at {now.monotonic_ms} and {now.wall_ms}")
        directory_id = claim(self._disk, self._id, chance.uuid(), self.kill)
        self._driver = driver = Driver(
            self._make_broker(self._disk, chance, directory_id=directory_id),
            self._disk,
            fsync=self._fsync,
            interval_ms=1000,
            clock=self._clock,
            say=lambda level, text: self.log.append(f"{level}: {text}"),
            failed=self._failed,
            syncing=_TimedSyncs(self._clock, lambda: self._running),
        )
        driver.network, driver.stops_on_bugs = self._calls, True
        driver.ready = partial(setattr, self, "ready", True)  # noqa: FBT003  # the value of the attribute
        driver.read_disk = self._read_again
        self._running = self._started = True
        driver.start()

    def kill(self) -> None:
        """Stop the node immediately, without syncing."""
        if self._running:
            self._running = self.ready = False
            self._driver.close()
            self._disk.close()

    # the network

    def serve(self, call: Call, reply: Callable[[Outcome], object]) -> None:
        """Handle a call from another node. `reply` gets the outcome immediately, later, or never. A stopped node refuses the call."""
        if not self._running:
            reply(Failure(FailureKind.REFUSED))
            return
        peer = Peer(next(self._connections), "/node", CLIENTS if call.to[1] == PORT else CONTROLLERS)
        if call.client is not None and call.client != ITSELF:
            peer = Peer(peer.connection, call.client.host, peer.listener, call.client.principal, peer)
        version = call.versions[1]
        self._receive(peer, call.key, version, call.body, lambda message: reply(Answer(version, message)))

    def answered(self, call: Call, outcome: Outcome) -> None:
        """Receive the outcome of one of this node's calls. Late and duplicate outcomes are dropped."""
        if self._calls.end(call):
            self._driver.answered(call.number, outcome)

    # clients

    def create_topic(self, name: str, partitions: int = 1) -> Response[str]:
        """Create a topic with the configured `default.replication.factor`. The response value is the topic name."""
        request = requests.create_topic(name, partitions, timeout_ms=TIMEOUT_MS)
        return self._ask(Response(), request, 7, lambda answer: answer.topics[0], lambda topic: topic.name)

    def produce(self, topic: str, value: bytes, partition: int = 0, *, acks: int = -1) -> Response[int]:
        """Send one record to this node, with `acks` -1 (all) or 1. The response value is the record's offset."""
        if acks not in {-1, 1}:
            raise ValueError(f"acks must be -1 or 1, not {acks}")
        batch = build([(None, value)], timestamp=self._clock.now().wall_ms)
        request = requests.produce(topic, batch, partition, acks=acks, timeout_ms=TIMEOUT_MS)
        return self._ask(
            Response(),
            request,
            9,
            lambda answer: answer.responses[0].partition_responses[0],
            lambda part: part.base_offset,
        )

    def fetch(self, topic: str, offset: int = 0, partition: int = 0) -> Response[dict[int, bytes | None]]:
        """Read all committed records from `offset` on, as a consumer does. The response maps offsets to values.

        A follower also responds, up to its own high watermark, which may lag behind the leader's.
        """
        response: Response[dict[int, bytes | None]] = Response()
        found: dict[int, bytes | None] = {}

        def read(start: int) -> None:
            request = requests.fetch(topic, start, partition)
            self._ask(response, request, 12, lambda one: one.responses[0].partitions[0], partial(take, start))

        def take(start: int, part: Any) -> dict[int, bytes | None] | None:
            new = [record for record in records(part.records or b"") if record.offset >= start]
            found.update({record.offset: None if record.value is None else bytes(record.value) for record in new})
            following = max((batch.next_offset for batch in batches(part.records or b"")), default=start)
            if following >= part.high_watermark:
                return found
            # A response ends with its segment or after 1 MiB, and has no records while the disk is slow.
            self._clock.call_later(0 if following > start else 1, partial(read, following))
            return None

        read(index(offset))
        return response

    def _ask(
        self,
        response: Response[T],
        body: Message,
        version: int,
        part: Callable[[Any], Any],
        value: Callable[[Any], T | None],
    ) -> Response[T]:
        if not self.ready:
            response.error = ErrorCode.BROKER_NOT_AVAILABLE.name
            return response

        def fill(answer: Any) -> None:
            if code := part(answer).error_code:
                response.error = ErrorCode(code).name
            else:
                response.value = value(part(answer))

        self._receive(Peer(next(self._connections), "/client"), key_of(type(body)), version, body, fill)
        return response

    def _receive(self, peer: Peer, key: int, version: int, body: Message, then: Callable[[Any], object]) -> None:
        self._driver.receive(self._clock.now(), peer, Request(key, version, "embedded", body, _Token(then)))
        self._driver.settle()

    def _read_again(self, read: Any) -> None:
        """The disk has raised `NotCached`. No thread reads for it, so the node just tries again."""
        self._clock.call_later(1, partial(self._driver.disk_answered, read.extent, timed_out=False))

    def _failed(self, error: BaseException) -> None:
        """The driver would contain an exception from here, so the clock raises it."""

        def fail() -> None:
            raise error

        self.failure = error
        self.kill()
        if not isinstance(error, StorageError | SyncFailed):
            self._clock.call_later(0, fail)


@attrs.frozen
class _Token:
    answer: Callable[[Any], object]

    def decide(self, message: Any) -> None:
        """The answer waits for a sync. Only a connection needs to know that."""


class _TimedCalls:
    """Gives each call exactly one outcome, so that a user's network may simply drop it."""

    def __init__(self, clock: Clock, network: Network, answered: Callable[[Call, Outcome], None]) -> None:
        self._clock, self._network, self._answered = clock, network, answered
        self._open: dict[int, Call] = {}

    def send(self, call: Call) -> None:
        self._open[call.number] = call
        self._clock.call_later(call.timeout_ms, partial(self._answered, call, Failure(FailureKind.TIMED_OUT)))
        self._network.send(call)

    def end(self, call: Call) -> bool:
        """Whether the call was open. An earlier incarnation of this node has used the same numbers."""
        return self._open.get(call.number) is call and self._open.pop(call.number) is call


@attrs.frozen
class _TimedSyncs:
    """A `Syncing` without threads. A killed node finishes no sync, because its disk may belong to its successor."""

    clock: Clock
    is_running: Callable[[], bool]

    def soon(self, action: Callable[[], None]) -> None:
        self.clock.call_later(0, action)

    def run(self, _series: Series, sync: RunningSync, ended: Callable[[BaseException | None], None]) -> None:
        def finish() -> None:
            if self.is_running():
                try:
                    sync.run()
                except Exception as error:  # noqa: BLE001  # `ended` stops the node
                    ended(error)
                else:
                    ended(None)

        self.clock.call_later(SYNC_MS, finish)

    def close(self) -> None:
        """Do nothing, because there is no thread to end."""
