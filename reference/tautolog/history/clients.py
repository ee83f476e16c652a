"""The history of a test: what its Kafka clients sent and got, in the format of the checkers.

Each record gets a header with a number, so that the checkers recognise it among records with the same value. Records without a known
number come from clients that were not recorded. They can be read, but nothing is expected of them.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary

from tautolog.history.events import Lanes, event

HEADER: Final = "tautolog-record"
LAST_READ: Final = "last-read"
"""The process that reads everything in the end."""
VALUE_LENGTH: Final = 40
"""How much of a record's value the history has."""


class Received(NamedTuple):
    """A record that a consumer got. The records of aiokafka and kafka-python have the same attributes."""

    topic: str
    partition: int
    offset: int
    headers: Iterable[tuple[str, Any]] | None
    value: Any


Event = tuple[int, str, str, str, Callable[[], Any]]
"""Time, process, type, function, and a function that returns the value."""


class Sent:
    """A record that a producer sends. Until `acknowledged` is called, nobody knows whether Kafka has it."""

    def __init__(self, history: History, producer: Producer, topic: str, name: str) -> None:
        self.topic = topic
        self.name = name
        self.partition: int | None = None
        self.offset: int | None = None
        self._lane = producer.lanes.take()
        self.process = producer.process(self._lane)
        self._producer = producer
        self._history = history

    @property
    def key(self) -> str | None:
        """The partition, as the checkers name it. None if it is unknown."""
        return None if self.partition is None else f"{self.topic}-{self.partition}"

    def acknowledged(self, partition: int, offset: int | None) -> None:
        """End the operation. With `acks=0`, the offset is unknown."""
        self.partition = partition
        self.offset = None if offset is None or offset < 0 else offset
        self._history.acknowledge(self)
        self._producer.lanes.release(self._lane)


class Producer:
    """The processes of a producer: `name`, and `name.2`, `name.3`, … for records that are sent at the same time."""

    def __init__(self, name: str) -> None:
        self._name = name
        self.lanes = Lanes()

    def process(self, lane: int) -> str:
        """Return the name of a process."""
        return f"{self._name}.{lane + 1}" if lane else self._name


