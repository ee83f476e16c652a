"""`socket.socket` on the simulated network: TCP clients and servers, and socket pairs, with and without blocking.

The name of a host is its address. Options are kept and have no effect. Datagrams are lost, as UDP allows, so that a client of statsd runs.
"""

from __future__ import annotations

import asyncio
import errno
import itertools
import os
import re
import socket
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from tautolog.sim.transport import SimServer, SimTransport
from tautolog.testing.simulation.runtime.stdlib.patching import identity, put
from tautolog.testing.simulation.runtime.threads import (
    Threads,
    Waiters,
    current_thread,
    effect,
    running,
    switch_point,
    wait_until,
)
from tautolog.testing.simulation.runtime.unsupported import stop

FIRST_DESCRIPTOR: Final = 1 << 20
"""The first descriptor of a simulated socket. It is above the descriptors of real files."""
BUFFER_BYTES: Final = 64 * 1024
"""The most bytes that one call sends, and the unread bytes at which a socket takes no more."""
_REDIS_PORT: Final = 6379
_REDIS_COMMAND: Final = re.compile(rb"\*\d+\r\n\$\d+\r\n(\w+)\r\n")
_REDIS_READS: Final = re.compile(
    rb"AUTH|CLIENT|HELLO|PING|SELECT|[HM]?GET(ALL)?|H?EXISTS|S(IS)?MEMBERS?|LRANGE|LLEN|TTL"
)
"""Frequent commands that change nothing. They would use up the aimed kills."""
_descriptors: Final = itertools.count(FIRST_DESCRIPTOR)
_RealSocket: Final = socket.socket


def _error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


class Endpoint(asyncio.Protocol):
    """The kernel's side of a socket. Its callbacks run on the background loop of its process."""

    def __init__(self, threads: Threads) -> None:
        self.threads = threads
        self.loop = threads.background
        self.descriptor = next(_descriptors)
        self.changes = Waiters()
        self.address = (self.loop.machine.host, 0)
        self.received = bytearray()
        self.is_at_end = False
        """Whether no more bytes will arrive."""
        self.can_send = False
        """Whether the socket is connected, and not shut down."""
        self.error = 0
        """The error that the next call gets."""
        self.transport: SimTransport | None = None
        self.other: Endpoint | None = None
        """The other end of a socket pair."""
        self.server: SimServer | None = None
        self.accepted: deque[Endpoint] = deque()
        self.opening: asyncio.Future[None] | None = None
        self._is_full = False
        endpoints[self.descriptor] = self
        threads.part(_close_at_end)

    def is_readable(self) -> bool:
        """Whether `recv` or `accept` would not block."""
        return bool(self.received or self.is_at_end or self.accepted)

    def is_writable(self) -> bool:
        """Whether `send` would not block."""
        return self.opening is None and not (self._is_full and self.can_send)

    def connect(self, host: str, port: int) -> None:
        """Begin a connection."""
        self.opening = self.loop.create_future()
        self.transport = self.loop.connect(host, port, self.opening)
        self.address = self.transport.address
        self.opening.add_done_callback(self._opened)

    def _opened(self, opening: asyncio.Future[None]) -> None:
        self.opening = None
        failure = opening.exception()
        if failure is not None:
            refused = errno.ECONNREFUSED if isinstance(failure, ConnectionRefusedError) else errno.ECONNRESET
            self.transport = None
            self.fail(errno.ETIMEDOUT if isinstance(failure, TimeoutError) else refused)
        elif self.transport is not None and self.descriptor in endpoints:
            self.transport.begin(self)

    def listen(self) -> None:
        """Accept connections."""

        def accept() -> Endpoint:
            self.accepted.append(Endpoint(self.threads))
            self.changes.wake()
            return self.accepted[-1]

        if self.server is None:
            self.address = self.address[0], self.loop.machine.free_port(self.address[1])
            self.server = self.loop.machine.ports[self.address[1]] = SimServer(self.loop, self.address[1], accept)

    def read(self, size: int, *, keep: bool) -> bytes:
        """Take received bytes."""
        data = bytes(self.received[:size])
        if not keep:
            del self.received[:size]
            if self.transport is not None and not self.transport.is_reading() and len(self.received) < BUFFER_BYTES:
                self.loop.call_soon(self.transport.resume_reading)
        return data

    def write(self, data: bytes) -> None:
        """Send bytes."""
        if self.other is not None:
            self.other.data_received(data)
        elif self.transport is not None:
            self.transport.write(data)

    def shut_down(self) -> None:
        """Send no more bytes."""
        self.can_send = False
        if self.other is not None:
            self.other.eof_received()
        elif self.transport is not None and self.opening is None:
            self.transport.write_eof()

    def close(self) -> None:
        """Free the descriptor."""
        endpoints.pop(self.descriptor, None)
        if self.other is not None:
            self.other.fail(0)
        if not self.threads.has_ended:
            if self.transport is not None:
                self.transport.close()
            if self.server is not None:
                self.server.close()
            while self.accepted:
                self.accepted.pop().close()
        self.fail(0)

    def fail(self, error: int) -> None:
        """The connection has ended."""
        self.error, self.can_send = error, False
        self.eof_received()

    def take_error(self) -> int:
        """Return the error, which is reported only once."""
        error, self.error = self.error, 0
        return error

    def connection_made(self, transport: Any) -> None:
        """The connection is usable."""
        self.transport, self.address, self.can_send = transport, transport.address, True
        transport.set_write_buffer_limits(0)
        self.changes.wake()

    def data_received(self, data: bytes) -> None:
        """Keep the bytes until the program reads them."""
        self.received += data
        if self.transport is not None and len(self.received) >= BUFFER_BYTES:
            self.transport.pause_reading()
        self.changes.wake()

    def eof_received(self) -> bool:
        """The peer sends no more. This end may."""
        self.is_at_end = True
        self.changes.wake()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        """The connection was closed or reset."""
        self.fail(getattr(exc, "errno", 0))

    def pause_writing(self) -> None:
        """The buffer of the connection is full."""
        self._is_full = True

    def resume_writing(self) -> None:
        """Wake the waiting threads, because the send buffer has room again."""
        self._is_full = False
        self.changes.wake()


