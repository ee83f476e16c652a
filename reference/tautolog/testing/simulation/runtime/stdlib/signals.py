"""Each simulated process has its own signal handlers. They run in its main thread. No signal leaves the simulation."""

from __future__ import annotations

import errno
import os
import signal
from functools import partial
from typing import Any

from tautolog.testing.simulation.runtime.pinning import PARENT_PID
from tautolog.testing.simulation.runtime.stdlib.patching import put, replaces
from tautolog.testing.simulation.runtime.stdlib.sockets import endpoints
from tautolog.testing.simulation.runtime.threads import Threads, current_thread, running, sleep, wait_until
from tautolog.testing.simulation.runtime.unsupported import stop


class Handlers:
    """What one process has set with the module `signal`."""

    def __init__(self, threads: Threads) -> None:
        self._threads = threads
        self.by_number: dict[int, Any] = {signal.SIGINT: signal.default_int_handler}
        self.wakeup_fd = -1
        self.handled = 0

    def deliver(self, number: int) -> bool:
        """Let the main thread run the handler when it next waits. Return False if the signal ends the process."""
        handler = self.by_number.get(number, signal.SIG_DFL)
        if callable(handler):
            if self.wakeup_fd in endpoints:  # this is how asyncio's own loop learns of it
                endpoints[self.wakeup_fd].write(bytes([number]))
            self._threads.main.signal_handlers.append(partial(self._handle, handler, number))
            self._threads.main.wake()
        return bool(handler != signal.SIG_DFL)

    def _handle(self, handler: Any, number: int) -> None:
        self.handled += 1
        handler(number, None)


def _handlers() -> Handlers:
    handlers: Handlers = current_thread().threads.part(Handlers)
    return handlers


def _require_main_thread(name: str) -> None:
    if current_thread() is not current_thread().threads.main:
        raise ValueError(f"{name} only works in main thread of the main interpreter")


def install() -> None:
    """Replace the functions of `signal`, and those of `os` that end a process."""

    @replaces(signal)
    def getsignal(number: int) -> Any:
        return _handlers().by_number.get(number, signal.SIG_DFL)

    @replaces(signal, "signal")
    def set_handler(number: int, handler: Any) -> Any:
        _require_main_thread("signal")
        before = getsignal(number)
        _handlers().by_number[number] = handler
        _process().loop.remove_signal_handler(number)
        return before

    @replaces(signal)
    def set_wakeup_fd(descriptor: int, **_: Any) -> int:
        _require_main_thread("set_wakeup_fd")
        before, _handlers().wakeup_fd = _handlers().wakeup_fd, descriptor
        return before

    @replaces(signal)
    def pause() -> None:
        before = _handlers().handled
        wait_until(lambda: _handlers().handled > before, ())

    @replaces(signal)
    def raise_signal(number: int) -> None:
        _process().signal_itself(number)
        sleep(1e-6)

    @replaces(os)
    def kill(pid: int, number: int) -> None:
        if pid > 0 and pid not in {os.getpid(), PARENT_PID}:  # such as an earlier run, whose id is in a lock file
            raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
        if number and pid != os.getpid():
            stop("a signal to another process")
        if number:
            raise_signal(number)

    leave = os._exit

    @replaces(os)
    def _exit(code: int) -> None:
        if running.thread is None:
            leave(code)
        _process().end_at_once(code)
        sleep(1e-6)  # it never returns

    put(signal, "siginterrupt", lambda _number, _flag: None)
    put(os, "killpg", lambda *_: stop("a signal to another process"))
    for name in ("alarm", "setitimer", "sigwait", "sigwaitinfo", "sigtimedwait", "pthread_kill"):
        put(signal, name, lambda *_, name=name: stop(f"signal.{name}"))


def _process() -> Any:
    return current_thread().threads.background.process
