"""Limits of time and memory.

The searches check the limits often. Other code, such as a sort or a parser, is interrupted by a timer (`enforced`). A
file that is larger than the limit of memory is not read.
"""

from __future__ import annotations

import math
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

if sys.platform == "darwin":
    import resource

TICK = 0.02
"""The timer checks the limits after this many seconds."""

_PAGE = os.sysconf("SC_PAGE_SIZE") if hasattr(os, "sysconf") else 4096


class LimitReached(Exception):  # noqa: N818  # it is no error: the verdict is unknown
    """A limit was reached. The message says which one."""


class Budget:
    """The limits of one check.

    Args:
        seconds: the time from now on, or None.
        megabytes: the resident memory of this process, or None.

    """

    __slots__ = ("_began", "_deadline", "_megabytes", "_seconds")

    def __init__(self, seconds: float | None = None, megabytes: float | None = None) -> None:
        self._began = time.perf_counter()
        self._seconds = seconds
        self._deadline = None if seconds is None else self._began + seconds
        self._megabytes = megabytes

    @property
    def bounded(self) -> bool:
        """Whether there is any limit."""
        return self._deadline is not None or self._megabytes is not None

    @property
    def left(self) -> float:
        """The seconds that are left; infinite without a limit."""
        return math.inf if self._deadline is None else self._deadline - time.perf_counter()

    def check(self) -> None:
        """Raise `LimitReached` if a limit is reached."""
        if self._deadline is not None and time.perf_counter() > self._deadline:
            raise LimitReached(f"the limit of {self._seconds:g} s was reached")
        if self._megabytes is not None and resident_megabytes() > self._megabytes:
            raise LimitReached(f"the limit of {self._megabytes:g} MB was reached")

    def check_room(self, size: int) -> None:
        """Raise `LimitReached` if `size` more bytes would exceed the limit of memory."""
        if self._megabytes is not None and resident_megabytes() + size / 1e6 > self._megabytes:
            raise LimitReached(f"the limit of {self._megabytes:g} MB would be reached")

    @contextmanager
    def enforced(self) -> Iterator[None]:
        """Inside this block, a timer raises `LimitReached` once, at any point of the code.

        It does nothing without a limit, without such a timer, outside of the main thread, or if other code uses the
        timer.
        """
        usable = hasattr(signal, "setitimer") and threading.current_thread() is threading.main_thread()
        if not (self.bounded and usable and signal.getsignal(signal.SIGALRM) is signal.SIG_DFL):
            yield
            return

        def look(_signal: int, _frame: FrameType | None) -> None:
            self.check()
            signal.setitimer(signal.ITIMER_REAL, TICK)  # not an interval: a check must not interrupt another check

        signal.signal(signal.SIGALRM, look)
        try:
            try:
                signal.setitimer(signal.ITIMER_REAL, TICK)
                yield
            finally:
                signal.signal(signal.SIGALRM, lambda _signal, _frame: None)  # a late `look` would start the timer again
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
            signal.signal(signal.SIGALRM, signal.SIG_DFL)

    def part(self, seconds: float) -> Budget:
        """A budget of at most `seconds` within this one."""
        return Budget(min(seconds, self.left), self._megabytes)


def resident_megabytes() -> float:
    """The resident memory of this process; 0 if the system does not provide it. macOS provides only the peak."""
    if sys.platform == "darwin":
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1e6  # in bytes, unlike on Linux
    try:
        file = os.open("/proc/self/statm", os.O_RDONLY)  # no file object: the timer of `enforced` could leave it open
        try:
            return int(os.read(file, 200).split()[1]) * _PAGE / 1e6
        finally:
            os.close(file)
    except (OSError, ValueError, IndexError):
        return 0.0
