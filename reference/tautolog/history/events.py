"""The fields of an event, its line in a file, and the rule that a process has one open operation."""

from __future__ import annotations

import heapq
import json
import threading
from collections.abc import Mapping
from typing import Any

_encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), allow_nan=False).encode


def event(time_ns: int, process: int | str, kind: str, f: str, value: Any) -> dict[str, Any]:
    """Return the fields that every event has. `kind` is `invoke`, `ok`, `fail` or `info`."""
    return {"time": time_ns, "process": process, "type": kind, "f": f, "value": value}


def line(fields: Mapping[str, Any]) -> bytes:
    r"""Return an event as a line of JSON. The digests of the stored plans depend on these bytes.

    A lone surrogate, as in the name of a file, has no UTF-8. Python's escape for it is also that of JSON.

    >>> line({"value": ["é\udc80", None]})
    b'{"value":["\xc3\xa9\\udc80",null]}\n'
    """
    return f"{_encode(fields)}\n".encode(errors="backslashreplace")


class Lanes:
    """Numbers for the processes of one client, from 0 on. Operations that are open at the same time need different processes.

    The lowest free number comes first, so that a picture of the history has few lanes.
    """

    def __init__(self) -> None:
        self._free: list[int] = []
        self._used = 0
        self._lock = threading.Lock()

    def take(self) -> int:
        """Return a number without an open operation."""
        with self._lock:
            if self._free:
                return heapq.heappop(self._free)
            self._used += 1
            return self._used - 1

    def release(self, lane: int) -> None:
        """Free a number. An operation with an unknown result keeps its number, because it may still take effect."""
        with self._lock:
            heapq.heappush(self._free, lane)
