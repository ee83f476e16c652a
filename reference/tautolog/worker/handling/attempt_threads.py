"""Executors that note each thread in the attempt that starts it (`Outbox.threads`).

No thread can be cancelled. So an attempt that is cancelled, or that exceeds its timeout, ends only when its threads have.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from typing import Any

from tautolog.worker.handling.threads import HandlerThreads
from tautolog.worker.message import CURRENT_ATTEMPT


class _Noting(Executor):
    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future = super().submit(function, *args, **kwargs)
        if (attempt := CURRENT_ATTEMPT.get()) is not None:
            if attempt.threads is None:
                attempt.threads = {}
            attempt.threads[future] = None
            future.add_done_callback(attempt.threads.pop)
        return future


class AttemptThreads(_Noting, HandlerThreads):
    """The threads of plain handlers."""


class DefaultThreads(_Noting, ThreadPoolExecutor):
    """A default executor for the event loop, which has the threads of `asyncio.to_thread`."""
