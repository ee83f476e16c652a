"""Compares the header of a batch with its records, and computes with timestamps as Kafka does.

The max timestamp in a header decides when a segment rolls and expires, where a search by time looks, and when a producer is forgotten.
Kafka computes it again from the records, so clients have got away with wrong values: Sarama sent -1 for years. Parsing each small record
would make an append ten times slower here. So this module has cheap tests for a plausible header, and a walk over the records for the rest.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import repeat
from typing import Any, Final

from tautolog.common.steps import bytes_cost
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import DELETE_HORIZON, HEADER_SIZE, LOG_APPEND_TIME, Batch, wrapped
from tautolog.protocol.records.codecs import unpacked
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.varint import read_varint, write_varint

DAY_MS: Final = 24 * 60 * 60 * 1000
ABSURD: Final = 2**62
"""With a timestamp delta of this size, in either direction, a timestamp can overflow."""
_MOST_EXPANSION: Final = 256
_NEGATIVE: Final[Sequence[Any]] = (None,) * 0x100


def _sizes(first: int) -> Sequence[Any]:
    if first & 1:  # zigzag: a negative length
        return _NEGATIVE
    if first < 0x80:
        return (1 + (first >> 1),) * 0x100
    least = 2 + (first - 0x80 >> 1)
    return (*range(least, least + (0x80 << 6), 1 << 6), *_NEGATIVE[0x80:])


_SIZES: Final = [_sizes(first) for first in range(0x100)]
"""The size of a record by its first two bytes. None if its length is negative or has more bytes. Computing it takes twice as long."""


def walk(records: Buffer, position: int, count: int) -> tuple[int, int]:
    """Skip `count` records. Return the position after them, or -1 if they are damaged, and their largest timestamp delta.

    The delta is `ABSURD` if one of them is that large or that small. Only the length and the delta of each record are read.
    """
    newest, same, sizes = -ABSURD, -1, _SIZES
    try:
        for _ in repeat(None, count):
            first = records[position]
            size = sizes[first][records[position + 1]]
            if size:
                at = position + (2 if first < 0x80 else 3)
                position += size
            elif first & 1:
                return -1, newest
            else:
                length, at = read_varint(records, position)
                position, at = at + length, at + 1
            if records[at] != same:  # most records have the delta of the one before, in one byte
                same = records[at]
                if same < 0x80:
                    delta = same >> 1 ^ -(same & 1)
                else:
                    delta, same = read_varint(records, at)[0], -1
                    delta = delta if -ABSURD < delta < ABSURD else ABSURD
                if delta > newest:  # noqa: PLR1730  # `max` takes three times as long
                    newest = delta
    except (IndexError, RecordsError):
        return -1, newest
    return position, newest


def filled(records: Buffer, end: int, count: int) -> bool:
    """Whether `count` records fill a batch exactly, from the end of its header to `end`. This is faster than `walk`."""
    position, sizes = HEADER_SIZE, _SIZES
    try:
        for _ in repeat(None, count):
            size = sizes[records[position]][records[position + 1]]
            if size:
                position += size
            elif records[position] & 1:
                return False
            else:
                length, position = read_varint(records, position)
                position += length
    except (IndexError, RecordsError):
        return False
    return position == end


def ends_as_stated(records: Buffer, batch: Batch) -> bool:
    """Whether an uncompressed batch ends with a record that has the last offset and the max timestamp of the header.

    Records cannot be parsed backwards. But the header says with which bytes the last one begins, so a search near the end finds it.
    """
    delta = batch.max_timestamp - batch.base_timestamp
    if not 0 <= delta < ABSURD:
        return False
    begin = bytearray(1)
    write_varint(begin, delta)
    write_varint(begin, batch.last_offset_delta)
    end, body = batch.position + batch.size, batch.size - HEADER_SIZE
    tail = bytes(records[end - min(body, 4 * body // batch.record_count + 256) : end])
    at = tail.rfind(begin)
    length = bytearray()
    write_varint(length, len(tail) - at)
    return at > 0 and tail.endswith(length, 0, at)


def has_doubtful_timestamp(batch: Batch) -> bool:
    """Whether the max timestamp of a stored batch is before its first record, or more than a day after it.

    A stored batch can have the unchecked header of a client, because early releases stored it so. A batch that the
    cleaner or the broker has stamped is right.
    """
    return (
        not 0 <= batch.max_timestamp - batch.base_timestamp <= DAY_MS
        and not batch.attributes & (LOG_APPEND_TIME | DELETE_HORIZON)
        and batch.record_count == batch.last_offset_delta + 1
    )


def correct_max_timestamp(buffer: Buffer, batch: Batch) -> int:
    """Correct a doubtful max timestamp in the parsed header, and return the cost.

    The bytes stay, because all replicas must have the same. If the records cannot be read at a cost that fits their size, the
    timestamp of the first one counts.
    """
    if not has_doubtful_timestamp(batch):
        return 0
    batch.max_timestamp = batch.base_timestamp
    limit = _MOST_EXPANSION * batch.size
    if batch.record_count > batch.size:
        return 0
    try:
        records, plain = unpacked(buffer, batch, limit)
    except RecordsError:
        return bytes_cost(limit)
    end, delta = walk(records, plain.position + HEADER_SIZE, batch.record_count)
    if end == plain.position + plain.size and 0 < delta < ABSURD:
        batch.max_timestamp = max(batch.base_timestamp, wrapped(batch.base_timestamp + delta))
    return batch.record_count + bytes_cost(plain.size)