endpoints: Final[dict[int, Endpoint]] = {}
"""The open sockets of all processes, by their descriptors."""


def _close_at_end(threads: Threads) -> None:
    """Another process may use a socket of this one, through an object of the test. It must not wait for ever."""

    def close() -> None:
        for endpoint in [one for one in endpoints.values() if one.threads is threads]:
            endpoint.opening = None
            endpoint.fail(errno.ECONNRESET)

    threads.on_end.append(close)


class Socket(socket.socket):
    """A socket of a simulated process. The compiled base class has no descriptor, so its methods fail with EBADF."""

    def __init__(self, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None) -> None:  # noqa: A002  # Python's signature
        self._io_refs, self._closed = 0, False  # for `makefile` and `close` of the base class
        self._family = socket.AddressFamily(socket.AF_INET if family == -1 else family)
        flags = getattr(socket, "SOCK_NONBLOCK", 0), getattr(socket, "SOCK_CLOEXEC", 0)
        kind = socket.SOCK_STREAM if type == -1 else type
        self._type = socket.SocketKind(kind & ~sum(flags))
        self._proto = max(proto, 0)
        self._timeout = 0.0 if kind & flags[0] else socket.getdefaulttimeout()
        self._options: dict[tuple[int, int], Any] = {}
        self._endpoint: Endpoint | None = Endpoint(current_thread().threads) if fileno is None else endpoints[fileno]
        self._number = self._endpoint.descriptor

    family = property(lambda self: self._family)
    type = property(lambda self: self._type)
    proto = property(lambda self: self._proto)
    timeout = property(lambda self: self._timeout)

    def __hash__(self) -> int:
        return self._number

    def __del__(self) -> None:
        if hasattr(self, "_endpoint"):
            self._real_close()

    def _open(self) -> Endpoint:
        if self._endpoint is None:
            raise _error(errno.EBADF)
        return self._endpoint

    def _wait(self, condition: Callable[[], object], flags: int = 0) -> None:
        switch_point()
        seconds = 0 if flags & socket.MSG_DONTWAIT else self._timeout
        if not wait_until(condition, [self._open().changes], seconds):
            raise TimeoutError("timed out") if seconds else _error(errno.EAGAIN)
        self._open()  # another thread may have closed it

    def _real_close(self, *_: Any) -> None:
        endpoint, self._endpoint = self._endpoint, None
        if endpoint is not None:
            endpoint.close()

    def fileno(self) -> int:
        """A number that only the simulated selectors know."""
        return -1 if self._endpoint is None else self._number

    def detach(self) -> int:
        """Give up the descriptor without closing it."""
        descriptor, self._endpoint, self._closed = self.fileno(), None, True
        return descriptor

    def settimeout(self, value: float | None) -> None:
        if value is not None and value < 0:
            raise ValueError("Timeout value out of range")
        self._timeout = None if value is None else float(value)

    def gettimeout(self) -> float | None:
        """The limit of each wait."""
        return self._timeout

    def setblocking(self, flag: bool) -> None:  # noqa: FBT001  # Python's signature
        """Wait without a limit, or not at all."""
        self._timeout = None if flag else 0.0

    def getblocking(self) -> bool:
        return self._timeout != 0

    def setsockopt(self, level: int, name: int, value: Any, *_: Any) -> None:
        """Keep the option."""
        self._options[level, name] = value

    def getsockopt(self, level: int, name: int, *_: Any) -> Any:
        """The pending error, or an option that was set."""
        if (level, name) == (socket.SOL_SOCKET, socket.SO_ERROR):
            return self._open().take_error()
        return self._options.get((level, name), 0)

    def set_inheritable(self, inheritable: bool) -> None:  # noqa: FBT001  # Python's signature
        """There are no child processes."""

    def getsockname(self) -> tuple[str, int]:
        """The name of this host, and the port."""
        return self._open().address

    def getpeername(self) -> tuple[str, int]:
        """The name of the other host, and its port."""
        endpoint = self._open()
        if endpoint.other is not None:
            return endpoint.other.address
        if endpoint.transport is None or endpoint.opening is not None:
            raise _error(errno.ENOTCONN)
        return endpoint.transport.peer

    def _require_tcp(self) -> None:
        if self._family not in {socket.AF_INET, socket.AF_INET6}:
            stop(f"a socket of the family {self._family.name}")
        if self._type != socket.SOCK_STREAM:
            stop("a socket that receives datagrams")

    def bind(self, address: Any) -> None:
        """Choose the port. A host has one address."""
        self._require_tcp()
        endpoint = self._open()
        endpoint.address = endpoint.loop.find(address[0]), endpoint.loop.machine.free_port(address[1])

    def listen(self, _backlog: int = 0, /) -> None:
        self._open().listen()

    def accept(self) -> tuple[Socket, tuple[str, int]]:
        endpoint = self._open()
        self._wait(endpoint.is_readable)
        if not endpoint.accepted:
            raise _error(errno.EINVAL)
        accepted = Socket(self._family, fileno=endpoint.accepted.popleft().descriptor)
        return accepted, accepted.getpeername()

    def connect(self, address: Any) -> None:
        """Connect to a port of a host."""
        endpoint = self._open()
        if self._type == socket.SOCK_DGRAM:
            return
        self._require_tcp()
        if endpoint.opening is not None:
            raise _error(errno.EALREADY)
        if endpoint.transport is not None:
            raise _error(endpoint.take_error() or errno.EISCONN)
        if not endpoint.error:
            endpoint.is_at_end = False
            endpoint.connect(*address[:2])
            if self._timeout == 0:
                raise _error(errno.EINPROGRESS)
            self._wait(endpoint.is_writable)
        if endpoint.error:
            raise _error(endpoint.take_error())

    def connect_ex(self, address: Any) -> int:
        """Connect, and return the number of the error."""
        try:
            self.connect(address)
        except socket.gaierror:
            raise
        except OSError as error:
            return error.errno or errno.EAGAIN
        return 0

    def send(self, data: Any, flags: int = 0, /) -> int:
        """Send some of the bytes, and return their number."""
        endpoint, view = self._open(), memoryview(data).cast("B")
        if self._type == socket.SOCK_DGRAM:
            return len(view)
        self._wait(endpoint.is_writable, flags)
        if not endpoint.can_send:
            raise _error(endpoint.take_error() or errno.EPIPE)
        part = bytes(view[:BUFFER_BYTES])
        endpoint.write(part)
        if endpoint.transport is not None and endpoint.transport.peer[1] == _REDIS_PORT:
            command = _REDIS_COMMAND.match(part)
            if command and not _REDIS_READS.fullmatch(command[1]):
                effect(f"after it has sent {command[1].decode()} to Redis")
        return len(part)

    def sendall(self, data: Any, flags: int = 0, /) -> None:
        view = memoryview(data).cast("B")
        while view:
            view = view[self.send(view, flags) :]

    def sendto(self, data: Any, *_: Any) -> int:
        """Send bytes. The address means nothing."""
        return self.send(data)

    def sendmsg(self, buffers: Any, *_: Any) -> int:
        return self.send(b"".join(buffers))

    def sendfile(self, file: Any, offset: int = 0, count: int | None = None) -> int:
        """Send the content of a file."""
        file.seek(offset)
        data = file.read(count)
        self.sendall(data)
        return len(data)

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        """Wait for bytes. The end of the connection gives none."""
        endpoint = self._open()
        if endpoint.other is None:
            self._require_tcp()
        if not (endpoint.transport or endpoint.other or endpoint.is_at_end):
            raise _error(errno.ENOTCONN)
        least = min(size, BUFFER_BYTES if flags & socket.MSG_WAITALL else 1)
        self._wait(lambda: len(endpoint.received) >= least or endpoint.is_at_end, flags)
        if endpoint.error and not endpoint.received:
            raise _error(endpoint.take_error())
        return endpoint.read(size, keep=bool(flags & socket.MSG_PEEK))

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        """Wait for bytes, and write them into a buffer."""
        view = memoryview(buffer).cast("B")
        data = self.recv(nbytes or len(view), flags)
        view[: len(data)] = data
        return len(data)

    def recvfrom(self, size: int, flags: int = 0, /) -> tuple[bytes, None]:
        """Wait for bytes. TCP gives no address with them."""
        return self.recv(size, flags), None

    def shutdown(self, how: int, /) -> None:
        """End one direction of the connection, or both."""
        endpoint = self._open()
        if not (endpoint.transport or endpoint.other or endpoint.server):
            raise _error(errno.ENOTCONN)
        if how != socket.SHUT_RD:
            endpoint.shut_down()
        if how != socket.SHUT_WR:
            endpoint.eof_received()


