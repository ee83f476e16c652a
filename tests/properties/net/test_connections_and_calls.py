"""The shipped server and its calls, around a node that only does what each request says.

The clients send bursts, stop reading, and stay silent until they have all answers. With tiny buffers, each kind of back-pressure begins
and ends many times.
"""

import asyncio
from contextlib import suppress
from enum import Enum, auto
from functools import partial

import attrs
import pytest

from support.broker.runtime import FakeNode
from support.draws import drawn
from support.sizes import size
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import (
    CONTROLLERS,
    Answer,
    Disconnect,
    Durable,
    Mute,
)
from tautolog.invariants.requests.connections import Connections
from tautolog.net.server.listener import Limits
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.messages import fetch, produce
from tautolog.protocol.messages.api_keys import API_VERSIONS, FETCH, PRODUCE
from tautolog.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from tautolog.sim.choices import Seeded
from tautolog.sim.cluster import NODE_PORT, PORT
from tautolog.sim.process import NodeFailed
from tautolog.sim.world import World

VERSIONS = {PRODUCE: 9, FETCH: 12}
IDLE_MS = 4000
CALL_MS = 500
FINISH_MS = 30_000
BURSTS = 3
TINY = {
    "kernel_bytes": 600, "requests_in_turn": 2, "unserved_bytes": 300, "unsent_bytes": 500, "joined_bytes": 100, "open_requests": 3,
    "shared_buffer_bytes": 512, "least_buffer_bytes": 16, "large_request_bytes": 100, "answer_bytes": 300, "receiving_bytes": 1000,
}  # fmt: skip


class Act(Enum):
    """What the node does with a request."""

    ANSWER = auto()
    WRITE = auto()
    WAIT = auto()
    WAIT_LONG = auto()
    """Longer than a connection may be idle, and than the timeout of a call."""
    SKIP = auto()
    """As with `acks=0`."""
    MUTE = auto()
    DISCONNECT = auto()


USUAL = (Act.ANSWER, Act.ANSWER, Act.WRITE, Act.WAIT)


@attrs.define(eq=False)
class Asked:
    """One request. Its records, or those of its answer, are `payload`."""

    number: int
    key: int
    act: Act
    payload: bytes
    served: bool = False
    decided: bool = False

    def __str__(self):
        return f"{'Fetch' if self.key == FETCH else 'Produce'} of {len(self.payload)} bytes ({self.act.name.lower()})"

    def body(self):
        if self.key == FETCH:
            return fetch.FetchRequest(session_id=self.number)
        data = produce.TopicProduceData("orders", partition_data=[produce.PartitionProduceData(0, self.payload)])
        return produce.ProduceRequest(None, 1, self.number, [data])

    def answer(self):
        if self.key == PRODUCE:
            return produce.ProduceResponse(throttle_time_ms=self.number)
        topic = fetch.FetchableTopicResponse("orders", partitions=[fetch.PartitionData(records=self.payload)])
        return fetch.FetchResponse(self.number, responses=[topic])

    def check(self, answer):
        records = answer.responses[0].partitions[0].records if isinstance(answer, fetch.FetchResponse) else self.payload
        assert answer.throttle_time_ms == self.number, "a request gets the answer of another one, or a damaged one"
        assert records == self.payload, "a request gets the answer of another one, or a damaged one"


