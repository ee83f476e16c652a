"""Searches the records of a topic, one page at a time.

A search reads forward from a position, or backward from the end. It joins no group, and sees only committed records. The records of
several partitions are merged by their time. A page ends when it is full or when its time is over. It returns the ranges of offsets
that are left, and the next page continues there. So all pages together have each matching record exactly once,
unless a page has `problems`.

Only the offsets of a batch prove that those before it have no records. A response without records proves nothing: the
broker may still be reading them from its disk or its object store. So the search asks again.
"""

from __future__ import annotations

import json
import math
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, NamedTuple

import attrs

from tautolog.client import batches, dead_letter
from tautolog.client.errors import Failed
from tautolog.client.fetch import FetchPosition, FetchStep
from tautolog.client.link import Link
from tautolog.client.positions import Position
from tautolog.client.protocol import EARLIEST, LATEST
from tautolog.client.reading import partitions
from tautolog.client.reading.fetching import hidden_by_transaction
from tautolog.client.schemas.decoder import Decoded, Decoder
from tautolog.client.schemas.registry import RegistryFailed, Undecodable
from tautolog.common.text import count
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.fetch import PartitionData
from tautolog.protocol.records.batch import HEADER_SIZE, Batch
from tautolog.protocol.records.codecs import unpacked
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record, batch_records
from tautolog.protocol.topic_partition import TopicPartition

PAGE: Final = 50
SECONDS: Final = 3.0
STALL_SECONDS: Final = 15.0
"""A search fails if it gets no batch at all within this time."""
PAUSE_SECONDS: Final = 0.05
AT_ONCE: Final = 200
"""The number of partitions in one fetch."""
FETCH_BYTES, PARTITION_BYTES = 2 << 20, 256 << 10
SHOWN_BYTES: Final = 64 << 10
"""A result keeps this much of a key, of a value, and of all headers together."""
LETTER_BYTES: Final = 8 << 10
"""A result also keeps this much of each header that describes a dead letter."""
MAX_PROBLEMS: Final = 5

Ranges = dict[int, tuple[int, int]]
"""For each partition: the first offset, and the offset after the last one."""


class Query(NamedTuple):
    """A search. A record must pass each filter that is not empty. `left` and `topic_id` come from the last page.

    Its key must contain `key`, and be `exact_key`. Its value must contain `text`. It must have the `header`, with any
    value if that is None. It must be a dead letter whose reason contains `reason`. `has_state` gets the partition and the
    record of a dead letter, and must accept them.

    With `after`, each partition begins at its offset there, unless the topic no longer has the id `topic_id`. A
    partition that `after` lacks is new, so it begins at its start. One that is `unseen` has not responded so far, and
    begins at its end, because its records may be old.
    """

    topic: str
    start: Position = Position("latest")
    partition: int | None = None
    key: bytes = b""
    text: bytes = b""
    left: Ranges | None = None
    after: dict[int, int] | None = None
    topic_id: str = ""
    exact_key: bytes = b""
    header: tuple[str, bytes | None] | None = None
    reason: str = ""
    has_state: Callable[[int, Record], bool] | None = None
    unseen: frozenset[int] = frozenset()


class DecodedField(NamedTuple):
    """A key or a value that names a schema: its JSON in `text`, or an `error`. `registry_failed` says that the record is not to blame."""

    text: str = ""
    cut: bool = False
    schema: int | str | None = None
    format: str | None = None
    error: str | None = None
    registry_failed: bool = False


class Found(NamedTuple):
    """A record, with its place. `size` is that of the whole value. `cut` says that a part is missing."""

    topic: str
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]
    size: int
    cut: bool
    decoded: tuple[tuple[str, DecodedField], ...] = ()
    """The decoded "key" and "value", as far as they name a schema."""


class Page(NamedTuple):
    """The matching records, the number of offsets that are done, the rest, and the reasons for gaps."""

    records: list[Found]
    searched: int
    left: Ranges
    problems: list[str]


