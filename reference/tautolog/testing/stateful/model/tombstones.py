"""A consumer that reads a partition within `delete.retention.ms` gets the tombstone of each value that it has got.

Otherwise it would keep a deleted key for ever. The age of the tombstone does not matter (KAFKA-4529): its retention begins only when
the cleaner has removed the earlier values of its key, and the consumer's fetch has proved that a value was still there.

Each replica cleans its own log by its own clock. So both fetches must come from one broker, without a fault between them.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import NamedTuple

from tautolog.protocol.topic_partition import TopicPartition
from tautolog.testing.stateful.checks.history import key_of
from tautolog.testing.stateful.model import Model
from tautolog.testing.stateful.model.faults import OF_CLIENTS
from tautolog.testing.stateful.model.violations import Violation


class Fetch(NamedTuple):
    """A fetch from `broker`. Its request has left at the moment `asked`, which is the time `asked_ms`."""

    broker: int | None
    asked: int
    asked_ms: int


class FetchedValues:
    """The last value of each key that one consumer has got from one partition."""

    def __init__(self, model: Model, place: TopicPartition) -> None:
        self._violations, self._records, self._faults, self._place = (
            model.violations,
            model.records,
            model.faults,
            place,
        )
        self._values: dict[bytes, tuple[int, Fetch]] = {}

    def fetched(
        self, fetch: Fetch, offsets: range, records: Iterable[tuple[int, bytes | None, bool]], now_ms: int
    ) -> None:
        """A fetch has covered the `offsets`. Each of its `records` has an offset, a key, and whether it is a tombstone."""
        topic = self._records.topics[self._place[0]]
        if not topic.compacted or topic.delete_retention_ms == inf or topic.reuses_offsets:
            return
        for offset, key, is_tombstone in records:
            if key is not None and not is_tombstone:
                self._values[bytes(key)] = offset, fetch
            elif key is not None and self._values.pop(bytes(key), None) is not None:
                self._violations.tested("skipped-record", "tombstones of fetched values")
        for sent in self._records.durable(self._place, offsets.start, offsets.stop):
            if sent.content.value is not None or sent.content.key not in self._values:
                continue
            offset, earlier = self._values[sent.content.key]
            passed_ms = now_ms - earlier.asked_ms
            is_comparable = earlier.broker == fetch.broker and self._faults.none_since(earlier.asked, OF_CLIENTS)
            is_owed = offset < (sent.offset or 0) and not self._records.may_be_replaced(sent)
            if is_comparable and is_owed and passed_ms < topic.delete_retention_ms:
                text = (
                    f"record {sent.number} of {key_of(self._place)} is a tombstone at offset {sent.offset}, but a consumer "
                    f"has passed it {passed_ms} ms after it had asked for the value at offset {offset}, "
                    f"with delete.retention.ms={topic.delete_retention_ms}"
                )
                suspicions = self._records.if_missing(sent)
                self._violations.append(Violation("skipped-record", text, self._place, sent.number, suspicions))
