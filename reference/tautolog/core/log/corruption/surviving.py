"""Reads what is left of a log for a replay, and says where batches are missing or corrupt.

This needs no survey, so it also works in a recovery. A gap may therefore be wider than the corrupt range.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from typing import TypeAlias

from tautolog.core.log.corruption import aside
from tautolog.core.log.segments.segment import MAX_OFFSET, LostBoundary, Segment
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch

Walk: TypeAlias = Callable[[Segment, int], Iterator[tuple[Batch, Buffer] | None]]
"""Yields the batches of a segment from an offset on, and None in place of a corrupt one."""


def surviving(
    segments: Sequence[Segment], offsets: range, walk: Walk, *, compacted_to: int
) -> Iterator[tuple[Batch, Buffer] | range]:
    """Yield each batch that ends in `offsets`, and the offsets of each gap, in order.

    Below `compacted_to`, a segment may end early without a loss.
    """
    first = max(bisect_right(segments, offsets.start, key=attrgetter("base_offset")) - 1, 0)
    for index, segment in enumerate(segments[first:], first):
        reached = max(offsets.start, segment.base_offset)
        if reached >= offsets.stop:
            return
        segment_end = segments[index + 1].base_offset if index + 1 < len(segments) else MAX_OFFSET
        has_skipped = False
        for item in _past_damage(segment, offsets.start, walk):
            if item is None:
                has_skipped = True
                continue
            batch = item[0]
            if batch.last_offset >= offsets.stop:
                has_skipped |= segment_end <= offsets.stop  # then the offset of this batch is corrupt
                break
            if has_skipped and reached < batch.base_offset:
                yield range(reached, batch.base_offset)
            has_skipped = False
            reached = max(reached, batch.next_offset)
            yield item
            if reached == offsets.stop:  # a truncation may be about to remove a corrupt batch
                return
        else:
            has_skipped |= segment_end < MAX_OFFSET and (segment.needs_last_offset or reached >= compacted_to)
        if has_skipped and (gap := range(reached, min(segment_end, offsets.stop))):
            yield gap


def _past_damage(segment: Segment, offset: int, walk: Walk) -> Iterator[tuple[Batch, Buffer] | None]:
    """After a corrupt header, search for intact batches, so that the log can still open."""
    try:
        for item in walk(segment, offset):
            if item is not None:
                offset = max(offset, item[0].next_offset)
            yield item
    except LostBoundary:
        for _, batch, chunk in aside.intact(segment.storage, segment.log_path, 0):
            if batch is None:
                yield None
            elif batch.last_offset >= offset:
                yield batch, chunk
