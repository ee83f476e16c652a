"""The shipped server with tiny queues, and clients that send at once, stall, close and reset.

* A request is served once, in its order, and only while its queues have room: also in a bundle, and in one of several connections.
* The queues count what waits, and are empty at rest. A client that stalls does not stop the others, and only it is disconnected.
* The records of a producer with `acks=0` are served, although it has closed its connection or the server stops.
"""

import asyncio
from collections import deque
from functools import partial
from typing import Any

import attrs

from support.broker.played_socket import PlayedSocket
from support.broker.runtime import FakeNode
from support.draws import drawn
from support.sizes import size
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import FirstReplies, Mute
from tautolog.core.runtime.queues import CEILING, ByteQueue
from tautolog.core.services import CLIENTS
from tautolog.net.server.listener import LINGER_MS, STALLED_MS, SWEEP_MS
from tautolog.net.server.node import Fsync
from tautolog.net.server.server import Endpoint, Server
from tautolog.net.server.shared_bundles import SharedBundle
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.messages import fetch, produce
from tautolog.protocol.messages.api_keys import FETCH, PRODUCE
from tautolog.protocol.records.batch import HEADER_SIZE
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.choices import Seeded
from tautolog.sim.syncing import SimulatedSyncing
from tautolog.sim.world import World

LARGE_BYTES, LARGEST_BYTES = 300, 1500
USUAL_HEADER = 9, 1, 1000, "orders"
"""The version, `acks`, the timeout and the topic."""


@attrs.define(eq=False)
class Asked:
    """One request. Without a `header` it is a fetch. A batch has `number` as its offset.

    `end` is the position after it in the bytes of its connection.
    """

    client: "Client"
    number: int
    header: tuple[Any, ...] | None
    payload: bytes
    end: int = 0
    stored: bool = False
    done: bool = False


class Client:
    """One connection. If it is not `healthy`, it has ended or stalls, and the server owes it no answer."""

    def __init__(self, protocol, host, header):
        self.socket = PlayedSocket(protocol, host, self.read)
        self.peer = protocol.peer
        self.header = header
        self.unserved = deque()
        self.unanswered = deque()
        self.healthy = True
        self.muted_ms = self.sent_bytes = 0

    def send(self, asked):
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
        asked.end = self.sent_bytes = self.sent_bytes + len(frame)
        self.unserved.append(asked)
        if asked.header is None or asked.header[1]:
            self.unanswered.append(asked)

    def read(self, frame):
        assert self.unanswered, "an answer comes without a request"
        asked = self.unanswered.popleft()
        assert int.from_bytes(frame[:4]) == asked.number, "the answers are not in the order of their requests"
        assert asked.done, "a request is answered before the node has answered it"

        if asked.header is None:
            answer = decode_response(FETCH, 12, memoryview(frame))[1]
            assert answer.responses[0].partitions[0].records == asked.payload, "a fetched value"
        else:
            answer = decode_response(PRODUCE, asked.header[0], memoryview(frame))[1]
            found = [part.base_offset for part in answer.responses[0].partition_responses]
            assert found == [asked.number], "the list of the offsets in an answer"


