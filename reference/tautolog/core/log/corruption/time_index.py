"""Compares the time index of a segment with a sample of its batches, once in each process, and rebuilds the index if they disagree.

The file has no checksum and may have lost its last entries, and earlier releases built it from unchecked headers. The segment could then
seem older than it is, and retention would delete it too early (KAFKA-19200).
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import Final

from tautolog.common.steps import FILE
from tautolog.core.log.segments.segment import MAX_RELATIVE_OFFSET, Segment
from tautolog.core.runtime.disk_reads import awaiting_disk
from tautolog.core.runtime.slices import Work
from tautolog.protocol.records.batch import HEADER_SIZE, Batch, check
from tautolog.protocol.records.timestamps import DAY_MS, correct_max_timestamp, has_doubtful_timestamp

_SAMPLES: Final = 4
_SAMPLE_BYTES: Final = 4096 + HEADER_SIZE


def loading_times(segment: Segment) -> Work:
    """Load the indexes in slices, before `largest` or `times` decide something. The segment may only grow meanwhile."""
    yield from segment.loading()
    if not segment.times_checked:
        if (yield from awaiting_disk(segment.storage, partial(_has_wrong_times, segment))):
            yield from segment.rebuilding("has wrong timestamps")
        segment.times_checked = True
        yield FILE


def _has_wrong_times(segment: Segment) -> bool:
    if segment.largest[0] > segment.modified_ms + DAY_MS:
        for _, batch, chunk in islice(segment.walk(segment.largest[1]), 1):
            correct_max_timestamp(chunk, batch)
            if batch.max_timestamp < segment.largest[0]:
                return True
    max_timestamp = segment.largest[0]
    places = [
        segment.index.position_before(segment.size * n // _SAMPLES, MAX_RELATIVE_OFFSET)[0] for n in range(_SAMPLES + 1)
    ]
    for position in dict.fromkeys(places):
        for batch in segment.headers(position, _SAMPLE_BYTES):
            if has_doubtful_timestamp(batch):
                older = segment.base_offset + segment.times.before(batch.base_timestamp)
                if batch.base_timestamp > max_timestamp or batch.last_offset <= older:
                    return True
            elif batch.max_timestamp > max_timestamp and _is_intact(segment, position + batch.position, batch):
                return True
    return False


def _is_intact(segment: Segment, position: int, batch: Batch) -> bool:
    """A corrupt header says nothing about the index."""
    whole = position + batch.size <= segment.size
    return whole and check(segment.storage.read(segment.log_path, position, batch.size), 0, batch)
