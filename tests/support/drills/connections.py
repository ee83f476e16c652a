"""The drill of the connections: the shipped server and its calls, around a node that only does what each request says.

The clients of a run send few and small requests, and read each answer at once. These send bursts, stop reading, and stay silent until they
have all answers. With tiny buffers, each kind of back-pressure begins and ends many times.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from typing import Any, Final, NoReturn

import attrs

from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import (
    CONTROLLERS,
    Answer,
    Disconnect,
    Durable,
    Left,
    Mute,
    Outcome,
    Peer,
    Ready,
    Request,
)
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.runtime import Runtime
from tautolog.invariants.requests.connections import Connections
from tautolog.net.server.listener import Limits
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.messages import fetch, produce
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_keys import API_VERSIONS, FETCH, PRODUCE
from tautolog.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from tautolog.sim.choices import Seeded, Stream
from tautolog.sim.cluster import NODE_PORT, PORT
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.process import NodeFailed, Process
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World

_VERSIONS: Final = {PRODUCE: 9, FETCH: 12}
_IDLE_MS: Final = 4000
_CALL_MS: Final = 500
_FINISH_MS: Final = 30_000
_BURSTS: Final = 3


class _Act(Enum):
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


_USUAL: Final = (_Act.ANSWER, _Act.ANSWER, _Act.WRITE, _Act.WAIT)


@attrs.define(eq=False)
class _Asked:
    """One request. Its records, or those of its answer, are `payload`."""

    number: int
    key: int
    act: _Act
    payload: bytes
    served: bool = False
    decided: bool = False

    def body(self) -> Message:
        if self.key == FETCH:
            return fetch.FetchRequest(session_id=self.number)
        data = produce.TopicProduceData("drill", partition_data=[produce.PartitionProduceData(0, self.payload)])
        return produce.ProduceRequest(None, 1, self.number, [data])

    def answer(self) -> Message:
        if self.key == PRODUCE:
            return produce.ProduceResponse(throttle_time_ms=self.number)
        topic = fetch.FetchableTopicResponse("drill", partitions=[fetch.PartitionData(records=self.payload)])
        return fetch.FetchResponse(self.number, responses=[topic])

    def check(self, answer: Any) -> None:
        records = answer.responses[0].partitions[0].records if isinstance(answer, fetch.FetchResponse) else self.payload
        if answer.throttle_time_ms != self.number or records != self.payload:
            _fail("a request gets the answer of another one, or a damaged one")


def _fail(text: str) -> NoReturn:
    raise CheckFailed(1, text, Guarantee.ANSWERED)


class _Node(Runtime):
    """Checks the order and the time in which it gets requests."""

    node_id = 1

    def __init__(self, asked: list[_Asked], stream: Stream, disk: SimDisk, process: ServerProcess) -> None:
        super().__init__(disk, stream, limits=process.site.limits)
        self._asked = asked
        self._muted_ms: dict[int, int] = {}
        self.served: dict[Peer, list[_Asked]] = {}
        """The requests of each open connection."""

    def start(self, now: Instant) -> None:
        self.now = now
        self.outbox.append(Ready())

    def receive(self, now: Instant, peer: Peer, request: Request) -> None:
        self.now = now
        if request.key == API_VERSIONS:
            keys = [ApiVersion(key, 0, version) for key, version in _VERSIONS.items()]
            self.reply(request.token, ApiVersionsResponse(0, keys), Durable.NOTHING)
            return
        body: Any = request.body
        asked = self._asked[body.session_id if request.key == FETCH else body.timeout_ms]
        earlier = self.served.setdefault(peer, [])
        if asked.served or (earlier and earlier[-1].number > asked.number):
            _fail("a request is served twice, or after a later one")
        if any(not one.decided and FETCH in {one.key, asked.key} for one in earlier):
            _fail("a request is served before the one that it must wait for")
        if now.monotonic_ms < self._muted_ms.get(peer.connection, 0) - 1:
            _fail("a request is served, although its client must wait for its quota")
        if asked.key == PRODUCE and body.topic_data[0].partition_data[0].records != asked.payload:
            _fail("the records of a request are damaged")
        asked.served = True
        earlier.append(asked)
        self._do(peer, request, asked)

    def _do(self, peer: Peer, request: Request, asked: _Asked) -> None:
        def answer() -> None:
            asked.decided = True
            after = Durable.DATA if asked.act is _Act.WRITE else Durable.NOTHING
            self.reply(request.token, None if asked.act is _Act.SKIP else asked.answer(), after)

        if asked.act is _Act.WRITE:
            self.storage.append("drill/records", b"x")
        elif asked.act is _Act.MUTE:
            self._muted_ms[peer.connection] = self.now.monotonic_ms + 30
            self.outbox += [Mute(peer, 30), Mute(peer, 5)]
        if asked.act is _Act.DISCONNECT:
            self.outbox.append(Disconnect(peer, "", Durable.NOTHING))
        elif asked.act in {_Act.WAIT, _Act.WAIT_LONG}:
            self.after(2 * _IDLE_MS if asked.act is _Act.WAIT_LONG else self.chance.below(10), answer)
        else:
            answer()

    def disconnected(self, now: Instant, peer: Peer) -> None:
        self.now = now
        self.served.pop(peer, None)

    def leave(self, now: Instant) -> None:
        self.now = now
        self.outbox.append(Left())

    def stop(self, now: Instant) -> None:
        self.now = now
        self.storage.sync_all()


class ConnectionDrill:
    """One drill, in a world of its own."""

    def __init__(self, stream: Stream, limits: NodeLimits = SHIPPED, kernel_bytes: int | None = None) -> None:
        self._stream = stream
        self._world = World(Seeded(stream.below(1 << 30)), limits)
        self._world.kernel_bytes = kernel_bytes or self._world.kernel_bytes
        self._asked: list[_Asked] = []
        make = partial(_Node, self._asked, stream)
        self._servers = [self._world.add_server(name, PORT, make, node_port=NODE_PORT) for name in ("server", "caller")]
        self._servers[0].adapt = lambda _node, endpoint, _say: (
            endpoint if endpoint.name == CONTROLLERS else endpoint._replace(limits=Limits(100_000, _IDLE_MS))
        )
        self._waits = Connections(self._servers)
        self._open_calls: list[_Asked] = []
        self._bursts_of_calls = _BURSTS

    def run(self) -> None:
        """Raises `CheckFailed`, or the error that stops a server."""
        try:
            with self._world:
                self._run()
        except NodeFailed as failure:
            raise failure.__cause__ or failure from None

    def _run(self) -> None:
        world, (server, caller) = self._world, self._servers
        server.start()
        caller.start()
        world.run_for(10)
        self._call_soon()
        self._finish([world.add_application(f"client-{number}", self._client) for number in range(3)])
        world.run_for(100)
        if any(peer.listener != CONTROLLERS for peer in server.node.served):
            _fail("the node does not learn that a connection has ended")
        self._finish([world.add_application("last-client", self._last_client)])

    def _finish(self, clients: list[Process]) -> None:
        for client in clients:
            client.start()
        pause_ms = waited_ms = 0
        while any(one.is_alive for one in clients) or self._open_calls or self._bursts_of_calls:
            if waited_ms > _FINISH_MS:
                _fail("a call has no outcome" if self._open_calls else "a request has no answer")
            pause_ms += 3
            waited_ms += pause_ms
            self._world.run_for(pause_ms)
            self._waits.look(())
        for client in clients:
            if client.main is not None and (error := client.main.exception()) is not None:
                raise error

    def _ask(self, acts: tuple[_Act, ...], most: int) -> list[_Asked]:
        stream, first = self._stream, len(self._asked)
        keys = stream.pick([[PRODUCE], [PRODUCE, PRODUCE, FETCH], [PRODUCE, FETCH, FETCH]])
        for number in range(first, first + stream.between(1, most)):
            size = stream.below(stream.pick([10, 200, 2000]))
            payload = (f"{number} of the drill, ".encode() * (size // 10))[:size]
            self._asked.append(_Asked(number, stream.pick(keys), stream.pick(acts), payload))
        return self._asked[first:]

    # clients

    async def _client(self, _process: Process) -> None:
        reader, writer = await asyncio.open_connection("server", PORT)
        for _ in range(_BURSTS):
            rare = self._stream.pick([_Act.MUTE, _Act.MUTE, _Act.SKIP, _Act.SKIP, _Act.ANSWER, _Act.WAIT_LONG])
            burst = self._ask(self._stream.pick([_USUAL, (_Act.ANSWER,), (_Act.WRITE,)]), 12)
            self._stream.pick(burst).act = rare
            burst += self._ask((_Act.ANSWER,), 1)  # its answer shows that all requests are served
            _send(writer, burst)
            if self._stream.below(2):
                transport: Any = writer.transport
                transport.pause_reading()
                await asyncio.sleep(self._stream.below(100) / 1000)
                transport.resume_reading()
            if await _read(reader, burst):
                _fail("the server closes a connection that waits for an answer")
        if self._stream.below(2):
            burst = self._ask((_Act.ANSWER,), 3)
            _send(writer, burst + self._ask((_Act.DISCONNECT,), 1))
            if await _read(reader, burst):
                _fail("a refused request takes the answers to earlier ones")
        with suppress(ConnectionError):  # the server closes it now, or when it is idle
            await reader.read()
        writer.close()

    async def _last_client(self, _process: Process) -> None:
        """The server stops cleanly in the middle of a burst."""
        reader, writer = await asyncio.open_connection("server", PORT)
        burst = self._ask((_Act.WRITE,), 12)
        _send(writer, burst)
        self._world.scheduler.after(self._stream.below(3_000_000), lambda _: self._servers[0].stop())
        if any(one.decided for one in await _read(reader, burst)):
            _fail("a clean stop drops the answer to a request that was executed")
        writer.close()

    # calls

    def _call_soon(self) -> None:
        server = self._servers[1].server
        assert server is not None
        self._world.scheduler.after(1_000_000, lambda _: self._servers[1].loop.call_now(server.driver.step, self._call))

    def _call(self, now: Instant) -> None:
        node, burst = self._servers[1].node, self._ask(_USUAL, 5)
        node.now = now
        if self._stream.below(2):
            self._stream.pick(burst).act = self._stream.pick([_Act.WAIT_LONG, _Act.DISCONNECT])
        may_fail = any(one.act not in _USUAL for one in burst)
        self._bursts_of_calls -= 1
        self._open_calls += burst
        for asked in burst:
            then = partial(self._called, asked, now.monotonic_ms, may_fail=may_fail)
            versions = 0, _VERSIONS[asked.key]
            node.call(("server", NODE_PORT), "drill", asked.key, versions, asked.body(), then, timeout_ms=_CALL_MS)

    def _called(self, asked: _Asked, began_ms: int, outcome: Outcome, *, may_fail: bool) -> None:
        self._open_calls.remove(asked)
        if isinstance(outcome, Answer):
            asked.check(outcome.message)
        elif not may_fail:
            _fail(f"a call fails without a fault: {outcome.text}")
        if self._servers[1].node.now.monotonic_ms > began_ms + 2 * _CALL_MS:
            _fail("a call ends long after its timeout")
        if not self._open_calls and self._bursts_of_calls:
            self._call_soon()


def _send(writer: asyncio.StreamWriter, burst: list[_Asked]) -> None:
    frames = (encode_request(one.key, _VERSIONS[one.key], one.number, "drill", one.body()) for one in burst)
    writer.write(b"".join(chunk for frame in frames for chunk in frame))


async def _read(reader: asyncio.StreamReader, burst: list[_Asked]) -> list[_Asked]:
    """Check the answers. Return the requests that have none when the connection ends."""
    waiting = [one for one in burst if one.act is not _Act.SKIP]
    with suppress(asyncio.IncompleteReadError, ConnectionError):
        while waiting:
            frame = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
            number, answer = decode_response(waiting[0].key, _VERSIONS[waiting[0].key], memoryview(frame))
            if number != waiting[0].number:
                _fail("the answers of a connection are not in the order of its requests")
            waiting.pop(0).check(answer)
    return waiting
