"""Binds a port on all addresses of a host name.

On a laptop, `localhost` is both 127.0.0.1 and ::1, and some clients try only one of them: Java's tries 127.0.0.1.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Sequence
from contextlib import ExitStack
from ipaddress import ip_address
from typing import Any, Final

_ATTEMPTS: Final = 20
_UNAVAILABLE: Final = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.EPROTONOSUPPORT, errno.EINVAL)
"""A name may have addresses that this machine lacks, such as ::1 in a container without IPv6. Linux reports EINVAL for a link-local
address without an interface."""


def bind(host: str, port: int) -> list[socket.socket]:
    """Return non-blocking sockets with the same port, which do not listen yet. Port 0 takes a free one.

    The first socket has a loopback address only if all do. Raises `OSError` if the port is in use on any address, because some
    clients would reach the other program.
    """
    try:
        found = socket.getaddrinfo(host or "0.0.0.0", port, type=socket.SOCK_STREAM)  # noqa: S104  # an empty host asks for it
    except UnicodeError:
        raise OSError(errno.EINVAL, "Invalid host name") from None
    addresses = list(dict.fromkeys((family, address) for family, _, _, _, address in found))
    addresses.sort(key=lambda entry: (ip_address(entry[1][0]).is_loopback, entry[0]))
    for _ in range(0 if port else _ATTEMPTS):  # the free port of the first address may be in use on another one
        try:
            return _bind_all(addresses, port)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
    return _bind_all(addresses, port)


def _bind_all(addresses: Sequence[tuple[socket.AddressFamily, Any]], port: int) -> list[socket.socket]:
    sockets, failures = [], []
    with ExitStack() as stack:
        for family, (host, _, *scope) in addresses:
            try:
                sockets.append(stack.enter_context(_bound(family, (host, port, *scope))))
                port = sockets[0].getsockname()[1]
            except OSError as error:
                if error.errno not in _UNAVAILABLE:
                    raise
                failures.append(error)
        if not sockets:
            raise failures[0]
        stack.pop_all()
    return sockets


def _bound(family: socket.AddressFamily, address: tuple[Any, ...]) -> socket.socket:
    # asyncio sets TCP_NODELAY only if the socket names its protocol.
    listener = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(address)
    except OSError:
        listener.close()
        raise
    listener.settimeout(0)
    return listener
