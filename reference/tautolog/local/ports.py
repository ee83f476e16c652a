"""Free ports of 127.0.0.1, for servers that must know each other's ports before they start."""

from __future__ import annotations

import socket
import sys
from contextlib import ExitStack


def reserve(number: int, stack: ExitStack, first: int | None = None) -> list[int]:
    """Return free ports, or those from `first` on; raises `OSError` if one is in use. On Linux, no other program can take them until the stack ends.

    Linux lets a server have the port of a socket that does not listen. Other systems do not, so there the ports are only free now.
    """
    sockets = [stack.enter_context(socket.socket()) for _ in range(number)]
    for index, one in enumerate(sockets):
        one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        one.bind(("127.0.0.1", 0 if first is None else first + index))
    ports = [one.getsockname()[1] for one in sockets]
    if sys.platform != "linux":
        for one in sockets:
            one.close()
    return ports


def free_ports(number: int) -> list[int]:
    """Return different ports that are free now."""
    with ExitStack() as stack:
        return reserve(number, stack)


def free_port() -> int:
    """Return a port that is free now."""
    return free_ports(1)[0]
