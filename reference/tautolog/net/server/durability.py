"""The rule for durability: which effect of a node waits for which sync. It does no I/O and reads no clock.

An effect waits for the first sync that begins after the writes that it depends on (`tautolog.core.runtime.node.Durable`). The metadata folder
and the data have separate syncs. Otherwise a vote would wait for the files of all partitions, and on a slow disk each election would
end before its votes were durable. Of each kind, one sync runs at a time while the node continues. All effects that are held meanwhile
share the next sync (group commit).

If those effects wait only for certain logs (`Synced.folder`), the sync covers only these. Otherwise each step of a transaction would write
back the records of all other topics.

For the same reason, a *full sync*, such as the periodic one, runs in slices. It lists the dirty folders once, and each slice syncs some of
them. At most one sync of awaited logs comes between two slices. So a transaction never waits for all slices, and cannot starve them. An
effect that needs all data waits for the last slice of a full sync that began after its writes.

The node continues between two slices. A slice takes its folders as they are then, so it covers a later truncation, replacement or removal
in place of the write that this has superseded. It also covers the folders into which files were moved (`tautolog.net.disk.unsynced`).
With more than 32 dirty folders there are up to 32 slices of 32 or more, and a step of a transaction waits for
one or two of them. Smaller slices would shorten that wait, but leave threads idle, so that a power cut would take
more records of other topics.
With `--fsync always` there are no slices, because nearly all effects need all data.

The server runs these syncs in threads (`tautolog.net.server.syncs`). The harnesses of the tests run them in virtual time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable
from functools import partial
from math import ceil
from typing import Any, Final, Protocol

from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import METADATA_FOLDER, Durable, Effect, Synced

MOST_SLICES: Final = 32
"""A full sync of very many folders has larger slices, because the disk idles after each slice until the event loop begins the next."""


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
        several top-level folders, where `""` stands for the entries of the root. Without it, each sync of data covers all logs. If it
        also has `dirty_folders()`, which lists those that need a sync, a sync of all logs runs in slices.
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

    def __init__(
        self, storage: SyncedStorage, due: Callable[[Series], object], *, always: bool, limits: NodeLimits = SHIPPED
    ) -> None:
        folder = METADATA_FOLDER
        self._metadata = Series(partial(storage.dirty_in, folder), partial(storage.begin_sync, folder))
        self._data = Series(partial(storage.dirty_outside, folder), self._begin_data)
        self._storage = storage
        self._begin_sync_of: Callable[[Collection[str]], RunningSync] | None = getattr(storage, "begin_sync_of", None)
        self._folders: dict[str, None] = {}
        """The folders that the next sync of the data must cover."""
        self._dirty_folders: Callable[[], Iterable[str]] = getattr(storage, "dirty_folders", tuple)
        self._slice_folders = limits.sync_slice_folders
        self._slices: deque[list[str]] = deque()
        """The slices of the current full sync that have not begun."""
        self._first_slice = self._latest_slice = 0
        """The numbers that these slices of the current full sync have among the syncs of the data."""
        self._all_wanted = self._all_begun = self._all_ended = 0
        """All writes before the sync of the data with this number: must become durable, are in syncs that have begun, are durable."""
        self._due = due
        self._always = always
        self._for_metadata: deque[tuple[int, int, Effect]] = deque()
        self._for_folder: deque[tuple[int, int, Effect]] = deque()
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
            held, metadata, data = self._patient, 0, self._next_full_sync()
        elif after is Durable.METADATA:
            held, metadata, data = self._for_metadata, self._want(self._metadata), 0
        elif after is Durable.DATA and (self._always or (type(effect) is Synced and effect.forced)):
            metadata = self._want(self._metadata)
            if type(effect) is Synced and effect.folder is not None and not self._always:
                held, data = self._for_folder, self._want_folder(effect.folder)
            else:
                held, data = self._for_all, self._want_data()
        else:
            return False
        if not held and metadata <= self._metadata.ended and data <= self._reached(held):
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
        if series is self._data:
            if not series.dirty():
                self._note_all_begun()
            self._all_ended = self._all_begun
            if self._all_ended < self._all_wanted:
                series.wanted = series.ended + 1
        covered: list[Effect] = []
        for held in (self._for_metadata, self._for_folder, self._for_all, self._patient):
            while held and held[0][0] <= self._metadata.ended and held[0][1] <= self._reached(held):
                covered.append(held.popleft()[2])
        release(covered)
        series.busy = series.wanted > series.ended
        return series.busy

    def _reached(self, held: deque[tuple[int, int, Effect]]) -> int:
        """The number of the last sync of the data that counts for the effects of a queue."""
        return self._data.ended if held is self._for_folder else self._all_ended

    def _begin_data(self) -> RunningSync:
        folders, self._folders = self._folders, {}
        number = self._data.begun
        # The awaited logs get one sync to themselves after each slice. At other times they share that of the slice.
        takes_slice = self._all_begun < self._all_wanted and not (folders and self._latest_slice == number - 1)
        if takes_slice:
            self._latest_slice = number
            if not self._slices:
                self._first_slice, self._slices = number, self._plan_slices()
        if self._begin_sync_of is None or (takes_slice and not self._slices):
            self._note_all_begun()
            return self._storage.begin_sync(without=METADATA_FOLDER)
        if takes_slice:
            folders |= dict.fromkeys(self._slices.popleft())
            if not self._slices:
                self._all_begun = self._first_slice
        sync = self._begin_sync_of({"": None} | folders)  # with the root, because a folder may have been renamed
        if not self._data.dirty():
            self._note_all_begun()
        return sync

    def _plan_slices(self) -> deque[list[str]]:
        """Divide the dirty folders into slices. The result is empty if one sync should cover them all."""
        folders = [] if self._always else [folder for folder in self._dirty_folders() if folder != METADATA_FOLDER]
        if len(folders) <= self._slice_folders:
            return deque()
        smallest = ceil(len(folders) / MOST_SLICES)
        size = self._slice_folders * ceil(smallest / self._slice_folders)
        return deque(folders[start : start + size] for start in range(0, len(folders), size))

    def _note_all_begun(self) -> None:
        """The syncs that have begun cover all data, so the remaining slices have nothing to do."""
        self._slices.clear()
        self._all_begun = self._data.begun
        if self._data.ended == self._data.begun:
            self._all_ended = self._all_begun

    def _next_full_sync(self) -> int:
        """Return the value of `_all_ended` at which all data that was written until now is durable."""
        if self._data.dirty():
            return self._data.begun + 1
        self._note_all_begun()
        return self._data.begun

    def _want_data(self) -> int:
        """`_want` for all data."""
        number = self._want(self._data)
        self._all_wanted = max(self._all_wanted, number)
        if number == self._data.begun:
            self._note_all_begun()
        return number

    def _want_folder(self, folder: str) -> int:
        """`_want` for one folder."""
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
