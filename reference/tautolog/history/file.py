"""Writes the history of a run: one JSON line for each event, from many threads.

Worker processes can write to the same file, so each line is appended at once. The events have their real order and time. If an
operation is still open at the end of the run, the checkers treat its result as unknown.
"""

from __future__ import annotations

import heapq
import json
import threading
import time
from pathlib import Path
from types import TracebackType
from typing import Any, Self


class HistoryFile:
    """An append-only JSON Lines file. `time` is in nanoseconds, on the monotonic clock that all processes of a machine share."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.unlink(missing_ok=True)
        self._file = path.open("ab", buffering=0)
        self._lock = threading.Lock()
        self._free: list[int] = []
        self._next_slot = 9

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with self._lock:
            self._file.close()

    def event(self, process: int | str, kind: str, function: str, value: Any, **fields: Any) -> None:
        """Write one event. Events that arrive after the recorder was closed are dropped."""
        with self._lock:
            if not self._file.closed:
                now = time.monotonic_ns()
                line = {"time": now, "process": process, "type": kind, "f": function, "value": value, **fields}
                self._file.write(json.dumps(line, separators=(",", ":")).encode() + b"\n")

    def slot(self) -> int:
        """Return a free process number, from 10 on, for an asynchronous operation. A process can have only one open operation."""
        with self._lock:
            if self._free:
                return heapq.heappop(self._free)
            self._next_slot += 1
            return self._next_slot

    def release(self, slot: int) -> None:
        """Make a process number free again after its operation was answered."""
        with self._lock:
            heapq.heappush(self._free, slot)
