"""Runs the syncs of the storage, and holds effects until the data that they depend on is durable.

The metadata folder and the data have separate syncs, each in its own thread. Otherwise a vote would wait for the files of all
partitions, and on a slow disk each election would end before its votes were durable. Of each kind, one sync runs at a time while the
node continues. All effects that are held meanwhile share the next sync (group commit).
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final, Protocol

from tautolog.core.errors import InvariantBroken
from tautolog.core.node import METADATA_FOLDER, Effect
from tautolog.core.ports import SyncFailed

EVERYTHING: Final = ""
"""The folder name for the whole storage: the data and the metadata."""


class RunningSync(Protocol):
    """A sync that has begun."""

    def run(self) -> None:
        """Run the sync, in any thread. Raises `SyncFailed`."""


class SyncedStorage(Protocol):
    """The storage of a node, with the methods that the core does not need."""

    @property
    def dirty(self) -> bool:
        """Whether anything was written that no sync has begun to cover."""

    def dirty_in(self, folder: str) -> bool:
        """The same for one top-level folder."""

    def dirty_outside(self, folder: str) -> bool:
        """The same for everything except one top-level folder."""

    def begin_sync(self, folder: str = "", *, without: str | None = None) -> RunningSync:
        """Begin a sync of all writes until now, of one top-level folder, or of all `without` one.

        Several syncs may run at the same time, if they have no folder in common.
        """

    def end_sync(self, sync: Any = None) -> bool:
        """End a sync after it has succeeded or failed. Return whether that is done; if not, call it again soon."""

    def close(self) -> None:
        """Close every file. Nothing is synced."""


class _Series:
    """The syncs of the metadata, or those of the data. They are numbered from 1, and run one after the other."""

    __slots__ = ("begin", "begun", "busy", "dirty", "ended", "thread", "wanted")

    def __init__(self, dirty: Callable[[], bool], begin: Callable[[], RunningSync]) -> None:
        self.dirty = dirty
        self.begin = begin
        self.begun = self.ended = self.wanted = 0
        self.busy = False
        """Whether a sync runs or is scheduled."""
        self.thread: ThreadPoolExecutor | None = None

    def covering(self) -> int:
        """The number of the sync after which all writes until now are durable."""
        return self.begun + self.dirty()


class Syncs:
    """The syncs of one storage.

    `release(effects)` is called with the effects that a sync has covered, in the order in which they were held. `failed(error)` is
    called if a sync fails. After that, no more effects are released.
    """

    def __init__(
        self,
        storage: SyncedStorage,
        release: Callable[[list[Effect]], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        self._storage = storage
        self._release = release
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        folder = METADATA_FOLDER
        self._metadata = _Series(partial(storage.dirty_in, folder), partial(storage.begin_sync, folder))
        self._data = _Series(partial(storage.dirty_outside, folder), partial(storage.begin_sync, without=folder))
        self._held: dict[str, deque[tuple[int, int, Effect]]] = {METADATA_FOLDER: deque(), EVERYTHING: deque()}
        """Each effect, after the numbers of the sync of the metadata and the sync of the data that it waits for."""
        self._closed = False
        self._progress = asyncio.Event()

    def hold(self, effect: Effect, folder: str) -> bool:
        """Release this effect after the syncs that cover `folder`. Return False instead if it need not wait."""
        held = self._held[folder]
        metadata = self._want(self._metadata)
        data = self._want(self._data) if folder == EVERYTHING else 0
        if not held and metadata <= self._metadata.ended and data <= self._data.ended:
            return False
        held.append((metadata, data, effect))
        return True

    def begin_soon(self) -> None:
        """Begin to sync all writes after the current callback, or when the running syncs end."""
        self._want(self._metadata)
        self._want(self._data)

    async def finish(self) -> None:
        """Sync until all writes are durable and all effects are released."""
        while not self._closed and (self._metadata.busy or self._data.busy or self._storage.dirty):
            self._progress.clear()
            self.begin_soon()
            await self._progress.wait()

    def close(self) -> None:
        """Release no more effects, and do not wait for a running sync."""
        self._closed = True
        self._progress.set()
        for series in (self._metadata, self._data):
            if series.thread is not None:
                series.thread.shutdown(wait=False)

    def _want(self, series: _Series) -> int:
        """Make sure that a sync covers the writes until now, and return its number."""
        number = series.covering()
        if number > series.wanted:
            series.wanted = number
            if not series.busy:
                series.busy = True
                self._loop.call_soon(self._begin, series)
        return number

    def _begin(self, series: _Series) -> None:
        if self._closed:
            return
        series.begun += 1
        if not series.dirty():  # the node has called `sync_all`
            self._end(series)
            return
        sync = series.begin()
        if series.thread is None:
            series.thread = ThreadPoolExecutor(1, "sync")
        self._loop.run_in_executor(series.thread, sync.run).add_done_callback(partial(self._synced, series, sync))

    def _synced(self, series: _Series, sync: RunningSync, done: asyncio.Future[None]) -> None:
        if not self._storage.end_sync(sync):
            self._loop.call_soon(self._synced, series, sync, done)
            return
        if self._closed or done.cancelled():
            return
        error = done.exception()
        if error is None:
            self._end(series)
        else:
            self._failed(error if isinstance(error, SyncFailed) else InvariantBroken(f"a sync ended with {error!r}"))

    def _end(self, series: _Series) -> None:
        """Release the covered effects, and begin the next sync if one is wanted."""
        series.ended = series.begun
        metadata, data = self._metadata.ended, self._data.ended
        covered: list[Effect] = []
        for held in self._held.values():
            while held and held[0][0] <= metadata and held[0][1] <= data:
                covered.append(held.popleft()[2])
        self._release(covered)
        series.busy = series.wanted > series.ended
        self._progress.set()
        if series.busy:
            self._begin(series)
