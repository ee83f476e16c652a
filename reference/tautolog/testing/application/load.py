"""The numbered records that `assert_survives` sends. They go past the proxy, so no fault of the program strikes them."""

from __future__ import annotations

import json
import time
from base64 import b64encode
from collections.abc import Callable, Mapping
from itertools import count
from typing import Any, Final

from tautolog.sim.clients.batches import murmur2
from tautolog.testing.application.check import Check
from tautolog.testing.application.comparison import id_of
from tautolog.testing.last_read import Record, as_record

Part = Callable[[int], object] | str
"""A function of the number of a record, or a text in which `{n}` stands for it."""
KEYS: Final = 2
"""How many keys each partition gets, unless the test chooses them."""


def as_bytes(value: object) -> bytes | None:
    """Return bytes and texts as they are, and everything else as JSON."""
    if value is None or isinstance(value, bytes):
        return value
    return (value if isinstance(value, str) else json.dumps(value)).encode()


def _function(part: Part, name: str) -> Callable[[int], object]:
    __tracebackhide__ = True
    if isinstance(part, str):
        return lambda number: part.replace("{n}", str(number))
    if not callable(part):
        raise TypeError(f"{name}: expected a function of a number, or a text with {{n}}, not {type(part).__name__}")
    return part


class Load:
    """Sends records to a topic with this many `partitions`. A key gets the partition that Kafka's Java client would choose."""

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
        """So many records in a row have all default keys."""
        self._ask = ask
        self._topic = topic
        self._partitions = partitions
        self._numbers = count(1)
        self._ids: set[str] = set()
        keys = self._spread_keys()
        self._key = _function((lambda number: keys[number % len(keys)]) if key is None else key, "key")
        self._value = _function(value, "value")
        self._headers = {name: _function(part, f"header {name}") for name, part in headers.items()}

    def _partition(self, key: bytes) -> int:
        return (murmur2(key) & 0x7FFFFFFF) % self._partitions

    def _spread_keys(self) -> list[bytes]:
        keys: dict[int, list[bytes]] = {partition: [] for partition in range(self._partitions)}
        names = (b"key-%d" % number for number in count(1))
        while any(len(found) < KEYS for found in keys.values()):
            name = next(names)
            keys[self._partition(name)].append(name)
        return [found[index] for index in range(KEYS) for found in keys.values()]

    def _next(self, check: Check) -> Record:
        """Return the next record. Its id is not one from earlier, so a database need not be emptied between two runs."""
        __tracebackhide__ = True
        for _ in range(len(check.ignored) + 1):
            number = next(self._numbers)
            key, value = as_bytes(self._key(number)), as_bytes(self._value(number))
            headers = [(name, as_bytes(part(number))) for name, part in self._headers.items()]
            partition = number % self._partitions if key is None else self._partition(key)
            record = as_record(self._topic, partition, -1, -1, time.time_ns() // 10**6, 0, key, value, headers)
            if id_of(record, check.how) not in check.ignored:
                break
        return record

    def send(self, number: int, check: Check) -> list[Record]:
        """Send so many records, and return them with their offsets."""
        __tracebackhide__ = True
        batches: dict[int, list[Record]] = {}
        for record in [self._next(check) for _ in range(number)]:
            batches.setdefault(record.partition, []).append(record)
        sent = []
        for partition, records in batches.items():
            rows = [
                [one.timestamp, _text(one.key), _text(one.value), [(name, _text(data)) for name, data in one.headers]]
                for one in records
            ]
            first = self._ask("produce", self._topic, partition, rows)
            sent += [one._replace(offset=offset) for offset, one in enumerate(records, first)]
        for name in filter(None, (id_of(record, check.how) for record in sent)):
            if name in self._ids or name in check.ignored:
                raise ValueError(
                    f"two records of the load have the id {name!r:.80}: put the number of a record into its id"
                )
            self._ids.add(name)
        return sent


def _text(data: bytes | None) -> str | None:
    return None if data is None else b64encode(data).decode()
