"""Collects the servers that a program uses without a proxy, over all its runs. It never connects to any of them."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tautolog.local.programs.connects import Peer, T, traced
from tautolog.local.programs.sockets import inode_of
from tautolog.net.addresses import join

_OF_THE_SYSTEM: Final = re.compile(r"/(nscd|nslcd|sss|systemd|d?bus|avahi-daemon|\.X11-unix)(/|$)|^/dev/log$")
"""The Unix sockets through which any process looks up names and users, or writes its log."""
_WILDCARDS: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104  # a connect to these reaches the loopback
SAMPLE_S: Final = 5.0
"""The least time between two samples during a test, each of which stops the proxies for tens of milliseconds."""


class Peers:
    """The connections of one program."""

    def __init__(self, *, may_trace: bool) -> None:
        self.may_trace = may_trace
        """Whether new runs are traced."""
        self._is_traceable: dict[str, bool] = {}
        """Whether tracing works for a command, as soon as its first TCP connect or its first crash has shown that."""
        self.own: set[int | str] = set()
        """The ports and paths at which the program itself or a proxy listens."""
        self._found: set[Peer] = set()
        self._sample_due = 0.0
        self._hosts: set[str] = set()
        with suppress(OSError):  # a sandbox may hide the interfaces
            self._hosts = {entry.address for entries in psutil.net_if_addrs().values() for entry in entries}

    @property
    def servers(self) -> list[str]:
        """Each server as HOST:PORT, or as the path of its Unix socket."""
        others = (peer for peer in self._found if not self._is_own(peer))
        return sorted(peer if isinstance(peer, str) else join(*peer) for peer in others)

    @property
    def is_traced(self) -> bool:
        """Whether short connections have been visible."""
        return set(self._is_traceable.values()) == {True}

    def follow(self, command: str, start: Callable[[], T], processes: Callable[[], Iterable[psutil.Process]]) -> T:
        """Start a run of a command. `processes` returns those of the whole program."""
        if not self.may_trace or not self._is_traceable.get(command, True):
            return start()
        loop = asyncio.get_running_loop()
        return traced(start, lambda peer: loop.call_soon_threadsafe(self._note_connect, command, processes, peer))

    def note_crash(self, command: str) -> None:
        """Stop tracing a command that fails before it connects, because its launcher may need setuid, as sudo and snap do."""
        self._is_traceable.setdefault(command, False)

    def _note_connect(self, command: str, processes: Callable[[], Iterable[psutil.Process]], peer: Peer) -> None:
        if not isinstance(peer, str):
            self._is_traceable[command], peer = True, _plain(*peer)
        if peer not in self._found and not self._is_own(peer) and self._is_served(peer):
            self.sample(processes())
            if self._is_served(peer):  # otherwise the sample may have missed a listener of the program itself
                self._found.add(peer)

    def sample_if_due(self, processes: Callable[[], Iterable[psutil.Process]]) -> None:
        """Take a sample, unless this method has lately taken one."""
        if time.monotonic() >= self._sample_due:
            self.sample(processes())
            self._sample_due = time.monotonic() + SAMPLE_S

    def sample(self, processes: Iterable[psutil.Process]) -> None:
        """Note the listeners and the connections that are open now."""
        sockets = [end for end in psutil.Process().net_connections("tcp") if end.status == psutil.CONN_LISTEN]
        for process in processes:
            with suppress(psutil.Error):
                sockets += process.net_connections("tcp")
                self.own |= {str(end.laddr) for end in process.net_connections("unix")}
        self.own |= {end.laddr.port for end in sockets if end.status == psutil.CONN_LISTEN}
        self._found |= {_plain(*end.raddr) for end in sockets if end.raddr and end.laddr.port not in self.own}

    def _is_local(self, host: str) -> bool:
        return host in self._hosts or host.startswith("127.")

    def _is_own(self, peer: Peer) -> bool:
        return peer in self.own if isinstance(peer, str) else self._is_local(peer[0]) and peer[1] in self.own

    def _is_served(self, peer: Peer) -> bool:
        """A call may fail: a client tries each address of `localhost`, for example. Only local listeners can be looked up."""
        if isinstance(peer, str):
            with suppress(OSError):
                return not _OF_THE_SYSTEM.search(peer) and Path(peer).is_socket()
            return False
        return not self._is_local(peer[0]) or inode_of(peer, (peer[0], 0)) is not None


def _plain(host: str, port: int) -> tuple[str, int]:
    host = host.removeprefix("::ffff:")  # Java reaches IPv4 through sockets of IPv6
    return _WILDCARDS.get(host, host), port