class History:
    """The events of one test. Iterating over it ends the recording, reads all partitions once more, and gives the events.

    `addresses` are the brokers whose clients are recorded. `read_all` reads partitions from the beginning to the end; it gets the highest
    known offset of each. `unrecorded` describes the clients that cannot be recorded.
    """

    def __init__(
        self,
        path: Path | None,
        addresses: Iterable[str],
        read_all: Callable[[dict[tuple[str, int], int]], list[Received]],
        now_ns: Callable[[], int] = time.monotonic_ns,
        unrecorded: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self.path = path
        self.addresses = frozenset(addresses)
        self.recording = True
        self._read_all = read_all
        self._now_ns = now_ns
        self._unrecorded = unrecorded
        self._missed: dict[str, None] = {}
        self._events: list[Event] = []
        self._sent: dict[int, Sent] = {}
        self._numbers = count(1)
        self._names: dict[str, Iterator[int]] = {}
        self._producer_numbers = count(1)
        self._consumer_numbers = count(1)
        self._producers: WeakKeyDictionary[Any, Producer] = WeakKeyDictionary()
        self._consumers: WeakKeyDictionary[Any, str] = WeakKeyDictionary()
        self._last: dict[tuple[str, int], int] = {}
        self._foreign: set[tuple[str, int]] = set()

    def send(self, client: Any, topic: str, value: Any) -> tuple[Sent, tuple[str, bytes]]:
        """Begin to send a record. Return the operation, and the header for the record."""
        producer = self._producers.get(client)
        if producer is None:
            producer = self._producers.setdefault(client, Producer(f"producer-{next(self._producer_numbers)}"))
        text = shown(value)
        copy = next(self._names.setdefault(text, count(1)))  # several threads may send the same text
        name = text if copy == 1 else f"{text} ({copy})"
        number = next(self._numbers)
        sent = self._sent[number] = Sent(self, producer, topic, name)
        self.add(sent.process, "invoke", "send", lambda: [["send", sent.key, name]])
        return sent, (HEADER, b"%d" % number)

    def acknowledge(self, sent: Sent) -> None:
        """End a send. After the recording, nothing is added."""
        if not self.recording:
            return
        known = sent.name if sent.offset is None else [sent.offset, sent.name]
        self.add(sent.process, "ok", "send", lambda: [["send", sent.key, known]])
        self._saw(sent.topic, sent.partition, sent.offset)

    def receive(self, client: Any, records: list[Received], isolation: str = "read_uncommitted") -> None:
        """Add the result of a poll.

        A consumer with `read_committed` skips aborted records, and the history does not know which these are. So a gap begins a new poll.
        """
        if not records:
            return
        process = self._consumers.get(client)
        if process is None:
            process = self._consumers.setdefault(client, f"consumer-{next(self._consumer_numbers)}")
            self.add(process, "invoke", "subscribe", list)  # a rebalance or a seek can change what it reads next
            self.add(process, "ok", "subscribe", list)
        for part in _split_at_gaps(records) if isolation == "read_committed" else [records]:
            self._add_poll(process, part)

    def misses(self, what: str) -> None:
        """Note something that is not recorded. The history is then incomplete."""
        self._missed[what] = None

    def fault(self, name: str, brokers: list[int]) -> None:
        """Add the begin or the end of a fault."""
        self.add("nemesis", "info", name, lambda: [f"broker-{number}" for number in brokers])

    def add(self, process: str, kind: str, function: str, value: Callable[[], Any]) -> None:
        """Add an event. `value` is called in the end, when the partition of each record is known."""
        self._events.append((self._now_ns(), process, kind, function, value))

    def __iter__(self) -> Iterator[dict[str, Any]]:
        if self.recording:
            self.recording = False
            for what in self._missed | dict.fromkeys(self._unrecorded()):
                reason = f"the history does not record {what}, so a loss there is not found"
                self.add("cluster", "info", "incomplete", partial(str, reason))
            if self._last:
                self._add_poll(LAST_READ, self._read_all(self._last))
                self.add("cluster", "info", "final-read", lambda: {"process": LAST_READ})
        return self.events()

    def events(self) -> Iterator[dict[str, Any]]:
        """Return the events until now, with the fields of a JSON line."""
        for when, process, kind, function, value in list(self._events):
            known = value()
            if function != "send" or known[0][1] is not None:  # a record without a partition was never seen again
                yield event(when, process, kind, function, known)

    def save(self) -> None:
        """Write the events until now to `path`, if there is one. The lines have spaces, because a person reads them after a failed test."""
        if self.path is not None:
            self.path.write_text("".join(f"{json.dumps(one)}\n" for one in self.events()), encoding="utf-8")

    def _add_poll(self, process: str, records: list[Received]) -> None:
        polled: dict[str, list[list[Any]]] = {}
        foreign = []
        for record in records:
            sent = self._sent.get(_number(record.headers))
            key = f"{record.topic}-{record.partition}"
            if sent is not None and sent.topic == record.topic:
                name = sent.name
                sent.partition = record.partition if sent.partition is None else sent.partition
            else:
                name = f"{shown(record.value)} at {record.offset}"
                if (key, record.offset) not in self._foreign:
                    self._foreign.add((key, record.offset))
                    foreign.append(["send", key, name])
            polled.setdefault(key, []).append([record.offset, name])
            self._saw(record.topic, record.partition, record.offset)
        if foreign:
            self.add(f"other-client-{len(self._events)}", "invoke", "send", lambda: foreign)
        self.add(process, "invoke", "poll", lambda: [["poll"]])
        self.add(process, "ok", "poll", lambda: [["poll", polled]])

    def _saw(self, topic: str, partition: int | None, offset: int | None) -> None:
        if partition is not None:
            where = topic, partition
            self._last[where] = max(self._last.get(where, -1), -1 if offset is None else offset)


def _split_at_gaps(records: list[Received]) -> list[list[Received]]:
    parts: list[list[Received]] = [[]]
    expected: dict[tuple[str, int], int] = {}
    for record in records:
        where = record.topic, record.partition
        if record.offset > expected.get(where, record.offset):
            parts.append([])
        expected[where] = record.offset + 1
        parts[-1].append(record)
    return parts


def _number(headers: Iterable[tuple[str, Any]] | None) -> int:
    """Return the number of a record, or 0."""
    found = dict(headers or ()).get(HEADER)
    return int(found) if isinstance(found, bytes) and found.isdigit() else 0


def shown(value: Any) -> str:
    """Return the beginning of a value as text.

    >>> shown(b"3 apples"), shown({"fruit": "apple"}), shown(None)
    ('3 apples', "{'fruit': 'apple'}", 'None')
    """
    text = value.decode(errors="backslashreplace") if isinstance(value, bytes) else str(value)
    return text if len(text) <= VALUE_LENGTH else f"{text[:VALUE_LENGTH]}…"
