"""Ends a step that would never end, so that a campaign names its seed and its place instead of hanging.

Virtual time stands still during a step, so only the CPU time can tell. A signal looks at the stack from time to time, and changes nothing
in a run whose steps end. Only the main thread of a process gets signals, so a run in another thread is not watched.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise, takewhile
from traceback import walk_stack
from types import FrameType
from typing import Final

from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.scheduler import Scheduler

TICK_SECONDS: Final = 0.25
MOST_TICKS: Final = 20
"""A step needs milliseconds. Ticks are counted and not seconds, because a long collection of garbage gives only one."""


class _Watch:
    def __init__(self) -> None:
        self._unchanged: list[FrameType] = []
        """The calls of the current step that each of its ticks has seen, the outermost first."""
        self._ticks = 0

    def tick(self, _: int, frame: FrameType | None) -> None:
        calls = _calls_of_step(frame)
        same = [one for one, _ in takewhile(lambda pair: pair[0] is pair[1], zip(calls, self._unchanged, strict=False))]
        self._unchanged, self._ticks = (same, self._ticks + 1) if same else (calls, 0)
        if self._ticks >= MOST_TICKS:
            self._ticks = 0
            place = f"{same[-1].f_code.co_qualname} of {same[-1].f_globals.get('__name__')}"
            # No broker contains this exception. The process in which it is raised names the broker.
            raise CheckFailed(1, f"a step does not end: it stays in {place}", Guarantee.PROGRESS)


def _calls_of_step(frame: FrameType | None) -> list[FrameType]:
    """A step begins where the scheduler calls out. A drill has no scheduler, and calls the core itself."""
    stack = [one for one, _ in walk_stack(frame)][::-1] if frame else []
    for index, (caller, called) in enumerate(pairwise(stack), 1):
        in_core = called.f_globals.get("__name__", "").startswith("tautolog.core.")
        if in_core or caller.f_code is Scheduler.run_until.__code__:
            return stack[index:]
    return []


@contextmanager
def watched() -> Iterator[None]:
    """Within the block, raise `CheckFailed` in a step that has used five seconds of CPU time."""
    usable = hasattr(signal, "setitimer") and threading.current_thread() is threading.main_thread()
    if not usable or signal.getsignal(signal.SIGVTALRM) is not signal.SIG_DFL:
        yield
        return
    signal.signal(signal.SIGVTALRM, _Watch().tick)
    signal.setitimer(signal.ITIMER_VIRTUAL, TICK_SECONDS, TICK_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, signal.SIG_DFL)
