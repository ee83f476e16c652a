"""Writes a batch again for the cleaner: without some of its records, or with a delete horizon (KIP-534)."""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Final

from tautolog.common.steps import SPAN, Steps, bytes_cost, finish
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import COMPRESSION_MASK, DELETE_HORIZON, HEADER_SIZE, NO_TIMESTAMP, Batch, wrapped
from tautolog.protocol.records.record import Fields, all_fields, read_span, seal, spans
from tautolog.protocol.records.varint import write_varint

RECORDS_AT_ONCE: Final = 64
"""A pause passes through all generators of a job. One after each record would double the time of compaction."""

Keeps = Callable[[int, bytes | None, bool], bool]
"""Gets the offset and the key of a record, and whether it is a tombstone."""


def field_groups(buffer: Buffer, batch: Batch) -> Iterator[list[Fields]]:
    """Yield the fields of the records in an uncompressed batch, a few records at a time."""
    fields = all_fields(buffer, batch)
    while group := list(islice(fields, RECORDS_AT_ONCE)):
        yield group


def cleaned_batch(buffer: Buffer, batch: Batch, keeps: Keeps, horizon_ms: int) -> Steps[bytearray | bool]:
    """Return an uncompressed batch with the records that it `keeps`, True if it stays as it is, or False if no record is left.

    A batch that keeps tombstones gets `horizon_ms` if it has no horizon. A wrong max timestamp is corrected.
    """
    kept = array("I")  # only positions, because a compressed batch can have millions of records
    tombstones, newest = False, NO_TIMESTAMP
    base_offset = batch.base_offset
    for group in field_groups(buffer, batch):
        for start, _, timestamp_delta, offset_delta, _, key_start, key_end, _, value_end, _, _ in group:
            key = bytes(buffer[key_start:key_end]) if key_end >= 0 else None
            if keeps(base_offset + offset_delta, key, value_end < 0):
                kept.append(start)
                tombstones = tombstones or value_end < 0
                newest = max(newest, wrapped(batch.base_timestamp + timestamp_delta))
        yield SPAN * len(group)
    if not kept:
        return False
    if batch.log_append_time:
        newest = batch.max_timestamp
    if tombstones and batch.delete_horizon_ms is None:
        return (yield from _rewritten(buffer, batch, kept, batch.attributes | DELETE_HORIZON, horizon_ms, newest))
    if len(kept) == batch.record_count and newest == batch.max_timestamp:
        return True
    return (yield from _rewritten(buffer, batch, kept, batch.attributes, batch.base_timestamp, newest))


def emptied(batch: Batch) -> bytearray:
    """Return the batch without its records. It keeps the offsets, the producer and the sequence numbers."""
    attributes = batch.attributes & ~COMPRESSION_MASK
    return finish(_rewritten(b"", batch, [], attributes, batch.base_timestamp, batch.max_timestamp))


def with_horizon(buffer: Buffer, marker: Batch, horizon_ms: int) -> bytearray:
    """Return the marker of a transaction so that it can be removed from `horizon_ms` on."""
    kept = [span.start for span in spans(buffer, marker)]
    attributes = marker.attributes | DELETE_HORIZON
    return finish(_rewritten(buffer, marker, kept, attributes, horizon_ms, marker.max_timestamp))


def _rewritten(
    buffer: Buffer, batch: Batch, kept: Sequence[int], attributes: int, base_timestamp: int, max_timestamp: int
) -> Steps[bytearray]:
    out = bytearray(HEADER_SIZE)
    moved, limit = batch.base_timestamp - base_timestamp, batch.position + batch.size
    cost = 0
    for start in kept:
        _, end, timestamp_delta, offset_delta, tail, _, _, _, _, _, _ = read_span(buffer, start, limit)
        if moved == 0:
            out += buffer[start:end]
        else:
            body = bytearray(1)
            write_varint(body, wrapped(timestamp_delta + moved))  # the sum with the new base wraps back
            write_varint(body, offset_delta)
            write_varint(out, len(body) + end - tail)
            out += body
            out += buffer[tail:end]
        cost += SPAN + bytes_cost(end - start)
        if cost >= SPAN * RECORDS_AT_ONCE:
            yield cost
            cost = 0
    yield cost
    seal(
        out,
        base_offset=batch.base_offset,
        leader_epoch=batch.leader_epoch,
        attributes=attributes,
        last_offset_delta=batch.last_offset_delta,
        base_timestamp=base_timestamp,
        max_timestamp=max_timestamp,
        producer_id=batch.producer_id,
        producer_epoch=batch.producer_epoch,
        base_sequence=batch.base_sequence,
        record_count=len(kept),
    )
    return out