@attrs.define
class _Scan:
    """One partition. The offsets from `low` to `high` are not done.

    Kafka reads only forward. So a backward search reads a window of `width` offsets before `high`, and keeps the last matches.
    """

    index: int
    leader: int
    low: int
    high: int
    position: int = 0
    width: int = 16
    matches: deque[Found] = attrs.Factory(deque)
    rank: float = -math.inf
    """The place of the last match in the result. It never decreases, even if timestamps do. So the offsets stay in order."""
    reached: float = -math.inf
    edge: float = -math.inf
    """The highest rank of all read records, and of those that are done."""
    finished: bool = False


class Search:
    """The search for one page. Raises `Failed` if the topic cannot be read.

    With a `decoder`, a query also matches the JSON of a key or a value. `ends` has the end offset of each partition
    that answered. `after` is that of the query, or empty if the topic was created again. `unseen` has the partitions
    whose end the query still does not know, and `jumps` says which partitions do not continue at `after`.
    """

    def __init__(self, link: Link, query: Query, decoder: Decoder | None = None) -> None:
        self.ends: dict[int, int] = {}
        self.after = query.after
        self.topic_id = ""
        self.unseen = set(query.unseen)
        self.jumps: list[str] = []
        self._decoder = decoder
        self._link = link
        self._query = query
        self._needles = _needles(query, decodes=decoder is not None)
        self._backward = query.start.kind == "latest"
        self._sign = -1 if self._backward else 1
        self._best: list[tuple[float, int, int, Found]] = []
        self._problems: dict[str, None] = {}
        self._scans = self._open()

    def page(self, seconds: float = SECONDS) -> Page:
        """Read until the page is full. After `seconds`, stop as soon as any offsets are done."""
        deadline, before = time.monotonic() + seconds, self._left()
        progressed_at = time.monotonic()
        waiting = deque(sorted(self._scans.values(), key=lambda scan: scan.leader))
        for scan in waiting:
            self._next_window(scan)
        while waiting:
            asked = [waiting.popleft()]
            while waiting and waiting[0].leader == asked[0].leader and len(asked) < AT_ONCE:
                asked.append(waiting.popleft())
            if self._fetch(asked):
                progressed_at = time.monotonic()
            elif self._left() < before:
                time.sleep(PAUSE_SECONDS)  # the deadline ends this wait, and the page keeps what it has
            else:
                _pause(progressed_at, self._query.topic, asked[0].index, asked[0].position)
            waiting += filter(self._continues, [*asked[1:], asked[0]])  # only the first one gets a large batch
            if time.monotonic() > deadline and self._left() < before:
                break
        left = {index: (scan.low, scan.high) for index, scan in self._scans.items() if scan.low < scan.high}
        problems = list(self._problems)[:MAX_PROBLEMS]
        if more := len(self._problems) - len(problems):
            problems.append(f"the search has {count(more, 'more gap')}")
        return Page([entry[-1] for entry in self._best], before - self._left(), left, problems)

    def _left(self) -> int:
        return sum(scan.high - scan.low for scan in self._scans.values())

    def _open(self) -> dict[int, _Scan]:
        link, query = self._link, self._query
        metadata = link.metadata([query.topic])
        if error := metadata.topics[0].error_code:
            raise Failed(link.cluster.refusal(f"topic {query.topic}", error, None))
        leaders = {at: node for at, node in partitions.leaders(metadata).items() if query.partition in {None, at[1]}}
        if not leaders:
            raise Failed(f"topic {query.topic} has no partition {query.partition}")
        self.topic_id = metadata.topics[0].topic_id.hex()
        is_another_topic = query.topic_id not in {"", self.topic_id}
        if is_another_topic and query.left is not None:
            raise Failed(f"topic {query.topic} was created again during this search: start it again")
        if is_another_topic and self.after is not None:
            self.jumps.append(f"topic {query.topic} was created again, and is followed from its start")
            self.after = {}
            self.unseen.clear()
        written: dict[TopicPartition, int] = {}
        if query.left is None:  # later pages only continue the ranges of the first one
            written = partitions.offsets(link, leaders, LATEST)  # before `ends`, so that new records do not look hidden
        else:
            leaders = {partition: leader for partition, leader in leaders.items() if partition[1] in query.left}
        starts = partitions.offsets(link, leaders, EARLIEST)
        ends = partitions.offsets(link, leaders, LATEST, committed=True)
        kind, value = query.start
        at_time = partitions.offsets(link, leaders, max(0, value)) if kind == "time" else starts
        scans = {}
        for partition, leader in leaders.items():
            index = partition[1]
            if partition not in starts or partition not in ends or partition not in at_time:
                self._problems[f"partition {index} was skipped, because its leader is not responding"] = None
                if self.after is None:
                    self.unseen.add(index)
                continue
            end = self.ends[index] = ends[partition]
            has_advanced = self.after is not None and self.after.get(index, 0) < end  # a tail soon gets the rest
            if written.get(partition, end) > end and not has_advanced:
                self._problems[f"an open transaction hides partition {index} from offset {end} on"] = None
            first = {
                "offset": value,
                "tail": end - value,
                "time": end if at_time[partition] < 0 else at_time[partition],
            }
            low, high = (first.get(kind, 0), end) if query.left is None else query.left.get(index, (0, 0))
            if self.after is not None:
                low = max(low, self._first_new(index, self.after.get(index, 0), starts[partition], end))
            low, high = max(low, starts[partition]), min(high, end)
            if low < high:
                scans[index] = _Scan(index, leader, low, high)
        return scans

    def _first_new(self, index: int, after: int, start: int, end: int) -> int:
        """Return the offset from which the records of a partition are known to be new."""
        if index in self.unseen:
            self.unseen.remove(index)
            self.jumps.append(f"partition {index} has returned, and is followed from offset {end} on")
            return end
        if after > end:
            self.jumps.append(f"partition {index} has lost its last records, and is followed from offset {end} on")
            return end
        if after < start:
            deleted = count(start - after, "offset")
            self.jumps.append(f"the tail has missed {deleted} of partition {index}, whose records were deleted")
            return start
        return after

    def _continues(self, scan: _Scan) -> bool:
        if scan.finished or scan.low >= scan.high:
            return False
        return len(self._best) < PAGE or scan.edge < self._best[-1][0]

    def _next_window(self, scan: _Scan) -> None:
        scan.width = 2 * scan.width
        scan.position = max(scan.low, scan.high - scan.width) if self._backward else scan.low
        scan.matches = deque(maxlen=PAGE + 1)

    def _fetch(self, asked: list[_Scan]) -> bool:
        """Return whether any partition has advanced or finished."""
        has_progress = False
        wanted = [FetchPosition(self._query.topic, scan.index, scan.position, PARTITION_BYTES) for scan in asked]
        for data in _fetch(self._link, asked[0].leader, wanted):
            scan = self._scans[data.partition_index]
            if data.error_code:  # retention has deleted the records; the next page asks for the new start
                scan.finished = True
            if scan.finished:
                has_progress = True
                continue
            before = scan.position
            self._read(scan, data)
            if scan.position == before:
                continue
            has_progress = True
            if not self._backward or scan.position >= scan.high:
                self._merge(scan)
        return has_progress

    def _read(self, scan: _Scan, data: PartitionData) -> None:
        """Collect the matches from `position` on."""
        for batch, visible in _batches(data):
            try:
                for record in self._candidates(scan, data.records or b"", batch) if visible else ():
                    if not scan.position <= record.offset < scan.high:
                        continue
                    if found := self._match(scan.index, record):
                        scan.matches.append(found)
                        if not self._backward and len(scan.matches) > PAGE:
                            scan.position = record.offset + 1
                            return
                    scan.reached = max(scan.reached, self._sign * record.timestamp)
            except RecordsError as error:
                self._problems[f"partition {scan.index} is unreadable at offset {batch.base_offset}: {error}"] = None
            scan.position = max(scan.position, min(batch.next_offset, scan.high))
            if scan.position >= scan.high:
                return

    def _candidates(self, scan: _Scan, buffer: Buffer, batch: Batch) -> Iterable[Record]:
        """Decode a batch only if it has all the bytes that a match needs. Looking for them is 50 times as fast."""
        buffer, batch = unpacked(buffer, batch)
        body = bytes(buffer[batch.position + HEADER_SIZE : batch.position + batch.size])
        if all(needle in body for needle in self._needles):
            return batch_records(buffer, batch)
        if scan.position <= batch.base_offset and batch.next_offset <= scan.high:
            has_first_timestamp = self._backward and not batch.log_append_time
            timestamp = batch.base_timestamp if has_first_timestamp else batch.max_timestamp
            scan.reached = max(scan.reached, self._sign * timestamp)
        return ()

    def _match(self, index: int, record: Record) -> Found | None:
        query = self._query
        if query.has_state is not None and not query.has_state(index, record):
            return None
        if not _headers_match(query, record):
            return None
        decoded = []
        filters = (("key", record.key, query.key, query.exact_key), ("value", record.value, query.text, b""))
        for part, data, contained, exact in filters:
            forms = [data or b""]
            field = None if self._decoder is None else self._decode(getattr(self._decoder, part), data, record)
            if field is not None:
                forms.append(field.text.encode())
                if field.text.startswith('"'):  # nobody types the quotes and the escapes of a plain string
                    forms.append(json.loads(field.text).encode(errors="replace"))
                decoded.append((part, field._replace(text=field.text[:SHOWN_BYTES], cut=len(field.text) > SHOWN_BYTES)))
            if not any(contained in form for form in forms) or (exact and exact not in forms):
                return None
        return _found(query.topic, index, record)._replace(decoded=tuple(decoded))

    def _decode(self, decode: Callable[..., Decoded | None], data: bytes | None, record: Record) -> DecodedField | None:
        try:
            found = decode(self._query.topic, data, record.headers)
        except Undecodable as error:
            return DecodedField(error=error.message)
        except RegistryFailed as error:
            self._problems[f"some records could not be decoded, so a filter may miss them: {error.message}"] = None
            return DecodedField(error=error.message, registry_failed=True)
        return found and DecodedField(found.json, schema=found.schema_id, format=found.format)

    def _merge(self, scan: _Scan) -> None:
        """Add the matches to the page. A match that does not fit is left for the next page, with all that follows it."""
        if self._backward:
            scan.high = max(scan.low, scan.high - scan.width)
            scan.matches.reverse()
        else:
            scan.low = scan.position
        scan.edge = scan.reached
        for found in scan.matches:
            scan.rank = max(scan.rank, self._sign * found.timestamp)
            self._best.append((scan.rank, scan.index, self._sign * found.offset, found))
        self._best.sort()
        while len(self._best) > PAGE:
            found = self._best.pop()[-1]
            other = self._scans[found.partition]
            other.finished = True
            other.low, other.high = (other.low, found.offset + 1) if self._backward else (found.offset, other.high)
        self._next_window(scan)


