"""Leader epochs across both tiers. The log knows the epochs of its local records, and the metadata those of the remote segments.

Without tiered storage, each function gives what the log alone would say.
"""

from __future__ import annotations

from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.ports import StorageError


def epoch_at(partition: Partition, offset: int) -> int:
    """Return the leader epoch of the local or remote record at `offset`, or -1."""
    return (
        partition.remote.epoch_at(offset)
        if offset < partition.log.start_offset
        else partition.log.epochs.epoch_at(offset)
    )


def end_offset_for_epoch(partition: Partition, epoch: int) -> tuple[int, int]:
    """Return the latest epoch up to `epoch` that has local or remote records, and its end offset."""
    log, last = partition.log, partition.remote.last_epoch
    if 0 <= epoch < last:
        return partition.remote.end_offset_for(epoch)
    found, end_offset = log.local.end_offset_for_epoch(epoch)
    only_remote = end_offset == log.start_offset or (end_offset < 0 and epoch == last)
    if 0 <= last <= epoch and only_remote and log.epochs.epoch_at(log.start_offset) != found:
        return last, log.start_offset
    return found, end_offset


def starts_in_remote(partition: Partition) -> bool:
    """Whether the metadata accounts for all offsets below the local log, so that no leader has other records there."""
    return partition.log.start_offset <= partition.remote.end_offset


def continues_remote(partition: Partition) -> bool:
    """Whether the log reaches the end of the remote segments, and has their history there. True if the topic is not tiered."""
    log, end_offset, epoch = partition.log, partition.remote.end_offset, partition.remote.last_epoch
    if log.end_offset < end_offset:
        return False
    if epoch < 0 or log.start_offset == log.end_offset == end_offset:
        return True
    if log.start_offset >= end_offset:
        return log.start_offset > end_offset or not 0 <= log.epochs.epoch_at(end_offset) < epoch
    if log.epochs.epoch_at(end_offset - 1) == epoch:
        return True
    try:  # if the topic was once compacted, this replica may never have had that batch
        batch = log.reader.batch_at(end_offset - 1)
    except StorageError:
        return False
    return batch is not None and batch.base_offset >= end_offset and batch.leader_epoch >= epoch
