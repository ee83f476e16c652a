"""Stops a program at the first byte that it sends to Kafka, so that a quick handler cannot finish while the proxy reads a commit.

The proxy needs about a millisecond to see a commit, and many on a busy machine. But Linux can send a signal of our choice when bytes
arrive at a socket, and for a local connection it does so inside of the sender's own call. It cannot tell a commit from another
request, so each request stops the program until the proxy has read it. On other systems, this module does nothing.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tautolog.local.programs.run import Run


class Freezer:
    """The connections whose bytes stop their runs."""

    def __init__(self) -> None:
        self._watched: dict[asyncio.WriteTransport, Run] = {}

    def watch(self, run: Run) -> None:
        """Let the present connections of a run stop it."""
        if sys.platform == "linux":
            for connection in run.connections - self._watched.keys():
                with suppress(OSError, ValueError):  # it is closed
                    socket = connection.get_extra_info("socket")
                    fcntl.fcntl(socket, fcntl.F_SETSIG, signal.SIGSTOP)  # first, because the default signal kills
                    fcntl.fcntl(socket, fcntl.F_SETOWN, -run.tree.group)
                    fcntl.fcntl(socket, fcntl.F_SETFL, fcntl.fcntl(socket, fcntl.F_GETFL) | os.O_ASYNC)
                    self._watched[connection] = run

    def thaw(self, run: Run) -> None:
        """Let a run continue that a request may have stopped."""
        if run in self._watched.values() and run.fault != "pause":
            run.tree.thaw()

    def end(self, frozen: Run | None = None) -> None:
        """Watch no more connections, and let all runs continue but the `frozen` one."""
        for connection in self._watched:
            with suppress(OSError, ValueError):  # same
                socket = connection.get_extra_info("socket")
                fcntl.fcntl(socket, fcntl.F_SETFL, fcntl.fcntl(socket, fcntl.F_GETFL) & ~os.O_ASYNC)
        for run in set(self._watched.values()) - {frozen}:
            self.thaw(run)
        self._watched.clear()
