"""Keeps the ranges of objects that this broker has read, and decides which range is read next.

`get` never waits. It returns a range that is in memory. Otherwise it asks the store and raises `NotLoaded`, and the caller tries again
when the entry completes. A read goes on if its fetch ends, so a store that is slower than each fetch still serves all records.

The ranges in memory and those on their way share `remote.read.cache.bytes`. If many readers evicted each other's ranges before their
use, none would advance. So a new range is *protected* until a reader has used it up, or for `PROTECTED_MS`, and a read that finds no
room waits in a queue. After that time it is *unused*: only a read that a reader waits for evicts it, and only if no used range is left.
Reading ahead never waits, and stops when the protected and the unused ranges have half of the room.

A wide fetch asks for many ranges, and a consumer with small responses keeps its range for long. So the connections take turns, and a range
counts for its connection in a `ByteQueue` until its protection ends. The last quarter of the room is for connections that have none.

A read without an answer may be stuck. After `PROTECTED_MS`, it no longer keeps the reads of other partitions waiting.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Generic, NamedTuple, TypeVar

from tautolog.common.steps import Steps
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.partition.purgatory import WaitingConsumer
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.rate import RateLimit
from tautolog.core.remote.tasks import Task
from tautolog.core.runtime.node import OWN_WORK
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.queues import ByteQueue, Lines
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.store_calls import NotFound, StoreFailure
from tautolog.core.runtime.timers import Action, Timer
from tautolog.protocol.records.errors import RecordsError

SIZE: Final = "remote.read.cache.bytes"
AT_ONCE: Final = "remote.log.reader.threads"
PROTECTED_MS: Final = 2000
UNUSED_MS: Final = 30_000
"""After this time, the reader of an unused range is probably gone."""
FAILED_MS: Final = 500
"""A failed read gives its error to all readers for this time, so that their retries do not reach the store."""
IDLE_MS: Final = 60_000
"""A range that nobody has asked for in this time is dropped, also from the queue."""
MOST_QUEUED: Final = 10_000
"""When this number of reads is queued, each connection may have only one read in the queue."""
_AHEAD: Final = -(1 << 40)
"""Stands for the connection of a range that is read ahead, because such a range must not keep back a read that its
consumer waits for."""

T = TypeVar("T")


class Range(NamedTuple):
    """Bytes of one object."""

    key: str
    start: int
    length: int


class CachedRange(Generic[T]):
    """One range, from the first request for it until its eviction.

    `decode` checks the bytes, and raises `RecordsError`. Its result takes about `weight` bytes of memory. `checked` gets the reason why
    the object is damaged, or "". `needs` is the entry without which no reader finds this one.
    """

    __slots__ = ("asked_ms", "checked", "decode", "error", "needs", "range", "then", "value", "waiting", "weight")

    def __init__(
        self,
        wanted: Range,
        decode: Callable[[bytes], T],
        checked: Callable[[CachedRange[T], str], None],
        weight: int,
        needs: CachedRange[Any] | None = None,
    ) -> None:
        self.range = wanted
        self.decode = decode
        self.checked = checked
        self.weight = weight
        self.needs = needs
        self.asked_ms = 0
        self.value: T | None = None
        self.error = ""
        self.waiting: dict[WaitingConsumer, None] = {}
        self.then: list[Action] = []
        """Each is called once, after the read has succeeded or failed."""


class NotLoaded(Exception):  # noqa: N818  # it is no error
    """The caller must wait for `entry`."""

    def __init__(self, entry: CachedRange[Any]) -> None:
        super().__init__(entry.range.key)
        self.entry = entry


class Unreadable(StorageError):  # noqa: N818  # it is a state of the store
    """The store does not answer, or the object is missing or damaged."""


def loading(task: Task, get: Callable[[], T]) -> Steps[T]:
    """Let a task wait until `get` raises no `NotLoaded`, and return its result."""
    while True:
        try:
            return get()
        except NotLoaded as missing:
            wait = missing.entry.then.append
        yield from called_back(task, wait)


def called_back(task: Task, begin: Callable[[Action], object]) -> Steps[None]:
    """Let a task wait until `begin` has called its argument."""

    def call(then: Callable[[None], None]) -> None:
        begin(partial(then, None))

    yield from task.outcome(call)


class Cache:
    """The ranges of one broker. `size` is the weight of those in memory and on their way."""

    def __init__(self, runtime: Runtime, config: BrokerConfig, store: ObjectStore) -> None:
        self._runtime = runtime
        self._config = config
        self._store = store
        self._rate = RateLimit(runtime, config, "remote.log.manager.fetch")
        self._entries: dict[Range, CachedRange[Any]] = {}
        self.room = ByteQueue(config.get_int(SIZE), common=3 / 4)
        self._counted: dict[CachedRange[Any], int] = {}  # each with the connection for which it counts there
        self._lines = Lines[CachedRange[Any]](self.room)
        self._queue = self._lines.connections
        self._protected: OrderedDict[CachedRange[Any], int] = OrderedDict()  # each with the end of its protection
        self._indexes: dict[CachedRange[Any], CachedRange[Any]] = {}  # what each protected entry `needs`
        self._unused: OrderedDict[CachedRange[Any], int] = OrderedDict()  # each with the end of this state
        self._unused_size = 0
        self._evictable: OrderedDict[CachedRange[Any], None] = OrderedDict()  # the least recently used first
        self._evictable_size = 0
        self._reading: dict[CachedRange[Any], int] = {}  # each with its begin
        self._timer: Timer | None = None
        self.size = 0

    @property
    def queued(self) -> int:
        """The number of reads that wait for room, for the rate limit or for other reads."""
        return len(self._queue)

    def get(self, wanted: CachedRange[T], connection: int = OWN_WORK, *, urgent: bool = False) -> CachedRange[T]:
        """Return the entry for this range, with its value. Raises `NotLoaded` or `Unreadable`. An `urgent` read does not queue."""
        entry = self._entries.get(wanted.range)
        if entry is None:
            if len(self._queue) >= MOST_QUEUED and self._lines.has_line(connection) and not urgent:
                raise Unreadable(f"{MOST_QUEUED} reads are waiting for the object store")
            entry = self._entries[wanted.range] = wanted
            self._lines.add(entry, connection)
        elif self._queue.get(entry) in self.room.held and connection not in self.room.held:
            self._lines.remove(entry)  # the first one who has asked may have to wait for its other ranges
            self._lines.add(entry, connection)
        entry.asked_ms = self._runtime.now.monotonic_ms
        if entry.error:
            raise Unreadable(f"{entry.range.key}: {entry.error}")
        if entry.value is not None:
            if entry in self._evictable:
                self._evictable.move_to_end(entry)
            return entry
        if entry in self._queue and (urgent or self._may_pass_stuck_reads(entry)):
            self._read(entry, self._lines.remove(entry))
        self._advance()
        raise NotLoaded(entry)

    def peek(self, wanted: CachedRange[T]) -> CachedRange[T] | None:
        """`get`, if the range is in memory."""
        entry = self._entries.get(wanted.range)
        return None if entry is None or entry.value is None else self.get(wanted)

    def touch(self, wanted: Range) -> CachedRange[Any] | None:
        """Return the entry of a range in any state, if there is one. A reader still needs it, so others are evicted first."""
        entry = self._entries.get(wanted)
        if entry is not None:
            entry.asked_ms = self._runtime.now.monotonic_ms
            if entry in self._evictable:
                self._evictable.move_to_end(entry)
        return entry

    def read_ahead(self, wanted: CachedRange[Any]) -> bool:
        """Read a range if no reader must wait for that. Return whether it is known now."""
        if wanted.range in self._entries:
            return True
        busy = self._queue or len(self._reading) + 1 >= self._config.get_int(AT_ONCE) or self._rate.wait_ms()
        if busy or 2 * (self._held() + self._unused_size + wanted.weight) > self._config.get_int(SIZE):
            return False
        self._entries[wanted.range], wanted.asked_ms = wanted, self._runtime.now.monotonic_ms
        self._read(wanted, _AHEAD)
        return True

    def used(self, entry: CachedRange[Any]) -> None:
        """A reader needs this entry no more, so its protection ends. An index keeps it for the reader of another protected chunk."""
        if entry in self._indexes.values():
            return
        if (index := self._indexes.pop(entry, None)) is not None:
            self.used(index)
        if self._protected.pop(entry, None) is not None:
            self._stop_counting(entry)
            self._allow_eviction(entry)
            if self._queue:
                self._look_in(0)
        elif self._end_unused(entry):
            self._allow_eviction(entry)

    # room

    def _held(self) -> int:
        """The size of the entries that cannot be evicted now."""
        now_ms = self._runtime.now.monotonic_ms
        while self._protected and next(iter(self._protected.values())) <= now_ms:
            entry, ended_ms = self._protected.popitem(last=False)
            self._indexes.pop(entry, None)
            self._stop_counting(entry)
            self._unused[entry] = ended_ms + UNUSED_MS
            self._unused_size += entry.weight
        while self._unused and next(iter(self._unused.values())) <= now_ms:
            self._end_unused(entry := next(iter(self._unused)))
            self._allow_eviction(entry)
        return self.size - self._evictable_size - self._unused_size

    def _stop_counting(self, entry: CachedRange[Any]) -> None:
        if (connection := self._counted.pop(entry, None)) is not None:
            self.room.add(connection, -entry.weight)

    def _end_unused(self, entry: CachedRange[Any]) -> bool:
        was_unused = self._unused.pop(entry, None) is not None
        self._unused_size -= was_unused * entry.weight
        return was_unused

    def _allow_eviction(self, entry: CachedRange[Any]) -> None:
        self._evictable[entry] = None
        self._evictable_size += entry.weight

    def _evict(self) -> None:
        most, idle_ms = self._config.get_int(SIZE), self._runtime.now.monotonic_ms - IDLE_MS
        while self._evictable and (self.size > most or next(iter(self._evictable)).asked_ms <= idle_ms):
            entry = self._evictable.popitem(last=False)[0]
            del self._entries[entry.range]
            self._evictable_size -= entry.weight
            self.size -= entry.weight
        while self._unused and self.size > most:
            self._end_unused(entry := next(iter(self._unused)))
            del self._entries[entry.range]
            self.size -= entry.weight

    # reading

    def _may_pass_stuck_reads(self, entry: CachedRange[Any]) -> bool:
        """Whether a read waits only for old reads of other partitions. Readers ask again, so no timer is needed."""
        most, old_ms = self._config.get_int(AT_ONCE), self._runtime.now.monotonic_ms - PROTECTED_MS
        if not most <= len(self._reading) < 4 * most or self._rate.wait_ms():
            return False
        folder = entry.range.key.rpartition("/")[0]
        return (
            sum(began_ms > old_ms for began_ms in self._reading.values()) < most
            and all(one.range.key.rpartition("/")[0] != folder for one in self._reading)
            and self._held() + entry.weight <= self._config.get_int(SIZE)
        )

    def _advance(self) -> None:
        """Begin the reads of the queue that may begin. One that is larger than the cache begins when it is alone."""
        now_ms = self._runtime.now.monotonic_ms
        while self._queue and len(self._reading) < self._config.get_int(AT_ONCE):
            held = self._held()
            self.room.resize(self._config.get_int(SIZE))
            entry = self._lines.next(lambda one: one.weight)
            if entry is not None and entry.asked_ms + IDLE_MS <= now_ms and not (entry.waiting or entry.then):
                self._lines.remove(entry)
                del self._entries[entry.range]
            elif wait_ms := self._rate.wait_ms():
                self._look_in(wait_ms)
                return
            elif entry is None or (held and held + entry.weight > self._config.get_int(SIZE)):
                if self._protected:
                    self._look_in(next(iter(self._protected.values())) - now_ms)
                return
            else:
                self._read(entry, self._lines.begin(entry))

    def _look_in(self, delay_ms: int) -> None:
        if self._timer is not None:
            if self._timer.deadline_ms <= self._runtime.now.monotonic_ms + delay_ms:
                return
            self._timer.cancel()
        self._timer = self._runtime.after(delay_ms, self._look)

    def _look(self) -> None:
        self._timer = None
        self._held()
        self._evict()
        self._advance()
        if self.size:
            self._look_in(IDLE_MS)

    def _read(self, entry: CachedRange[Any], connection: int) -> None:
        self._counted[entry] = connection
        self.room.add(connection, entry.weight)
        self._reading[entry] = self._runtime.now.monotonic_ms
        self.size += entry.weight
        self._evict()
        self._rate.count(entry.range.length)
        self._store.get(*entry.range, partial(self._answered, entry))

    def _answered(self, entry: CachedRange[Any], outcome: bytes | NotFound | StoreFailure) -> None:
        del self._reading[entry]
        entry.error = "it cannot be decoded"  # stays if a bug raises an exception
        try:
            entry.error = outcome.text or "failed" if isinstance(outcome, StoreFailure) else _decode(entry, outcome)
        finally:
            ended = self._keep(entry)
            self._look_in(0 if self._queue else IDLE_MS)
            for one in ended:
                for action in one.then:
                    self._runtime.after(0, action)
                one.then = []
        for one in ended:
            for fetch in list(one.waiting):
                if fetch in one.waiting:
                    fetch.complete()

    def _keep(self, entry: CachedRange[Any]) -> list[CachedRange[Any]]:
        """Keep the result of a read, and protect what it `needs`, which may have been evicted meanwhile. Return the completed entries."""
        needed, entry.needs = entry.needs, None
        if entry.error:
            self.size -= entry.weight
            self._stop_counting(entry)
            self._runtime.after(FAILED_MS, lambda: self._entries.__delitem__(entry.range))
            return [entry]
        self._protected[entry] = until_ms = self._runtime.now.monotonic_ms + PROTECTED_MS
        if needed is None:
            return [entry]
        is_new = needed.range not in self._entries
        known = self._entries.setdefault(needed.range, needed)
        if is_new or known in self._queue:
            if not is_new:
                self._lines.remove(known)
            known.value = needed.value
            self.size += known.weight
        elif known in self._evictable:
            del self._evictable[known]
            self._evictable_size -= known.weight
        elif not self._end_unused(known) and self._protected.pop(known, None) is None:
            return [entry]  # its own read is under way, or has failed
        self._protected[known], self._indexes[entry] = until_ms, known
        return [entry, known]


def _decode(entry: CachedRange[Any], outcome: bytes | NotFound) -> str:
    """Set the value of an entry. Return why that is not possible, or ""."""
    why = ""
    if isinstance(outcome, NotFound):
        why = "the object is missing"
    else:
        try:
            entry.value = entry.decode(outcome)
        except RecordsError as error:
            why = str(error)
    entry.checked(entry, why)
    return why
