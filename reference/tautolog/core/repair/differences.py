"""Decides whether the batches of two replicas can be copies of the same ones.

Equal checksums show that at once. But each replica compacts its log by itself, so different checksums show nothing:

    one replica     [10: a=1, 11: b=1]   [12: c=1]   [13: a=2]
    another         [11: b=1]                        [13: a=2]     the same log, after compaction
    a third         [10: a=1, 11: b=7]   [12: c=1]   [13: a=2]     differs from both at offset 11

So only what compaction never changes counts as a difference: the offsets and the producer of a batch, its first
timestamp unless that has become a delete horizon, and each record that both replicas still have. A batch or a record
that one of them lacks is left to `lone_records.py`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TypeAlias

from tautolog.common.steps import ENTRY, RECORD, Steps, bytes_cost
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record, batch_records

Stored: TypeAlias = tuple[Batch, Buffer]
"""A batch, and the buffer that has it at `batch.position`."""


def finding_difference(own: Sequence[Stored], other: Sequence[Stored], first_offset: int) -> Steps[int | None]:
    """Compare two parts of logs, from `first_offset` on. Return None if they show no difference.

    Otherwise return the offset after the last batch that agrees. That can lie before the batch that differs, because
    nothing vouches for the batches between them.
    """
    agreed_to = first_offset
    for ours, theirs in _overlapping(own, other):
        yield ENTRY
        if _is_filler(ours[0]) or _is_filler(theirs[0]):
            continue
        if not (yield from _agreeing(ours, theirs)):
            return agreed_to
        agreed_to = ours[0].next_offset
    return None


def _overlapping(own: Sequence[Stored], other: Sequence[Stored]) -> Iterator[tuple[Stored, Stored]]:
    """Yield the pairs of batches that have an offset in common."""
    own_index = other_index = 0
    while own_index < len(own) and other_index < len(other):
        ours, theirs = own[own_index], other[other_index]
        own_end, other_end = ours[0].next_offset, theirs[0].next_offset
        if ours[0].base_offset < other_end and theirs[0].base_offset < own_end:
            yield ours, theirs
        if own_end <= other_end:
            own_index += 1
        else:
            other_index += 1


def _is_filler(batch: Batch) -> bool:
    """Whether a repair may have made up this batch, to keep the last offset of a segment (`replacing.py`)."""
    return batch.record_count == 0 and batch.last_offset_delta == 0 and batch.producer_id < 0


def _agreeing(ours: Stored, theirs: Stored) -> Steps[bool]:
    own, other = ours[0], theirs[0]
    if _identity(own) != _identity(other):
        return False
    if own.crc == other.crc:
        return True
    # A repair writes a lost marker again, with a timestamp and epochs of its own. Only its outcome is the same.
    if not own.is_control:
        if (own.producer_epoch, own.base_sequence) != (other.producer_epoch, other.base_sequence):
            return False
        has_horizon = own.delete_horizon_ms is not None or other.delete_horizon_ms is not None
        if not has_horizon and own.base_timestamp != other.base_timestamp:
            return False
    try:
        return (yield from _having_same_records(ours, theirs))
    except RecordsError:  # an earlier release may have stored records that nobody can read
        return True


def _identity(batch: Batch) -> tuple[int, int, int, bool]:
    return batch.base_offset, batch.last_offset_delta, batch.producer_id, batch.is_control


def _having_same_records(ours: Stored, theirs: Stored) -> Steps[bool]:
    """Compare the records that both batches have."""
    (own, own_buffer), (other, other_buffer) = ours, theirs
    if not own.record_count or not other.record_count:
        return True
    yield bytes_cost(own.size + other.size)
    other_records = batch_records(other_buffer, other)
    counterpart: Record | None = next(other_records, None)
    for record in batch_records(own_buffer, own):
        while counterpart is not None and counterpart.offset < record.offset:
            counterpart = next(other_records, None)
            yield RECORD
        if counterpart is None:
            break
        if counterpart.offset == record.offset and _content(own, record) != _content(other, counterpart):
            return False
        yield RECORD
    return True


def _content(batch: Batch, record: Record) -> object:
    """The key of a marker has its outcome."""
    return record.key if batch.is_control else (record.key, record.value, record.headers)
