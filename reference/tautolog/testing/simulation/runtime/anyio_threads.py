"""Gives each process its own worker threads of anyio, in which FastStream and FastAPI run plain functions.

All processes have one copy of anyio, and anyio 4.17 keeps its idle threads in a variable of a module. With one pool, a
host that has restarted would give its job to a thread of its earlier start, which never runs again. A job could also
run in a thread of another host. Versions that keep the threads of each event loop apart need no change.
"""

from __future__ import annotations

import sys
from typing import Any, Final

from tautolog.testing.simulation.runtime.threads import Threads, running

BACKEND: Final = "anyio._backends._asyncio"
"""The module that has the pool. anyio imports it at its first use, which may be in the middle of a run."""


class _PoolOfCaller:
    """Stands in the place of anyio's pool, and passes each call to the pool of the calling process."""

    def __init__(self, real_pool: Any) -> None:
        self._real_pool = real_pool

    def _new_pool(self, _: Threads) -> Any:
        return type(self._real_pool)()

    def __getattr__(self, name: str) -> Any:
        if running.thread is None:
            return getattr(self._real_pool, name)
        return getattr(running.thread.threads.part(self._new_pool), name)


def install() -> None:
    """Replace the pool, if `BACKEND` is imported and has one."""
    if BACKEND in sys.modules:
        names = vars(sys.modules[BACKEND])  # `setattr` would change it only for the host that has imported it
        if "_threadpool" in names:
            names["_threadpool"] = _PoolOfCaller(names["_threadpool"])
