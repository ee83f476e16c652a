"""Carries out the `DiskRead` effects of a node: each in a thread, with a time limit and exactly one outcome.

Nobody can stop a thread that waits for a disk. So one file gets only a few of the threads, and the process does not wait for them at its end.

A consumer with a backlog asks for the reads of many partitions, and uses their results only with its next fetch. So the connections take
turns at the threads, and a result counts for its connection in a `ByteQueue` until it is used.
"""

from __future__ import annotations

import _thread
import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from tautolog.core.runtime.node import DiskRead
from tautolog.core.runtime.ports import Extent, StorageError
from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.queues import ByteQueue, Lines
from tautolog.net.disk.cold_reads import LEAST_BYTES, ColdRead

MOST_THREADS: Final = 32
MOST_OF_A_FILE: Final = 4
TIMEOUT_S: Final = 30
"""After this time, the cleaner and other work that takes one log after the other go on with the next log."""
LOOK_MS: Final = 50

T = TypeVar("T")


class ReadingStorage(Protocol):
    """The methods of `tautolog.net.disk.storage.FileStorage` for reads in threads."""

    def begin_read(self, extent: Extent) -> ColdRead | None:
        """Prepare a read for a thread. None means that there is no room for it now. Raises `StorageError` without a file."""

    def end_read(self, read: ColdRead) -> None:
        """The thread has ended. Keep its result."""

    def age_reads(self, milliseconds: int) -> bool:
        """Some time has passed. Return whether any result is still kept."""


class _Unjoined(Executor):
    """A new thread for each call. At its exit, Python would wait for the threads of a pool."""

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()

        def run() -> None:
            try:
                future.set_result(fn(*args, **kwargs))
            except Exception as error:  # noqa: BLE001  # the caller gets it
                future.set_exception(error)

        try:
            _thread.start_new_thread(run, ())  # `Thread.start` blocks the loop until the thread runs
        except RuntimeError:  # the system has no more threads, and a late answer is better than none
            run()
        return future


class ReadThreads:
    """The open reads of one node. `ended(extent, timed_out)` is never called inside of `send`. `warn` writes a line to the log."""

    def __init__(
        self,
        storage: ReadingStorage,
        room: ByteQueue,
        ended: Callable[[Extent, bool], None],
        warn: Callable[[str], None],
    ) -> None:
        self._storage = storage
        self._room = room
        self._ended = ended
        self._warn = warn
        self._loop = asyncio.get_running_loop()
        self._deadlines_s: dict[Extent, float] = {}  # of the reads without an outcome, the earliest first
        self._lines = Lines[Extent](room)
        self._queued: Counter[str] = Counter()  # for each file that has reads in the queue
        self._threads: dict[ColdRead, asyncio.Future[None]] = {}  # also those whose time is over
        self._began_s: dict[ColdRead, float] = {}
        self._of_file: Counter[str] = Counter()
        self._timer: asyncio.TimerHandle | None = None

    def send(self, effect: DiskRead) -> None:
        """Begin a read, or let it wait for its turn."""
        extent = effect.extent
        self._deadlines_s[extent] = self._loop.time() + TIMEOUT_S
        # Behind a long queue, the results of the earlier reads of the same attempt would be gone.
        self._lines.add(extent, effect.connection, first=effect.again)
        self._queued[extent.path] += 1
        self._begin_next()
        self._look_later()

    def close(self) -> None:
        """Give up all reads, without outcomes."""
        self._deadlines_s.clear()
        self._lines = Lines(self._room)
        self._queued.clear()
        if self._timer is not None:
            self._timer.cancel()
        for future in self._threads.values():
            future.cancel()

    def problems(self) -> Iterator[OwnProblem]:
        """The threads that the disk has not answered in their time."""
        stuck = [read for read, began_s in self._began_s.items() if self._loop.time() - began_s >= TIMEOUT_S]
        if stuck:
            text = f"has {len(stuck)} of its {MOST_THREADS} read threads blocked on the disk, the first on {stuck[0].extent.path}"
            yield OwnProblem(
                "reads-stalled",
                text,
                "Check the disk and the kernel log. The threads stay blocked until the disk responds or the broker restarts.",
            )

    def _begin_next(self) -> None:
        # Thousands of consumers may wait for one file, so the files are asked before the queue is searched.
        while len(self._threads) < MOST_THREADS and any(self._of_file[path] < MOST_OF_A_FILE for path in self._queued):
            extent = self._lines.next(
                lambda one: max(one.length, LEAST_BYTES), lambda one: self._of_file[one.path] < MOST_OF_A_FILE
            )
            if extent is None:
                return
            try:
                read = self._storage.begin_read(extent)
            except StorageError:  # the next attempt of the reader meets this error itself, if it still needs the file
                self._dequeue(extent)
                self._loop.call_soon(self._end, extent)
                continue
            if read is None:
                return
            connection = self._dequeue(extent, begins=True)
            self._room.add(connection, read.size)
            read.released = partial(self._room.add, connection, -read.size)
            self._began_s[read] = self._loop.time()
            self._of_file[extent.path] += 1
            future = self._threads[read] = self._loop.run_in_executor(_Unjoined(), read.run)
            future.add_done_callback(partial(self._thread_ended, read))

    def _dequeue(self, extent: Extent, *, begins: bool = False) -> int:
        self._queued[extent.path] -= 1
        if not self._queued[extent.path]:
            del self._queued[extent.path]
        return self._lines.begin(extent) if begins else self._lines.remove(extent)

    def _thread_ended(self, read: ColdRead, future: asyncio.Future[None]) -> None:
        if future.cancelled():
            return
        del self._threads[read], self._began_s[read]
        self._of_file -= Counter([read.extent.path])
        self._storage.end_read(read)
        self._end(read.extent)
        self._begin_next()
        self._look_later()
        future.result()  # a bug in the thread is a bug of the server

    def _end(self, extent: Extent, *, timed_out: bool = False) -> None:
        """A thread whose time is over may end a later read of the same bytes, which then needs no thread."""
        if extent in self._lines.connections:
            self._dequeue(extent)
        if self._deadlines_s.pop(extent, None) is not None:
            self._ended(extent, timed_out)

    def _look_later(self) -> None:
        if self._timer is None:
            self._timer = self._loop.call_later(LOOK_MS / 1000, self._look)

    def _look(self) -> None:
        self._timer, now_s = None, self._loop.time()
        while self._deadlines_s and self._deadlines_s[extent := next(iter(self._deadlines_s))] <= now_s:
            if extent not in self._lines.connections:
                self._warn(
                    f"{extent.path}: the disk has not finished a read in {TIMEOUT_S} s; check the disk and the kernel log"
                )
            self._end(extent, timed_out=True)
        keeps = self._storage.age_reads(LOOK_MS)
        self._begin_next()
        if keeps or self._deadlines_s:
            self._look_later()
