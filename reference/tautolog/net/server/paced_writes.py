"""Writes a response in pieces, each when the socket has taken the one before.

TLS and the transports of asyncio copy all bytes that the socket does not take at once. So a single write of a large batch would give
each slow reader a copy of its own, although all of them have got the same buffer from the node.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable

from tautolog.core.runtime.queues import SHARE_BYTES
from tautolog.protocol.messages._base import Buffer


class PacedWrites:
    """The `size` bytes that a connection has not given to its transport yet. `then` has the calls that must follow them, such as a close."""

    __slots__ = ("_pieces", "paused", "size", "then")

    def __init__(self, *, paused: bool) -> None:
        self._pieces: deque[memoryview] = deque()
        self.size = 0
        self.paused = paused
        self.then: list[Callable[[], None]] = []

    def add(self, chunks: Iterable[Buffer]) -> None:
        for chunk in chunks:
            view = memoryview(chunk)
            self._pieces += (view[begin : begin + SHARE_BYTES] for begin in range(0, len(view), SHARE_BYTES))
            self.size += len(view)

    def write(self, transport: asyncio.Transport, write: Callable[[Buffer], None]) -> bool:
        """Write until the transport pauses. Return whether it has got all bytes."""
        while self._pieces and not self.paused and not transport.is_closing():
            piece = self._pieces.popleft()
            self.size -= len(piece)
            write(piece)
        return not self._pieces