def install() -> dict[int, Any]:
    """Let programs create simulated sockets. Return the substitutes for functions, by `identity`."""
    create = _RealSocket.__new__

    def new(cls: type[socket.socket], *arguments: Any, **options: Any) -> socket.socket:
        descriptor = options.get("fileno", arguments[3] if len(arguments) > 3 else None)
        if running.thread is None or (descriptor is not None and descriptor not in endpoints):
            return create(cls)
        if cls not in {_RealSocket, Socket}:
            stop(f"{cls.__name__}, a subclass of socket.socket,")
        return create(Socket)

    put(_RealSocket, "__new__", staticmethod(new))
    for name in ("dup", "recvmsg", "recvmsg_into", "recvfrom_into"):
        put(Socket, name, lambda *_, name=name: stop(f"socket.{name}"))

    def find(host: Any) -> str:
        return current_thread().threads.background.find(host)

    def getaddrinfo(host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0) -> list[Any]:  # noqa: A002, ARG001  # Python's signature
        number = socket.getservbyname(port) if isinstance(port, str) and port.isalpha() else int(port or 0)
        protocol = socket.IPPROTO_UDP if type == socket.SOCK_DGRAM else socket.IPPROTO_TCP
        return [(socket.AF_INET, socket.SocketKind(type or socket.SOCK_STREAM), protocol, "", (find(host), number))]

    def socketpair(*_: Any, **__: Any) -> tuple[Socket, Socket]:
        one, other = Endpoint(current_thread().threads), Endpoint(current_thread().threads)
        one.other, other.other = other, one
        one.can_send = other.can_send = True
        return Socket(socket.AF_UNIX, fileno=one.descriptor), Socket(socket.AF_UNIX, fileno=other.descriptor)

    return {
        identity(socket.getaddrinfo): getaddrinfo,
        identity(socket.socketpair): socketpair,
        identity(socket.gethostbyname): find,
        identity(socket.gethostbyname_ex): lambda host: (find(host), [], [find(host)]),
        identity(socket.gethostbyaddr): lambda host: (find(host), [], [find(host)]),
        identity(socket.getnameinfo): lambda address, _flags: (address[0], str(address[1])),
    }
