"""Decides which segments retention deletes: whole segments, the oldest first.

A segment is deleted if it is below the start offset, if the log has `retention.bytes` without it, or if its newest
record is older than `retention.ms`. The last segment can be deleted, too. The log is then empty, and the next record
gets the next offset. A segment without timestamps is as old as its last append, or as the opening of its log if that is later.

Missing records may return, and nothing says how old they are. So a segment with a gap counts as written when its log
was opened, and delays the later ones. Only a segment whose records an operator has discarded has no age: it expires
with the next segment that has one.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import takewhile
from operator import attrgetter
from typing import Final

from tautolog.common.steps import ENTRY, Steps
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption.time_index import loading_times
from tautolog.core.log.segments.segment import Segment
from tautolog.core.runtime.jumps import Expiry
from tautolog.core.runtime.slices import Work

FUTURE_MS: Final = 60 * 60 * 1000
"""A timestamp that is further ahead is reported. By default, producers cannot write one."""
_LARGEST_DISCARDED_BYTES: Final = 64 << 10


def count_expired(
    segments: Sequence[Segment],
    config: LogConfig,
    expiry: Expiry,
    start_offset: int,
    end_offset: int,
    high_watermark: int,
) -> int:
    """Return how many of the first segments can be deleted. Records at or above `high_watermark` are kept."""
    count = 0
    while count + 1 < len(segments) and segments[count + 1].base_offset <= start_offset:
        count += 1
    if not config.deletes:
        return count
    ends = [*(segment.base_offset for segment in segments[1:]), end_offset]

    def deletable(index: int) -> bool:
        return (
            index < len(segments)
            and ends[index] <= high_watermark
            and (index + 1 < len(segments) or segments[index].size > 0)
        )

    if config.retention_bytes >= 0:
        excess = sum(segment.size for segment in segments[count:]) - config.retention_bytes
        while deletable(count) and excess >= segments[count].size:
            excess -= segments[count].size
            count += 1
    if config.retention_ms >= 0:
        for index in takewhile(deletable, range(count, len(segments))):
            if expiry.exceeds(newest_ms(segments[index]), config.retention_ms):
                count = index + 1
            elif not is_discarded(segments[index]):
                break
    return count


def loading_candidates(segments: Sequence[Segment], config: LogConfig, expiry: Expiry, first: int) -> Work:
    """Read the timestamps that `count_expired` will need, from the segment with the index `first` on."""
    if config.deletes and config.retention_ms >= 0:
        for segment in segments[first:]:
            yield from loading_times(segment)
            yield ENTRY
            if expiry.age_ms(newest_ms(segment)) <= config.retention_ms and not is_discarded(segment):
                return


def finding_delay(segments: Sequence[Segment], config: LogConfig, expiry: Expiry, offset: int) -> Steps[bool]:
    """Return whether retention stops at `offset` because of a gap, although the next intact segment has expired."""
    first = bisect_right(segments, offset, key=attrgetter("base_offset")) - 1
    if config.deletes and config.retention_ms >= 0 and first >= 0 and segments[first].has_gap:
        for segment in segments[first + 1 :]:
            yield from loading_times(segment)
            yield ENTRY
            if not segment.has_gap and not is_discarded(segment):
                return expiry.age_ms(newest_ms(segment)) > config.retention_ms
    return False


def is_discarded(segment: Segment) -> bool:
    """Whether a whole segment has neither a timestamp nor a record of a producer. A discard can leave markers."""
    if segment.largest[0] >= 0 or segment.has_gap or segment.size > _LARGEST_DISCARDED_BYTES:
        return False
    batches = segment.headers(0, segment.size)
    return segment.size == sum(batch.size for batch in batches if batch.is_control or not batch.record_count)


def newest_ms(segment: Segment) -> int:
    """Return the largest timestamp in a segment, or the time of its last append."""
    timestamp = segment.largest[0]
    if segment.has_gap:
        return max(timestamp, segment.modified_ms)
    return timestamp if timestamp >= 0 else segment.modified_ms
