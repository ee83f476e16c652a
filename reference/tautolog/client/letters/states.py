"""Knows whether a dead letter is open, redriven or discarded. The states of the letters in `DEAD` are in `DEAD.state`.

That topic has one partition, and keeps its records for ever if the cluster allows that. Each record is a *mark*, which
gives some letters a state:

    {"topic_id": "5f…", "partition": 0, "state": "redriven", "offsets": [[3, 5], [9, 10]], "max_timestamp": 17…}

A range has its first offset and the one after its last. The last mark that names a letter wins, and a letter without a
mark is open. Marks are only appended, and only after Kafka has acknowledged the redrive. So a crash leaves a letter
open. `marking.py` says what happens if two operators take the same letter.

Another letter can get the offset of a marked one, and must be open. `topic_id` tells them apart if the topic was
created again. `max_timestamp` does so if the log has lost its end, or if the cluster has no ids.

A restored letter has another topic id, and often another offset. So a backup gives each letter a header with its state
and its place, and the time of the newest mark, such as `discarded 5f…:9 1767225600000`. Until a mark names the new
place, a mark for the old one counts, because it may be newer than the backup, and otherwise the header. A letter that
would be open is unknown if any other topic has later marks of letters that are no older, so that it may have been
discarded there. That is so after a second restore of one backup, and for a letter without this header, which comes from
an object store or an old backup.

With a maximum retention, both topics may keep their records equally long. A mark is younger than its letter, but Kafka
deletes whole segments, so the letter can still outlive it. Once marks have expired, a letter without one is therefore
unknown if it is older than their retention. If that has no limit, someone has deleted marks, or has lifted the limit
since. Such a letter is then unknown unless it is younger than the first remaining mark.

Workers never use the topic, so they need no permission for it. The metadata of a group's offsets would overflow with a
few hundred marks, and marks in `DEAD` itself would reach its handlers.
"""

from __future__ import annotations

import json
import math
import re
import time
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from operator import attrgetter
from typing import Any, Final, NamedTuple

from tautolog.client import managed, positions
from tautolog.client.admin import configs
from tautolog.client.dead_letter import SAVED_STATE, STATE_SUFFIX, UNKNOWN, DeadLetterRecord
from tautolog.client.errors import ClientError, Failed
from tautolog.client.link import Link
from tautolog.client.reading.fetching import Fetched, TopicReader
from tautolog.client.reading.partitions import of_topic
from tautolog.protocol.errors import ErrorCode

OPEN: Final = "open"
REDRIVEN: Final = "redriven"
DISCARDED: Final = "discarded"
STATES: Final = (OPEN, REDRIVEN, DISCARDED, UNKNOWN)
RETENTION: Final = "retention.ms"
MAX_RANGES: Final = 1000
"""A mark with this many ranges has at most 42 KB."""

_SAVED: Final = re.compile(rf"({'|'.join(STATES)}) (\w+):([0-9]{{1,19}}) ([0-9]{{1,19}})")
_START: Final = attrgetter("start")
_STOP: Final = attrgetter("stop")


class Place(NamedTuple):
    """What the state of a dead letter depends on. `saved` is its header from a backup."""

    partition: int
    offset: int
    timestamp: int
    saved: bytes = b""

    @classmethod
    def of(cls, partition: int, record: Any) -> Place:
        return cls(partition, record.offset, record.timestamp, dict(record.headers).get(SAVED_STATE) or b"")


class _Marked(NamedTuple):
    start: int
    stop: int
    state: str
    max_timestamp: int


class _Newest(NamedTuple):
    """The timestamps of the newest mark for a partition, and of its newest marked letter."""

    mark: int
    letter: int


def marks(topic_id: str, state: str, places: Iterable[Place]) -> Iterator[bytes]:
    """Yield the values of the marks that give these letters a state.

    >>> print(*marks("5f", REDRIVEN, [Place(0, 9, 70), Place(0, 3, 50), Place(0, 4, 60)]))
    b'{"topic_id":"5f","partition":0,"state":"redriven","offsets":[[3,5],[9,10]],"max_timestamp":70}'
    """
    ranges: dict[int, list[list[int]]] = {}
    max_timestamps: dict[int, int] = {}
    for partition, offset, timestamp, _ in sorted(set(places)):
        offsets = ranges.setdefault(partition, [])
        if offsets and offsets[-1][1] == offset:
            offsets[-1][1] += 1
        else:
            offsets.append([offset, offset + 1])
        max_timestamps[partition] = max(timestamp, max_timestamps.get(partition, timestamp))
    for partition, offsets in ranges.items():
        for first in range(0, len(offsets), MAX_RANGES):
            yield _mark(topic_id, partition, state, offsets[first : first + MAX_RANGES], max_timestamps[partition])


