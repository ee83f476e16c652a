"""An event loop in a thread of its own, in which plain functions wait for a coroutine. `Worker.send` uses it outside of event loops.

`wait_for` returns only when the coroutine has ended, wherever an application calls it:

| situation | what would go wrong | so |
|---|---|---|
| gevent | its threads are greenlets, and all greenlets would see the loop as their own; Django then refuses queries | the loop has a thread of the operating system |
| a fork | the child lacks the thread, and shares an epoll object, from which its clean-up would remove the parent's sockets | each process has its own loop, which uses `poll` |
| the exit | `ThreadPoolExecutor` refuses the lookup of a host, and from Python 3.12 on no thread starts | the loop does without both |
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import inspect
import os
import selectors
import socket
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from types import FrameType
from typing import Any

from tautolog.common.threads import NewThreads
from tautolog.worker.connections.kafka import LEAVE_SECONDS

START_SECONDS = 0.001


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        super().__init__(getattr(selectors, "PollSelector", selectors.SelectSelector)())
        self._process = os.getpid()

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]  # any arguments
        return super().run_in_executor(executor or NewThreads(), func, *args)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if os.getpid() == self._process:  # a child would report the tasks of its parent as unfinished
            super().call_exception_handler(context)


_LOOPS: dict[tuple[int, bool], _Loop] = {}
"""By the process, and by whether gevent had patched it. No hook finds each fork, because uWSGI forks in C."""


def caller_is_in_loop() -> bool:
    """Whether an event loop runs the caller, who must then not block."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    if "greenlet" not in sys.modules or not (_is_patched() or "eventlet" in sys.modules):
        return True
    # The loop may belong to another greenlet of this thread. Each greenlet has its own stack.
    frame: FrameType | None = inspect.currentframe()
    while frame is not None:
        if frame.f_code.co_flags & inspect.CO_COROUTINE or frame.f_globals.get("__package__") == "asyncio":
            return True
        frame = frame.f_back
    return False


def wait_for(coroutine: Coroutine[Any, Any, None]) -> None:
    """Run the coroutine to its end, and raise its error. Under gevent, other greenlets run meanwhile."""
    loop = _running_loop()
    if loop is None:
        with asyncio.Runner(loop_factory=_Loop) as runner:
            runner.run(coroutine)
    elif _is_patched():
        _wait_in_greenlet(coroutine, loop)
    else:
        asyncio.run_coroutine_threadsafe(coroutine, loop).result()


def _wait_in_greenlet(coroutine: Coroutine[Any, Any, None], loop: _Loop) -> None:
    """Wait for a socket. If a greenlet waits for the lock of another thread, gevent may take that for a deadlock."""
    ended: list[asyncio.Task[None]] = []
    waiting, other = socket.socketpair()
    descriptor = other.detach()  # a socket of gevent belongs to one thread

    def wake(task: asyncio.Task[None]) -> None:
        ended.append(task)
        with contextlib.suppress(OSError), socket.socket(fileno=descriptor) as waking:  # the caller may have left
            waking.send(b"\0")

    with waiting:
        waiting.settimeout(None)
        loop.call_soon_threadsafe(lambda: loop.create_task(coroutine).add_done_callback(wake))
        waiting.recv(1)
    ended[0].result()


def _is_patched() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def _running_loop() -> _Loop | None:
    """The loop of this process, or None if no thread can start. It takes no lock, because a fork may copy a locked one."""
    key = os.getpid(), _is_patched()
    if key not in _LOOPS:
        errors: list[Exception] = []
        try:
            if key[1]:
                # The first hub imports modules. Two threads that do so at once wait for ever for a lock that needs a hub.
                sys.modules["gevent"].get_hub()
                sys.modules["gevent.monkey"].get_original("_thread", "start_new_thread")(_serve, (key, errors))
            else:
                threading.Thread(target=_serve, args=(key, errors), name="worker.send", daemon=True).start()
        except RuntimeError:
            return None
        while key not in _LOOPS:
            if errors:
                raise errors[0]
            time.sleep(START_SECONDS)
    return _LOOPS[key]


def _serve(key: tuple[int, bool], errors: list[Exception]) -> None:
    """The thread creates its loop, because gevent's `poll` works only in the thread that has created it."""
    try:
        loop = _Loop()
    except Exception as error:  # noqa: BLE001  # no free file descriptor, for example
        errors.append(error)
        return
    if _LOOPS.setdefault(key, loop) is loop:  # or else another thread was faster
        loop.run_forever()
    loop.close()


@atexit.register
def _close_connections() -> None:
    if (os.getpid(), _is_patched()) in _LOOPS:
        wait_for(_cancel_others())


async def _cancel_others() -> None:
    if others := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in others:
            task.cancel()
        await asyncio.wait(others, timeout=LEAVE_SECONDS)
