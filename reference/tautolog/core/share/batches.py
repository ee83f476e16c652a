"""The stored state of a share-partition: its offsets, and neighbouring records with the same state."""

from __future__ import annotations

import re
from base64 import urlsafe_b64encode
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from enum import IntEnum
from operator import attrgetter
from typing import Final, NamedTuple

NO_OFFSET: Final = -1


class RecordState(IntEnum):
    """The state of a record, with Kafka's numbers. ACQUIRED is never stored: the locks end with their leader."""

    AVAILABLE = 0
    ACQUIRED = 1
    ACKNOWLEDGED = 2
    ARCHIVING = 3
    ARCHIVED = 4


FINISHED: Final = (RecordState.ACKNOWLEDGED, RecordState.ARCHIVED)
"""Records in these states are never delivered again, and wait for no dead letter."""


class Batch(NamedTuple):
    """Neighbouring records with the same state and the same delivery count."""

    first_offset: int
    last_offset: int
    state: int
    deliveries: int


class Stored(NamedTuple):
    """The state of one share-partition, as the share coordinator keeps it.

    `start_offset` is -1 until the leader has chosen an offset. `finished` is the number of finished records above it.
    """

    state_epoch: int
    leader_epoch: int = 0
    start_offset: int = NO_OFFSET
    batches: tuple[Batch, ...] = ()
    finished: int = NO_OFFSET


def name_of(group_id: str, topic_id: bytes, index: int) -> str:
    """The name that selects the share coordinator.

    >>> name_of("orders", bytes(16), 3)
    'orders:AAAAAAAAAAAAAAAAAAAAAA:3'
    """
    return f"{group_id}:{urlsafe_b64encode(topic_id).decode().rstrip('=')}:{index}"


def is_name(name: str) -> bool:
    """Whether `name_of` can return this name.

    >>> is_name("orders:AAAAAAAAAAAAAAAAAAAAAA:3"), is_name("orders")
    (True, False)
    """
    return re.fullmatch(r"[^:]+:[\w-]{22}:\d+", name) is not None


def _progress(batch: Batch) -> tuple[int, ...]:
    """The order of the stored states of a record: available with more and more deliveries, then archiving, then finished."""
    return (RecordState.ARCHIVED,) if batch.state in FINISHED else (batch.state, batch.deliveries)


def overlay(batches: Sequence[Batch], newer: Iterable[Batch], start_offset: int) -> tuple[Batch, ...]:
    """Replace the states of some records, and remove all records below `start_offset`.

    No record goes back to an earlier state. So a write that arrives after a later one does no harm.

    >>> overlay([Batch(0, 9, 0, 1)], [Batch(2, 4, 2, 1)], 1)
    (Batch(first_offset=1, last_offset=1, state=0, deliveries=1), Batch(first_offset=2, last_offset=4, state=2, deliveries=1), \
Batch(first_offset=5, last_offset=9, state=0, deliveries=1))
    """
    merged = list(batches)
    for new in newer:
        if new.first_offset > new.last_offset:
            continue
        begin = bisect_left(merged, new.first_offset, key=attrgetter("last_offset"))
        end = bisect_right(merged, new.last_offset, key=attrgetter("first_offset"))
        parts: list[Batch] = []
        rest = new
        for old in merged[begin:end]:
            if _progress(old) > _progress(new):
                parts += rest._replace(last_offset=old.first_offset - 1), old
                rest = rest._replace(first_offset=old.last_offset + 1)
            else:
                parts += old._replace(last_offset=new.first_offset - 1), old._replace(first_offset=new.last_offset + 1)
        merged[begin:end] = sorted(part for part in (*parts, rest) if part.first_offset <= part.last_offset)
    result: list[Batch] = []
    for batch in merged:
        if batch.last_offset < start_offset:
            continue
        before = result[-1] if result else None
        if before is not None and before[1:] == (batch.first_offset - 1, *batch[2:]):
            result[-1] = before._replace(last_offset=batch.last_offset)
        else:
            result.append(batch._replace(first_offset=max(batch.first_offset, start_offset)))
    return tuple(result)
