"""A socket whose kernel a drill plays: it decides what arrives in one turn of the event loop, and when a write blocks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any


class PlayedSocket(asyncio.Transport):
    """The server's side of a connection. `read` gets each frame that reaches the client."""

    def __init__(self, protocol: Any, host: str, read: Callable[[bytes], None]) -> None:
        super().__init__({"peername": (host, 1)})
        self.incoming, self.unsent = bytearray(), bytearray()
        self.delivered = 0
        self.client_reads = self.client_sends = True
        self._protocol, self._read, self._loop = protocol, read, asyncio.get_running_loop()
        self._received = bytearray()
        self._paused = self._closing = self._at_end = self._lost = False
        protocol.connection_made(self)

    def deliver(self) -> None:
        """Let the server read once. The rest of `incoming` follows in later turns, and then the end if the client sends no more."""
        if self._paused or self._closing or self._at_end:
            return
        if self.incoming:
            buffer = self._protocol.get_buffer(-1)
            size = min(len(buffer), len(self.incoming))
            buffer[:size] = self.incoming[:size]
            del self.incoming[:size]
            self.delivered += size
            self._protocol.buffer_updated(size)
            if self.incoming or not self.client_sends:
                self._loop.call_soon(self.deliver)
        elif not self.client_sends:
            self._at_end = True
            if not self._protocol.eof_received():
                self.close()

    def drain(self) -> None:
        """The client reads again."""
        data, self.unsent, self.client_reads = self.unsent, bytearray(), True
        if data:
            self.write(data)
            self._protocol.resume_writing()
            if self._closing:
                self.abort()

    # called by the server

    def write(self, data: Any) -> None:
        """See `asyncio.Transport`."""
        if self._lost:
            return
        if not self.client_reads:
            was_empty = not self.unsent
            self.unsent += data
            if was_empty:
                self._protocol.pause_writing()
            return
        received = self._received
        received += data
        while len(received) >= (end := 4 + int.from_bytes(received[:4])):
            self._read(bytes(received[4:end]))
            del received[:end]

    def get_write_buffer_size(self) -> int:
        """See `asyncio.Transport`."""
        return len(self.unsent)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """The first unsent byte pauses the server."""

    def pause_reading(self) -> None:
        """See `asyncio.Transport`."""
        self._paused = True

    def resume_reading(self) -> None:
        """See `asyncio.Transport`."""
        self._paused = False
        self._loop.call_soon(self.deliver)

    def write_eof(self) -> None:
        """The client closes its side, too."""
        self.client_sends = False

    def is_closing(self) -> bool:
        """See `asyncio.Transport`."""
        return self._closing

    def close(self) -> None:
        """See `asyncio.Transport`."""
        self._closing = True
        if not self.unsent:
            self.abort()

    def abort(self) -> None:
        """Either side resets the connection."""
        if not self._lost:
            self._lost = self._closing = True
            self.unsent.clear()
            self._loop.call_soon(self._protocol.connection_lost, None)
