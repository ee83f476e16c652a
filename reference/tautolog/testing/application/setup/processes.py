"""What the operating system shows of a program: whether it computes, and where it listens."""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tautolog.local.programs.process_tree import MARK

BUSY: Final = 0.05
"""A program that needs more than this share of a core may still be starting."""
SEARCH_S: Final = 0.5


class Processes:
    """The processes of the program whose output is in `log`."""

    def __init__(self, log: Path) -> None:
        self.ports: set[int] = set()
        """The ports at which the program listens."""
        self.members: list[psutil.Process] = []
        self.busy_at = self._searched_at = time.monotonic()
        self._mark = f"{log}:"
        self._cpu_s = 0.0

    def look(self) -> None:
        """Note the present state."""
        now = time.monotonic()
        if now >= self._searched_at + SEARCH_S:
            cpu_s = self._search()
            if abs(cpu_s - self._cpu_s) > BUSY * (now - self._searched_at):
                self.busy_at = now
            self._cpu_s, self._searched_at = cpu_s, now

    def _search(self) -> float:
        """Find the members and their ports, and return their CPU time."""
        self.members, cpu_s = [], 0.0
        for process in psutil.Process().children(recursive=True):  # a parent comes before its children
            with suppress(psutil.Error, OSError):
                if process.parent() in self.members or process.environ().get(MARK, "").startswith(self._mark):
                    self.members.append(process)
                    cpu_s += sum(process.cpu_times()[:2])
                    sockets = process.net_connections("tcp")
                    self.ports |= {socket.laddr.port for socket in sockets if socket.status == psutil.CONN_LISTEN}
        return cpu_s
