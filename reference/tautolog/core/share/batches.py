"""The stored state of a share-partition: its offsets, and neighbouring records with the same state."""

from __future__ import annotations

import re
from base64 import urlsafe_b64encode
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from enum import IntEnum
from itertools import chain, starmap
from operator import attrgetter
from struct import Struct
from typing import Final, NamedTuple

from tautolog.core.runtime.reloading import Part

RELOAD_AFTER_EXCEPTION = Part.SHARE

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


_ENCODED: Final = Struct(">qqbhx")
"""A batch in a record of the share coordinator. The last byte says that it has no tagged fields."""


class _Merged(tuple[Batch, ...]):  # noqa: SLOT001  # a tuple cannot have other slots
    """A result of `overlay`. Each write stores all batches, so it keeps their bytes, and only the changed ones are encoded."""

    encoded: bytes


def encode_batches(batches: Sequence[Batch]) -> bytes:
    """The batches as a record has them, without their number."""
    return batches.encoded if isinstance(batches, _Merged) else b"".join(starmap(_ENCODED.pack, batches))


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
    known = batches if isinstance(batches, _Merged) else ()
    merged, encoded = list(known), bytearray(encode_batches(known))

    def replace(begin: int, end: int, parts: list[Batch]) -> None:
        merged[begin:end] = parts
        encoded[begin * _ENCODED.size : end * _ENCODED.size] = encode_batches(parts)

    for new in newer if known else chain(batches, newer):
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
        parts = sorted(part for part in (*parts, rest) if part.first_offset <= part.last_offset)
        before = max(begin - 1, 0)
        replace(before, end + 1, _joined([*merged[before:begin], *parts, *merged[end : end + 1]]))
    below = bisect_left(merged, start_offset, key=attrgetter("last_offset"))
    first = [one._replace(first_offset=max(one.first_offset, start_offset)) for one in merged[below : below + 1]]
    replace(0, below + 1, first)
    result = _Merged(merged)
    result.encoded = bytes(encoded)
    return result


def _joined(batches: list[Batch]) -> list[Batch]:
    """Join neighbours with the same state."""
    joined: list[Batch] = []
    for batch in batches:
        if joined and joined[-1][1:] == (batch.first_offset - 1, *batch[2:]):
            joined[-1] = joined[-1]._replace(last_offset=batch.last_offset)
        else:
            joined.append(batch)
    return joined