class Node(FakeNode):
    """Checks the order and the time in which it gets requests."""

    def __init__(self, asked, noise, disk, process):
        super().__init__(noise, {}, process.site.limits, storage=disk)
        self.asked = asked
        self.muted_ms = {}
        self.served = {}
        """The requests of each open connection."""

    def receive(self, now, peer, request):
        self.now = now
        if request.key == API_VERSIONS:
            keys = [ApiVersion(key, 0, version) for key, version in VERSIONS.items()]
            self.reply(request.token, ApiVersionsResponse(0, keys), Durable.NOTHING)
            return
        body = request.body
        asked = self.asked[body.session_id if request.key == FETCH else body.timeout_ms]
        earlier = self.served.setdefault(peer, [])
        assert not asked.served, "a request is served twice, or after a later one"
        assert not earlier or earlier[-1].number <= asked.number, "a request is served twice, or after a later one"
        assert not any(not one.decided and FETCH in {one.key, asked.key} for one in earlier), (
            "a request is served before the one that it must wait for"
        )
        assert now.monotonic_ms >= self.muted_ms.get(peer.connection, 0) - 1, (
            "a request is served, although its client must wait for its quota"
        )
        assert asked.key != PRODUCE or body.topic_data[0].partition_data[0].records == asked.payload, (
            "the records of a request are damaged"
        )
        asked.served = True
        earlier.append(asked)
        self.do(peer, request, asked)

    def do(self, peer, request, asked):
        def answer():
            asked.decided = True
            after = Durable.DATA if asked.act is Act.WRITE else Durable.NOTHING
            self.reply(request.token, None if asked.act is Act.SKIP else asked.answer(), after)

        if asked.act is Act.WRITE:
            self.storage.append("orders/records", b"x")
        elif asked.act is Act.MUTE:
            self.muted_ms[peer.connection] = self.now.monotonic_ms + 30
            self.outbox += [Mute(peer, 30), Mute(peer, 5)]
        if asked.act is Act.DISCONNECT:
            self.outbox.append(Disconnect(peer, "", Durable.NOTHING))
        elif asked.act in {Act.WAIT, Act.WAIT_LONG}:
            self.after(2 * IDLE_MS if asked.act is Act.WAIT_LONG else self.chance.below(10), answer)
        else:
            answer()

    def disconnected(self, now, peer):
        self.now = now
        self.served.pop(peer, None)