def empty_mark(topic_id: str) -> bytes:
    """Return a mark that names no letter."""
    return _mark(topic_id, 0, OPEN, [], 0)


def _mark(topic_id: str, partition: int, state: str, offsets: list[list[int]], max_timestamp: int) -> bytes:
    mark = {"topic_id": topic_id, "partition": partition, "state": state, "offsets": offsets}
    return json.dumps(mark | {"max_timestamp": max_timestamp}, separators=(",", ":")).encode()


class States:
    """The states of the letters in one topic, as far as its marks have been added."""

    def __init__(self, topic_id: str) -> None:
        self.topic_id = topic_id
        self.newest_mark = 0
        """Its timestamp."""
        self.expired_before: float = -math.inf
        """A letter with an earlier timestamp may have had a mark that retention has deleted."""
        self._marked: dict[tuple[str, int], list[_Marked]] = {}
        """The ranges by topic id and partition. They are sorted, and do not overlap."""
        self._of_earlier: dict[int, dict[str, _Newest]] = {}
        """What the earlier topics have, by partition and topic id."""

    def of_record(self, record: Any, saved: bytes | None) -> str:
        """Return the state of a fetched letter. `saved` is its header from a backup."""
        if not self._marked and not saved and record.timestamp >= self.expired_before:
            return OPEN
        return self.of(Place(record.partition, record.offset, record.timestamp, saved or b""))

    def of(self, place: Place) -> str:
        """Return the state of a letter."""
        if state := self._marked_as(self.topic_id, place):
            return state
        origin, known_until = None, -1
        if place.saved and (saved := _SAVED.fullmatch(place.saved.decode(errors="replace"))):
            origin, known_until = saved[2], int(saved[4])
            state = self._marked_as(origin, place._replace(offset=int(saved[3]))) or saved[1]
            if state != OPEN:
                return state
        for topic_id, newest in self._of_earlier.get(place.partition, {}).items():
            if topic_id != origin and newest.mark > known_until and newest.letter >= place.timestamp:
                return UNKNOWN
        return UNKNOWN if place.timestamp < self.expired_before else OPEN

    def _marked_as(self, topic_id: str, place: Place) -> str | None:
        ranges = self._marked.get((topic_id, place.partition), ())
        index = bisect_right(ranges, place.offset, key=_STOP)
        if index == len(ranges):
            return None
        marked = ranges[index]
        if place.offset < marked.start or place.timestamp > marked.max_timestamp:
            return None
        return marked.state

    def add(self, value: bytes, timestamp: int = 0) -> None:
        """Apply the next mark. Raises `ValueError` if this is no mark."""
        match json.loads(value):
            case {
                "topic_id": str(topic_id),
                "partition": int(partition),
                "state": state,
                "offsets": list(offsets),
                "max_timestamp": int(max_timestamp),
            } if state in STATES and all(map(_is_range, offsets)):
                for start, stop in offsets:
                    self._overwrite(topic_id, partition, _Marked(start, stop, state, max_timestamp))
                self.newest_mark = max(self.newest_mark, timestamp)
                if offsets and topic_id != self.topic_id:
                    topics = self._of_earlier.setdefault(partition, {})
                    before = topics.get(topic_id, _Newest(0, -1))
                    topics[topic_id] = _Newest(max(before.mark, timestamp), max(before.letter, max_timestamp))
            case _:
                raise ValueError("it is no mark")

    def _overwrite(self, topic_id: str, partition: int, new: _Marked) -> None:
        ranges = self._marked.setdefault((topic_id, partition), [])
        first = bisect_right(ranges, new.start, key=_STOP)
        end = bisect_left(ranges, new.stop, key=_START)
        parts = [new]
        if first < end:
            parts = [ranges[first]._replace(stop=new.start), new, ranges[end - 1]._replace(start=new.stop)]
        ranges[first:end] = [part for part in parts if part.start < part.stop]


def _is_range(offsets: Any) -> bool:
    match offsets:
        case [int(start), int(stop)]:
            return start < stop
    return False


