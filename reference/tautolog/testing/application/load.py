"""The numbered records that `assert_survives` sends. They go past the proxy, so no fault of the program strikes them."""

from __future__ import annotations

import json
import time
from base64 import b64encode
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import count
from typing import Any, Final

from tautolog.protocol.murmur2 import murmur2
from tautolog.testing.application import placeholders
from tautolog.testing.application.comparison import Id, id_of
from tautolog.testing.application.passwords import short_repr
from tautolog.testing.fixtures.record import Record, as_record

Part = Callable[[int], object] | str
"""A function of the number of a record, or a text with `placeholders` for it."""
KEYS: Final = 2
"""How many keys each partition gets, unless the test chooses them."""
BATCH_BYTES: Final = 500_000
MOST_FILLERS: Final = 10_000
"""A program whose batch needs more records than this is not fed further."""


def as_bytes(value: object) -> bytes | None:
    """Return bytes and texts as they are, and everything else as JSON."""
    if value is None or isinstance(value, bytes):
        return value
    return (value if isinstance(value, str) else json.dumps(value)).encode()


def _function(part: Part, name: str) -> Callable[[int], object]:
    __tracebackhide__ = True
    if isinstance(part, str):
        return lambda number: placeholders.in_bytes(placeholders.in_text(part, number).encode(), number)
    if not callable(part):
        raise TypeError(f"{name}: expected a function of a number, or a text with {{n}}, not {type(part).__name__}")
    return part


def partition_of(key: bytes, partitions: int) -> int:
    """Return the partition that Kafka's Java client would choose."""
    return (murmur2(key) & 0x7FFFFFFF) % partitions


def produce(ask: Callable[..., Any], records: Sequence[Record]) -> list[Record]:
    """Send records to their partitions, and return them with their offsets."""
    __tracebackhide__ = True
    batches: dict[tuple[str, int], list[list[int]]] = {}
    sizes: dict[tuple[str, int], int] = {}
    for position, one in enumerate(records):
        size = one.serialized_key_size + one.serialized_value_size + one.serialized_header_size + 30
        if sizes.get(one[:2], BATCH_BYTES) + size > BATCH_BYTES:
            batches.setdefault(one[:2], []).append([])
            sizes[one[:2]] = 0
        batches[one[:2]][-1].append(position)
        sizes[one[:2]] += size
    sent = list(records)
    for place, positions in ((place, batch) for place, some in batches.items() for batch in some):
        rows = [
            [one.timestamp, _text(one.key), _text(one.value), [(name, _text(data)) for name, data in one.headers]]
            for one in (records[position] for position in positions)
        ]
        for offset, position in enumerate(positions, ask("produce", *place, rows)):
            sent[position] = records[position]._replace(offset=offset)
    return sent


class Load:
    """Sends records to a topic with this many `partitions`."""

    def __init__(
        self,
        ask: Callable[..., Any],
        topic: str,
        partitions: int,
        value: Part,
        key: Part | None,
        headers: Mapping[str, Part],
    ) -> None:
        __tracebackhide__ = True
        self.round = max(6, KEYS * partitions)
        """The number of consecutive records that together have all default keys."""
        self._ask = ask
        self._topic = topic
        self._partitions = partitions
        self._numbers = count(1)
        self._ids: set[str] = set()
        keys = self._spread_keys()
        self._key = _function((lambda number: keys[number % len(keys)]) if key is None else key, "key")
        self._value = _function(value, "value")
        self._headers = {name: _function(part, f"header {name}") for name, part in headers.items()}

    def _spread_keys(self) -> list[bytes]:
        keys: dict[int, list[bytes]] = {partition: [] for partition in range(self._partitions)}
        names = (b"key-%d" % number for number in count(1))
        while any(len(found) < KEYS for found in keys.values()):
            name = next(names)
            keys[partition_of(name, self._partitions)].append(name)
        return [found[index] for index in range(KEYS) for found in keys.values()]

    def record(self, number: int) -> Record:
        """Return the record with a number."""
        key, value = as_bytes(self._key(number)), as_bytes(self._value(number))
        headers = [(name, as_bytes(part(number))) for name, part in self._headers.items()]
        partition = number % self._partitions if key is None else partition_of(key, self._partitions)
        return as_record(self._topic, partition, -1, -1, time.time_ns() // 10**6, 0, key, value, headers)

    def _next(self, how: Id, earlier: Collection[str]) -> Record:
        """Return the next record. Its id is not one from earlier, so a database need not be emptied between two runs."""
        __tracebackhide__ = True
        for _ in range(len(earlier) + 1):
            record = self.record(next(self._numbers))
            if id_of(record, how) not in earlier:
                break
        return record

    def send(self, number: int, how: Id, earlier: Collection[str]) -> list[Record]:
        """Send the given number of records with other ids than the `earlier` ones, and return them with their offsets."""
        __tracebackhide__ = True
        sent = produce(self._ask, [self._next(how, earlier) for _ in range(number)])
        for name in filter(None, (id_of(record, how) for record in sent)):
            if name in self._ids or name in earlier:
                raise ValueError(
                    f"two records of the load have the id {short_repr(name)}: put the number of a record into its id"
                )
            self._ids.add(name)
        return sent


def _text(data: bytes | None) -> str | None:
    return None if data is None else b64encode(data).decode()
