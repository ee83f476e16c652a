"""Leader epochs across both tiers. The log knows the epochs of its local records, and the metadata those of the remote segments.

Without tiered storage, each function gives what the log alone would say.

A log that has lost segments together with its file of epochs only guesses the epochs of the gap. A guess shows neither
that the log has the remote history, nor that it has another one. So the comparison rests on the records on both sides
of the gap, and on the elections that the metadata remembers.
"""

from __future__ import annotations

from bisect import bisect_left

from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.log import Log
from tautolog.core.partition.partition import Partition
from tautolog.core.remote.segments import RemoteLog
from tautolog.core.runtime.ports import StorageError


def epoch_at(partition: Partition, offset: int) -> int:
    """Return the leader epoch of the local or remote record at `offset`, or -1 if it is not known."""
    if offset < partition.log.start_offset:
        return partition.remote.epoch_at(offset)
    return partition.log.epochs.known_epoch_at(offset)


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
    """Whether the log reaches the end of the remote segments, and has their history there.

    True if the topic is not tiered.
    """
    log, end_offset, epoch = partition.log, partition.remote.end_offset, partition.remote.last_epoch
    if log.end_offset < end_offset:
        return False
    if epoch < 0 or log.start_offset > end_offset or log.start_offset == log.end_offset:
        return True
    if log.start_offset == end_offset:
        return all(known >= epoch for known in _known_epochs_from(log, end_offset))
    if log.epochs.guess_at(end_offset - 1):
        return _continues_across_gap(partition)
    if log.epochs.epoch_at(end_offset - 1) == epoch:
        return True
    try:  # if the topic was once compacted, this replica may never have had that batch
        batch = log.reader.batch_at(end_offset - 1)
    except StorageError:
        return _has_record_of_remote_history(partition)
    return batch is not None and batch.base_offset >= end_offset and batch.leader_epoch >= epoch


def _continues_across_gap(partition: Partition) -> bool:
    """`continues_remote` for a log that only guesses the epoch of its record at the end of the remote segments."""
    log, remote = partition.log, partition.remote
    # The proof comes first, because a compaction before the upload can make equal histories look different: the first
    # epoch of a remote segment also covers the removed records before its first batch.
    if _has_record_of_remote_history(partition):
        return True
    if first_difference(log, remote) < remote.end_offset:
        return False
    # The records in the gap were committed here. So the store has them, unless an election before the upload was not
    # clean, and chose a log without them. A log that ends in an epoch of the later records here has them.
    later_epochs = _known_epochs_from(log, remote.end_offset)
    first_epoch = min(later_epochs, default=NO_EPOCH)
    return log.high_watermark >= remote.end_offset and all(
        election.last_epoch in later_epochs and election.end_offset >= remote.end_offset
        for election in partition.doubts.elections
        if first_epoch < election.leader_epoch <= remote.segments[-1].leader_epoch
    )


def recall_commit_of_gap(partition: Partition) -> None:
    """For an elected replica: let the high watermark reach the remote end, if a gap hides the record there.

    `_continues_across_gap` needs the high watermark, which a log can lose with its checkpoint. But the remote records
    are committed, and a replica that each election since their upload has trusted has had all committed records.
    """
    log, remote = partition.log, partition.remote
    is_unaware = log.high_watermark < remote.end_offset <= log.end_offset
    if is_unaware and remote.segments and log.epochs.guess_at(remote.end_offset - 1):
        upload_epoch = remote.segments[-1].leader_epoch
        later = [election for election in partition.doubts.elections if election.leader_epoch > upload_epoch]
        if all(partition.node_id in election.trusted for election in later):
            log.local.set_high_watermark(remote.end_offset)


def _has_record_of_remote_history(partition: Partition) -> bool:
    """Whether a record after the remote segments is from a leader that had them. That proves all records before it.

    Such leaders are the one that wrote the last remote record, the one that uploaded it, and each later one, because
    none leads before it continues the remote segments.
    """
    remote = partition.remote
    later_epochs = _known_epochs_from(partition.log, remote.end_offset)
    upload_epoch = remote.segments[-1].leader_epoch
    return any(epoch == remote.last_epoch or epoch >= upload_epoch for epoch in later_epochs)


def _known_epochs_from(log: Log, offset: int) -> set[int]:
    """Return the epochs of the local records from `offset` on, without guesses."""
    starts = [offset, *(start for _, start in log.epochs.known_entries)]
    return {log.epochs.known_epoch_at(start) for start in starts if offset <= start < log.end_offset} - {NO_EPOCH}


def first_difference(log: Log, remote: RemoteLog) -> int:
    """Return the first offset at which the remote segments surely have another record, or else the end of the log."""
    both = range(max(log.start_offset, remote.start_offset), min(log.end_offset, remote.end_offset))

    def contradicts(offset: int) -> bool:
        epoch = remote.epoch_at(offset)
        return offset in both and epoch != NO_EPOCH and not log.epochs.allows(epoch, offset)

    def differs(offset: int) -> bool:
        # A guess hides a difference that began before it.
        guess = log.epochs.guess_at(offset)
        return contradicts(offset) or (guess is not None and contradicts(guess.start - 1))

    return both[bisect_left(both, 1, key=differs)] if both and differs(both[-1]) else log.end_offset


def adopt_remote_epochs(partition: Partition) -> None:
    """Replace guessed epochs by those of the remote segments, if the log is known to have had the same records."""
    log, remote = partition.log, partition.remote
    if not (log.epochs.guesses and remote.segments and continues_remote(partition)):
        return
    first_offset = max(remote.start_offset, remote.segments[0].base_offset)
    for guess in list(log.epochs.guesses):
        if offsets := range(max(guess.start, first_offset), min(guess.stop, remote.end_offset)):
            log.local.include_epochs(remote.epoch_starts(offsets))
            log.epochs.confirm(offsets)
