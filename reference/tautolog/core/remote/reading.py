"""Reads the batches of a partition that are only in the object store.

Each method answers from the cache, or raises `NotLoaded` or `Unreadable` (see `cache`). The unit of a read is a chunk, which has whole
batches and one checksum. A consumer with Kafka's default limits gets one chunk in each answer, without a copy and without a look at its
batches. When it reaches the end of a chunk, the next ones are read ahead, as many as its speed justifies.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Iterator
from functools import cached_property, partial
from itertools import islice
from struct import Struct
from typing import Any, Final, NamedTuple, TypeVar

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.log.producers import states as producers
from tautolog.core.log.producers.aborted import LAST_OFFSET, Aborted
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.remote import keys
from tautolog.core.remote.cache import Cache, CachedRange, NotLoaded, Range
from tautolog.core.remote.damage import RemoteDamage
from tautolog.core.remote.objects import Chunk, Index, decode_index
from tautolog.core.remote.paces import Paces
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.segments import RemoteSegment
from tautolog.core.runtime.node import OWN_WORK
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER_SIZE, OVERHEAD, parse
from tautolog.protocol.records.errors import RecordsError

CHUNKS_AHEAD: Final = 8
"""The most chunks to read ahead. With chunks of 1 MiB and a store that answers after 50 ms, one consumer gets 160 MB/s."""
MOST_JOINED: Final = 4 << 20
"""An answer with several chunks is a copy. A larger one would not be faster."""

_HEADER: Final = Struct(">qi11xi")
"""Base offset, length and last offset delta."""
_OVERHEAD: Final = 1024
"""The memory of an entry, besides its bytes."""
_DECODED: Final = 8
"""A decoded index takes this many times its bytes."""
_POSITIONS_KEPT: Final = 4096

T = TypeVar("T")


class Read(NamedTuple):
    """Whole batches, the offset after them, and the aborted transactions among them."""

    records: Buffer
    end_offset: int
    aborted: list[Aborted]


class Batches:
    """The checked bytes of one chunk."""

    def __init__(self, chunk: Chunk, data: bytes) -> None:
        chunk.check(data)
        self.data = memoryview(data)
        self._first_end = parse(data).next_offset
        self._end_offset = chunk.end_offset

    @cached_property
    def _table(self) -> tuple[array[int], array[int]]:
        """The offset after each batch, and the positions of their borders."""
        ends, borders, data, position = array("q"), array("I", [0]), self.data, 0
        while position < len(data):
            base_offset, length, delta = _HEADER.unpack_from(data, position)
            position += max(length + OVERHEAD, HEADER_SIZE)
            ends.append(base_offset + delta + 1)
            borders.append(position)
        return ends, borders

    def part(self, offset: int, max_bytes: int, end_offset: int, *, at_least_one: bool) -> tuple[Buffer, int]:
        """Return what `LogReader.read` would, and the offset after it."""
        if offset < self._first_end and len(self.data) <= max_bytes and self._end_offset <= end_offset:
            return self.data, self._end_offset
        ends, borders = self._table
        first = bisect_right(ends, offset)
        fitting = max(bisect_right(borders, borders[first] + max_bytes) - 1, first + at_least_one)
        last = min(fitting, bisect_right(ends, end_offset))
        return (self.data[borders[first] : borders[last]], ends[last - 1]) if last > first else (b"", offset)


class RemoteReads:
    """The reads of one broker. `sent_bytes` counts the records that they have returned."""

    def __init__(
        self, runtime: Runtime, metadata: Metadata, config: BrokerConfig, store: ObjectStore, cluster_id: str
    ) -> None:
        self._runtime = runtime
        self._cluster_id = cluster_id
        self._paces = Paces()
        self.cache = Cache(runtime, config, store)
        self.damage = RemoteDamage(runtime, metadata, store)
        self.sent_bytes = 0
        self.read_end = 0
        """The offset after the batches of the last `read` that returned some."""
        self._awaited: OrderedDict[tuple[bytes, int, int], Range] = OrderedDict()  # by topic id, partition and offset

    def read(
        self,
        partition: Partition,
        offset: int,
        max_bytes: int,
        end_offset: int,
        *,
        at_least_one: bool,
        ahead: int = CHUNKS_AHEAD,
        connection: int = OWN_WORK,
    ) -> Read | None:
        """Return what `LogReader.read` would. None means that the store has no batch from `offset` on.

        At the end of a chunk, up to `ahead` further ones are read.
        """
        segments = partition.remote.segments
        self._paces.asked((partition.topic_id, partition.index, offset), self._runtime.now.monotonic_ms)
        try:
            for place in range(partition.remote.place_of(offset), len(segments)):
                index = self.cache.get(self._index(partition, segments[place]), connection)
                self.cache.used(index)
                if _value(index).place_of(offset) < len(_value(index).chunks):
                    segment = segments[place]
                    return self._read(
                        partition, segment, index, offset, max_bytes, end_offset, at_least_one, ahead, connection
                    )
        except NotLoaded as missing:
            self._await(partition, offset, missing.entry.range)
            raise
        return None

    def awaited(self, partition: Partition, offset: int) -> CachedRange[Any] | None:
        """Return the entry that a read at this offset has asked for, or that a read up to it has not used up, if the cache has it."""
        wanted = self._awaited.get((partition.topic_id, partition.index, offset))
        return None if wanted is None else self.cache.touch(wanted)

    def _await(self, partition: Partition, offset: int, wanted: Range) -> None:
        position = partition.topic_id, partition.index, offset
        self._awaited[position] = wanted
        self._awaited.move_to_end(position)
        if len(self._awaited) > _POSITIONS_KEPT:
            self._awaited.popitem(last=False)

    def _read(
        self,
        partition: Partition,
        segment: RemoteSegment,
        index: CachedRange[Index],
        offset: int,
        max_bytes: int,
        end_offset: int,
        at_least_one: bool,  # noqa: FBT001  # passed on
        ahead: int,
        connection: int,
    ) -> Read:
        """Read from one segment: a part of a chunk, and the whole chunks after it that fit and are in memory."""
        chunks, aborted = _value(index)
        place, size = _value(index).place_of(offset), 0
        entry: CachedRange[Batches] | None = self.cache.get(
            self._batches(partition, segment, chunks[place], index), connection
        )
        parts: list[Buffer] = []
        position, first = (partition.topic_id, partition.index, offset), place
        while entry is not None:
            part, offset = _value(entry).part(offset, max_bytes - size, end_offset, at_least_one=at_least_one)
            parts.append(part)
            size += len(part)
            if offset < chunks[place].end_offset:
                self._await(partition, offset, entry.range)
                break
            self.cache.used(entry)
            place, entry = place + 1, None
            if place < len(chunks) and size + chunks[place].size <= min(max_bytes, MOST_JOINED):
                entry = self.cache.peek(self._batches(partition, segment, chunks[place], index))
        if not size:
            return Read(b"", offset, [])
        ahead = min(ahead, self._paces.answered(position, offset, place - first, self._runtime.now.monotonic_ms))
        all(map(self.cache.read_ahead, islice(self._following(partition, offset), ahead)))
        self.sent_bytes += size
        self.read_end = offset
        later = islice(aborted, bisect_left(aborted, parse(parts[0]).base_offset, key=LAST_OFFSET), None)
        records = parts[0] if len(parts) == 1 else b"".join(parts)
        return Read(records, offset, [ended for ended in later if ended.first_offset < offset])

    def _following(self, partition: Partition, offset: int) -> Iterator[CachedRange[Index] | CachedRange[Batches]]:
        """Yield what a reader at `offset` needs next, until it reaches the local log."""
        segments = partition.remote.segments
        for place in range(partition.remote.place_of(offset), len(segments)):
            segment = segments[place]
            if offset >= partition.log.start_offset:
                return
            index = self.cache.peek(wanted := self._index(partition, segment))
            if index is None:
                yield wanted
            chunks = [] if index is None else islice(_value(index).chunks, _value(index).place_of(offset), None)
            for chunk in chunks:
                if offset < partition.log.start_offset:
                    yield self._batches(partition, segment, chunk, index)
                offset = chunk.end_offset
            offset = segment.end_offset

    # single ranges, for a caller that keeps them while it needs them

    def index(self, partition: Partition, segment: RemoteSegment, *, urgent: bool = False) -> Index:
        """Return the index of a segment."""
        return self._once(self._index(partition, segment), urgent=urgent)

    def chunk(self, partition: Partition, segment: RemoteSegment, chunk: Chunk) -> Buffer:
        """Return the batches of a chunk."""
        return self._once(self._batches(partition, segment, chunk, None)).data

    def producers(self, partition: Partition, segment: RemoteSegment) -> bytes:
        """Return the snapshot of the producers at the end of a segment. A replica waits for it, so it does not queue."""
        wanted = Range(keys.index_key(self._folder(partition), segment), segment.index_bytes, segment.producers_bytes)
        checked = partial(self.damage.checked, (partition.topic_id, partition.index), segment)
        entry: CachedRange[bytes] = CachedRange(wanted, _snapshot, checked, wanted.length + _OVERHEAD)
        return self._once(entry, urgent=True)

    def has_lost_index(self, partition: Partition, segment: RemoteSegment) -> bool:
        """Whether the store works, but the index object of a segment is missing or damaged."""
        return self.damage.is_confirmed(keys.index_key(self._folder(partition), segment))

    def _once(self, wanted: CachedRange[T], *, urgent: bool = False) -> T:
        entry = self.cache.get(wanted, urgent=urgent)
        self.cache.used(entry)
        return _value(entry)

    # what to ask the cache for

    def _folder(self, partition: Partition) -> str:
        return keys.partition_folder(self._cluster_id, partition.topic, partition.topic_id, partition.index)

    def _index(self, partition: Partition, segment: RemoteSegment) -> CachedRange[Index]:
        wanted = Range(keys.index_key(self._folder(partition), segment), 0, segment.index_bytes)
        checked = partial(self.damage.checked, (partition.topic_id, partition.index), segment)
        return CachedRange(wanted, partial(decode_index, segment), checked, _DECODED * wanted.length + _OVERHEAD)

    def _batches(
        self, partition: Partition, segment: RemoteSegment, chunk: Chunk, index: CachedRange[Index] | None
    ) -> CachedRange[Batches]:
        wanted = Range(keys.part_key(self._folder(partition), segment, chunk.part), chunk.position, chunk.size)
        checked = partial(self.damage.checked, (partition.topic_id, partition.index), segment)
        return CachedRange(wanted, partial(Batches, chunk), checked, chunk.size + _OVERHEAD, index)


def _value(entry: CachedRange[T]) -> T:
    assert entry.value is not None
    return entry.value


def _snapshot(data: bytes) -> bytes:
    if not producers.is_intact(data):
        raise RecordsError("the states of the producers have a wrong checksum")
    return data
