"""Gives all replicas of a partition one start, after its topic has switched tiered storage off.

Each replica had deleted its own copies of remote records, at its own time and at the ends of its own segments. Now the store no longer
fills the difference. If the leader served records that an in-sync follower lacks, they would vanish with the next clean election. So the
leader begins where the latest of its followers begins, before that follower's position counts. This gives up only records that were
remote and beyond the local retention of a replica, and the operator has asked for their deletion.

The follower cannot fetch these records instead, because a log grows only at its end, and to begin again would drop its committed records.
"""

from __future__ import annotations

from tautolog.core.metadata.image import Topic
from tautolog.core.partition.partition import Partition
from tautolog.protocol.errors import ErrorCode


def common_start(topic: Topic, partition: Partition, follower_start: int) -> int:
    """Return the offset at which a leader's log must begin, if that of a follower begins at `follower_start`."""
    log, first_epoch = partition.log, partition.remote.removed_below_epoch
    if follower_start <= log.start_offset or not first_epoch or topic.tiered:
        return log.start_offset
    _, switched_at = log.local.end_offset_for_epoch(first_epoch - 1)  # no later record was ever in the store
    return max(log.start_offset, min(follower_start, switched_at, partition.high_watermark))


def align(topic: Topic, partition: Partition, follower_start: int) -> ErrorCode:
    """Move the start of a leader's log to `common_start`."""
    offset = common_start(topic, partition, follower_start)
    return partition.start_at(offset) if offset > partition.log.start_offset else ErrorCode.NONE
