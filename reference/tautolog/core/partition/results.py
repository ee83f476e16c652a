"""The results of appends and reads in one partition."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import attrs

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import EpochEndOffset, LeaderIdAndEpoch, PartitionData, SnapshotId
from tautolog.protocol.records.batch import Batch

NO_DIVERGENCE: Final = EpochEndOffset()
NO_LEADER: Final = LeaderIdAndEpoch()
NO_SNAPSHOT: Final = SnapshotId()
"""Default fields of most responses. The responses share these objects, so do not change them."""


@attrs.define(eq=False)
class Appended:
    """The result of one append: an error, or the offset range of the batch."""

    error: ErrorCode
    base_offset: int = -1
    log_append_time_ms: int = -1
    """The time of the append if the topic uses LogAppendTime. A retry gets the timestamp of the original batch."""
    log_start_offset: int = -1
    message: str | None = None
    record_errors: list[tuple[int, str]] | None = None
    end_offset: int = -1
    joined: Sequence[Batch] = ()
    """The headers of the following batches that shared the write."""


@attrs.define(eq=False)
class ReadCache:
    """What `fetch/reads.py` remembers of a partition between fetches. It validates an entry before each use."""

    at_end: list[PartitionData | None] = attrs.Factory(lambda: [None, None])
    """For each isolation level, the last response to a consumer that had read everything."""
    empty_range: tuple[tuple[int, int], int, int] | None = None
    """A leader epoch and a version of the log, and an offset range that had only empty batches then."""


def failed(index: int, error: ErrorCode) -> PartitionData:
    """Return the response for a partition with an error. Its list of aborted transactions is null, as in Kafka."""
    return PartitionData(index, error, -1, -1, -1, NO_DIVERGENCE, NO_LEADER, NO_SNAPSHOT, None, -1, b"")
