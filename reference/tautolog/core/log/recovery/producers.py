"""Recovers the producer states, with which a log detects duplicate batches and tracks transactions.

The checkpoint names a snapshot with the states at the recovery point, and the scan applies the tail to it. A batch cannot be taken out of
the states again. So if the log ends before that snapshot, or is truncated later, the states are replayed from an older one.
`verdicts.choose_snapshots` decides which one.
"""

from __future__ import annotations

from tautolog.common.steps import RECORD, Steps, bytes_cost
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.corruption.surviving import surviving
from tautolog.core.log.corruption.verified import verified
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.recovery import verdicts
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.recovery.folder import LogFolder
from tautolog.core.log.recovery.verdicts import SnapshotUse
from tautolog.core.log.segments.segment import (
    LOG,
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
        if facts.has_checkpoint:
            return producers
        # A sole replica without segments may be given up, and would then never get the markers of open transactions.
        start_offset = 0 if facts.is_sole else facts.start_offset
        return (yield from deleted_producers(folder, min(folder.offsets(LOG), default=start_offset)))
    name = f"{offset:020d}{SNAPSHOT}"
    if name not in folder.names and offset == folder.checkpoint.segment <= facts.start_offset:
        # A deletion writes the snapshot and the checkpoint before one sync, so a power cut can keep the checkpoint alone.
        folder.report("info", f"{folder.path}: the producer state below offset {offset} is lost")
        producers = yield from deleted_producers(folder, offset)
        producers.changed = True
    elif name not in folder.names or not (yield from producers.loading(folder.read(name))):
        folder.report(
            "warning", f"{folder.path}/{name} is missing or damaged: rebuilding the producer state from the log"
        )
        return None
    return producers


def deleted_producers(
    folder: LogFolder, offset: int, use: SnapshotUse = SnapshotUse.DELETED_PRODUCERS
) -> Steps[ProducerStates]:
    """Return what a later snapshot knows of the batches below `offset`, which the log has deleted."""
    chosen = verdicts.choose_snapshots(use, folder.offsets(SNAPSHOT), folder.checkpoint, offset)
    _, later = yield from _first_intact(folder.storage, folder.path, chosen)
    if later is None:
        return ProducerStates()
    states = yield from later.copying_below(offset)
    states.changed = bool(states.producers)
    return states


def _first_intact(storage: Storage, folder: str, offsets: list[int]) -> Steps[tuple[int, ProducerStates | None]]:
    """Return the offset and the states of the first of these snapshots that is not corrupt, or -1 and None."""
    states = ProducerStates()
    for offset in offsets:
        path = file_name(folder, offset, SNAPSHOT)
        if (yield from states.loading(bytes(storage.read(path, 0, storage.size(path))))):
            return offset, states
    return -1, None


def producers_at_end(
    folder: LogFolder, facts: LogFacts, segments: list[Segment], states: ProducerStates | None, end_offset: int
) -> Steps[ProducerStates]:
    """Return the `states` of the scan if they match the log, or else replay them.

    Delete the snapshots beyond the end of the log, except those of a lost end whose files may return (`LostSnapshots`).
    """
    first_offset = segments[0].base_offset if segments else end_offset
    follows_gap = facts.producers_end < first_offset
    has_newer = any(facts.producers_end < offset <= end_offset for offset in folder.offsets(SNAPSHOT))
    if (
        states is None
        or end_offset < facts.producers_end
        or (follows_gap and states.producers)
        or (has_newer and states.uncertain)  # the newer snapshot may have outlasted a lost end, and know the gap
    ):
        # Nothing reads a gap below the start offset again, so such a gap would cost the producers of earlier batches.
        deleted_to = max(first_offset, facts.start_offset) if segments and segments[0].has_gap else first_offset
        deleted = yield from deleted_producers(folder, deleted_to)
        if not deleted.producers and deleted_to > first_offset:  # the later snapshot may have this gap, too
            deleted_to = first_offset
            deleted = yield from deleted_producers(folder, deleted_to)
        files = folder.storage, folder.path, segments
        compacted_to = folder.config.compacted_to(folder.checkpoint.cleaned_to)
        states = yield from replay_producers(*files, end_offset, folder.checkpoint, compacted_to, deleted, deleted_to)
    states.forget_gaps_before(facts.start_offset)
    newest = max(folder.offsets(SNAPSHOT), default=-1)
    if facts.is_sole and facts.producers_end < newest <= max(end_offset, verdicts.kept_snapshots_end(facts)):
        # A snapshot from before a loss knows the producers of a hole that has been deleted since. Its transactions are
        # not taken, because it may be from another history, or from after a deletion that a power cut has undone.
        deleted_to = max(first_offset, facts.start_offset)
        states.add_unknown((yield from deleted_producers(folder, deleted_to, SnapshotUse.PRODUCERS_BEFORE_LOSS)))
    later = [offset for offset in folder.offsets(SNAPSHOT) if offset > end_offset]
    if later and first_offset and states.producers and not facts.has_checkpoint:
        folder.write_snapshot(end_offset, states.encode())  # no other file may know the deleted producers
    for offset in later:
        if offset > verdicts.kept_snapshots_end(facts):
            folder.remove(offset, SNAPSHOT)
            folder.needs_sync = True
    return states


def replay_producers(
    storage: Storage,
    folder: str,
    segments: list[Segment],
    end_offset: int,
    checkpoint: Checkpoint,
    compacted_to: int = 0,
    deleted: ProducerStates | None = None,
    deleted_to: int = 0,
) -> Steps[ProducerStates]:
    """Build the states of all producers at `end_offset`, from the newest usable snapshot and the batches after it.

    No producer has changed between the snapshot of a `checkpoint` and its recovery point, so those batches are not read.

    Without a usable snapshot, the replay begins with the `deleted` producers, those below `deleted_to`. A gap
    makes the result provisional.
    """
    first = segments[0].base_offset if segments else end_offset
    if deleted is not None and deleted.producers:
        first = max(first, deleted_to)
    offsets = offsets_of(storage.list(folder), SNAPSHOT)
    chosen = verdicts.choose_snapshots(SnapshotUse.REPLAY, offsets, checkpoint, first, end_offset)
    snapshot, states = yield from _first_intact(storage, folder, chosen)
    if states is None:
        states = deleted or ProducerStates()
    from_offset = max(snapshot, first)
    if checkpoint.snapshot == snapshot and checkpoint.recovery_point <= end_offset:
        from_offset = max(from_offset, checkpoint.recovery_point)
    # A snapshot at the start of the log may be inside a batch, and lacks it.
    for item in surviving(segments, range(from_offset, end_offset), verified, compacted_to=compacted_to):
        if isinstance(item, range):
            states.skip(item)
            yield RECORD
        else:
            batch, chunk = item
            correct_max_timestamp(chunk, batch)
            states.observe(batch, chunk)
            yield RECORD + bytes_cost(batch.size)
    states.changed = True
    return states
