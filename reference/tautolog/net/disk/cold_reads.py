"""The reads that threads do for a storage, and their results (see `tautolog.core.runtime.disk_reads`).

The page cache cannot pass a result on to its reader: it may evict the pages at once, and some systems cannot say what it has. So the
results are kept here. None is stale, because the storage drops those of each file that it cuts, overwrites, renames or removes.

The memory is bounded. Results that nobody has used yet stay for `PROTECTED_MS`, and count in a queue that limits new reads
(`tautolog.net.server.read_threads`). The others go when all together have `KEPT_BYTES`, or after `KEPT_MS`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tautolog.core.runtime.ports import Extent, StorageError
from tautolog.protocol.messages._base import Buffer

KEPT_BYTES: Final = 96 << 20
PROTECTED_MS: Final = 1000
KEPT_MS: Final = 10_000
LEAST_BYTES: Final = 64 << 10
"""A thread reads at least this much, because the reader of a header wants its batch next. No result counts as smaller."""


class ColdRead:
    """One read of a thread, and then its result. `read(length)` reads at the position of `extent`. The file has `available` bytes there."""

    __slots__ = ("_length", "_read", "data", "ended_ms", "error", "extent", "released", "size", "stale")

    def __init__(self, extent: Extent, available: int, read: Callable[[int], Buffer]) -> None:
        self.extent = extent
        self.size = max(extent.length, LEAST_BYTES)
        self.data: Buffer = b""
        self.error = ""
        self.stale = False
        self.ended_ms = 0
        self.released: Callable[[], None] = lambda: None
        """Called once, when the result was used, or is no longer kept for its reader."""
        self._length = max(min(self.size, available), 0)
        self._read = read

    def run(self) -> None:
        """Read, in any thread. A bad sector behind the wanted bytes is no error."""
        for length in dict.fromkeys((self._length, min(self.extent.length, self._length))):
            try:
                self.data, self.error = self._read(length), ""
            except StorageError as error:
                self.error = str(error)
            else:
                return


class KeptReads:
    """The results of the reads of one storage. `by_path` is empty if there are none."""

    def __init__(self) -> None:
        self.by_path: dict[str, dict[ColdRead, None]] = {}
        self._unused: dict[ColdRead, None] = {}  # both have the oldest first
        self._others: dict[ColdRead, None] = {}
        self._bytes = self._now_ms = 0

    def add(self, read: ColdRead) -> None:
        """Keep the result of a read that has ended."""
        read.ended_ms = self._now_ms
        self.by_path.setdefault(read.extent.path, {})[read] = None
        self._unused[read] = None
        self._bytes += read.size
        while self._bytes > KEPT_BYTES and self._others:
            self._drop(next(iter(self._others)))

    def find(self, path: str, position: int, length: int) -> Buffer:
        """Return as many of these bytes as one result has, from the first one on.

        Raises the `StorageError` of a read of exactly these bytes, and only once, because the next read may succeed.
        """
        best, found = None, memoryview(b"")
        for read in self.by_path.get(path, ()):
            if read.error and read.extent == (path, position, length):
                self._drop(read)
                raise StorageError(read.error)
            start = position - read.extent.position
            if start >= 0 and min(len(read.data) - start, length) > len(found):
                best, found = read, memoryview(read.data)[start : start + length]
        if best is not None and (len(found) == length or best.extent.position == position):
            self._unprotect(best)
        return found

    def forget(self, path: str) -> None:
        """Drop the results for a file."""
        for read in list(self.by_path.get(path, ())):
            self._drop(read)

    def age(self, milliseconds: int) -> None:
        """Some time has passed."""
        self._now_ms += milliseconds
        for read in [one for one in self._unused if self._now_ms - one.ended_ms >= PROTECTED_MS]:
            self._unprotect(read)
        for read in [one for one in self._others if self._now_ms - one.ended_ms >= KEPT_MS]:
            self._drop(read)

    def _unprotect(self, read: ColdRead) -> None:
        if read in self._unused:
            del self._unused[read]
            self._others[read] = None
            read.released()

    def _drop(self, read: ColdRead) -> None:
        self._unprotect(read)
        of_file = self.by_path[read.extent.path]
        del self._others[read], of_file[read]
        self._bytes -= read.size
        if not of_file:
            del self.by_path[read.extent.path]
