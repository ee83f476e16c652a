"""Decides when a log begins a new segment: by size, by the size of its index, or by age."""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import Final

from tautolog.core.log.config import LogConfig
from tautolog.core.log.segments.segment import MAX_RELATIVE_OFFSET, Segment
from tautolog.protocol.records.batch import Batch
from tautolog.protocol.records.crc32c import crc32c

_MAX_TIMESTAMP: Final[Callable[[Batch], int]] = attrgetter("max_timestamp")


def must_roll(segment: Segment, config: LogConfig, size: int, batches: list[Batch], wall_ms: int) -> bool:
    """Whether `batches`, which have `size` bytes, belong in a new segment after this one."""
    last = batches[-1]
    if (
        segment.size + size > config.segment_bytes
        or last.base_offset + last.last_offset_delta - segment.base_offset > MAX_RELATIVE_OFFSET
        or segment.index_bytes >= config.segment_index_bytes
    ):
        return True
    first, roll_ms = segment.first_timestamp, config.roll_ms
    if config.segment_jitter_ms > 0:  # it differs between segments and partitions, and is the same after a restart
        roll_ms -= crc32c(segment.log_path.encode()) % max(1, min(config.segment_jitter_ms, roll_ms))
    if first < 0:
        return wall_ms - segment.created_ms > roll_ms
    latest = last.max_timestamp if len(batches) == 1 else max(map(_MAX_TIMESTAMP, batches))
    return latest - first > roll_ms