class CrowdedNode(FakeNode):
    """It stores nothing, but takes bundles, keeps records and answers late. It checks what it gets, and when."""

    def __init__(self, storage, noise, limits):
        super().__init__(noise, {}, limits, storage=storage)
        self.queues = None
        self.asked = []
        self.fetches = {}
        """The fetch that waits, for each connection."""
        self.shares = True
        self.unstored = []
        """The records that must be stored before the node leaves."""

    def bundle_length(self, _now, _peer, request):

        return self.chance.pick([len(request.bundle), self.chance.between(1, len(request.bundle))])

    def sharers(self, peer, request):

        return peer.host if self.shares and request.body.acks else None

    def receive(self, now, peer, request):

        self.now = now
        if request.key == FETCH:
            self.fetch(peer, request, request.body)
        else:
            self.produce(peer, request, request.body)

    def arrived(self, asked, peer):
        client = asked.client
        assert client.unserved, "a request is served twice, or before an earlier one of its connection"
        assert client.unserved.popleft() is asked, (
            "a request is served twice, or before an earlier one of its connection"
        )
        assert not client.socket.unsent, "a request is served, although its connection is blocked, muted or busy"
        assert self.now.monotonic_ms >= client.muted_ms - 1, (
            "a request is served, although its connection is blocked, muted or busy"
        )
        assert client.peer.connection not in self.fetches, (
            "a request is served, although its connection is blocked, muted or busy"
        )
        assert peer.host == client.peer.host, "the host of a request"

    def fetch(self, peer, request, body):
        asked, queues = self.asked[body.session_id], self.queues
        self.arrived(asked, peer)
        assert queues.answers.total <= CEILING * self.limits.answer_bytes, "a fetch is served above the ceiling"
        assert len(asked.payload) < LARGE_BYTES or not queues.requests.full, (
            "a fetch is served, although its queue is full"
        )

        def answer():
            if self.fetches.pop(peer.connection, None) is not None:
                asked.done = True
                self.storage.append("orders/records", b"x")
                topic = fetch.FetchableTopicResponse("orders", partitions=[fetch.PartitionData(records=asked.payload)])
                self.reply(request.token, fetch.FetchResponse(responses=[topic]))

        self.fetches[peer.connection] = asked
        self.after(self.chance.pick([0, 8]), answer)

    def produce(self, peer, request, body):
        (topic,) = body.topic_data
        bundle = [self.asked[int.from_bytes(data.records[:8])] for data in topic.partition_data]
        assert (len(request.bundle) or 1) == len(bundle), "the length of a bundle"
        for asked, data in zip(bundle, topic.partition_data, strict=True):
            self.arrived(asked, peer)
            asked.stored = len(bundle[0].payload) < LARGE_BYTES
            found = (request.version, body.acks, body.timeout_ms, topic.name), data.records
            assert found == (asked.header, asked.payload), "a request in a bundle"
        delay_ms = self.chance.pick([0, 6])
        if len(bundle[0].payload) >= LARGE_BYTES:
            assert self.kept_records.admits(peer.connection), (
                "records are served, although their queue has no room for them"
            )
            self.kept_records.keep(request, peer.connection, body)
            delay_ms = 6
        if not isinstance(request.token, SharedBundle) and self.chance.below(8 if body.acks else 2) == 0:
            bundle[0].client.muted_ms = self.now.monotonic_ms + 15
            self.outbox += [Mute(peer, 15), Mute(peer, 2)]
        parts = [produce.PartitionProduceResponse(0, 0, one.number) for one in bundle]
        response = produce.ProduceResponse([produce.TopicProduceResponse(topic.name, partition_responses=parts)])

        def answer(count):
            for asked in bundle[:count]:
                asked.done = True
            if count < len(bundle):
                self.outbox.append(FirstReplies(request.token, count, response))
            else:
                self.kept_records.release(request)
                self.reply(request.token, response if body.acks else None)

        if not delay_ms:
            answer(len(bundle))
            return
        for count in [*self.chance.some(range(1, len(bundle)), 500_000 * bool(body.acks)), len(bundle)]:
            self.after(delay_ms * count // len(bundle), partial(answer, count))

    def disconnected(self, now, peer):
        """As a broker, it forgets only the fetch."""
        self.now = now
        self.fetches.pop(peer.connection, None)

    def leave(self, now):
        assert all(one.stored or one.done for one in self.unstored), (
            "a clean stop does not wait for records that have arrived"
        )
        super().leave(now)


OTHER_HEADER = 8, -1, 2000, "others"
NO_ACKS = 9, 0, 1000, "orders"
SIZES = (10, 10, 130, 400, LARGEST_BYTES)


class Crowd:
    def __init__(self, draws):
        self.fsync, self.draws = draws.choose("--fsync", [Fsync.NEVER, Fsync.ALWAYS]), draws
        self.world = World(Seeded(draws.noise.below(1 << 30)))
        self.disk = self.world.machine("node").disk
        limits = NodeLimits(
            receiving_bytes=draws.choose("receiving_bytes", [1000, 3000]),
            record_bytes=draws.choose("record_bytes", [1500, 6000]),
            record_share_bytes=1000,
            answer_bytes=draws.choose("answer_bytes", [75, 500]),
            requests_in_turn=draws.choose("requests_in_turn", [2, 64]),
            open_requests=draws.choose("open_requests", [3, 512]),
            large_request_bytes=LARGE_BYTES,
            unserved_bytes=300,
            unsent_bytes=500,
            joined_bytes=100,
            shared_buffer_bytes=512,
            least_buffer_bytes=16,
        )
        self.node = CrowdedNode(self.disk, draws.noise, limits)
        self.clients = []
        self.closed_early = []

    def run(self):

        with self.world:
            process = self.world.add_application("node", self.main)
            process.start()
            self.world.run_for(600_000, lambda: not process.is_alive)
            assert process.main is not None
            process.main.result()

    async def accept(self, protocol):
        self.protocol = protocol
        return self

    def close(self):
        """The server closes its listener."""

    async def main(self, process):
        node = self.node
        endpoints = [Endpoint(CLIENTS, self.accept)]
        server = Server(
            node,
            self.disk,
            endpoints,
            fsync=self.fsync,
            now=process.instant,
            say=lambda *_: None,
            syncing=SimulatedSyncing(),
        )
        self.driver, node.queues = server.driver, server.driver.queues
        self.driver.stops_on_bugs, node.queues.requests = True, ByteQueue(1500, 1000)
        running = asyncio.create_task(server.run())
        await self.sleep(1)
        acts = (
            [self.burst] * 4
            + [self.send_in_one_turn] * 2
            + [self.stop_or_resume_reading, self.reset, self.send_and_close]
        )
        for _ in range(3):
            self.clients = [one for one in self.clients if one.healthy]
            self.fill_up()
            for act in self.draws.steps(10, acts):
                act(self.draws.pick(self.fill_up()))
                await self.sleep(self.draws.pick([1, 3, 12]))
                self.check_counts()
            await self.rest()
        self.draws.step("the server stops while a client sends")
        client = self.connect(self.draws.pick([NO_ACKS, USUAL_HEADER]))
        self._send(client, client.header, 10)
        client.socket.deliver()
        self.driver.mute(client.peer, self.draws.pick([0, 30, 30]))
        self._send(client, client.header, 10)
        self.burst(client, fetches=False)
        await self.sleep(1)
        node.unstored = [one for one in node.asked if one.client is client and one.end <= client.socket.delivered]
        server.stop()
        if (error := await running) is not None:
            raise error

    async def sleep(self, duration_ms):
        await asyncio.sleep(duration_ms / 1000)
        if self.driver.failure is not None:
            raise self.driver.failure

    # the clients

    def fill_up(self):
        while len(healthy := [one for one in self.clients if one.healthy]) < 6:
            self.clients.append(self.connect(self._header(USUAL_HEADER, 16)))
        return healthy

    def _header(self, usual, rarity):
        """At most one field differs."""
        odd = self.draws.noise.below(rarity)
        return tuple(OTHER_HEADER[at] if at == odd else value for at, value in enumerate(usual))

    def connect(self, header):
        return Client(self.protocol(), self.draws.noise.pick(["near"] * 5 + ["far"]), header)

    def _send(self, client, header, size):
        number = len(self.node.asked)
        value = (b"%d" % number).ljust(size - HEADER_SIZE, b".")
        payload = value if header is None else bytes(build([(None, value)], base_offset=number))
        self.node.asked.append(asked := Asked(client, number, header, payload))
        self.draws.detail(
            f"connection {client.peer.connection}: {size} bytes in a " + (f"Produce {header}" if header else "Fetch")
        )
        client.send(asked)

    def burst(self, client, *, fetches=True):
        draws = self.draws
        headers = [client.header, None] if fetches and draws.below(2) else [client.header]
        sizes = draws.pick([SIZES, SIZES, SIZES[:1], SIZES[-1:]])
        for _ in range(draws.between(1, 6)):
            self._send(client, draws.pick(headers), draws.pick(sizes))
        client.socket.deliver()

    def send_in_one_turn(self, *again):
        """All send in one turn, and some send `again`. The node may stop sharing before that turn ends."""
        self.node.shares = True
        for client in [*(one for one in self.clients if one.healthy), *again]:
            self._send(client, self._header(client.header, 40), self.draws.noise.pick([10, 130]))
            client.socket.deliver()
        self.node.shares = self.draws.below(5) < 4

    def stop_or_resume_reading(self, client):
        if client.socket.client_reads:
            client.socket.client_reads = False
            self._send(client, None, self.draws.pick(SIZES))
            client.socket.deliver()
        else:
            client.socket.drain()

    def reset(self, client):
        if self.draws.below(2):
            self._send(client, None, 400)
        self.burst(client)
        client.healthy = False
        asyncio.get_running_loop().call_later(self.draws.pick([0, 0.0005, 0.002]), client.socket.abort)

    def send_and_close(self, _other):
        client = self.connect(NO_ACKS)
        client.socket.client_sends = False
        self._send(client, NO_ACKS, self.draws.pick([10, 10, 400]))
        client.socket.deliver()
        self.burst(client, fetches=False)
        self.closed_early.append(client)

    def stall(self, client):
        client.healthy = False
        self._send(client, None, LARGEST_BYTES)
        if self.draws.below(2):
            client.socket.client_reads = False
        else:
            del client.socket.incoming[-1:]
        client.socket.deliver()

    # checks

    def check_counts(self):
        queues = self.node.queues
        for client in (one for one in self.clients if one.healthy):
            socket, number = client.socket, client.peer.connection
            assert not socket.is_closing(), "the server closes the connection of a client that holds up nobody"
            assert not socket.unsent or number in queues.answers.held, (
                "an answer waits for its socket, and does not count"
            )
            waiting = self.node.fetches.get(number)
            assert not waiting or len(waiting.payload) < LARGE_BYTES or number in queues.requests.held, (
                "a large request waits for its answer, and does not count"
            )
            ahead = socket.delivered - client.unserved[0].end if client.unserved else 0
            assert ahead <= 2 * LARGEST_BYTES + LARGE_BYTES, (
                f"the server has read {ahead} bytes behind a request that waits, without a limit"
            )
            assert ahead <= 512 or number in queues.receiving.held, (
                f"the server has read {ahead} bytes behind a request that waits, without a limit"
            )

    async def rest(self):
        """Without a client that stalls, the others must finish before a sweep could give them a turn."""
        draws, stalls = self.draws, self.draws.below(3) == 2
        draws.step("all clients read" + ", but one stalls" * stalls)
        healthy = [one for one in self.clients if one.healthy]
        for client in healthy:
            client.socket.drain()
        if stalls:
            self.stall(healthy.pop())
            await self.sleep(20)
            self._send(client := draws.pick(healthy), None, LARGEST_BYTES)
            client.socket.deliver()
        await self.sleep(STALLED_MS + 4 * (LINGER_MS + SWEEP_MS) if stalls else 1500)
        self.check_counts()
        assert not any(one.unanswered for one in healthy), "a request has no answer, although the server is idle"
        assert not any(one.unserved or not one.socket.is_closing() for one in self.closed_early), (
            "a producer has closed its side, and loses records or keeps its connection"
        )
        for client in self.clients:
            if not client.healthy:
                client.socket.abort()
        for _ in range(3):  # now nothing else gives the node a step, and few connections have an open request
            self.send_in_one_turn(*draws.some(healthy, 100_000))
            await self.sleep(300)
            assert not any(one.unanswered for one in healthy), "a request that came together with others has no answer"
        await self.sleep(LINGER_MS + 2 * SWEEP_MS)
        for name in ("receiving", "records", "requests", "answers"):
            queue = getattr(self.node.queues, name)
            gone = queue.waiting.keys() - {one.peer.connection for one in healthy}
            assert (queue.held, gone) == ({}, set()), f"what the queue `{name}` has at rest"


@drawn(size(10, 500))
def test_server_stays_within_its_queues_and_answers_each_healthy_client(draws):
    Crowd(draws).run()
