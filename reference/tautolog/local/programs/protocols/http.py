"""Answers a request of HTTP/1 with 503, as an overloaded server or its load balancer does.

The response closes the connection, which a server may do at any time. A client then knows that no later request of its pipeline was
executed. Responses keep the order of their requests, so a request is refused only if all earlier responses are complete.
"""

from __future__ import annotations

from typing import Final

import h11

from tautolog.local.programs.protocols.parser import Parser

_SENDING: Final = (h11.IDLE, h11.SEND_BODY)
"""The states before the end of a request. It does not end as DONE if it offers an upgrade, as each one of Java's client does."""


class HttpParser(Parser):
    """It gives up after a pipeline, and when the connection switches to another protocol."""

    error = "503 Service Unavailable"
    can_last = True
    last_response = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"

    def __init__(self) -> None:
        super().__init__()
        self._has_refused = self._has_given_up = False
        self._requests, self._responses = h11.Connection(h11.SERVER), h11.Connection(h11.CLIENT)
        self._is_new = True

    def request(self, data: bytes) -> bytes:
        self.can_refuse = False
        if self._has_refused:
            return b""
        is_idle = self._is_new or (
            self._requests.their_state not in _SENDING and self._responses.their_state is h11.DONE
        )
        if is_idle and not self._has_given_up:
            self._requests, self._responses = h11.Connection(h11.SERVER), h11.Connection(h11.CLIENT)
        self._is_new = False
        self.can_refuse = self._read(self._requests, data) and is_idle
        return data

    def response(self, data: bytes) -> bytes:
        if self._has_refused:
            return b""
        self._read(self._responses, data)
        return data

    def refuse(self) -> bytes:
        self._has_refused = True
        return b""

    def _read(self, side: h11.Connection, data: bytes) -> bool:
        """Return whether these bytes complete the headers of a request."""
        has_request = False
        if self._has_given_up:
            return False
        try:
            side.receive_data(data)
            while (event := side.next_event()) not in (h11.NEED_DATA, h11.PAUSED):
                if isinstance(event, h11.Request):  # the method says whether the response has a body
                    self._responses.send(h11.Request(method=event.method, target="/", headers=[("Host", "server")]))
                    has_request = True
            self._has_given_up = event is h11.PAUSED and bool(side.trailing_data[0])
        except h11.ProtocolError:
            self._has_given_up = True
        return has_request
