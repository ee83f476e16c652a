"""Finds out whether a process has a TCP connection.

psutil reads the table of all sockets of the machine for that, which stops the proxy for tens of milliseconds at each new connection.
Linux can look up one socket (sock_diag(7)), so psutil is only the second choice.
"""

from __future__ import annotations

import socket
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

NETLINK_SOCK_DIAG: Final = 4
SOCK_DIAG_BY_FAMILY: Final = 20
NLM_F_REQUEST: Final = 1
ANY: Final = 0xFFFF_FFFF
_REQUEST: Final = struct.Struct("=IHH8x BB2xI 2s2s16s16s4xII")
"""A `nlmsghdr` and an `inet_diag_req_v2` with its `inet_diag_sockid`."""
_RESPONSE: Final = struct.Struct("=4xH78xI")
"""The type in a `nlmsghdr`, and the inode in an `inet_diag_msg`."""

End = tuple[str, int]


def owner_test(local: End, remote: End) -> Callable[[psutil.Process], bool]:
    """Return the function that says whether a process has the socket with these ends."""
    inode = inode_of(local, remote)

    def has(process: psutil.Process) -> bool:
        with suppress(psutil.Error, OSError):
            if inode is not None:
                return f"socket:[{inode}]" in _open_files(process.pid)
            ends = [(one.laddr.port, one.raddr.port) for one in process.net_connections("tcp") if one.raddr]
            return (local[1], remote[1]) in ends
        return False

    return has


def inode_of(local: End, remote: End) -> int | None:
    """Return the inode of a socket, or None if the system does not say it. The remote port 0 finds a listener."""
    family = socket.AF_INET6 if ":" in local[0] else socket.AF_INET
    if sys.platform == "linux":
        with (
            suppress(OSError, struct.error),
            socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as kernel,
        ):
            header = _REQUEST.size, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, family, socket.IPPROTO_TCP, ANY
            ports = (end[1].to_bytes(2, "big") for end in (local, remote))
            hosts = (socket.inet_pton(family, end[0]) for end in (local, remote))
            kernel.send(_REQUEST.pack(*header, *ports, *hosts, ANY, ANY))
            kind, inode = _RESPONSE.unpack_from(kernel.recv(1024, socket.MSG_DONTWAIT))
            return int(inode) if kind == SOCK_DIAG_BY_FAMILY else None
    return None


def _open_files(pid: int) -> set[str]:
    found = set()
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(OSError):  # it was closed meanwhile
            found.add(str(link.readlink()))
    return found
