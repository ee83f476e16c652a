"""The HTTP server for metrics, the console and the schema registry of tests: the WSGI server of Python, with limits.

Each connection has a thread and serves one request. The number of connections is limited. At the limit, a new connection replaces
the oldest one, so silent peers cannot keep a health check out.
"""

from __future__ import annotations

import contextlib
import socket
import sys
import threading
from collections.abc import Iterator
from socketserver import TCPServer, ThreadingMixIn
from typing import Any, Final
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer
from wsgiref.types import StartResponse, WSGIApplication

MOST_CONNECTIONS: Final = 64
STOP_SECONDS: Final = 0.2


class _Handler(WSGIRequestHandler):
    timeout = 30

    def get_environ(self) -> dict[str, Any]:
        """Add the target as it was sent, because `PATH_INFO` does not tell `%2F` from `/`."""
        return {**super().get_environ(), "REQUEST_URI": self.path}

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002  # the library's signature
        """Log nothing, because requests arrive every few seconds."""


class WebServer(ThreadingMixIn, WSGIServer):
    """A server that listens on an address. Port 0 takes a free port. Raises `OSError` if the address cannot be used."""

    daemon_threads = True
    request_queue_size = 2 * MOST_CONNECTIONS

    def __init__(self, host: str, port: int) -> None:
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self._connections: dict[socket.socket, None] = {}
        super().__init__((host, port), _Handler)

    @property
    def url(self) -> str:
        """The address for a browser, without a path."""
        host = f"[{self.server_name}]" if ":" in self.server_name else self.server_name
        return f"http://{host}:{self.server_port}"

    @contextlib.contextmanager
    def serving(self, application: WSGIApplication) -> Iterator[None]:
        """Serve in a thread until the block ends."""
        self.set_app(application)
        threading.Thread(target=self.serve_forever, args=(STOP_SECONDS,), name="http", daemon=True).start()
        try:
            yield
        finally:
            self.shutdown()

    def server_bind(self) -> None:
        """Bind without the DNS request of the base class, which can take seconds."""
        TCPServer.server_bind(self)
        self.server_name, self.server_port = self.socket.getsockname()[:2]
        self.setup_environ()

    def verify_request(self, request: Any, _address: Any) -> bool:
        """Accept a connection, unless the threads of too many replaced connections still work."""
        others = list(self._connections)
        for oldest in others[: 1 - MOST_CONNECTIONS]:
            with contextlib.suppress(OSError):
                oldest.shutdown(socket.SHUT_RDWR)
        self._connections[request] = None
        return len(others) < 2 * MOST_CONNECTIONS

    def close_request(self, request: Any) -> None:
        """Forget a connection that has ended."""
        self._connections.pop(request, None)
        super().close_request(request)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Print an error, unless the peer has caused it."""
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)


def health(start_response: StartResponse, problem: str | None) -> list[bytes]:
    """Answer a health check: 200, or 503 with the problem."""
    start_response("503 Service Unavailable" if problem else "200 OK", [("Content-Type", "text/plain; charset=utf-8")])
    return [f"{problem or 'ok'}\n".encode()]
