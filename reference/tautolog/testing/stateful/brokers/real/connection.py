"""One connection of a client to a real broker. It never blocks, and it can outlive the client's interest in it."""

from __future__ import annotations

import socket
import ssl
import threading
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any, Final

import attrs

from tautolog.client.connection import connect
from tautolog.core.runtime.node import Request
from tautolog.net.security.client import ClientSecurity
from tautolog.protocol.codec import encode_request
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.sim.clients.link import SETUP_TIMEOUT_MS, Destination
from tautolog.testing.stateful.brokers.real import responses
from tautolog.testing.stateful.brokers.real.pacing import Pacing

LARGEST_RESPONSE_BYTES: Final = 1 << 27
"""No client asks for that much. The first bytes of TLS or HTTP look like a larger size."""
_WOULD_BLOCK: Final = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


@attrs.define(eq=False)
class Exchange:
    """A request, and later its response. While it `is_held`, it stays in its queue, and so do all behind it."""

    request: Request
    sent_ms: int = 0
    response: Any = None
    is_held: bool = False
    due_ms: int = 0
    """The client gets the response no earlier."""
    problem: str = ""
    """Why it has no response. With a response, it is a deviation that consumers ignore."""
    wrong_bytes: bytes = b""

    def note_problem(self, problem: str, wrong_bytes: bytes = b"") -> None:
        """The first one is kept."""
        if not self.problem:
            self.problem, self.wrong_bytes = problem, wrong_bytes


def wants_response(body: object) -> bool:
    """Only a Produce with acks=0 does not."""
    return not (isinstance(body, ProduceRequest) and body.acks == 0)


def open_socket(address: Destination, security: ClientSecurity | None, client: str) -> socket.socket:
    """Connect and log in. Raises `OSError`, `ProtocolError`, `LoginError` and `SettingsError`."""
    new_socket = partial(socket.create_connection, address[:2], SETUP_TIMEOUT_MS / 1000)
    if security is not None:
        return connect(new_socket, address.host, security, client).detach()
    connected = new_socket()
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connected


class BrokerConnection:
    """An exchange passes through `unsent`, `in_flight` and `undelivered`. Faults stop it in the first queue or the last.

    A thread connects and logs in with the blocking code of the commands, and then calls `wake`.
    """

    def __init__(
        self, address: Destination, security: ClientSecurity | None, client: str, wake: Callable[[], None]
    ) -> None:
        self.address, self.client = address, client
        self.socket: socket.socket | None = None
        self.unsent: deque[Exchange] = deque()
        self.in_flight: deque[Exchange] = deque()
        self.undelivered: deque[Exchange] = deque()
        self._unanswered: dict[int, Exchange] = {}
        """The requests that must get no response, by their correlation ids."""
        self.outgoing, self.incoming = bytearray(), bytearray()
        self.is_closed = False
        self.is_disturbed = False
        """Whether the test has delayed a message, so that a timeout says nothing about the broker."""
        self.has_lost_a_response = False
        self.pacing = Pacing()
        self._opening: Future[socket.socket] = Future()
        self._opening.add_done_callback(lambda _: wake())
        threading.Thread(target=self._open, args=[security], name="tautolog-connect", daemon=True).start()

    def _open(self, security: ClientSecurity | None) -> None:
        try:
            connected = open_socket(self.address, security, self.client)
            connected.settimeout(0)
        except Exception as error:  # noqa: BLE001  # `is_ready` raises it in the thread of the test
            self._opening.set_exception(error)
        else:
            self._opening.set_result(connected)

    def is_ready(self) -> bool:
        """Whether the connection can carry requests. Raises the error with which its set-up has failed."""
        if self.socket is None and not self.is_closed and self._opening.done():
            self.socket = self._opening.result()
        return self.socket is not None

    def send(self, now_ms: int) -> None:
        """Send the requests before the first held one. Raises `OSError`."""
        assert self.socket is not None
        while self.unsent and not self.unsent[0].is_held:
            exchange = self.unsent.popleft()
            exchange.sent_ms, request = now_ms, exchange.request
            if wants_response(request.body):
                self.in_flight.append(exchange)
            else:
                self._unanswered[request.token] = exchange
            self.outgoing += b"".join(
                encode_request(request.key, request.version, request.token, request.client_id, request.body)
            )
        if self.outgoing:
            with suppress(*_WOULD_BLOCK):
                del self.outgoing[: self.socket.send(self.outgoing)]

    def receive(self) -> Iterator[Exchange]:
        """Yield the exchanges whose responses are complete now. Raises `OSError` and `ProtocolError`."""
        assert self.socket is not None
        try:
            data = self.socket.recv(1 << 18)  # more than a TLS record, whose rest would not wake the selector
        except _WOULD_BLOCK:
            return
        if not data:
            raise ConnectionResetError("it closes the connection")
        self.incoming += data
        while len(self.incoming) >= 4:
            if len(self.incoming) >= 8 and (unwanted := self._unanswered.get(int.from_bytes(self.incoming[4:8]))):
                self.in_flight.appendleft(unwanted)
                raise ProtocolError("a request with acks=0 must get no response")
            if not self.in_flight:
                raise ProtocolError("no request is in flight")
            if (end := 4 + int.from_bytes(self.incoming[:4])) > LARGEST_RESPONSE_BYTES:
                raise ProtocolError(f"it begins with {bytes(self.incoming[:8])!r}, and not with its size")
            if len(self.incoming) < end:
                return
            exchange = self.in_flight[0]
            exchange.response = responses.decode(exchange.request, bytes(self.incoming[4:end]), exchange.note_problem)
            del self.incoming[:end]
            yield self.in_flight.popleft()

    def close(self) -> None:
        self.is_closed, self.socket = True, None
        self._opening.add_done_callback(_close)


def _close(opening: Future[socket.socket]) -> None:
    if opening.exception() is None:
        opening.result().close()
