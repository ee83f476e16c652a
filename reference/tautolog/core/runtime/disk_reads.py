"""Reads of files that threads make, so that the node serves its other clients meanwhile.

A node has one thread. If a consumer's old records are not in the page cache, a plain read would stop all requests and all heartbeats until
the disk has answered. So a reader makes an *attempt* (`Storage.without_waiting`), which ends with `NotCached` at the first bytes that are
only on the disk. The effect `DiskRead` lets a thread read these bytes, and the storage keeps them for a while. Then the reader makes the
whole attempt again. It remembers nothing from the first one, so it does not matter if the log was cut, compacted or deleted meanwhile.

* A request uses `DiskReads.attempt`, and waits for the result of `DiskReads.begin`.
* Work in slices uses `awaiting_disk` or `DiskIterator`. They yield a `Pause`, and `Slices` continues the job after the read.

An attempt may need several reads, and the first bytes may be gone again when the last ones come. So that no reader starves, it waits
for the disk in its step after `MOST_READS` reads that have not been enough.

Some reads do not use the threads, so all clients wait for them: the opening of a file, the recovery and the truncation of a log,
DeleteRecords, the metadata log, records that are set aside, one header at the first append to a log after a start, and some reads in the
repair of a compacted log or a lost index. On a system without `RWF_NOWAIT`, such as macOS, threads do all other reads, except those of the
last 4 MiB that the broker has appended to a file.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final, Generic, TypeAlias, TypeVar

from tautolog.common.steps import FILE, Steps
from tautolog.core.runtime.node import OWN_WORK, DiskRead
from tautolog.core.runtime.ports import Extent, NotCached, Storage, StorageError
from tautolog.core.runtime.timers import Action

MOST_READS: Final = 16
"""A usual attempt needs up to eight: two indexes, the header that an entry names, and some pieces of the segment."""
MOST_READERS: Final = 10_000
"""The readers whose reads are counted. Nobody tells when one has gone."""

T = TypeVar("T")
Reader: TypeAlias = tuple[str, int]
"""The folder of a log, and an offset. A request may end before its read, and then the next request continues its work."""


class PendingRead:
    """A `DiskRead` without an outcome. At its end, each of `waiting` gets a call of `complete`, and each of `then` is called."""

    __slots__ = ("ended", "readers", "then", "timed_out", "waiting")

    def __init__(self) -> None:
        self.waiting: dict[Any, None] = {}
        self.then: list[Action] = []
        self.readers: dict[Reader, None] = {}
        self.ended = self.timed_out = False


class Pause(int):
    """Work yields this in place of a cost if it needs `extent`.

    It is a cost, too, so all code between the work and `Slices` passes it on. A caller that cannot pause, such as `finish`, just
    continues the work, which then waits for the disk.
    """

    extent: Extent
    again: bool
    read: PendingRead | None = None


def awaiting_disk(storage: Storage, attempt: Callable[[], T]) -> Steps[T]:
    """Return the result of `attempt`, which must be repeatable. Raises its errors, and `StorageError` if the disk does not answer."""
    for count in range(MOST_READS):
        try:
            return storage.without_waiting(attempt)
        except NotCached as missing:
            pause = Pause(FILE)
            pause.extent, pause.again = missing.extent, count > 0
        yield pause
        if pause.read is None or not pause.read.ended:
            break
        if pause.read.timed_out:
            raise StorageError(f"{pause.extent.path}: the disk is not responding")
    return attempt()


class DiskIterator(Generic[T]):
    """An iterator that reads files, for work in slices.

    `NotCached` ends a generator for good. So `begin(last)` returns a new one, with the items after `last`, or with all if that is None.
    """

    def __init__(self, storage: Storage, begin: Callable[[T | None], Iterator[T]]) -> None:
        self._storage = storage
        self._begin = begin
        self._items: Iterator[T] | None = None
        self._last: T | None = None

    def next(self) -> Steps[T | None]:
        """Return the next item, or None at the end."""
        return awaiting_disk(self._storage, self._attempt)

    def _attempt(self) -> T | None:
        items, self._items = self._items or self._begin(self._last), None
        self._last = next(items, None)
        self._items = items
        return self._last


class DiskReads:
    """The pending reads of one node. Readers that miss the same bytes share one. `send` takes the effects."""

    def __init__(self, storage: Storage, send: Callable[[DiskRead], None]) -> None:
        self._storage = storage
        self._send = send
        self._pending: dict[Extent, PendingRead] = {}
        self._counts: dict[Reader, int] = {}  # the reads that have ended for a reader since its last result

    def attempt(self, reader: Reader, attempt: Callable[[], T]) -> T:
        """Return the result of `attempt`, or raise its error or `NotCached`."""
        count = self._counts.pop(reader, 0)
        if count >= MOST_READS:
            return attempt()
        try:
            return self._storage.without_waiting(attempt)
        except NotCached as missing:
            missing.reader = reader
            if count:
                self._counts[reader] = count
            raise

    def begin(self, missing: NotCached, connection: int = OWN_WORK) -> PendingRead:
        """Let a thread read what an `attempt` has missed."""
        read = self._read(missing.extent, connection, again=missing.reader in self._counts)
        read.readers[missing.reader] = None
        return read

    def after(self, pause: Pause, then: Action, connection: int = OWN_WORK) -> None:
        """Let a thread read what some work has missed, and call `then` when the work can continue."""
        pause.read = self._read(pause.extent, connection, again=pause.again)
        pause.read.then.append(then)

    def _read(self, extent: Extent, connection: int, *, again: bool) -> PendingRead:
        read = self._pending.get(extent)
        if read is None:
            read = self._pending[extent] = PendingRead()
            self._send(DiskRead(extent, again, connection))
        return read

    def end(self, extent: Extent, *, timed_out: bool) -> Iterator[Action]:
        """A read has its outcome. Yield what its readers do now."""
        read, counts = self._pending.pop(extent), self._counts
        read.ended, read.timed_out = True, timed_out
        for reader in () if timed_out else read.readers:  # a disk that does not answer must never get the node's thread
            counts[reader] = counts.get(reader, 0) + 1
        while len(counts) > MOST_READERS:
            del counts[next(iter(counts))]
        for waiting in list(read.waiting):
            if waiting in read.waiting:  # an earlier answer may have ended this wait
                yield waiting.complete
        yield from read.then
