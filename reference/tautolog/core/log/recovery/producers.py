"""Recovers the producer states, with which a log detects duplicate batches and tracks transactions.

The checkpoint names a snapshot with the states at the recovery point, and the scan applies the tail to it. A batch cannot be taken out of
the states again. So if the log ends before that snapshot, or is truncated later, the states are replayed from an older one.
"""

from __future__ import annotations

from bisect import bisect_right

from tautolog.common.steps import RECORD, Steps, bytes_cost
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.corruption import aside
from tautolog.core.log.corruption.verified import verified
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.recovery.folder import LogFolder
from tautolog.core.log.segments.segment import (
    SNAPSHOT,
    Segment,
    file_name,
    offsets_of,
)
from tautolog.core.runtime.ports import Storage
from tautolog.protocol.records.timestamps import correct_max_timestamp


def read_producers(folder: LogFolder, facts: LogFacts) -> Steps[ProducerStates | None]:
    """Return the states in the snapshot that the checkpoint names, or None if that file is unusable."""
    offset, producers = folder.checkpoint.snapshot, ProducerStates()
    if offset < 0:
        return producers
    name = f"{offset:020d}{SNAPSHOT}"
    if name not in folder.names and offset == folder.checkpoint.segment <= facts.start_offset:
        # A deletion writes the snapshot and the checkpoint before one sync, so a power cut can keep the checkpoint alone.
        folder.report("info", f"{folder.path}: the producer state below offset {offset} is lost")
        producers.changed = True
    elif name not in folder.names or not (yield from producers.loading(folder.read(name))):
        folder.report(
            "warning", f"{folder.path}/{name} is missing or damaged: rebuilding the producer state from the log"
        )
        return None
    return producers


def producers_at_end(
    folder: LogFolder, facts: LogFacts, segments: list[Segment], states: ProducerStates | None, end_offset: int
) -> Steps[ProducerStates]:
    """Return the `states` of the scan if they match the log, or else replay them. Delete the snapshots beyond the end of the log."""
    follows_gap = facts.producers_end < (segments[0].base_offset if segments else end_offset)
    if states is None or end_offset < facts.producers_end or (follows_gap and states.producers):
        states = yield from replay_producers(folder.storage, folder.path, segments, end_offset, folder.checkpoint)
    for offset in folder.offsets(SNAPSHOT):
        if offset > end_offset:
            folder.remove(offset, SNAPSHOT)
            folder.needs_sync = True
    return states


def replay_producers(
    storage: Storage,
    folder: str,
    segments: list[Segment],
    end_offset: int,
    checkpoint: Checkpoint | None = None,
    *,
    past_damage: bool = True,
) -> Steps[ProducerStates]:
    """Build the states of all producers at `end_offset`, from the newest usable snapshot and the batches after it.

    No producer has changed between the snapshot of a `checkpoint` and its recovery point, so those batches are not read.

    A snapshot is unusable if batches after it are deleted: a transaction would stay open for ever if its marker was among them.
    A corrupt header can hide a marker, too. Without `past_damage`, such a header raises `LostBoundary`.
    """
    bases = [segment.base_offset for segment in segments]
    first = bases[0] if bases else end_offset
    checkpoint = checkpoint or Checkpoint()
    states = ProducerStates()
    snapshot = -1
    for offset in reversed(offsets_of(storage.list(folder), SNAPSHOT)):
        path = file_name(folder, offset, SNAPSHOT)
        current_to = max(offset, checkpoint.recovery_point) if offset == checkpoint.snapshot else offset
        usable = offset <= end_offset and current_to >= first and not checkpoint.voids(offset)
        if usable and (yield from states.loading(storage.read(path, 0, storage.size(path)))):
            snapshot = offset
            break
    from_offset = max(snapshot, 0)
    if checkpoint.snapshot == snapshot and checkpoint.recovery_point <= end_offset:
        from_offset = max(from_offset, checkpoint.recovery_point)
    for segment in segments[max(bisect_right(bases, from_offset) - 1, 0) :]:
        if max(from_offset, segment.base_offset) >= end_offset:
            break
        found = verified(segment, from_offset)
        for batch, chunk in aside.past_damage(storage, segment, from_offset, found) if past_damage else found:
            if batch.last_offset >= end_offset:
                break
            # A snapshot at the start of the log may be inside a batch, and lacks it.
            if batch.last_offset >= from_offset:
                correct_max_timestamp(chunk, batch)
                states.observe(batch, chunk)
            yield RECORD + bytes_cost(batch.size)
            if batch.next_offset == end_offset:  # a truncation may be about to remove a corrupt batch
                break
    states.changed = True
    return states
