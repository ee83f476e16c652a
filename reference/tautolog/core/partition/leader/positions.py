"""Decides whether the position in a follower's fetch counts.

A fetch offset acknowledges all records below it. That is true only if the follower is in this leader's epoch, and if its log is a
prefix of the leader's. Otherwise the response tells the follower what to do first: wait for newer metadata, truncate, or start
again at a later offset. These functions change nothing.
"""

from __future__ import annotations

from contextlib import suppress

from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.results import NO_SNAPSHOT, failed
from tautolog.core.replication import truncation
from tautolog.core.replication.commits import fence
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.fetch import FetchPartition, PartitionData, SnapshotId
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.errors import RecordsError


def check_follower(partition: Partition, node_id: int, position: FetchPartition) -> PartitionData | None:
    """Return None if the position counts, and otherwise the response for this partition."""
    if not partition.leads:
        return failed(partition.index, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    if position.current_leader_epoch not in {partition.leader_epoch, NO_EPOCH}:
        without = frozenset() if partition.in_sync is None else partition.in_sync.without
        if error := fence(partition.leader_epoch, position.current_leader_epoch, without):
            return failed(partition.index, error)
    if node_id not in partition.replicas:
        return failed(partition.index, ErrorCode.UNKNOWN_LEADER_EPOCH)
    log, offset, last_epoch = partition.log, position.fetch_offset, position.last_fetched_epoch
    if offset < log.local.start_offset:
        return _behind_start(partition)
    if offset == log.local.start_offset and (log.local.start_epoch == NO_EPOCH or _is_tiered(partition)):
        return _check_without_start_epoch(partition, position)
    if last_epoch >= 0 and (
        diverging := truncation.divergence(log.local.epochs, log.local.end_offset, last_epoch, offset)
    ):
        response = failed(partition.index, ErrorCode.NONE)
        response.diverging_epoch = diverging
        if diverging.epoch >= 0:
            # The watermark tells the follower whether other records are committed in place of its own.
            response.high_watermark = partition.high_watermark
        return response
    if log.local.epochs.guesses and node_id not in partition.isr and _may_have_diverged(partition, position):
        return failed(partition.index, ErrorCode.KAFKA_STORAGE_ERROR)
    return failed(partition.index, ErrorCode.OFFSET_OUT_OF_RANGE) if offset > log.local.end_offset else None


def _may_have_diverged(partition: Partition, position: FetchPartition) -> bool:
    """Whether only a guess says that this log has the follower's last record."""
    guess = partition.log.epochs.guess_with_end_of(position.last_fetched_epoch)
    return guess is not None and guess.start < position.fetch_offset <= guess.stop


def _is_tiered(partition: Partition) -> bool:
    """Whether the object store has the record before the local log."""
    return partition.remote.start_offset < partition.log.start_offset <= partition.remote.end_offset


def _behind_start(partition: Partition) -> PartitionData:
    """Tell a follower to continue after the remote segments, or else from the snapshot at the start of this log."""
    log = partition.log.local
    if _is_tiered(partition):
        response = failed(partition.index, ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE)
    else:
        response = failed(partition.index, ErrorCode.OFFSET_OUT_OF_RANGE)
        response.snapshot_id = SnapshotId(log.start_offset, log.start_epoch)
    response.log_start_offset = log.start_offset
    return response


def _check_without_start_epoch(partition: Partition, position: FetchPartition) -> PartitionData | None:
    """`check_follower` at the start of a log whose previous record is remote, or of an unknown epoch."""
    offset, last_epoch = position.fetch_offset, position.last_fetched_epoch
    if last_epoch == NO_EPOCH or not 0 <= position.log_start_offset < offset:
        return None
    if _is_tiered(partition):
        return None if last_epoch == partition.remote.epoch_at(offset - 1) else _behind_start(partition)
    if last_epoch == partition.log.epochs.epoch_at(offset):
        return None
    # Its records may never have been committed, so it must remove them before its position counts. A response without
    # an error and without a high watermark says so.
    response = failed(partition.index, ErrorCode.NONE)
    response.log_start_offset = offset
    return response


def leading_gap(partition: Partition, first_records: Buffer) -> SnapshotId:
    """Return the start offset and its leader epoch, if DeleteRecords has moved the start into a gap of a compacted log.

    A follower learns from the batches where the epochs begin, and the first batch of this one is deleted. As a later leader, it would take
    the gap for a part of an older epoch, and let a deposed leader keep records there that were never committed. Only the metadata log
    has snapshots beside its records, so their field is free for this. A follower with a start epoch does not need it.
    """
    log = partition.log
    with suppress(RecordsError):  # the follower reports a corrupt batch, and its other partitions go on
        if first_records and 0 < log.start_offset < parse(first_records).base_offset:
            return SnapshotId(log.start_offset, log.epochs.epoch_at(log.start_offset))
    return NO_SNAPSHOT
