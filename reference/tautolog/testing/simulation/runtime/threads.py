"""The threads of a user's program. Each is a greenlet, so only one runs at a time, and the seed chooses the next one.

A thread runs until it waits (`wait_until`), or until the seed lets another one run at a `switch_point`. Such a switch takes no time. So
no fault strikes while a thread holds the lock of a library that all hosts share.

The threads of a process that has ended never run again. They are kept, because Python would run each `finally` when it frees them.
`tautolog.testing.simulation.runtime.stdlib` connects the standard library to this module.

In a loop of `select` with timeouts below a millisecond, each wait grows up to 20 ms.
"""

from __future__ import annotations

import asyncio
import contextvars
import itertools
import sys
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from types import FrameType
from typing import Any, Final

from greenlet import getcurrent, greenlet  # type: ignore[import-untyped]  # it has no types

from tautolog.sim.loop import SimLoop
from tautolog.testing.simulation.runtime.private import Private

EFFECT_SECONDS: Final = 0.002
"""The time before and after an effect. It includes the start of a millisecond, because a plan counts in milliseconds."""
STRIDES: Final = (2, 10, 200)
"""Each process draws one of these: the most switch points between two switches."""
SLICE_POINTS: Final = 1000
"""A process that passes so many switch points without waiting is computing, and time must pass."""
LONGEST_SLICE_MS: Final = 50
"""The first slice takes 1 ms, and each further one 1 ms more, so that a busy loop costs few slices."""
FOREVER_SECONDS: Final = 1e9

_get_running_loop: Final = asyncio._get_running_loop  # noqa: SLF001  # documented for those who write event loops
_set_running_loop: Final = asyncio._set_running_loop  # noqa: SLF001  # same
_idents: Final = itertools.count(6_000_001)
"""The source of the ids of threads. The ids come from the numbers of processes, and must not name a real process
(`pinning.PARENT_PID`)."""
_idle: Final[list[greenlet]] = []
"""Greenlets without a job. A new one needs a system call for its stack."""


class SimThread:
    """One thread of a process."""

    def __init__(self, threads: Threads) -> None:
        self.threads = threads
        self.ident = next(_idents)
        self.handle: Any = None
        """The `threading.Thread` of this thread."""
        self.locals: dict[Any, dict[str, Any]] = {}
        """The values of this thread in each `threading.local`."""
        self.signal_handlers: deque[Callable[[], object]] = deque()
        """The handlers of the signals that have arrived. They run when it waits."""
        self.defers_signals = False
        """Whether the thread is in compiled code, where signal handlers cannot run."""
        self.uninterrupted = False
        """Whether the thread passes switch points and effects without a stop."""
        self.imports_common = False
        """Whether the thread is importing a module that all processes have in common."""
        self.short_waits = 0
        """How many of the thread's last waits for sockets were shorter than the kernel allows, and ended without an event."""
        self.is_waiting = False
        self.job: Callable[[], object] | None = None
        self.runner: greenlet | None = None

    def wake(self) -> None:
        """If the thread waits, let it test its condition again."""
        if self.is_waiting:
            self.is_waiting = False
            self.threads.make_ready(self)

    def handle_signals(self) -> None:
        """Run the handlers of the signals that have arrived."""
        while self.signal_handlers and not self.defers_signals:
            self.signal_handlers.popleft()()

    @property
    def frame(self) -> FrameType | None:
        """The place at which it has stopped."""
        return None if self.runner is None else self.runner.gr_frame


class _Running:
    thread: SimThread | None = None
    """The thread that runs now, or None while the simulator itself runs."""
    scheduler: greenlet
    last: Threads | None = None
    """The process whose modules and environment are in place."""


running: Final = _Running()


