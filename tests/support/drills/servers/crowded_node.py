"""The node and the clients of the drill of the back-pressure. The node stores nothing, but takes runs, keeps records and answers late."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable
from functools import partial
from typing import Any, Final

import attrs

from support.drills.expecting import expect, fail
from support.drills.servers.sockets import PlayedSocket
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import FirstReplies, Left, Mute, Peer, Ready, Request
from tautolog.core.runtime.ports import Instant, Storage
from tautolog.core.runtime.queues import Queues
from tautolog.core.runtime.runtime import Runtime
from tautolog.net.server.connection import SMALL_FETCH
from tautolog.net.server.shared_runs import SharedRun
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.messages import fetch, produce
from tautolog.protocol.messages.api_keys import FETCH, PRODUCE
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

LARGE_BYTES, LARGEST_BYTES = 300, 1500
USUAL_HEADER: Final = 9, 1, 1000, "orders"
"""The version, `acks`, the timeout and the topic."""


@attrs.define(eq=False)
class Asked:
    """One request. Without a `header` it is a fetch. A batch has `number` as its offset.

    `end` is the position after it in the bytes of its connection.
    """

    client: Client
    number: int
    header: tuple[Any, ...] | None
    payload: bytes
    end: int = 0
    stored: bool = False
    done: bool = False


class Client:
    """One connection. If it is not `healthy`, it has ended or stalls, and the server owes it no answer."""

    def __init__(self, protocol: Any, host: str, header: tuple[Any, ...]) -> None:
        self.socket = PlayedSocket(protocol, host, self._read)
        self.peer: Peer = protocol.peer
        self.header = header
        self.unserved: deque[Asked] = deque()
        self.unanswered: deque[Asked] = deque()
        self.healthy = True
        self.muted_ms = self._sent_bytes = 0

    def send(self, asked: Asked) -> None:
        """Give a request to the kernel."""
        if asked.header is None:
            body = fetch.FetchRequest(session_id=asked.number, max_bytes=1 << 20, rack_id=asked.payload.decode())
            frame = b"".join(encode_request(FETCH, 12, asked.number, "app", body))
        else:
            version, acks, timeout_ms, topic = asked.header
            records = requests.produce(
                topic, asked.payload, int(asked.number % 7 == 0), acks=acks, timeout_ms=timeout_ms
            )
            frame = b"".join(encode_request(PRODUCE, version, asked.number, "app", records))
        self.socket.incoming += frame
        asked.end = self._sent_bytes = self._sent_bytes + len(frame)
        self.unserved.append(asked)
        if asked.header is None or asked.header[1]:
            self.unanswered.append(asked)

    def _read(self, frame: bytes) -> None:
        if not self.unanswered or int.from_bytes(frame[:4]) != (asked := self.unanswered.popleft()).number:
            fail("the answers of a connection are not those of its requests, in their order", Guarantee.ANSWERED)
        if not asked.done:
            fail("a request is answered before the node has answered it", Guarantee.CONFIRMED_IS_COMMITTED)
        answer: Any
        if asked.header is None:
            answer = decode_response(FETCH, 12, memoryview(frame))[1]
            expect("a fetched value", answer.responses[0].partitions[0].records, asked.payload, Guarantee.READS)
        else:
            answer = decode_response(PRODUCE, asked.header[0], memoryview(frame))[1]
            found = [part.base_offset for part in answer.responses[0].partition_responses]
            expect("the list of the offsets in an answer", found, [asked.number], Guarantee.RUNS)


class CrowdedNode(Runtime):
    """Checks what it gets, and when. The drill sets `queues`."""

    queues: Queues

    def __init__(self, storage: Storage, stream: Stream, limits: NodeLimits) -> None:
        super().__init__(storage, stream, limits=limits)
        self.asked: list[Asked] = []
        self.fetches: dict[int, Asked] = {}
        """The fetch that waits, for each connection."""
        self.shares = True
        self.unstored: list[Asked] = []
        """The records that must be stored before the node leaves."""
        self._stream = stream

    def start(self, now: Instant) -> None:
        """See `ServedNode`."""
        self.now = now
        self.outbox.append(Ready())

    def run_length(self, _now: Instant, _peer: Peer, request: Request) -> int:
        """As `Broker.run_length`."""
        return self._stream.pick([len(request.run), self._stream.between(1, len(request.run))])

    def sharers(self, peer: Peer, request: Any) -> Hashable:
        """As `Broker.sharers`."""
        return peer.host if self.shares and request.body.acks else None

    def receive(self, now: Instant, peer: Peer, request: Request) -> None:
        """See `ServedNode`."""
        self.now = now
        if request.key == FETCH:
            self._fetch(peer, request, request.body)
        else:
            self._produce(peer, request, request.body)

    def _arrived(self, asked: Asked, peer: Peer) -> None:
        client = asked.client
        if not client.unserved or client.unserved.popleft() is not asked:
            fail("a request is served twice, or before an earlier one of its connection", Guarantee.RUNS)
        if (
            client.socket.unsent
            or self.now.monotonic_ms < client.muted_ms - 1
            or client.peer.connection in self.fetches
        ):
            fail("a request is served, although its connection is blocked, muted or busy", Guarantee.LIMITS)
        expect("the host of a request", peer.host, client.peer.host, Guarantee.PERMISSIONS)

    def _fetch(self, peer: Peer, request: Request, body: Any) -> None:
        asked, queues = self.asked[body.session_id], self.queues
        self._arrived(asked, peer)
        if queues.answers.full or (len(asked.payload) >= LARGE_BYTES and queues.requests.full):
            fail("a fetch is served, although its queue is full", Guarantee.LIMITS)
        expect("whether a fetch is made small", body.max_bytes == SMALL_FETCH, queues.answers.crowded, Guarantee.LIMITS)

        def answer() -> None:
            if self.fetches.pop(peer.connection, None) is not None:
                asked.done = True
                self.storage.append("drill/records", b"x")
                topic = fetch.FetchableTopicResponse("orders", partitions=[fetch.PartitionData(records=asked.payload)])
                self.reply(request.token, fetch.FetchResponse(responses=[topic]))

        self.fetches[peer.connection] = asked
        self.after(self._stream.pick([0, 8]), answer)

    def _produce(self, peer: Peer, request: Request, body: Any) -> None:
        stream, (topic,) = self._stream, body.topic_data
        run = [self.asked[int.from_bytes(data.records[:8])] for data in topic.partition_data]
        expect("the length of a run", len(request.run) or 1, len(run), Guarantee.RUNS)
        for asked, data in zip(run, topic.partition_data, strict=True):
            self._arrived(asked, peer)
            asked.stored = len(run[0].payload) < LARGE_BYTES
            found = (request.version, body.acks, body.timeout_ms, topic.name), data.records
            expect("a request in a run", found, (asked.header, asked.payload), Guarantee.RUNS)
        delay_ms = stream.pick([0, 6])
        if len(run[0].payload) >= LARGE_BYTES:
            if not self.kept_records.admits(peer.connection):
                fail("records are served, although their queue has no room for them", Guarantee.LIMITS)
            self.kept_records.keep(request, peer.connection, body)
            delay_ms = 6
        if not isinstance(request.token, SharedRun) and stream.below(8 if body.acks else 2) == 0:
            run[0].client.muted_ms = self.now.monotonic_ms + 15
            self.outbox += [Mute(peer, 15), Mute(peer, 2)]
        parts = [produce.PartitionProduceResponse(0, 0, one.number) for one in run]
        response = produce.ProduceResponse([produce.TopicProduceResponse(topic.name, partition_responses=parts)])

        def answer(count: int) -> None:
            for asked in run[:count]:
                asked.done = True
            if count < len(run):
                self.outbox.append(FirstReplies(request.token, count, response))
            else:
                self.kept_records.release(request)
                self.reply(request.token, response if body.acks else None)

        if not delay_ms:
            answer(len(run))
            return
        for count in [*stream.some(range(1, len(run)), 500_000 * bool(body.acks)), len(run)]:
            self.after(delay_ms * count // len(run), partial(answer, count))

    def disconnected(self, now: Instant, peer: Peer) -> None:
        """As a broker, it forgets only the fetch."""
        self.now = now
        self.fetches.pop(peer.connection, None)

    def leave(self, now: Instant) -> None:
        """See `ServedNode`."""
        self.now = now
        if not all(one.stored or one.done for one in self.unstored):
            fail("a clean stop does not wait for records that have arrived", Guarantee.NO_SILENT_LOSS)
        self.outbox.append(Left())

    def stop(self, now: Instant) -> None:
        """See `ServedNode`."""
        self.now = now
