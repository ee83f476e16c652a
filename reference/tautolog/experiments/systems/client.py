"""The load generator for all systems: one connection that sends prepared bytes and counts the confirmations.

No client library takes part, so the figures show the servers. The value of each message ends with `END`. A reader
counts these marks.
"""

from __future__ import annotations

import math
import socket
import sys
import time
from abc import ABC, abstractmethod
from typing import Final, Self

END: Final = b"end of message"
TIMEOUT_S: Final = 30.0
"""A server that says nothing for so long has failed."""
PAGE: Final = 1000
"""A reader asks for so many messages at a time."""


class Client(ABC):
    """One connection to a server on this machine, and a new queue.

    `together` messages of `size` bytes are sent at once.
    """

    behind: bytes = b"\r\n"
    """The bytes after the value of each message in this protocol."""
    in_request: int = 1
    """The messages in one request."""

    def __init__(self, port: int, queue: str, size: int = 100, together: int = 1) -> None:
        self.queue = queue
        self.together = together
        self.value = bytes(size - len(END)) + END
        self._socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._input = self._socket.makefile("rb")
        self._tail = b""
        try:
            self._create()
        except BaseException:
            self.close()
            raise
        self._publication = self._encode()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """End the connection. The queue stays."""
        self._input.close()
        self._socket.close()

    @abstractmethod
    def _create(self) -> None:
        """Create the queue. Raises `OSError` while the server is not ready."""

    @abstractmethod
    def _encode(self) -> bytes:
        """Return the bytes that publish `together` messages."""

    @abstractmethod
    def _confirmed(self, data: bytes) -> tuple[int, bytes]:
        """Return the number of messages that `data` confirms, and the incomplete rest."""

    @abstractmethod
    def read(self, count: int) -> None:
        """Read the `count` messages of the queue from its begin."""

    @abstractmethod
    def _stored(self, expected: int) -> int:
        """Ask the server how many messages the queue has."""

    def check_stored(self, count: int) -> None:
        """Raise `OSError` unless the queue has the `count` messages that the server has confirmed."""
        if (stored := self._stored(count)) != count:
            raise OSError(f"{count} messages were confirmed, but the queue has {stored}")

    @abstractmethod
    def delete(self) -> None:
        """Delete the queue."""

    def produce(self, ahead: int, *, count: int = sys.maxsize, seconds: float = math.inf) -> tuple[int, float]:
        """Send messages for some seconds, or `count` messages.

        Return the number of confirmed messages, and the seconds. At most `ahead` times `together` messages wait for a
        confirmation.
        """
        sent = done = 0
        rest = b""
        began = time.perf_counter()
        while True:
            if sent < count and time.perf_counter() - began < seconds:
                free = ahead - math.ceil((sent - done) / self.together)
                writes = min(free, math.ceil((count - sent) / self.together))
                self._socket.sendall(self._publication * writes)
                sent += writes * self.together
            elif sent == done:
                return done, time.perf_counter() - began
            confirmed, rest = self._confirmed(rest + self._receive())
            done += confirmed

    def _receive(self) -> bytes:
        return self._complete(self._input.read1(1 << 20), 1)

    def _exactly(self, size: int) -> bytes:
        return self._complete(self._input.read(size), size)

    def _complete(self, data: bytes, size: int) -> bytes:
        if len(data) < size:
            raise ConnectionResetError("the server closed the connection")
        return data

    def _await_messages(self, count: int) -> int:
        """Receive at least `count` messages, and return their number."""
        mark = END + self.behind
        came = 0
        while came < count:
            data = self._tail + self._receive()
            self._tail = data[1 - len(mark) :]
            came += data.count(mark)
        return came
