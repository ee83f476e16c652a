"""Reports each `connect` call of a program, however short the connection is, and in whatever language the program is written.

Sampling the open sockets misses a connection that lasts a millisecond, and a socket in TIME_WAIT no longer says whose it was. But
Linux can notify a parent of the system calls of its descendants, without privileges (seccomp_unotify(2)). The filter here selects only
`connect`, and every call continues unchanged. It needs Linux 5.9 on x86-64 or ARM64, and does not see io_uring.

This has two side effects, so only `--init` traces, unless the user asks for it. A traced process cannot gain privileges through a
setuid program. And a signal that arrives before the notification is read cancels the `connect`, while the program believes, as POSIX
says, that an interrupted `connect` continues. So a correct program with a profiler or with child processes loses connections.
For that reason a test is traced only until its first fault. A command that fails before its first connection starts
again untraced, because it may need `sudo`.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import platform
import re
import select
import socket
import struct
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeVar

T = TypeVar("T")
Peer = tuple[str, int] | str
"""The address of a TCP server, or the path of a Unix socket."""

_MACHINES: Final = {"x86_64": (0xC000003E, 317, 42), "aarch64": (0xC00000B7, 277, 203)}
"""AUDIT_ARCH, and the numbers of the system calls `seccomp` and `connect`."""
_OLDEST_LINUX: Final = [5, 9]
"""Older kernels do not say when the last traced process has ended."""
_PR_SET_NO_NEW_PRIVS: Final = 38
_SET_MODE_FILTER: Final = 1
_SPEC_ALLOW, _NEW_LISTENER, _WAIT_KILLABLE_RECV = 4, 8, 32
_LOAD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_NOTIFY, _ALLOW = 0x7FC00000, 0x7FFF0000
_RECEIVE, _SEND, _CONTINUE = 0xC0502100, 0xC0182101, 1
_NOTIFICATION: Final = struct.Struct("=QI20x i4xQI28x")
"""A `seccomp_notif`: its id, the calling thread, and the three arguments of `connect`."""
_RESPONSE: Final = struct.Struct("=Q12xI")
_SOCKADDR_BYTES: Final = 128


def traced(start: Callable[[], T], report: Callable[[Peer], object]) -> T:
    """Call `start`, and `report` the connects of the processes that it starts, from another thread, if the system allows that.

    A filter belongs to a thread and its descendants, and cannot be removed. So `start` runs in a thread that then ends.
    """
    with ThreadPoolExecutor(1) as parent:
        if (listener := parent.submit(_install_filter).result()) is not None:
            threading.Thread(target=_serve, args=(listener, report), name="connects", daemon=True).start()
            return parent.submit(start).result()
    return start()


def _install_filter() -> int | None:
    """Return the file descriptor for the notifications."""
    version = [int(number) for number in re.findall(r"\d+", platform.release())[:2]]
    if platform.system() != "Linux" or platform.machine() not in _MACHINES or version < _OLDEST_LINUX:
        return None
    architecture, seccomp, connect = _MACHINES[platform.machine()]
    steps = [
        (_LOAD, 0, 0, 4),  # seccomp_data.arch
        (_JUMP_IF_EQUAL, 0, 3, architecture),
        (_LOAD, 0, 0, 0),  # seccomp_data.nr
        (_JUMP_IF_EQUAL, 0, 1, connect),
        (_RETURN, 0, 0, _NOTIFY),
        (_RETURN, 0, 0, _ALLOW),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program, libc = struct.pack("HP", len(steps), ctypes.addressof(code)), ctypes.CDLL(None)
    libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    for optional in (_WAIT_KILLABLE_RECV, 0):  # from Linux 5.19 on
        listener: int = libc.syscall(seccomp, _SET_MODE_FILTER, _NEW_LISTENER | _SPEC_ALLOW | optional, program)
        if listener >= 0:
            return listener
    return None


def _serve(listener: int, report: Callable[[Peer], object]) -> None:
    """Answer the notifications until all traced processes have ended."""
    poll = select.poll()
    poll.register(listener, select.POLLIN)
    while not poll.poll()[0][1] & select.POLLHUP:
        # The caller may be dead, its arguments invalid, or the loop of `report` closed. Without this thread, each connect would hang.
        with suppress(Exception):
            notification = fcntl.ioctl(listener, _RECEIVE, bytes(_NOTIFICATION.size))
            number, *call = _NOTIFICATION.unpack(notification)
            try:
                if peer := _peer(*call):
                    report(peer)
            finally:
                fcntl.ioctl(listener, _SEND, _RESPONSE.pack(number, _CONTINUE))
    os.close(listener)


def _peer(thread: int, descriptor: int, pointer: int, size: int) -> Peer | None:
    """Read the address of a call. UDP does not count, because resolvers connect to addresses only to sort them."""
    assert sys.platform == "linux"
    protocol = os.getxattr(f"/proc/{thread}/fd/{descriptor}", "system.sockprotoname")
    with Path(f"/proc/{thread}/mem").open("rb", buffering=0) as memory:
        address = os.pread(memory.fileno(), min(size, _SOCKADDR_BYTES), pointer)
    family = int.from_bytes(address[:2], sys.byteorder)
    if family == socket.AF_UNIX:
        return os.fsdecode(address[2:].partition(b"\0")[0])
    if b"TCP" not in protocol:
        return None
    host = address[4:8] if family == socket.AF_INET else address[8:24]
    return socket.inet_ntop(family, host), int.from_bytes(address[2:4])
