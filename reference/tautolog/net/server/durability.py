"""The rule for durability: which effect of a node waits for which sync. It does no I/O and reads no clock.

An effect waits for the first sync that begins after the writes that it depends on (`tautolog.core.runtime.node.Durable`). The metadata folder
and the data have separate syncs. Otherwise a vote would wait for the files of all partitions, and on a slow disk each election would
end before its votes were durable. Of each kind, one sync runs at a time while the node continues. All effects that are held meanwhile
share the next sync (group commit).

If those effects wait only for certain logs (`Synced.folder`), the sync covers only these. Otherwise each step of a transaction would write
back the records of all other topics.

The server runs these syncs in threads (`tautolog.net.server.syncs`). The harnesses of the tests run them in virtual time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from functools import partial
from typing import Any, Protocol

from tautolog.core.runtime.node import METADATA_FOLDER, Durable, Effect, Synced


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
        """Whether anything was written in one top-level folder that no sync has begun to cover."""

    def dirty_outside(self, folder: str) -> bool:
        """Whether anything was written outside of one top-level folder that no sync has begun to cover."""

    def begin_sync(self, folder: str = "", *, without: str | None = None) -> RunningSync:
        """Begin a sync of all writes until now, of one top-level folder, or of all `without` one.

        Several syncs may run at the same time, if they have no folder in common. A storage may also have `begin_sync_of(folders)` for
        several top-level folders, where `""` stands for the entries of the root. Without it, each sync of data covers all logs.
        """

    def end_sync(self, sync: Any = None) -> bool:
        """End a sync after it has succeeded or failed. Return whether that is done; if not, call it again soon."""

    def close(self) -> None:
        """Close every file. Nothing is synced."""


class Series:
    """The syncs of the metadata, or those of the data. They are numbered from 1, and run one after the other."""

    __slots__ = ("_begin", "begun", "busy", "dirty", "ended", "wanted")

    def __init__(self, dirty: Callable[[], bool], begin: Callable[[], RunningSync]) -> None:
        self.dirty = dirty
        self._begin = begin
        self.begun = self.ended = self.wanted = 0
        self.busy = False
        """Whether a sync runs or is due."""

    def begin(self) -> RunningSync | None:
        """Begin the next sync. None means that it has nothing to do, because the node has called `sync_all`."""
        self.begun += 1
        return self._begin() if self.dirty() else None


class Durability:
    """Holds the effects of one node until their data is durable. `always` is `--fsync always`.

    `due(series)` is called when an idle series needs a sync. The caller then calls `series.begin` after the current step, runs the
    sync, and calls `end`.
    """

    def __init__(self, storage: SyncedStorage, due: Callable[[Series], object], *, always: bool) -> None:
        folder = METADATA_FOLDER
        self._metadata = Series(partial(storage.dirty_in, folder), partial(storage.begin_sync, folder))
        self._data = Series(partial(storage.dirty_outside, folder), self._begin_data)
        self._storage = storage
        self._begin_sync_of: Callable[[Collection[str]], RunningSync] | None = getattr(storage, "begin_sync_of", None)
        self._folders: dict[str, None] = {}
        """The folders that the next sync of the data must cover."""
        self._full_sync = 0
        """The number of the last sync of the data that must cover all folders."""
        self._left_out = 0
        """The number of the last sync of the data that has left writes out. It releases no `patient` effect."""
        self._due = due
        self._always = always
        self._for_metadata: deque[tuple[int, int, Effect]] = deque()
        self._for_all: deque[tuple[int, int, Effect]] = deque()
        """Each effect, after the numbers of the sync of the metadata and the sync of the data that it waits for."""
        self._patient: deque[tuple[int, int, Effect]] = deque()
        """The `patient` effects. They have their own queue, because their sync may never come."""

    @property
    def busy(self) -> bool:
        """Whether a sync runs or is due."""
        return self._metadata.busy or self._data.busy

    def hold(self, effect: Effect) -> bool:
        """Keep this effect until `end` returns it. Return False instead if it need not wait."""
        after = effect.after
        if type(effect) is Synced and effect.patient and not self._always:
            held, metadata, data = self._patient, 0, self._data.begun + self._data.dirty()
        elif after is Durable.METADATA:
            held, metadata, data = self._for_metadata, self._want(self._metadata), 0
        elif after is Durable.DATA and (self._always or (type(effect) is Synced and effect.forced)):
            folder = effect.folder if type(effect) is Synced else None
            held, metadata, data = self._for_all, self._want(self._metadata), self._want_data(folder)
        else:
            return False
        if not held and metadata <= self._metadata.ended and data <= self._data.ended:
            return False
        held.append((metadata, data, effect))
        return True

    def want_all(self) -> None:
        """Make sure that syncs cover all writes until now, even if no effect waits for them."""
        self._want(self._metadata)
        self._want_data()

    def end(self, series: Series, release: Callable[[list[Effect]], object]) -> bool:
        """The sync of a series has succeeded: release the effects that it covers, in the order in which they were held.

        Return whether the caller must begin the next sync of this series.
        """
        series.ended = series.begun
        metadata, data = self._metadata.ended, self._data.ended
        covered: list[Effect] = []
        for held in (self._for_metadata, self._for_all, self._patient):
            if held is self._patient and (series is self._metadata or data == self._left_out):
                continue
            while held and held[0][0] <= metadata and held[0][1] <= data:
                covered.append(held.popleft()[2])
        release(covered)
        series.busy = series.wanted > series.ended
        return series.busy

    def _begin_data(self) -> RunningSync:
        folders, self._folders = self._folders, {}
        if self._begin_sync_of is None or self._full_sync == self._data.begun:
            return self._storage.begin_sync(without=METADATA_FOLDER)
        sync = self._begin_sync_of({"": None} | folders)  # with the root, because a folder may have been renamed
        if self._data.dirty():
            self._left_out = self._data.begun
        return sync

    def _want_data(self, folder: str | None = None) -> int:
        """`_want` for one folder, or for all data."""
        if folder is None:
            number = self._want(self._data)
            self._full_sync = max(self._full_sync, number)
            return number
        if not self._storage.dirty_in(folder):
            return self._data.begun
        self._folders[folder] = None
        return self._want(self._data)

    def _want(self, series: Series) -> int:
        """Make sure that a sync covers the writes until now, and return its number."""
        number = series.begun + series.dirty()  # a sync that has begun does not cover later writes
        if number > series.wanted:
            series.wanted = number
            if not series.busy:
                series.busy = True
                self._due(series)
        return number
