"""Tells whether the other threads of this process are at rest, and what each one waits for.

A slow thread and a blocked one look the same to a timeout, so this asks Linux. A thread that waits for the interpreter's
lock also sleeps. But reading a file releases that lock, so such a thread cannot be unchanged in two snapshots.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Iterator
from types import FrameType
from typing import Final

import attrs

_TASKS: Final = "/proc/self/task"
_NO_FUNCTION: Final = b"0"
"""What `wchan` says of a thread that has fallen asleep, but is still in the run queue of a busy core."""
STILL_SECONDS: Final = 0.1
"""Other systems only show that no thread moves for a while. A wrong guess there changes an order, and no verdict."""


@attrs.frozen
class Rest:
    """A moment at which all other threads sleep. Nothing has run between two that are equal."""

    _progress: object
    _outside: frozenset[int]

    def waits_outside(self, thread: threading.Thread) -> bool:
        """Whether a thread waits for a socket or the clock, and not for a lock, a queue or another thread."""
        return thread.native_id in self._outside


def rest() -> Rest | None:
    """A snapshot of the other threads, or None if one of them can run."""
    if not os.path.isdir(_TASKS):  # noqa: PTH112  # pathlib would double the cost of a snapshot
        time.sleep(STILL_SECONDS)
        frames = sys._current_frames()  # noqa: SLF001  # the documented way
        del frames[threading.get_ident()]
        return Rest({id_: (frame.f_code, frame.f_lasti) for id_, frame in frames.items()}, frozenset())
    deadline = time.monotonic() + STILL_SECONDS
    while (snapshot := _sleeping_threads()) is not None:
        switches, functions = snapshot
        named = {id_: function for id_, function in functions.items() if function != _NO_FUNCTION}
        if len(named) in {0, len(functions)} or time.monotonic() > deadline:  # some kernels never name a function
            return Rest(switches, frozenset(id_ for id_, function in named.items() if b"futex" not in function))
        time.sleep(0.001)
    return None


def _sleeping_threads() -> tuple[object, dict[int, bytes]] | None:
    """The context switches of the other threads, and the function in which each one sleeps. None if one can run."""
    switches = {}
    functions = {}
    for id_ in map(int, os.listdir(_TASKS)):  # noqa: PTH208  # see `rest`
        if id_ == threading.get_native_id():
            continue
        try:
            status = _read(id_, "status")
            functions[id_] = _read(id_, "wchan")
        except OSError:  # it has just ended
            return None
        if b"State:\tS" not in status:
            return None
        switches[id_] = [line for line in status.splitlines() if b"ctxt_switches" in line]
    return switches, functions


def frames_of(thread: threading.Thread) -> Iterator[FrameType]:
    """The stack of a thread, beginning with the innermost frame."""
    frame = sys._current_frames().get(thread.ident or 0)  # noqa: SLF001  # the documented way
    while frame is not None:
        yield frame
        frame = frame.f_back


def _read(id_: int, name: str) -> bytes:
    with open(f"{_TASKS}/{id_}/{name}", "rb", buffering=0) as file:  # noqa: PTH123  # see `rest`
        return file.read(1 << 14)