def whole(link: Link, topic: str, places: Iterable[tuple[int, int]]) -> Iterator[Found]:
    """Yield the uncut records at these partitions and offsets, if they exist. Raises `Failed`."""
    leaders = partitions.leaders(link.metadata([topic]))
    for index, offset in sorted(place for place in places if (topic, place[0]) in leaders):
        data = _fetch_at(link, leaders[topic, index], FetchPosition(topic, index, offset, 1))  # one whole batch
        for batch, visible in _batches(data):
            try:
                for record in batch_records(data.records or b"", batch) if visible else ():
                    if record.offset == offset:
                        yield Found(topic, index, *record, len(record.value or b""), cut=False)
            except RecordsError as error:
                raise Failed(f"partition {index} is unreadable at offset {batch.base_offset}: {error}") from None


def _fetch_at(link: Link, leader: int, wanted: FetchPosition) -> PartitionData:
    """Return a response that has records, or whose offsets show that the position is outside the log."""
    began = time.monotonic()
    while True:
        (data,) = _fetch(link, leader, [wanted])
        if data.records or data.error_code or wanted.offset >= data.high_watermark:
            return data
        if 0 <= data.last_stable_offset <= wanted.offset:
            raise Failed(hidden_by_transaction(wanted.topic, {wanted.partition: data.last_stable_offset}))
        _pause(began, wanted.topic, wanted.partition, wanted.offset)


