"""The HTTP server for metrics, the console and the schema registry of tests: the WSGI server of Python, with limits.

Each connection has a thread and serves one request. The number of connections is limited, and further ones wait in the kernel's backlog.
To make room for them, the server closes only a connection whose peer keeps it waiting. So a burst loses no request, and silent peers
cannot keep a health check out. That is why this is not waitress, which accepts nobody at its limit until an idle connection times out.
"""

from __future__ import annotations

import contextlib
import io
import selectors
import socket
import threading
from collections.abc import Callable, Iterator
from ipaddress import ip_address
from time import monotonic  # noqa: TID251  # it waits for real peers
from typing import Any, Final, Self, TypeVar, cast
from wsgiref.simple_server import WSGIRequestHandler
from wsgiref.types import StartResponse, WSGIApplication

from tautolog.common.binding import bind

MOST_CONNECTIONS: Final = 64
BACKLOG: Final = 1024
TIMEOUT_S: Final = 30.0
GRACE_S: Final = 2.0
"""How long a peer may keep its connection waiting, in total, while others wait for room."""
POLL_S: Final = 0.05
STOP_SECONDS: Final = 0.2

Result = TypeVar("Result")


class _Connection(io.RawIOBase):
    """A socket that measures how long it waits for its peer. The time of the application does not count."""

    def __init__(self, link: socket.socket) -> None:
        self.link = link
        self.evicted = False
        self._waited_s = 0.0
        self._waiting_since: float | None = None

    def stalled_s(self) -> float:
        """The sum of all waits, so that a byte now and then does not help. It is 0 unless the connection waits now."""
        since = self._waiting_since
        return 0.0 if since is None else monotonic() - since

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._wait(self.link.recv_into, buffer)

    def write(self, data: Any) -> int:
        self._wait(self.link.sendall, data)
        return len(data)

    def _wait(self, call: Callable[[Any], Result], data: Any) -> Result:
        self._waiting_since = monotonic() - self._waited_s
        try:
            result = call(data)
        except TimeoutError:
            raise ConnectionAbortedError from None  # wsgiref prints no traceback for this one
        finally:
            self._waited_s, self._waiting_since = self.stalled_s(), None
        if self.evicted:  # or the beginning of a request would be served as a whole one
            raise ConnectionAbortedError
        return result


class _Handler(WSGIRequestHandler):
    def setup(self) -> None:
        self.rfile, self.wfile = io.BufferedReader(self.request), self.request

    def get_environ(self) -> dict[str, Any]:
        """Add the target as it was sent, because `PATH_INFO` does not tell `%2F` from `/`."""
        return {**super().get_environ(), "REQUEST_URI": self.path}

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002  # the library's signature
        """Log nothing, because requests arrive every few seconds."""


class WebServer:
    """A server that listens on all addresses of a host. Port 0 takes a free port. Raises `OSError` if the address cannot be used.

    `server_name` is one of these addresses. It is a loopback address only if all are.
    """

    def __init__(self, host: str, port: int) -> None:
        with contextlib.ExitStack() as stack:
            self._listeners = [stack.enter_context(listener) for listener in bind(host, port)]
            self._selector = stack.enter_context(selectors.DefaultSelector())
            for listener in self._listeners:
                listener.listen(BACKLOG)
                self._selector.register(listener, selectors.EVENT_READ, listener)
            self._resources = stack.pop_all()
        address: tuple[str, int] = self._listeners[0].getsockname()[:2]
        self.server_name, self.server_port = address
        self.base_environ = {"SERVER_NAME": self.server_name, "SERVER_PORT": str(self.server_port), "SCRIPT_NAME": ""}
        self._connections: list[_Connection] = []
        self._evictions_in_a_row = 0
        self._changed = threading.Condition()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self._resources.close()

    @property
    def url(self) -> str:
        """The address for a browser, without a path."""
        host = f"[{self.server_name}]" if ":" in self.server_name else self.server_name
        return f"http://{host}:{self.server_port}"

    @property
    def is_local(self) -> bool:
        """Whether only this machine can reach the server."""
        return ip_address(self.server_name).is_loopback

    def set_app(self, application: WSGIApplication) -> None:
        self._application = application

    def get_app(self) -> WSGIApplication:
        return self._application

    @contextlib.contextmanager
    def serving(self, application: WSGIApplication) -> Iterator[None]:
        """Serve in a thread until the block ends."""
        self.set_app(application)
        stopped = threading.Event()
        thread = threading.Thread(target=self._run, args=(stopped,), name="http", daemon=True)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()

    def _run(self, stopped: threading.Event) -> None:
        while not stopped.is_set():
            for key, _ in self._selector.select(STOP_SECONDS):
                try:
                    if self._make_room():
                        self._accept(key.data)
                except (OSError, RuntimeError):  # the peer has left, or no descriptor or thread is free
                    stopped.wait(POLL_S)

    def _make_room(self) -> bool:
        """Return whether another connection fits, after a short wait."""
        with self._changed:
            if len(self._connections) >= MOST_CONNECTIONS:
                # If each peer in a backlog of silent ones got its grace period, a health check behind them would time out.
                grace_s = GRACE_S if self._evictions_in_a_row < MOST_CONNECTIONS else POLL_S
                slowest = max(self._connections, key=_Connection.stalled_s)
                if slowest.stalled_s() > grace_s:
                    slowest.evicted = True
                    slowest.link.shutdown(socket.SHUT_RDWR)
                self._changed.wait(POLL_S)
            return len(self._connections) < MOST_CONNECTIONS

    def _accept(self, listener: socket.socket) -> None:
        link, peer = listener.accept()
        link.settimeout(TIMEOUT_S)
        connection = _Connection(link)
        with self._changed:
            threading.Thread(target=self._serve, args=(connection, peer), name="http request", daemon=True).start()
            self._connections.append(connection)

    def _serve(self, connection: _Connection, peer: Any) -> None:
        try:
            with contextlib.suppress(OSError):  # the peer has caused it
                _Handler(cast("Any", connection), peer, cast("Any", self))
                connection.link.shutdown(socket.SHUT_WR)  # a fork may have a copy of the socket
        finally:
            with self._changed:
                self._connections.remove(connection)
                connection.link.close()
                self._evictions_in_a_row = self._evictions_in_a_row + 1 if connection.evicted else 0
                self._changed.notify()


def health(start_response: StartResponse, problem: str | None) -> list[bytes]:
    """Answer a health check: 200, or 503 with the problem."""
    start_response("503 Service Unavailable" if problem else "200 OK", [("Content-Type", "text/plain; charset=utf-8")])
    return [f"{problem or 'ok'}\n".encode()]
