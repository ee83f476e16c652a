"""The results of appends and reads in one partition."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import EpochEndOffset, LeaderIdAndEpoch, PartitionData, SnapshotId
from tautolog.protocol.records.batch import Batch

NO_DIVERGENCE: Final = EpochEndOffset()
NO_LEADER: Final = LeaderIdAndEpoch()
NO_SNAPSHOT: Final = SnapshotId()
"""Default fields of most answers. The answers share these objects, so do not change them."""


class Appended:
    """The result of one append: an error, or the offset of the first record.

    `log_append_time_ms` is the time of the append if the topic uses LogAppendTime. For a repeated batch it is the
    timestamp of the first append. Otherwise it is -1. `end_offset` is the offset after the batch. `joined` has the
    headers of the following batches that were appended with the same write.
    """

    __slots__ = (
        "base_offset",
        "end_offset",
        "error",
        "joined",
        "log_append_time_ms",
        "log_start_offset",
        "message",
        "record_errors",
    )

    def __init__(
        self,
        error: ErrorCode,
        base_offset: int = -1,
        log_append_time_ms: int = -1,
        log_start_offset: int = -1,
        message: str | None = None,
        record_errors: list[tuple[int, str]] | None = None,
        end_offset: int = -1,
        joined: Sequence[Batch] = (),
    ) -> None:
        self.error = error
        self.joined = joined
        self.end_offset = end_offset
        self.base_offset = base_offset
        self.log_append_time_ms = log_append_time_ms
        self.log_start_offset = log_start_offset
        self.message = message
        self.record_errors = record_errors


def failed(index: int, error: ErrorCode) -> PartitionData:
    """Return the answer for a partition with an error. Its list of aborted transactions is null, as in Kafka."""
    return PartitionData(index, error, -1, -1, -1, NO_DIVERGENCE, NO_LEADER, NO_SNAPSHOT, None, -1, b"")
