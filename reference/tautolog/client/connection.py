"""One blocking connection to a broker, with TLS and a login. `protocol.Session` writes and reads its messages."""

from __future__ import annotations

import math
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from tautolog.client.errors import InvalidInput
from tautolog.client.managed import IDLE_MS, USED_LIFETIME
from tautolog.client.protocol import Api, Session
from tautolog.net.security.client import ClientSecurity, OldTokenError
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.frames import SIZE_BYTES
from tautolog.protocol.messages._base import Message


class Connection:
    """Takes over a connected socket, and its timeout. Raises `OSError`, `ProtocolError`, `LoginError` and `SettingsError`.

    The timeout applies to each silence and not to a whole answer, so a large answer can arrive over a slow link.
    """

    def __init__(self, connected: socket.socket, host: str, security: ClientSecurity | None, client_id: str) -> None:
        self._socket = connected
        self._session = Session(client_id)
        self._seconds = connected.gettimeout() or 0.0
        self._throttled_ms = 0
        self._used_at = time.monotonic()
        self._expires = math.inf
        try:
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if security is not None and security.tls is not None:
                self._socket = security.tls.wrap_socket(connected, server_hostname=host)
            self._session.learn(self.ask(*Session.first_request()))  # TLS 1.3 refuses a certificate only now
            if security is not None:
                login, answer = security.login(), None
                with suppress(StopIteration):
                    while True:
                        answer = self.ask(*login.send(answer))
                if lifetime_ms := getattr(answer, "session_lifetime_ms", 0):
                    self._expires = time.monotonic() + USED_LIFETIME * lifetime_ms / 1000
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._socket.close()

    def detach(self) -> socket.socket:
        """Hand over the socket, which is logged in. The caller closes it."""
        return self._socket

    def is_stale(self) -> bool:
        """Whether a request would probably be lost: the broker has closed the connection, or it is idle or expires."""
        if time.monotonic() > min(self._used_at + IDLE_MS / 1000, self._expires):
            return True
        try:
            self._socket.settimeout(0)
            self._socket.recv(1)  # between two requests, a broker sends nothing but the end
        except (BlockingIOError, ssl.SSLWantReadError):
            self._socket.settimeout(self._seconds)
            return False
        except OSError:
            pass
        return True

    def version(self, api: Api) -> int | None:
        """Return the highest version that the caller and the broker know, or None."""
        return self._session.version(api)

    def ask(self, key: int, version: int, body: Message) -> Any:
        """Send a request and return its answer. After an `OSError` or a `ProtocolError`, the connection cannot be used."""
        try:
            frame = self._session.request(key, version, body)
        except ProtocolError as error:  # a name is too long, or it is no UTF-8
            raise InvalidInput(str(error)) from None
        # a broker that throttles a client answers at once, and then does not read for that time
        self._socket.settimeout(self._seconds + (self._throttled_ms + getattr(body, "max_wait_ms", 0)) / 1000)
        self._socket.sendall(frame)
        self._used_at = time.monotonic()
        if getattr(body, "acks", None) == 0:  # such a Produce request gets no response
            return None
        size = self._session.answer_size(receive(self._socket, SIZE_BYTES))
        answer = self._session.answer(receive(self._socket, size))
        self._used_at = time.monotonic()
        self._throttled_ms = max(0, getattr(answer, "throttle_time_ms", 0))
        return answer


def connect(
    new_socket: Callable[[], socket.socket], host: str, security: ClientSecurity | None, client_id: str
) -> Connection:
    """Open a `Connection`. A broker closes one whose token it refuses, so a new token needs a second socket."""
    with suppress(OldTokenError):
        return Connection(new_socket(), host, security, client_id)
    return Connection(new_socket(), host, security, client_id)


def receive(connected: socket.socket, size: int) -> bytes:
    """Read exactly `size` bytes. An orderly end raises the same error as a reset, because only timing decides between them."""
    pieces = []
    while size:
        pieces.append(connected.recv(min(size, 1 << 20)))
        if not pieces[-1]:
            raise ConnectionResetError("the connection was closed")
        size -= len(pieces[-1])
    return b"".join(pieces)
