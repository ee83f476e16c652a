"""Runs the syncs that `tautolog.net.server.durability` asks for: those of the metadata in one thread, and those of the data in another."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Protocol, TypeAlias

from tautolog.core.errors import InvariantBroken
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import Effect
from tautolog.core.runtime.ports import SyncFailed
from tautolog.net.server.durability import Durability, RunningSync, Series, SyncedStorage


class Syncing(Protocol):
    """Where and when syncs run."""

    def soon(self, action: Callable[[], None]) -> None:
        """Call `action` after the current callback."""

    def run(self, series: Series, sync: RunningSync, ended: Callable[[BaseException | None], None], /) -> None:
        """Run a sync, and later call `ended` with its error, or with None."""

    def close(self) -> None:
        """Do not wait for a running sync."""


_Job: TypeAlias = tuple[RunningSync, Callable[[BaseException | None], None]]


class InThreads:
    """The `Syncing` of a server: each series has a thread beside the running event loop.

    Nearly each request waits for a sync, and on a quick disk the two futures of `run_in_executor` cost about as much CPU
    time as the request itself. So the threads have plain queues.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._queues: dict[Series, SimpleQueue[_Job | None]] = {}

    def soon(self, action: Callable[[], None]) -> None:
        self._loop.call_soon(action)

    def run(self, series: Series, sync: RunningSync, ended: Callable[[BaseException | None], None]) -> None:
        queue = self._queues.get(series)
        if queue is None:
            queue = self._queues[series] = SimpleQueue()
            threading.Thread(target=self._work, args=[queue], name="sync", daemon=True).start()
        queue.put((sync, ended))

    def close(self) -> None:
        for queue in self._queues.values():
            queue.put(None)

    def _work(self, queue: SimpleQueue[_Job | None]) -> None:
        for sync, ended in iter(queue.get, None):
            failure = None
            try:
                sync.run()
            except Exception as error:  # noqa: BLE001  # `ended` stops the node
                failure = error
            with suppress(RuntimeError):  # the node has stopped meanwhile, and its event loop is closed
                self._loop.call_soon_threadsafe(ended, failure)


class Syncs:
    """The syncs of one storage. `durability` holds the effects that wait for them.

    `release(effects)` is called with the effects that a sync has covered, in the order in which they were held. `failed(error)` is
    called if a sync fails. After that, no more effects are released.
    """

    def __init__(
        self,
        storage: SyncedStorage,
        syncing: Syncing,
        release: Callable[[list[Effect]], None],
        failed: Callable[[BaseException], None],
        *,
        always: bool,
        limits: NodeLimits = SHIPPED,
    ) -> None:
        self._storage = storage
        self._release = release
        self._failed = failed
        self._syncing = syncing
        # A sync begins after the current callback, so that it covers all requests that have arrived together.
        self.durability = Durability(
            storage, lambda series: syncing.soon(partial(self._begin, series)), always=always, limits=limits
        )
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
        self._syncing.close()

    def _begin(self, series: Series) -> None:
        if self._closed:
            return
        sync = series.begin()
        if sync is None:
            self._end(series)
            return
        self._syncing.run(series, sync, partial(self._synced, series, sync))

    def _synced(self, series: Series, sync: RunningSync, error: BaseException | None) -> None:
        if not self._storage.end_sync(sync):
            self._syncing.soon(partial(self._synced, series, sync, error))
            return
        if self._closed:
            return
        if error is None:
            self._end(series)
        elif isinstance(error, (SyncFailed, InvariantBroken)):
            self._failed(error)
        else:
            broken = InvariantBroken(f"a sync ended with {error!r}")
            broken.__cause__ = error
            self._failed(broken)

    def _end(self, series: Series) -> None:
        again = self.durability.end(series, self._release)
        self._progress.set()
        if again:
            self._begin(series)
