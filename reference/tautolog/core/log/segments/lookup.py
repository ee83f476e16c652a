"""Finds records by timestamp (ListOffsets): the first record at or after a time, and the record with the largest timestamp.

A search may pass many segments and decode a batch with millions of records, so it yields its costs. The segments must not change meanwhile.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import NamedTuple

from tautolog.common.steps import ENTRY, FILE, RECORD, SPAN, Steps, bytes_cost
from tautolog.core.log.corruption.time_index import loading_times
from tautolog.core.log.segments.segment import Segment
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch, wrapped
from tautolog.protocol.records.codecs import unpacked
from tautolog.protocol.records.record import spans
from tautolog.protocol.records.timestamps import correct_max_timestamp


class TimestampOffset(NamedTuple):
    """A record that was found by its time: its timestamp, its offset and its leader epoch, or -1."""

    timestamp: int
    offset: int
    leader_epoch: int


def first_at(
    segments: Sequence[Segment], peaks: list[int], timestamp: int, start_offset: int
) -> Steps[TimestampOffset | None]:
    """Return the first record at or above `start_offset` with this timestamp or a later one.

    `peaks[n]` is the largest timestamp up to segment `n`. The search extends this list, so that the next one can skip these segments.
    """
    for number in range(bisect_left(peaks, timestamp), len(segments)):
        segment = segments[number]
        yield from loading_times(segment)
        if number == len(peaks) < len(segments) - 1:  # the last segment still grows
            peaks.append(max([segment.largest[0], *peaks[-1:]]))
        yield ENTRY
        if segment.largest[0] < timestamp:
            continue
        older = segment.times.before(timestamp)
        yield FILE
        batches = segment.walking(max(start_offset, segment.base_offset + older))
        while walked := (yield from batches.next()):
            _, batch, chunk = walked
            yield RECORD + bytes_cost(batch.size) + correct_max_timestamp(chunk, batch)
            if batch.max_timestamp >= timestamp:
                found = yield from search_batch(batch, chunk, start_offset, timestamp, first=True)
                if found is not None:
                    return found
    return None


def newest(segments: Sequence[Segment], start_offset: int) -> Steps[TimestampOffset | None]:
    """Return the record at or above `start_offset` with the largest timestamp, or the first one of them."""
    for segment in segments:
        yield from loading_times(segment)
        yield ENTRY
    best: TimestampOffset | None = None
    for segment in sorted(segments, key=lambda segment: -segment.largest[0]):  # so that most segments are not read
        timestamp, offset = segment.largest
        if timestamp < (best.timestamp if best else 0):
            break
        if best and timestamp == best.timestamp and segment.base_offset > best.offset:
            continue
        yield FILE
        # the largest timestamp may be below the start of the log, or in a batch that the cleaner has emptied: then search all batches
        walked = None if segment.base_offset < start_offset else (yield from segment.walking(offset).next())
        others = None
        if walked is None or not walked[1].record_count:
            others = segment.walking(start_offset)
            walked = yield from others.next()
        while walked is not None:
            _, batch, chunk = walked
            yield RECORD + bytes_cost(batch.size) + correct_max_timestamp(chunk, batch)
            least = 0 if best is None else best.timestamp + (batch.base_offset > best.offset)
            if batch.max_timestamp >= least:
                best = (yield from search_batch(batch, chunk, start_offset, least, first=False)) or best
            walked = None if others is None else (yield from others.next())
    return best


def search_batch(
    batch: Batch, chunk: Buffer, start_offset: int, least: int, *, first: bool
) -> Steps[TimestampOffset | None]:
    """Return the `first` record of a batch with at least this timestamp, or else the newest one of them."""
    if batch.log_append_time:
        return TimestampOffset(batch.max_timestamp, max(batch.base_offset, start_offset), batch.leader_epoch)
    chunk, batch = unpacked(chunk, batch)
    yield bytes_cost(batch.size)
    found = None
    for span in spans(chunk, batch):
        timestamp, offset = wrapped(batch.base_timestamp + span.timestamp_delta), batch.base_offset + span.offset_delta
        if timestamp >= least and offset >= start_offset:
            found, least = TimestampOffset(timestamp, offset, batch.leader_epoch), timestamp + 1
            if first:
                break
        yield SPAN
    return found