class Servers:
    """One server with clients, and another one that calls it."""

    def __init__(self, draws):
        tiny = {name: value for name, value in TINY.items() if draws.below(5) < 3}
        draws.detail(f"limits: {tiny}")
        kernel_bytes = tiny.pop("kernel_bytes", None)  # a limit of the machines
        self.draws = draws
        self.world = World(Seeded(draws.noise.below(1 << 30)), NodeLimits(**tiny))
        self.world.kernel_bytes = kernel_bytes or self.world.kernel_bytes
        self.asked = []
        make = partial(Node, self.asked, draws.noise)
        self.servers = [self.world.add_server(name, PORT, make, node_port=NODE_PORT) for name in ("server", "caller")]
        self.servers[0].adapt = lambda _node, endpoint, _say: (
            endpoint if endpoint.name == CONTROLLERS else endpoint._replace(limits=Limits(100_000, IDLE_MS))
        )
        self.waits = Connections(self.servers)
        self.open_calls = []
        self.bursts_of_calls = BURSTS

    def run(self):

        try:
            with self.world:
                self._run()
        except NodeFailed as failure:
            raise failure.__cause__ or failure from None

    def _run(self):
        world, (server, caller) = self.world, self.servers
        server.start()
        caller.start()
        world.run_for(10)
        self.call_soon()
        self.finish([world.add_application(f"client-{number}", self.client) for number in range(3)])
        world.run_for(100)
        assert not any(peer.listener != CONTROLLERS for peer in server.node.served), (
            "the node does not learn that a connection has ended"
        )
        self.finish([world.add_application("last-client", self.last_client)])

    def finish(self, clients):
        for client in clients:
            client.start()
        pause_ms = waited_ms = 0
        while any(one.is_alive for one in clients) or self.open_calls or self.bursts_of_calls:
            assert waited_ms <= FINISH_MS, "a call has no outcome" if self.open_calls else "a request has no answer"
            pause_ms += 3
            waited_ms += pause_ms
            self.world.run_for(pause_ms)
            self.waits.look(())
        for client in clients:
            if client.main is not None and (error := client.main.exception()) is not None:
                raise error

    def ask(self, acts, most):
        draws, first = self.draws, len(self.asked)
        keys = draws.pick([[PRODUCE], [PRODUCE, PRODUCE, FETCH], [PRODUCE, FETCH, FETCH]])
        for number in range(first, first + draws.between(1, most)):
            size = draws.noise.below(draws.pick([10, 200, 2000]))
            payload = (f"{number} of this test, ".encode() * (size // 10))[:size]
            self.asked.append(Asked(number, draws.pick(keys), draws.pick(acts), payload))
        return self.asked[first:]

    def tell(self, text, burst):
        self.draws.step(f"{text}: {', '.join(map(str, burst))}")

    # clients

    async def client(self, process):
        reader, writer = await asyncio.open_connection("server", PORT)
        for _ in range(BURSTS):
            rare = self.draws.pick([Act.MUTE, Act.MUTE, Act.SKIP, Act.SKIP, Act.ANSWER, Act.WAIT_LONG])
            burst = self.ask(self.draws.pick([USUAL, (Act.ANSWER,), (Act.WRITE,)]), 12)
            self.draws.pick(burst).act = rare
            burst += self.ask((Act.ANSWER,), 1)  # its answer shows that all requests are served
            self.tell(f"{process.name} sends", burst)
            _send(writer, burst)
            if self.draws.below(2):
                self.draws.detail("it stops reading for a moment")
                transport = writer.transport
                transport.pause_reading()
                await asyncio.sleep(self.draws.noise.below(100) / 1000)
                transport.resume_reading()
            assert not await read(reader, burst), "the server closes a connection that waits for an answer"
        if self.draws.below(2):
            burst = self.ask((Act.ANSWER,), 3)
            self.tell(f"{process.name} sends, before a request that ends its connection", burst)
            _send(writer, burst + self.ask((Act.DISCONNECT,), 1))
            assert not await read(reader, burst), "a refused request takes the answers to earlier ones"
        with suppress(ConnectionError):  # the server closes it now, or when it is idle
            await reader.read()
        writer.close()

    async def last_client(self, _process):
        """The server stops cleanly in the middle of a burst."""
        reader, writer = await asyncio.open_connection("server", PORT)
        burst = self.ask((Act.WRITE,), 12)
        self.tell("the server stops while a client sends", burst)
        _send(writer, burst)
        self.world.scheduler.after(self.draws.noise.below(3_000_000), lambda _: self.servers[0].stop())
        assert not any(one.decided for one in await read(reader, burst)), (
            "a clean stop drops the answer to a request that was executed"
        )
        writer.close()

    # calls

    def call_soon(self):
        server = self.servers[1].server
        assert server is not None
        self.world.scheduler.after(1_000_000, lambda _: self.servers[1].loop.call_now(server.driver.step, self._call))

    def _call(self, now):
        node, burst = self.servers[1].node, self.ask(USUAL, 5)
        node.now = now
        if self.draws.below(2):
            self.draws.pick(burst).act = self.draws.pick([Act.WAIT_LONG, Act.DISCONNECT])
        self.tell("the other server calls", burst)
        may_fail = any(one.act not in USUAL for one in burst)
        self.bursts_of_calls -= 1
        self.open_calls += burst
        for asked in burst:
            then = partial(self.called, asked, now.monotonic_ms, may_fail=may_fail)
            versions = 0, VERSIONS[asked.key]
            node.call(("server", NODE_PORT), "orders", asked.key, versions, asked.body(), then, timeout_ms=CALL_MS)

    def called(self, asked, began_ms, outcome, *, may_fail):
        self.open_calls.remove(asked)
        if isinstance(outcome, Answer):
            asked.check(outcome.message)
        elif not may_fail:
            pytest.fail(f"a call fails without a fault: {outcome.text}")
        assert self.servers[1].node.now.monotonic_ms <= began_ms + 2 * CALL_MS, "a call ends long after its timeout"
        if not self.open_calls and self.bursts_of_calls:
            self.call_soon()


def _send(writer, burst):
    frames = (encode_request(one.key, VERSIONS[one.key], one.number, "orders", one.body()) for one in burst)
    writer.write(b"".join(chunk for frame in frames for chunk in frame))


async def read(reader, burst):
    """Check the answers. Return the requests that have none when the connection ends."""
    waiting = [one for one in burst if one.act is not Act.SKIP]
    with suppress(asyncio.IncompleteReadError, ConnectionError):
        while waiting:
            frame = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
            number, answer = decode_response(waiting[0].key, VERSIONS[waiting[0].key], memoryview(frame))
            assert number == waiting[0].number, "the answers of a connection are not in the order of its requests"
            waiting.pop(0).check(answer)
    return waiting


@drawn(size(12, 600))
def test_each_request_is_served_once_in_its_order_and_gets_its_own_answer(draws):
    Servers(draws).run()