class Threads:
    """The threads of one run of a process. `background` is a loop that runs even if all of them wait."""

    def __init__(self, background: SimLoop) -> None:
        self.background = background
        self.main = SimThread(self)
        self.alive: dict[SimThread, None] = {self.main: None}
        self.has_ended = False
        self.on_enter: Callable[[], None] = lambda: None
        """Called before a thread runs, if the last one belonged to another process."""
        self.on_leave: Callable[[], None] = lambda: None
        self.on_end: list[Callable[[], None]] = []
        """Each releases something that the kernel takes from a process that has ended."""
        self.on_effect: Callable[[str], None] | None = None
        """Called before and after each effect. Without it, effects take no time."""
        self.private: Private | None = None
        """The state that this process has for itself in common objects. The test's process has no such state."""
        self.parts: dict[Callable[..., Any], Any] = {}
        """What the replacements of the standard library keep for this process (`part`)."""
        self._stream = background.machine.site.choices.stream(f"threads/{background.machine.host}")
        self._stride = self._stream.pick(STRIDES)
        self._until_switch = 0
        self._points = self._slices = 0
        self._ready: list[SimThread] = []
        self._is_due = False

    def part(self, make: Callable[[Threads], Any]) -> Any:
        """The result of `make(self)`, which is called once for each process."""
        if make not in self.parts:
            self.parts[make] = make(self)
        return self.parts[make]

    def start(self, function: Callable[[], object]) -> SimThread:
        """Start a thread. It has an empty context."""
        thread = SimThread(self)
        self.alive[thread] = None

        def job() -> None:
            contextvars.Context().run(function)
            del self.alive[thread]

        thread.job = job
        self.make_ready(thread)
        return thread

    def run_in_main(self, job: Callable[[], object]) -> None:
        """Let the main thread, which has no job, run this one now. Return when it has ended or waits."""
        if self.has_ended:
            return
        self.main.job = job
        self._switch(self.main)
        if self.main in self._ready:
            self._dispatch_ready()
        elif not self._ready:
            self._points = self._slices = 0

    def end(self) -> None:
        """The process has ended."""
        if not self.has_ended:
            self.has_ended = True
            for release in self.on_end:
                release()
            if self.main.job is None and self.main.runner is not None:
                self.main.runner.gr_context = None  # a callback may have set a context variable
                _idle.append(self.main.runner)
                self.main.runner = None

    def make_ready(self, thread: SimThread) -> None:
        """Let a thread run soon."""
        if not self.has_ended:
            self._ready.append(thread)
            if not self._is_due:
                self._is_due = True
                self.background.call_soon(self._dispatch)

    def _dispatch(self) -> None:
        if self._points >= SLICE_POINTS:
            self._points = 0
            self._slices = min(self._slices + 1, LONGEST_SLICE_MS)
            self.background.call_later(self._slices / 1000, self._dispatch)
            return
        self._dispatch_ready()
        if self._ready:
            self.background.call_soon(self._dispatch)
        else:
            self._is_due = False

    def _dispatch_ready(self) -> None:
        ready = self._ready
        while ready and self._points < SLICE_POINTS and not self.has_ended:
            self._points += 1
            self._switch(ready.pop(self._stream.below(len(ready)) if len(ready) > 1 else 0))
        if not ready:
            self._points = self._slices = 0

    def _switch(self, thread: SimThread) -> None:
        """Run a thread until it stops."""
        if running.last is not self:
            leave_process()
            running.last = self
            self.on_enter()
        if thread.runner is None:
            thread.runner = _idle.pop() if _idle else greenlet(_run_jobs)
        loop = _get_running_loop()
        _set_running_loop(None)
        running.thread, running.scheduler = thread, getcurrent()
        try:
            thread.runner.switch()
        finally:
            running.thread = None
            _set_running_loop(loop)

    def pass_point(self, thread: SimThread) -> None:
        """Let the seed decide whether this thread goes on."""
        self._points += 1
        if self._points < SLICE_POINTS and not self.has_ended:
            if not self._ready:
                return
            self._until_switch -= 1
            if self._until_switch >= 0:
                return
            self._until_switch = self._stream.below(self._stride)
        self.make_ready(thread)
        _suspend()
        thread.handle_signals()


def _run_jobs() -> None:
    while True:
        thread = running.thread
        assert thread is not None
        assert thread.job is not None
        thread.job()
        thread.job, thread.runner = None, getcurrent()
        if thread is not thread.threads.main:  # the greenlets of SQLAlchemy return to the one that has started them
            _idle.append(thread.runner)
            thread.runner = None
        del thread
        running.scheduler.switch()


