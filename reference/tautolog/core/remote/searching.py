"""Finds records by timestamp in the object store, for ListOffsets and for the start of a share group.

The caller searches the local log first, and asks here only if there are `candidates`. So a search for a recent time does not depend on the
store. The metadata has the largest timestamp of each segment, and its index that of each chunk, so a search usually reads two ranges.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import Final, TypeAlias

from tautolog.common.steps import ENTRY, RECORD, Steps
from tautolog.core.log.segments.lookup import TimestampOffset, search_batch
from tautolog.core.partition.partition import Partition
from tautolog.core.remote.cache import Unreadable, loading
from tautolog.core.remote.reading import RemoteReads
from tautolog.core.remote.segments import RemoteSegment
from tautolog.core.remote.tasks import Task
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.timestamps import correct_max_timestamp

TIMEOUT: Final = "remote.list.offsets.request.timeout.ms"
AT_ONCE: Final = 8
"""Each search may hold a decompressed batch."""
LOOK_MS: Final = 100

Result: TypeAlias = TimestampOffset | ErrorCode | None


def candidates(partition: Partition, timestamp: int | None, local: TimestampOffset | None) -> list[RemoteSegment]:
    """Return the segments that may have a better answer than `local`, which `LogReader.searching(timestamp)` has just returned."""
    remote, below = partition.remote, partition.log.start_offset
    if not remote.segments or remote.start_offset >= below:
        return []
    least = timestamp if timestamp is not None else 0 if local is None else local.timestamp
    return [one for one in remote.segments[: remote.place_of(below - 1) + 1] if one.max_timestamp >= least]


class Search:
    """One search for the best record of `local` and of the `segments` from `candidates`. `then` gets the result in a later step."""

    def __init__(
        self,
        partition: Partition,
        segments: Sequence[RemoteSegment],
        timestamp: int | None,
        local: TimestampOffset | None,
        then: Callable[[Result], None],
    ) -> None:
        self.partition = partition
        self.leadership = partition.leader, partition.leader_epoch
        self.then = then
        self.result: Result = ErrorCode.UNKNOWN_SERVER_ERROR  # stays after a contained exception
        self._segments = segments
        self._timestamp = timestamp
        self._local = local

    def running(self, task: Task, reads: RemoteReads) -> Work:
        """Set `result`. Search again if the start of the log has passed the record, or a segment that could not be read."""
        partition, timestamp = self.partition, self._timestamp
        while True:
            start_offset = partition.log_start_offset
            self._segments = [segment for segment in self._segments if segment.end_offset > start_offset]
            result: Result
            try:
                if timestamp is None:
                    result = yield from self._newest(task, reads, start_offset)
                else:
                    result = (yield from self._first_at(task, reads, start_offset, timestamp)) or self._local
            except Unreadable:
                result = ErrorCode.KAFKA_STORAGE_ERROR
                if start_offset != partition.log_start_offset:
                    continue
            except RecordsError:  # a client can store records that nobody can read, see `partition.validation`
                result = ErrorCode.CORRUPT_MESSAGE
            if isinstance(result, TimestampOffset) and result.offset < partition.log_start_offset:
                if result is not self._local:
                    continue
                result = ErrorCode.KAFKA_STORAGE_ERROR  # the client repeats its request, and with it the local search
            self.result = result
            return

    def _first_at(
        self, task: Task, reads: RemoteReads, start_offset: int, timestamp: int
    ) -> Steps[TimestampOffset | None]:
        for segment in self._segments:
            index = yield from loading(task, partial(reads.index, self.partition, segment))
            yield len(index.chunks) * ENTRY
            for chunk in index.chunks[index.place_of(start_offset) :]:
                if chunk.max_timestamp >= timestamp:
                    data = yield from loading(task, partial(reads.chunk, self.partition, segment, chunk))
                    if (found := (yield from _search(data, start_offset, timestamp, first=True))) is not None:
                        return found
        return None

    def _newest(self, task: Task, reads: RemoteReads, start_offset: int) -> Steps[TimestampOffset | None]:
        """The largest timestamp of a segment or a chunk may be below the start of the log, so the best one is not always enough."""
        best = self._local
        for segment in sorted(self._segments, key=lambda segment: -segment.max_timestamp):
            yield ENTRY
            if segment.max_timestamp < _least(best, segment.base_offset):
                continue
            index = yield from loading(task, partial(reads.index, self.partition, segment))
            begins = [segment.base_offset, *(chunk.end_offset for chunk in index.chunks)]
            chunks = list(zip(index.chunks, begins, strict=False))[index.place_of(start_offset) :]
            yield len(chunks) * ENTRY
            for chunk, begin in sorted(chunks, key=lambda pair: -pair[0].max_timestamp):
                if chunk.max_timestamp >= (least := _least(best, begin)):
                    data = yield from loading(task, partial(reads.chunk, self.partition, segment, chunk))
                    best = (yield from _search(data, start_offset, least, first=False)) or best
        return best


class Searches:
    """The searches of one broker. They wait in one line."""

    def __init__(self, runtime: Runtime, reads: RemoteReads) -> None:
        self._runtime = runtime
        self._reads = reads
        self._line: dict[Search, Timer] = {}
        self._running: dict[Search, Task] = {}
        self._look: Timer | None = None

    def add(self, search: Search, timeout_ms: int) -> None:
        """Run a search. After `timeout_ms`, its result is REQUEST_TIMED_OUT."""
        self._line[search] = self._runtime.after(
            timeout_ms, partial(self._give_up, search, ErrorCode.REQUEST_TIMED_OUT)
        )
        self._look_later()
        self._begin()

    def _look_later(self) -> None:
        if self._line and self._look is None:
            self._look = self._runtime.after(LOOK_MS, self._give_up_moved)

    def _give_up_moved(self) -> None:
        """A search whose partition has another leader, or is closed, must not wait for the store (KAFKA-15859)."""
        self._look = None
        self._look_later()
        for search in list(self._line):
            if search.leadership != (search.partition.leader, search.partition.leader_epoch):
                self._give_up(search, ErrorCode.NOT_LEADER_OR_FOLLOWER)

    def _begin(self) -> None:
        for search in islice(self._line, AT_ONCE):
            if search not in self._running and len(self._running) < AT_ONCE:
                what, valid = f"a search in {search.partition.log.folder}", partial(self._line.__contains__, search)
                task = self._running[search] = Task(self._runtime, what, valid, partial(self._ended, search))
                task.start(search.running(task, self._reads))

    def _give_up(self, search: Search, error: ErrorCode) -> None:
        self._line.pop(search).cancel()
        if search in self._running:
            self._running[search].wake()
        search.then(error)

    def _ended(self, search: Search) -> None:
        del self._running[search]
        timer = self._line.pop(search, None)
        self._begin()
        if timer is not None:
            timer.cancel()
            search.then(search.result)


def _least(best: TimestampOffset | None, offset: int) -> int:
    """The timestamp with which a record from `offset` on is better than `best`. Of equal ones, the first counts."""
    return 0 if best is None else best.timestamp + (offset > best.offset)


def _search(data: Buffer, start_offset: int, least: int, *, first: bool) -> Steps[TimestampOffset | None]:
    """Return the `first` record of a chunk with at least this timestamp, or else the newest one of them."""
    best = None
    for batch in batches(data):
        yield RECORD + correct_max_timestamp(data, batch)
        if batch.max_timestamp >= least and batch.next_offset > start_offset:
            found = yield from search_batch(batch, data, start_offset, least, first=first)
            if found is not None:
                if first:
                    return found
                best, least = found, found.timestamp + 1
    return best
