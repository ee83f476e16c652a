"""The report of a worker to its group, about once a second: its rate, its lag and its activity."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Mapping

from tautolog.worker.handling.hangs import Hangs
from tautolog.worker.handling.runners import Runners
from tautolog.worker.monitoring.counters import Counters
from tautolog.worker.store import Store, StoreError, WorkerStatus

REPORT_SECONDS = 1.0


def name_of(pid: int | None = None) -> str:
    """Return the name of the worker in a process of this machine, by default in this process."""
    return f"{socket.gethostname()}-{pid or os.getpid()}"


class Reporter:
    """Computes reports from the counters, and writes them to the store."""

    def __init__(self, store: Store, worker: str, counters: Counters, runners: Runners) -> None:
        self._store = store
        self._worker = worker
        self._counters = counters
        self._runners = runners
        self._hangs = Hangs()
        self._start = asyncio.get_running_loop().time()
        self._last = (self._start, counters.finished, 0.0)

    async def report(
        self, lag: Mapping[str, int], ends: Mapping[str, int], waiting: Mapping[str, int], paused: str | None
    ) -> None:
        """Write one report. If the store does not answer, skip this report."""
        now, finished, busy = asyncio.get_running_loop().time(), self._counters.finished, self._runners.busy_seconds
        seconds = max(now - self._last[0], 1e-9)
        running = len(self._runners.running)
        doing = f"running {running} handlers" if running else "waiting for messages" if lag else "without partitions"
        status = WorkerStatus(
            worker=self._worker,
            doing=self._hangs.look(self._runners.running, now) or paused or doing,
            rate=(finished - self._last[1]) / seconds,
            busy=min(1.0, (busy - self._last[2]) / seconds),
            lag=dict(lag),
            ends=dict(ends),
            finished=finished,
            retries=self._counters.retries,
            dead_letters=self._counters.dead_letters,
            uptime=now - self._start,
            deleted=self._counters.deleted,
            waiting=dict(waiting),
        )
        self._last = now, finished, busy
        with contextlib.suppress(StoreError, TimeoutError):
            async with asyncio.timeout(REPORT_SECONDS):
                await self._store.report(status)
