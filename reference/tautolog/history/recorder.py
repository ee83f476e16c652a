"""Records the history of a simulated run as JSON Lines, with simulated time. The format is that of the checkers.

Clients are numbered processes with one open operation at a time: `invoke` begins it, `complete` ends it. When a client crashes,
its open operations end with `info` (unknown), and its next incarnation gets new numbers. Events of `nemesis`, `cluster` and `broker-N`
describe the system.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tautolog.history.events import event, line


class Recorder:
    """The history of one run. `now_ns` returns the simulated time."""

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self.clients: list[str] = []
        """The client of each process, by the number of the process."""
        self._now_ns = now_ns
        self._lines: list[bytes] = []
        self._values = 0
        self._open: dict[int, tuple[str, Any]] = {}
        self._owners: dict[str, list[int]] = {}

    def new_process(self, owner: str) -> int:
        """Return a new number for a process. It ends when the client `owner` crashes."""
        number = len(self.clients)
        self.clients.append(owner)
        self._owners.setdefault(owner, []).append(number)
        return number

    def new_value(self) -> int:
        """Return a value that was never sent."""
        self._values += 1
        return self._values

    def invoke(self, process: int, f: str, value: Any, **extra: Any) -> None:
        """Record the begin of an operation."""
        self._open[process] = (f, value)
        self._write(process, "invoke", f, value, extra)

    def complete(self, process: int, kind: str, f: str, value: Any, **extra: Any) -> None:
        """Record the end of an operation: `ok`, `fail` or `info`."""
        self._open.pop(process, None)
        self._write(process, kind, f, value, extra)

    def whole(self, process: int, kind: str, f: str, value: Any, **extra: Any) -> None:
        """Record an operation that begins and ends at once."""
        self._write(process, "invoke", f, value if f != "poll" else [["poll"]], extra)
        self._write(process, kind, f, value, extra)

    def note(self, lane: str, f: str, value: Any = None, **extra: Any) -> None:
        """Record an event of the system."""
        self._write(lane, "info", f, value, extra)

    def crashed(self, owner: str) -> None:
        """End the open operations of a client that crashed as unknown."""
        for process in self._owners.pop(owner, ()):
            if process in self._open:
                f, value = self._open[process]
                self.complete(process, "info", f, value)

    def close(self) -> None:
        """End all open operations as unknown."""
        for owner in list(self._owners):
            self.crashed(owner)

    @property
    def events(self) -> int:
        """The number of lines."""
        return len(self._lines)

    def history(self) -> bytes:
        """The whole history in the file format."""
        return b"".join(self._lines)

    def _write(self, process: int | str, kind: str, f: str, value: Any, extra: dict[str, Any]) -> None:
        self._lines.append(line({"index": len(self._lines), **event(self._now_ns(), process, kind, f, value), **extra}))
