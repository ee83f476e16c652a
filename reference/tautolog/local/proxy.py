"""A TCP proxy in front of the brokers of a cluster. It can cut off and slow down the clients of a broker.

The brokers advertise the addresses of the proxy (`tautolog serve --advertise`), so every client uses it without a change. The first request of a
connection contains the client's id (`client.id`), so the proxy knows the client of each connection.

A link that is cut behaves like a network that loses all packets: connections stay open, and nothing arrives. After `heal`, the
bytes arrive that were sent in the meantime, as TCP sends them again.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
import struct
import threading
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from functools import partial
from typing import Self

from tautolog.core.runtime.node import Address
from tautolog.local.ports import reserve
from tautolog.protocol.frames import MAX_FRAME

HEADER = struct.Struct(">iHHih")
"""The begin of a request: its size, API key, version, correlation id, and the length of the client id."""
CHUNK = 1 << 20
"""The most bytes that are sent at once. A slow link delays a request only once if it is not larger."""


class Link:
    """The network between a broker and one client, or all clients."""

    def __init__(self) -> None:
        self.works = asyncio.Event()
        self.works.set()
        self.delay_s = 0.0

    async def carry(self) -> None:
        """Wait as long as a packet needs that is sent now."""
        if self.delay_s:
            await asyncio.sleep(self.delay_s)
        await self.works.wait()


class Tap:
    """Sees the bytes of one connection before they pass. It can hold them, return others in their place, or end the connection with an `OSError`."""

    async def request(self, data: bytes) -> bytes:
        """Look at bytes of the client."""
        return data

    async def answer(self, data: bytes) -> bytes:
        """Look at bytes of the broker."""
        return data

    async def closed(self, answers: asyncio.StreamReader) -> None:
        """The connection of the client has ended. That to the broker lasts until this returns."""


class Proxy:
    """Listens on one port for each broker, free ones or those from `first_port` on; they are numbered from 1.

    `with` runs it in a thread of its own. A program with an event loop runs `serve` there.

    `address_of` returns where a broker listens. The proxy asks for each new connection, so the broker may start later.
    `tap` returns the `Tap` for a client id and its connection.
    """

    def __init__(
        self,
        brokers: int,
        address_of: Callable[[int], Address],
        tap: Callable[[str, asyncio.WriteTransport], Tap] = lambda *_: Tap(),
        *,
        first_port: int | None = None,
    ) -> None:
        self._address_of = address_of
        self._tap = tap
        self._has_fixed_ports = first_port is not None
        with ExitStack() as stack:
            self._ports = reserve(brokers, stack, first_port)
            self._sockets = [list(map(stack.enter_context, self._listen(port))) for port in self._ports]
            self._stack = stack.pop_all()
        self.addresses = [f"127.0.0.1:{port}" for port in self._ports]
        self._servers: dict[int, list[asyncio.Server]] = {}
        self._links: dict[tuple[str | None, int], Link] = {}
        self._stopping = asyncio.Event()
        self._serving = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self.serve()), name="proxy", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        self._serving.wait()
        return self

    def __exit__(self, *error: object) -> None:
        self._loop.call_soon_threadsafe(self._stopping.set)
        self._thread.join()

    def cut(self, client_id: str | None, broker: int) -> None:
        """Let nothing through any more between a client and a broker. None means all clients."""
        self._loop.call_soon_threadsafe(self._link(client_id, broker).works.clear)

    def slow_down(self, broker: int, delay_s: float) -> None:
        """Delay everything between a broker and its clients, in both directions."""
        self._link(None, broker).delay_s = delay_s

    def heal(self, broker: int | None = None) -> None:
        """Let everything through again without a delay, for one broker or for all."""
        for (_, number), link in list(self._links.items()):
            if broker in {None, number}:
                link.delay_s = 0.0
                self._loop.call_soon_threadsafe(link.works.set)

    def _link(self, client_id: str | None, broker: int) -> Link:
        return self._links.setdefault((client_id, broker), Link())

    async def serve(self) -> None:
        """Serve until the task is cancelled, or the `with` block ends."""
        self._loop = asyncio.get_running_loop()
        with self._stack:
            try:
                for broker, listeners in enumerate(self._sockets, 1):
                    await self._accept(broker, listeners)
                self._serving.set()
                await self._stopping.wait()
            finally:
                for broker in self._servers:
                    self.refuse(broker)

    def refuse(self, broker: int) -> None:
        """Refuse new connections, as the system does after the end of a broker. Call it in the loop of `serve`."""
        for server in self._servers[broker]:
            server.close()

    async def accept(self, broker: int) -> None:
        """Accept connections again. Call it in the loop of `serve`."""
        if not self._servers[broker][0].is_serving():
            await self._accept(broker, self._listen(self._ports[broker - 1]))

    def _listen(self, port: int) -> list[socket.socket]:
        if self._has_fixed_ports:
            with contextlib.suppress(OSError):  # the advertised address is enough for most clients
                return listen_on_localhost(port)
        return [listen(port)]

    async def _accept(self, broker: int, listeners: list[socket.socket]) -> None:
        connected = partial(self._connected, broker)
        self._servers[broker] = [await asyncio.start_server(connected, sock=sock, limit=CHUNK) for sock in listeners]

    async def _connected(self, broker: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection until one side closes it."""
        ended = (OSError, EOFError, asyncio.CancelledError)  # the last one: the proxy stops
        with contextlib.closing(writer), contextlib.suppress(*ended):
            header = await reader.readexactly(HEADER.size)
            size, *_, length = HEADER.unpack(header)
            is_kafka = 0 <= size <= MAX_FRAME  # the bytes for the length in a handshake of TLS would never come
            client_id = await reader.readexactly(max(0, length) if is_kafka else 0)
            name = client_id.decode(errors="replace")
            links = [self._link(name, broker), self._link(None, broker)]
            tap = self._tap(name, writer.transport)
            first = await tap.request(header + client_id)
            for link in links:
                await link.carry()
            answers, requests = await asyncio.open_connection(*self._address_of(broker), limit=CHUNK)
            with contextlib.closing(requests):
                requests.write(first)
                ways = [forward(reader, requests, links, tap.request), forward(answers, writer, links, tap.answer)]
                tasks = [asyncio.create_task(way) for way in ways]
                try:
                    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                finally:
                    for task in tasks:
                        task.cancel()
                writer.close()
                await asyncio.wait(tasks)
                await tap.closed(answers)


async def forward(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    links: list[Link],
    look: Callable[[bytes], Awaitable[bytes]],
) -> None:
    """Copy bytes while the links work, until the sender closes the connection."""
    with contextlib.suppress(OSError):
        while data := await reader.read(CHUNK):
            passing = await look(data)
            for link in links:
                await link.carry()
            writer.write(passing)
            await writer.drain()
    for link in links:
        await link.carry()  # the end of a connection is a packet, too


def listen(port: int) -> socket.socket:
    """Listen for clients. Until the proxy serves them, they wait."""
    return socket.create_server(("127.0.0.1", port), backlog=1024)


def listen_on_localhost(port: int) -> list[socket.socket]:
    """Listen on ::1 too, if the machine has IPv6, because a config file may say `localhost`, and some clients try only that address."""
    first = listen(port)
    try:
        return [first, socket.create_server(("::1", port), family=socket.AF_INET6, backlog=1024)]
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            return [first]
        first.close()
        raise
