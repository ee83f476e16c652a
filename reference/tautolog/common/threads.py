"""Threads for rare blocking calls. Without a pool, a hung call delays no other one, and the exit waits for none."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
from typing import Any


class NewThreads(Executor):
    """Runs each call in a new daemon thread, or in the caller's if none can start, as during the exit."""

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()

        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function(*args, **kwargs))
                except BaseException as error:  # noqa: BLE001  # the caller decides
                    future.set_exception(error)

        try:
            threading.Thread(target=run, name="tautolog", daemon=True).start()
        except RuntimeError:
            run()
        return future
