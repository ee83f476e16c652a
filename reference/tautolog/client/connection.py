"""One blocking connection to a broker, with TLS and a login. Its messages are those of `tautolog.wire`."""

from __future__ import annotations

import socket
from contextlib import suppress
from typing import Any, Final

from tautolog.client.errors import InvalidInput
from tautolog.core.errors import ProtocolError
from tautolog.core.messages._base import Message
from tautolog.core.messages.api_keys import API_VERSIONS
from tautolog.core.messages.api_versions import ApiVersionsRequest
from tautolog.net.security.client import ClientSecurity
from tautolog.wire.codec import decode_response, encode_request

Api = tuple[int, int, int]
"""An API key, and the lowest and the highest version that the caller can use."""

LARGEST_ANSWER: Final = 1 << 30
"""The first bytes of another protocol, such as "HTTP", are a larger number."""


class Connection:
    """Takes over a connected socket, and its timeout. Raises `OSError`, `ProtocolError`, `LoginError` and `SettingsError`.

    The timeout applies to each silence and not to a whole answer, so a large answer can arrive over a slow link.
    """

    def __init__(self, connected: socket.socket, host: str, security: ClientSecurity | None, client_id: str) -> None:
        self._socket = connected
        self._client_id = client_id
        self._seconds = connected.gettimeout() or 0.0
        self._throttled_ms = self._sent = 0
        try:
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if security is not None and security.tls is not None:
                self._socket = security.tls.wrap_socket(connected, server_hostname=host)
            known = self.ask(API_VERSIONS, 0, ApiVersionsRequest())  # TLS 1.3 refuses a certificate only now
            self._versions = {one.api_key: (one.min_version, one.max_version) for one in known.api_keys}
            if security is not None:
                login, answer = security.login(), None
                with suppress(StopIteration):
                    while True:
                        answer = self.ask(*login.send(answer))
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def version(self, api: Api) -> int | None:
        """Return the highest version that the caller and the broker know, or None."""
        key, lowest, highest = api
        first, last = self._versions.get(key, (0, -1))
        return min(highest, last) if max(lowest, first) <= min(highest, last) else None

    def ask(self, key: int, version: int, body: Message) -> Any:
        """Send a request and return its answer. After an `OSError` or a `ProtocolError`, the connection cannot be used."""
        self._sent += 1
        try:
            frame = b"".join(encode_request(key, version, self._sent, self._client_id, body))
        except ProtocolError as error:  # a name is too long, or it is no UTF-8
            raise InvalidInput(str(error)) from None
        # a broker that throttles a client answers at once, and then does not read for that time
        self._socket.settimeout(self._seconds + (self._throttled_ms + getattr(body, "max_wait_ms", 0)) / 1000)
        self._socket.sendall(frame)
        size = int.from_bytes(receive(self._socket, 4))
        if size > LARGEST_ANSWER:
            raise ProtocolError("the answer is not in Kafka's protocol")
        number, answer = decode_response(key, version, receive(self._socket, size))
        if number != self._sent:
            raise ProtocolError("the answer belongs to another request")
        self._throttled_ms = max(0, getattr(answer, "throttle_time_ms", 0))
        return answer


def receive(connected: socket.socket, size: int) -> bytes:
    """Read exactly `size` bytes. An orderly end raises the same error as a reset, because only timing decides between them."""
    pieces = []
    while size:
        pieces.append(connected.recv(min(size, 1 << 20)))
        if not pieces[-1]:
            raise ConnectionResetError("the connection was closed")
        size -= len(pieces[-1])
    return b"".join(pieces)
