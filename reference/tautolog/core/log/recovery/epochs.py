"""Recovers the leader epochs below the recovery point. They are normally in their file; those that it lacks are read from the batches."""

from __future__ import annotations

from collections.abc import Iterator

from tautolog.common.steps import RECORD, Steps, bytes_cost
from tautolog.core.log.corruption.surviving import surviving
from tautolog.core.log.epochs import FILE as EPOCHS_FILE
from tautolog.core.log.epochs import NO_EPOCH, EpochCache
from tautolog.core.log.recovery.folder import LogFolder
from tautolog.core.log.segments.segment import (
    Segment,
)
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch


def read_epochs(folder: LogFolder, segments: list[Segment], start_offset: int, end_offset: int) -> Steps[EpochCache]:
    """Return the epochs of the records from `start_offset` to below `end_offset`, which are in `segments`."""
    epochs, stored = EpochCache(), []
    if end_offset <= start_offset and folder.checkpoint.start_epoch != NO_EPOCH:
        return epochs  # the file may be from before a restart of the log
    if EPOCHS_FILE in folder.names:
        if not epochs.load(folder.read(EPOCHS_FILE)):
            folder.report(
                "warning", f"{folder.path}/{EPOCHS_FILE} is damaged: rebuilding the leader epochs from the log"
            )
        elif max(epochs.latest, 0) >= folder.checkpoint.last_epoch:  # or the file is older than the checkpoint
            stored = epochs.entries
            if not stored or stored[0][1] <= start_offset:
                epochs.truncate_from_end(end_offset)
                return epochs

    # A valid file lacks the first epochs if a power cut has undone a deletion, but has kept the file that the deletion wrote.
    until = end_offset
    if stored and stored[0][1] < end_offset:
        until = _batch_boundary(folder, segments, range(stored[0][1], end_offset))
    epochs = yield from _from_batches(folder, segments, range(start_offset, until))
    for epoch, first_offset in stored:
        if first_offset < end_offset:
            epochs.assign(epoch, first_offset)
    return epochs


def _batch_boundary(folder: LogFolder, segments: list[Segment], offsets: range) -> int:
    """Return `offsets.start`, or the end of the batch that begins before that offset and contains it.

    A deletion may end inside a batch: after one before offset 1, the file has no epoch for offset 0 of batch 0 to 2.
    The replay must then go on until offset 3, because it sees only the batches that end in its range.
    """
    compacted_to = folder.config.compacted_to(folder.checkpoint.cleaned_to)
    first = next(surviving(segments, offsets, _headers, compacted_to=compacted_to), None)
    if isinstance(first, tuple) and first[0].base_offset < offsets.start:
        return first[0].next_offset
    return offsets.start


def _from_batches(folder: LogFolder, segments: list[Segment], offsets: range) -> Steps[EpochCache]:
    """A gap becomes a guess, unless the records on both sides have the same epoch."""
    epochs, checkpoint = EpochCache(), folder.checkpoint
    start_epoch = checkpoint.start_epoch if checkpoint.start_offset == offsets.start else NO_EPOCH
    gap_offset: int | None = None

    def note(epoch: int, offset: int) -> None:
        nonlocal gap_offset
        if gap_offset is not None and epoch == max(epochs.latest, start_epoch, 0):
            offset = gap_offset
        elif gap_offset is not None and gap_offset < offset:
            epochs.guesses.append(range(gap_offset, offset))
        gap_offset = None
        if epoch > epochs.latest:
            epochs.assign(epoch, offset)

    compacted_to = folder.config.compacted_to(checkpoint.cleaned_to)
    for item in surviving(segments, offsets, _headers, compacted_to=compacted_to):
        if isinstance(item, range):
            gap_offset = item.start if gap_offset is None else gap_offset
            yield RECORD
        else:
            note(item[0].leader_epoch, item[0].base_offset)
            yield RECORD + bytes_cost(item[0].size)
    if gap_offset is not None and checkpoint.last_epoch and checkpoint.recovery_point == offsets.stop:
        note(checkpoint.last_epoch, offsets.stop - 1)
    elif gap_offset is not None:
        note(NO_EPOCH, offsets.stop)
    return epochs


def _headers(segment: Segment, offset: int) -> Iterator[tuple[Batch, Buffer]]:
    """No checksum covers the epoch, so none is computed."""
    return ((batch, chunk) for _, batch, chunk in segment.walk(offset))


def restore_start(folder: LogFolder, epochs: EpochCache, start_offset: int) -> None:
    """Let the epochs of a scan begin with the start epoch, if the checkpoint has one for this offset."""
    checkpoint = folder.checkpoint
    if checkpoint.start_offset == start_offset and checkpoint.start_epoch != NO_EPOCH:
        epochs.start_after(checkpoint.start_epoch, start_offset)
    else:
        _restore_leading_gap(folder, epochs, start_offset)


def _restore_leading_gap(folder: LogFolder, epochs: EpochCache, start_offset: int) -> None:
    """Add the epoch of a gap before the first batch of a compacted log. Without a start epoch, only the file has it.

    This follows the scan, because the file may be from before a truncation, and must not make a valid batch look corrupt.
    """
    if not epochs.entries or EPOCHS_FILE not in folder.names:
        return
    (first_epoch, first_offset), stored = epochs.entries[0], EpochCache()
    if first_offset > start_offset and stored.load(folder.read(EPOCHS_FILE)):
        stored.truncate_from_start(start_offset)  # a deletion writes the file and the start offset separately
        starts = {epoch: start for epoch, start in stored.entries if start < first_offset and epoch <= first_epoch}
        epochs.include(starts, start_offset)