def _pause(since: float, topic: str, index: int, offset: int) -> None:
    """Wait before the next fetch. Raises `Failed` if there has been no batch for too long."""
    if time.monotonic() > since + STALL_SECONDS:
        raise Failed(f"{topic}:{index} returned no record at offset {offset} for {STALL_SECONDS:g} s: try again")
    time.sleep(PAUSE_SECONDS)


def _fetch(link: Link, leader: int, wanted: list[FetchPosition]) -> list[PartitionData]:
    step = FetchStep(dict(enumerate(wanted)), committed=True, most_bytes=FETCH_BYTES)
    parts = [data for _, data in step.results(link.ask(leader, step.api, step.request)) if data is not None]
    for error in {data.error_code for data in parts} - {0, ErrorCode.OFFSET_OUT_OF_RANGE}:
        raise Failed(link.cluster.refusal(f"topic {wanted[0].topic}", error, None))
    if not parts:  # Apache Kafka sends no records to a client above its quota
        raise Failed(f"the search has exceeded a quota of {link.cluster}: try again later")
    return parts


def _batches(data: PartitionData) -> Iterator[tuple[Batch, bool]]:
    try:
        yield from batches.headers(data)
    except RecordsError as error:
        raise Failed(f"partition {data.partition_index} cannot be read: {error}") from None


