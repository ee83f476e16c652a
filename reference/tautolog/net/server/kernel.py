"""What asyncio does not offer of a TCP socket. Where the system or the simulator lacks it, these functions do nothing."""

from __future__ import annotations

import asyncio
import socket
import sys
from contextlib import suppress

if sys.platform == "linux":
    import fcntl
    import termios


def unsent_in_kernel(transport: asyncio.BaseTransport) -> int:
    """Return the written bytes that the peer has not acknowledged, or 0."""
    if sys.platform == "linux" and (link := transport.get_extra_info("socket")) is not None:
        with suppress(OSError, ValueError):  # it is closed, or simulated
            return int.from_bytes(fcntl.ioctl(link.fileno(), termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    return 0


def acknowledge_now(transport: asyncio.BaseTransport) -> None:
    """Send the ACK that the kernel would delay for 40 ms. A peer without TCP_NODELAY sends nothing small before it has come."""
    if sys.platform == "linux" and (link := transport.get_extra_info("socket")) is not None:
        with suppress(OSError):
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