def acl_advice(topic: str) -> str:
    """Name the ACL for the states of a dead-letter topic."""
    operations = "--operation read --operation write --operation create"
    return (
        f"the user needs an ACL: tautolog acl add USER --topic {topic}{STATE_SUFFIX} {operations} (only read to list)"
    )


class StateReader:
    """Reads the marks of a dead-letter topic. Each `catch_up` reads only the new ones."""

    def __init__(self, topic: str) -> None:
        self.states = States("")
        """A new object replaces it if one of the two topics is created again."""
        self.position = 0
        self._topic = topic
        self._state_topic_id = b""

    def catch_up(self, link: Link) -> States:
        """Read to the last mark. Raises `Failed` if the states cannot be known."""
        state_topic = self._topic + STATE_SUFFIX
        topic_id = of_topic(link, self._topic).topic_id.hex()
        (metadata,) = link.retrying(lambda: link.metadata([state_topic])).topics
        if (topic_id, metadata.topic_id) != (self.states.topic_id, self._state_topic_id):
            self.states = States(topic_id)
            self.position = 0
            self._state_topic_id = bytes(metadata.topic_id)
        if metadata.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            return self.states
        try:
            if metadata.error_code:
                raise Failed(link.cluster.refusal(f"topic {state_topic}", metadata.error_code, None))
            self._read(link, state_topic)
        except ClientError as error:
            advice = ""
            if ErrorCode.TOPIC_AUTHORIZATION_FAILED.name in error.message:
                advice = f"; {acl_advice(self._topic)}"
            raise Failed(f"the states of the letters in {self._topic} are unknown: {error.message}{advice}") from None
        return self.states

    def _read(self, link: Link, state_topic: str) -> None:
        def fail(error: ClientError) -> None:
            raise error

        starts, ends = positions.bounds(link, [(state_topic, 0)])
        reader = TopicReader(link, state_topic, positions.by_index(ends), committed=False, unreadable=fail)
        if (start := starts[state_topic, 0]) > self.position:
            self._note_expiry(link, state_topic, next(reader.read({0: start}), None))
            self.position = start
        for record in reader.read({0: self.position}):
            try:
                self.states.add(record.value or b"", record.timestamp)
            except (ValueError, RecursionError):
                place = f"{state_topic}:0:{record.offset}"
                link.cluster.warn(f"skipped {place}, which is not the state of a dead letter")
            self.position = record.offset + 1

    def _note_expiry(self, link: Link, state_topic: str, first_mark: Fetched | None) -> None:
        known = visible_configs(link, state_topic)
        kept_ms = limit_of(known, RETENTION) if RETENTION in known else min(managed.MAX_RETENTIONS_MS)
        before = time.time() * 1000
        if kept_ms < math.inf:
            before -= kept_ms
        elif first_mark is not None:
            before = first_mark.timestamp + 1
        self.states.expired_before = max(self.states.expired_before, before)


def visible_configs(link: Link, topic: str) -> dict[str, configs.Config]:
    """The configs of a topic, or none if the user may not see them."""
    try:
        return configs.of_topics(link, [topic]).get(topic, {})
    except Failed:
        return {}


def limit_of(known: Mapping[str, configs.Config], name: str) -> float:
    """The value of a retention config. It is infinite if there is no limit, or if the config is not known."""
    value = int(known[name].value or -1) if name in known else -1
    return math.inf if value < 0 else value


def states_or_none(link: Link, topic: str) -> States | None:
    """Return the states of a topic's letters, or warn and return None: a user may be allowed to read only the letters."""
    try:
        return StateReader(topic).catch_up(link)
    except Failed as error:
        link.cluster.warn(error.message)
        return None


def with_saved_states(link: Link, topic: str, records: Iterable[Fetched]) -> Iterator[Fetched]:
    """Give each dead letter among these records the header with its state, for a backup."""
    topic_id = of_topic(link, topic).topic_id.hex()
    known = cache(lambda: states_or_none(link, topic))  # the topic of the marks means nothing without a dead letter
    for record in records:
        if not record.headers or DeadLetterRecord.of(record) is None:
            yield record
            continue
        states = known()
        state = UNKNOWN if states is None else states.of(Place.of(record.partition, record))
        others = [(name, value) for name, value in record.headers if name != SAVED_STATE]
        saved = f"{state} {topic_id}:{record.offset} {states.newest_mark if states else 0}"
        yield record._replace(headers=[*others, (SAVED_STATE, saved.encode())])