def _needles(query: Query, *, decodes: bool) -> list[bytes]:
    """Return bytes that each matching record has. Decoded JSON and replaced bytes are not in the record."""
    name, value = query.header or ("", None)
    needles = [text.encode() for text in (name, query.reason) if "\N{REPLACEMENT CHARACTER}" not in text]
    needles.append(value or b"")
    if not decodes:
        needles += query.key, query.exact_key, query.text
    return [needle for needle in needles if needle]


def _headers_match(query: Query, record: Record) -> bool:
    if query.header is not None:
        wanted_name, wanted_value = query.header
        values = [value or b"" for name, value in record.headers if name == wanted_name]
        if not values or (wanted_value is not None and wanted_value not in values):
            return False
    if query.reason or query.has_state is not None:
        letter = dead_letter.DeadLetterRecord.of_any_tool(query.topic, record)
        return letter is not None and query.reason in letter.reason
    return True


def _found(topic: str, index: int, record: Record) -> Found:
    # A dead letter has its own headers after those of the message, which could use up the room.
    of_letter = {name: at for at, (name, _) in enumerate(record.headers) if name in dead_letter.HEADERS}
    headers: list[Any] = []
    room = SHOWN_BYTES
    for at, (name, value) in enumerate(record.headers):
        size = len(name) + len(value or b"") + 64  # empty headers need memory, too
        if of_letter.get(name) == at:
            headers.append((name, _start(value, LETTER_BYTES)))
        elif size <= room:
            room -= size
            headers.append((name, value))
    kept = _start(record.key, SHOWN_BYTES), _start(record.value, SHOWN_BYTES), headers
    cut = kept != (record.key, record.value, record.headers)
    return Found(topic, index, record.offset, record.timestamp, *kept, len(record.value or b""), cut)


def _start(data: bytes | None, size: int) -> bytes | None:
    """The first `size` bytes. The cut is not inside a character of UTF-8."""
    if data is None or len(data) <= size:
        return data
    return data[: next((at for at in range(size, size - 4, -1) if data[at] >> 6 != 2), size)]
