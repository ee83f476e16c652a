"""The drill of the back-pressure: the shipped server with tiny queues, and clients that send at once, stall, close and reset.

* A request is served once, in its order, and only while its queues have room: also in a run, and in one of several connections.
* The queues count what waits, and are empty at rest. A client that stalls does not stop the others, and only it is disconnected.
* The records of a producer with `acks=0` are served, although it has closed its connection or the server stops.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Final

from support.drills.expecting import expect, fail
from support.drills.servers.crowded_node import (
    LARGE_BYTES,
    LARGEST_BYTES,
    USUAL_HEADER,
    Asked,
    Client,
    CrowdedNode,
)
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.queues import ByteQueue
from tautolog.core.services import CLIENTS
from tautolog.net.server.listener import LINGER_MS, SWEEP_MS
from tautolog.net.server.node import Fsync
from tautolog.net.server.server import Endpoint, Server
from tautolog.protocol.records.batch import HEADER_SIZE
from tautolog.protocol.records.record import build
from tautolog.sim.choices import Seeded, Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.process import Process
from tautolog.sim.world import World

_OTHER_HEADER: Final = 8, -1, 2000, "others"
_NO_ACKS: Final = 9, 0, 1000, "orders"
_SIZES: Final = (10, 10, 130, 400, LARGEST_BYTES)


class BackpressureDrill:
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._fsync, self._stream = stream.pick([Fsync.NEVER, Fsync.ALWAYS]), stream
        self._world = World(Seeded(stream.below(1 << 30)))
        self._disk = self._world.machine("node").disk
        limits = NodeLimits(
            receiving_bytes=stream.pick([1000, 3000]),
            record_bytes=stream.pick([1500, 6000]),
            record_share_bytes=1000,
            answer_bytes=stream.pick([300, 2000]),
            requests_in_turn=stream.pick([2, 64]),
            open_requests=stream.pick([3, 512]),
            large_request_bytes=LARGE_BYTES,
            unserved_bytes=300,
            unsent_bytes=500,
            joined_bytes=100,
            shared_buffer_bytes=512,
            least_buffer_bytes=16,
        )
        self._node = CrowdedNode(self._disk, stream, limits)
        self._clients: list[Client] = []
        self._closed_early: list[Client] = []

    def run(self) -> None:
        """Raises `CheckFailed`, or the error that stops the server."""
        with self._world:
            process = self._world.add_application("node", self._main)
            process.start()
            self._world.run_for(600_000, lambda: not process.is_alive)
            assert process.main is not None
            process.main.result()

    async def _accept(self, protocol: Callable[[], Any]) -> Any:
        self._protocol = protocol
        return SimpleNamespace(close=lambda: None)

    async def _main(self, process: Process) -> None:
        node: Any = self._node
        endpoints = [Endpoint(CLIENTS, self._accept)]
        server = Server(node, self._disk, endpoints, fsync=self._fsync, now=process.instant, say=lambda *_: None)
        self._driver, node.queues = server.driver, server.driver.queues
        self._driver.stops_on_bugs, node.queues.requests = True, ByteQueue(1500, 1000)
        running = asyncio.create_task(server.run())
        await self._sleep(1)
        acts = [self._burst] * 4 + [self._together] * 2 + [self._block, self._reset, self._send_and_close]
        for _ in range(3):
            self._clients = [one for one in self._clients if one.healthy]
            for _ in range(9):
                while len(healthy := [one for one in self._clients if one.healthy]) < 6:
                    self._clients.append(self._connect(self._header(USUAL_HEADER, 16)))
                self._stream.pick(acts)(self._stream.pick(healthy))
                await self._sleep(self._stream.pick([1, 3, 12]))
                self._check_counts()
            await self._rest()
        client = self._connect(self._stream.pick([_NO_ACKS, USUAL_HEADER]))
        self._send(client, client.header, 10)
        client.socket.deliver()
        self._driver.mute(client.peer, self._stream.pick([0, 30, 30]))
        self._send(client, client.header, 10)
        self._burst(client, fetches=False)
        await self._sleep(1)
        node.unstored = [one for one in node.asked if one.client is client and one.end <= client.socket.delivered]
        server.stop()
        if (error := await running) is not None:
            raise error

    async def _sleep(self, duration_ms: int) -> None:
        await asyncio.sleep(duration_ms / 1000)
        if self._driver.failure is not None:
            raise self._driver.failure

    # the clients

    def _header(self, usual: tuple[Any, ...], rarity: int) -> tuple[Any, ...]:
        """At most one field differs."""
        odd = self._stream.below(rarity)
        return tuple(_OTHER_HEADER[at] if at == odd else value for at, value in enumerate(usual))

    def _connect(self, header: tuple[Any, ...]) -> Client:
        return Client(self._protocol(), self._stream.pick(["near"] * 5 + ["far"]), header)

    def _send(self, client: Client, header: tuple[Any, ...] | None, size: int) -> None:
        number = len(self._node.asked)
        value = (b"%d" % number).ljust(size - HEADER_SIZE, b".")
        payload = value if header is None else bytes(build([(None, value)], base_offset=number))
        self._node.asked.append(asked := Asked(client, number, header, payload))
        client.send(asked)

    def _burst(self, client: Client, *, fetches: bool = True) -> None:
        stream = self._stream
        headers: list[Any] = [client.header, None] if fetches and stream.below(2) else [client.header]
        sizes = stream.pick([_SIZES, _SIZES, _SIZES[:1], _SIZES[-1:]])
        for _ in range(stream.between(1, 6)):
            self._send(client, stream.pick(headers), stream.pick(sizes))
        client.socket.deliver()

    def _together(self, *again: Client) -> None:
        """All send in one turn, and some send `again`. The node may stop sharing before that turn ends."""
        self._node.shares = True
        for client in [*(one for one in self._clients if one.healthy), *again]:
            self._send(client, self._header(client.header, 40), self._stream.pick([10, 130]))
            client.socket.deliver()
        self._node.shares = self._stream.below(5) > 0

    def _block(self, client: Client) -> None:
        if client.socket.client_reads:
            client.socket.client_reads = False
            self._send(client, None, self._stream.pick(_SIZES))
            client.socket.deliver()
        else:
            client.socket.drain()

    def _reset(self, client: Client) -> None:
        if self._stream.below(2):
            self._send(client, None, 400)
        self._burst(client)
        client.healthy = False
        asyncio.get_running_loop().call_later(self._stream.pick([0, 0.0005, 0.002]), client.socket.abort)

    def _send_and_close(self, _other: Client) -> None:
        client = self._connect(_NO_ACKS)
        client.socket.client_sends = False
        self._send(client, _NO_ACKS, self._stream.pick([10, 10, 400]))
        client.socket.deliver()
        self._burst(client, fetches=False)
        self._closed_early.append(client)

    def _stall(self, client: Client) -> None:
        client.healthy = False
        self._send(client, None, LARGEST_BYTES)
        if self._stream.below(2):
            client.socket.client_reads = False
        else:
            del client.socket.incoming[-1:]
        client.socket.deliver()

    # checks

    def _check_counts(self) -> None:
        queues = self._node.queues
        for client in (one for one in self._clients if one.healthy):
            socket, number = client.socket, client.peer.connection
            if socket.is_closing():
                fail("the server closes the connection of a client that holds up nobody", Guarantee.ANSWERED)
            if socket.unsent and number not in queues.answers.held:
                fail("an answer waits for its socket, and does not count", Guarantee.LIMITS)
            waiting = self._node.fetches.get(number)
            if waiting and len(waiting.payload) >= LARGE_BYTES and number not in queues.requests.held:
                fail("a large request waits for its answer, and does not count", Guarantee.LIMITS)
            ahead = socket.delivered - client.unserved[0].end if client.unserved else 0
            if ahead > 2 * LARGEST_BYTES + LARGE_BYTES or (ahead > 512 and number not in queues.receiving.held):
                fail(
                    f"the server has read {ahead} bytes behind a request that waits, without a limit", Guarantee.LIMITS
                )

    async def _rest(self) -> None:
        """Without a client that stalls, the others must finish before a sweep could give them a turn."""
        stream, stalls = self._stream, self._stream.below(3) == 0
        healthy = [one for one in self._clients if one.healthy]
        for client in healthy:
            client.socket.drain()
        if stalls:
            self._stall(healthy.pop())
            await self._sleep(20)
            self._send(client := stream.pick(healthy), None, LARGEST_BYTES)
            client.socket.deliver()
        await self._sleep(4 * (LINGER_MS + SWEEP_MS) if stalls else 1500)
        self._check_counts()
        if any(one.unanswered for one in healthy):
            fail("a request has no answer, although the server is idle", Guarantee.ANSWERED)
        if any(one.unserved or not one.socket.is_closing() for one in self._closed_early):
            fail("a producer has closed its side, and loses records or keeps its connection", Guarantee.NO_SILENT_LOSS)
        for client in self._clients:
            if not client.healthy:
                client.socket.abort()
        for _ in range(3):  # now nothing else gives the node a step, and few connections have an open request
            self._together(*stream.some(healthy, 100_000))
            await self._sleep(300)
            if any(one.unanswered for one in healthy):
                fail("a request that came together with others has no answer", Guarantee.ANSWERED)
        await self._sleep(LINGER_MS + 2 * SWEEP_MS)
        for name in ("receiving", "records", "requests", "answers"):
            queue = getattr(self._node.queues, name)
            gone = queue.waiting.keys() - {one.peer.connection for one in healthy}
            expect(f"what the queue `{name}` has at rest", (queue.held, gone), ({}, set()), Guarantee.LIMITS)
