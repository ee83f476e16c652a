"""Pools of worker processes that never outlive their parent, and that end quietly at Ctrl-C."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError, ProcessPoolExecutor
from contextlib import suppress
from multiprocessing import get_context, parent_process
from threading import Thread
from typing import Any

PR_SET_PDEATHSIG = 1


def process_pool(jobs: int, *, start: str | None = "spawn", max_tasks: int | None = None) -> ProcessPoolExecutor:
    """A pool of `jobs` processes. `start` is a start method of `multiprocessing`, or None for its default.

    A new process replaces one that has done `max_tasks` tasks.
    """
    return _Pool(jobs, get_context(start), _prepare_worker, max_tasks_per_child=max_tasks)


class _Future(Future[Any]):
    def set_exception(self, exception: BaseException | None) -> None:
        with suppress(InvalidStateError):
            super().set_exception(exception)


class _Pool(ProcessPoolExecutor):
    """When a worker dies, Python 3.11 also fails the cancelled futures. That ends its cleanup with a traceback."""

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future = super().submit(fn, *args, **kwargs)
        future.__class__ = _Future  # the pool has no other way to choose the class
        return future


def _prepare_worker() -> None:
    # Ctrl-C reaches all processes of a terminal. It ends the workers at once and without a traceback,
    # unless their parent ignores it, as a command in the background of a script does.
    if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    end_with_parent()


def end_with_parent(*, even_if_busy: bool = False) -> None:
    """A parent that is killed cannot shut its pool down, and the workers would wait for the next task for ever.

    A thread cannot act while a long call into C holds the GIL. With `even_if_busy`, Linux then kills the process. It also does so
    when only the thread of the parent ends that has started it.
    """
    if even_if_busy and sys.platform == "linux":
        import ctypes  # noqa: PLC0415  # few processes need it

        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    Thread(target=_wait_for_parent, daemon=True).start()


def _wait_for_parent() -> None:
    parent = parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)