def _suspend() -> None:
    """Return to the simulator. asyncio keeps some state for each real thread, so it is put aside meanwhile."""
    current_thread().runner = getcurrent()  # a library may have switched to a greenlet of its own
    loop: Any = _get_running_loop()
    if loop is None:
        running.scheduler.switch()
        return
    task, hooks = asyncio.current_task(loop), sys.get_asyncgen_hooks()
    if task is not None:
        asyncio._leave_task(loop, task)  # noqa: SLF001  # documented for those who write tasks
    sys.set_asyncgen_hooks(None, None)
    running.scheduler.switch()
    sys.set_asyncgen_hooks(*hooks)
    _set_running_loop(loop)
    if task is not None:
        asyncio._enter_task(loop, task)  # noqa: SLF001  # same


def leave_process() -> None:
    """Put the modules and the environment of the test back in place."""
    if running.last is not None:
        running.last.on_leave()
        running.last = None


class Waiters:
    """The threads that wait for a change of one thing."""

    __slots__ = ("threads",)

    def __init__(self) -> None:
        self.threads: list[SimThread] = []

    def wake(self) -> None:
        """Let the waiting threads test their conditions again."""
        for thread in self.threads:
            thread.wake()


def current_thread() -> SimThread:
    """The thread that runs."""
    if running.thread is None:
        raise RuntimeError("only a thread of a simulated program can do this, not a callback of the simulator")
    return running.thread


def own_state() -> Private | None:
    """Where the changes of the caller belong. None if they are for all processes: those of the test, and of a common import."""
    thread = running.thread
    return None if thread is None or thread.imports_common else thread.threads.private


def background_loop() -> SimLoop:
    """The loop for work that goes on while the threads of the calling process wait. Its callbacks must not wait."""
    return current_thread().threads.background


def wait_until(condition: Callable[[], object], changes: Sequence[Waiters], seconds: float | None = None) -> bool:
    """Block the calling thread until `condition()` holds, at most for `seconds`. Return whether it holds.

    The condition is tested at the start, and whenever one of `changes` wakes its threads.
    """
    if condition():
        return True
    if seconds is not None and seconds <= 0:
        switch_point()
        return bool(condition())
    thread = current_thread()
    is_over = False

    def expire() -> None:
        nonlocal is_over
        is_over = True
        thread.wake()

    endless = seconds is None or seconds > FOREVER_SECONDS
    timer = None if endless else thread.threads.background.call_later(seconds or 0, expire)
    for waiters in changes:
        waiters.threads.append(thread)
    try:
        while not is_over:
            if not thread.signal_handlers or thread.defers_signals:
                thread.is_waiting = True
                _suspend()
            thread.handle_signals()
            if condition():
                return True
        return False
    finally:
        for waiters in changes:
            waiters.threads.remove(thread)
        if timer is not None:
            timer.cancel()


def sleep(seconds: float) -> None:
    """Block the calling thread."""
    wait_until(bool, (), seconds)


def switch_point() -> None:
    """Here another thread may run. A loop that passes such a point lets time pass."""
    thread = running.thread
    if thread is not None and not thread.uninterrupted:
        thread.threads.pass_point(thread)


def effect(text: str) -> None:
    """A moment before or after an effect that outlasts the process, as in "before a commit of SQLite". A kill may aim at it."""
    thread = running.thread
    if thread is not None and not thread.uninterrupted and thread.threads.on_effect is not None:
        thread.threads.on_effect(text)
        sleep(EFFECT_SECONDS)


@contextmanager
def interruptions(*, allowed: bool) -> Iterator[None]:
    """Decide whether the calling thread stops at switch points and effects in this block."""
    thread = current_thread()
    before, thread.uninterrupted = thread.uninterrupted, not allowed
    try:
        yield
    finally:
        thread.uninterrupted = before


@contextmanager
def without_running_loop() -> Iterator[None]:
    """Let plain code in a task see no running loop, so that it can use Django's ORM or `asyncio.run`."""
    loop: Any = _get_running_loop()
    task: Any = asyncio.current_task(loop)
    asyncio._leave_task(loop, task)  # noqa: SLF001  # documented for those who write tasks
    _set_running_loop(None)
    try:
        yield
    finally:
        _set_running_loop(loop)
        asyncio._enter_task(loop, task)  # noqa: SLF001  # same
