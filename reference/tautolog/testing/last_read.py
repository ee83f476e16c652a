"""Reads partitions from the beginning to the end, for `Kafka.records` and for the checkers that find lost records.

The supervisor sends the requests, so the process of the tests needs no client library. It never waits: all waiting is done here,
so that another thread of a test can end a fault in the meantime.
"""

from __future__ import annotations

import time
from base64 import b64decode
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final, NamedTuple

LIMIT_S: Final = 60.0
"""How long a partition may have no leader that answers."""
SETTLE_S: Final = 1.0
"""How long a record may be invisible. It is acknowledged before the followers have it (`acks=1`), or before the marker of its
transaction is written."""
POLL_S: Final = 0.01
Hidden = dict[tuple[str, int], int]
"""The partitions whose last records an open transaction has hidden from a read, each with its end offset."""
_hidden: ContextVar[Hidden] = ContextVar("hidden")


class Record(NamedTuple):
    """One record. It has the fields of a `ConsumerRecord` of kafka-python."""

    topic: str
    partition: int
    leader_epoch: int
    offset: int
    timestamp: int
    timestamp_type: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]
    checksum: None
    serialized_key_size: int
    serialized_value_size: int
    serialized_header_size: int


def read_all(
    ask: Callable[..., Any],
    partitions: Iterable[tuple[str, int]],
    *,
    committed: bool = False,
    positions: dict[tuple[str, int], int] | None = None,
) -> list[Record]:
    """Read these partitions, one after the other. `ask` calls a method of the supervisor's `Cluster`.

    With `positions`, it begins there, and notes in them where it has ended.

    Raises:
        TimeoutError: the brokers did not answer in time.

    """
    found: list[Record] = []
    settled = None
    for topic, partition in partitions:
        start, end, written = _answer(ask, "offsets", topic, partition, committed)
        settled = settled or time.monotonic() + SETTLE_S
        while end < written and time.monotonic() < settled:
            time.sleep(POLL_S)
            start, end, _ = _answer(ask, "offsets", topic, partition, committed)
        if committed and end < written:
            _hidden.get({})[topic, partition] = written
        if positions is not None:
            start = max(start, positions.get((topic, partition), 0))
            positions[topic, partition] = max(start, end)
        while start < end:
            start, rows = _answer(ask, "fetch", topic, partition, start, end, committed)
            found += [_record(topic, partition, row) for row in rows]
    return found


class Reader:
    """Reads topics again and again with `read_committed`, and fetches only their new records."""

    def __init__(self, ask: Callable[..., Any]) -> None:
        self._ask = ask
        self._known: dict[str, tuple[list[Record], dict[tuple[str, int], int]]] = {}

    def read(self, topic: str) -> list[Record]:
        """Return all records of a topic. One that does not exist has none."""
        ends = {(topic, number): end for number, end in enumerate(self._ask("ends", topic))}
        records, positions = self._known.pop(topic, ([], {}))  # a read that fails leaves nothing half done
        if any((ends.get(place) or 0) < position for place, position in positions.items()):  # the log may have been cut
            records, positions = [], {}
        if grown := [place for place, end in ends.items() if end != positions.get(place, 0)]:
            records += read_all(self._ask, grown, committed=True, positions=positions)
            records.sort(key=lambda record: record.partition)
        self._known[topic] = records, positions
        return list(records)

    def forget(self) -> None:
        """Note that the topics may have been deleted."""
        self._known.clear()


@contextmanager
def noting_hidden() -> Iterator[Hidden]:
    """Collect what the reads inside of the block could not see. They may be deep in a function of the user."""
    hidden: Hidden = {}
    token = _hidden.set(hidden)
    try:
        yield hidden
    finally:
        _hidden.reset(token)


def until_visible(ask: Callable[..., Any], hidden: Hidden) -> None:
    """Wait for the end of the transactions that hide these records. At the latest, the broker aborts them after their timeout."""
    for (topic, partition), written in hidden.items():
        while _answer(ask, "offsets", topic, partition, True)[1] < written:  # noqa: FBT003  # it goes through JSON
            time.sleep(10 * POLL_S)


def _answer(ask: Callable[..., Any], command: str, topic: str, partition: int, *arguments: object) -> Any:
    deadline = time.monotonic() + LIMIT_S
    while (answer := ask(command, topic, partition, *arguments)) is None:
        if time.monotonic() > deadline:
            raise TimeoutError(f"partition {partition} of {topic} could not be read for {LIMIT_S:g} s")
        time.sleep(POLL_S)
    return answer


def _record(topic: str, partition: int, row: list[Any]) -> Record:
    epoch, offset, timestamp, timestamp_type, key, value, pairs = row
    headers = [(name, _bytes(data)) for name, data in pairs]
    return as_record(topic, partition, epoch, offset, timestamp, timestamp_type, _bytes(key), _bytes(value), headers)


def as_record(
    topic: str,
    partition: int,
    epoch: int,
    offset: int,
    timestamp: int,
    timestamp_type: int,
    key: bytes | None,
    value: bytes | None,
    headers: list[tuple[str, bytes | None]],
) -> Record:
    """Return a record with its sizes."""
    key_size, value_size = (-1 if data is None else len(data) for data in (key, value))
    size = sum(len(name.encode()) + len(data or b"") for name, data in headers) if headers else -1
    return Record(
        topic,
        partition,
        epoch,
        offset,
        timestamp,
        timestamp_type,
        key,
        value,
        headers,
        None,
        key_size,
        value_size,
        size,
    )


def _bytes(text: str | None) -> bytes | None:
    return None if text is None else b64decode(text)
