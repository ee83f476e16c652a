"""Runs the syncs that `tautolog.net.server.durability` asks for: those of the metadata in one thread, and those of the data in another."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tautolog.core.errors import InvariantBroken
from tautolog.core.runtime.node import Effect
from tautolog.core.runtime.ports import SyncFailed
from tautolog.net.server.durability import Durability, RunningSync, Series, SyncedStorage


class Syncs:
    """The syncs of one storage. `durability` holds the effects that wait for them.

    `release(effects)` is called with the effects that a sync has covered, in the order in which they were held. `failed(error)` is
    called if a sync fails. After that, no more effects are released.
    """

    def __init__(
        self,
        storage: SyncedStorage,
        release: Callable[[list[Effect]], None],
        failed: Callable[[BaseException], None],
        *,
        always: bool,
    ) -> None:
        self._storage = storage
        self._release = release
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        # A sync begins after the current callback, so that it covers all requests that have arrived together.
        self.durability = Durability(storage, lambda series: self._loop.call_soon(self._begin, series), always=always)
        self._threads: dict[Series, ThreadPoolExecutor] = {}
        self._closed = False
        self._progress = asyncio.Event()

    async def finish(self) -> None:
        """Sync until all writes are durable and all effects are released."""
        while not self._closed and (self.durability.busy or self._storage.dirty):
            self._progress.clear()
            self.durability.want_all()
            await self._progress.wait()

    def close(self) -> None:
        """Release no more effects, and do not wait for a running sync."""
        self._closed = True
        self._progress.set()
        for thread in self._threads.values():
            thread.shutdown(wait=False)

    def _begin(self, series: Series) -> None:
        if self._closed:
            return
        sync = series.begin()
        if sync is None:
            self._end(series)
            return
        thread = self._threads.get(series)
        if thread is None:
            thread = self._threads[series] = ThreadPoolExecutor(1, "sync")
        self._loop.run_in_executor(thread, sync.run).add_done_callback(partial(self._synced, series, sync))

    def _synced(self, series: Series, sync: RunningSync, done: asyncio.Future[None]) -> None:
        if not self._storage.end_sync(sync):
            self._loop.call_soon(self._synced, series, sync, done)
            return
        if self._closed or done.cancelled():
            return
        error = done.exception()
        if error is None:
            self._end(series)
        elif isinstance(error, (SyncFailed, InvariantBroken)):
            self._failed(error)
        else:
            self._failed(InvariantBroken(f"a sync ended with {error!r}"))

    def _end(self, series: Series) -> None:
        again = self.durability.end(series, self._release)
        self._progress.set()
        if again:
            self._begin(series)
