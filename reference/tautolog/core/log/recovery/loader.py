"""The steps that turn the files in a folder into a `LoadedLog`."""

from __future__ import annotations

from typing import NamedTuple

from tautolog.common.steps import RECORD, Steps
from tautolog.core.errors import require
from tautolog.core.log.checkpoints import version4
from tautolog.core.log.checkpoints.checkpoint import FILE as CHECKPOINT_FILE
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption.integrity import FILE as DAMAGED_FILE
from tautolog.core.log.epochs import FILE as EPOCHS_FILE
from tautolog.core.log.epochs import EpochCache
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.recovery import interrupted, verdicts
from tautolog.core.log.recovery.corrupt import lost_checkpoint, lost_segments
from tautolog.core.log.recovery.corrupt.holes import Holes
from tautolog.core.log.recovery.epochs import restore_start
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.recovery.folder import LogFolder, advice, containing
from tautolog.core.log.recovery.producers import producers_at_end, read_producers
from tautolog.core.log.recovery.restored import foreign, history
from tautolog.core.log.recovery.restored.file_ends import FileEnds
from tautolog.core.log.recovery.scanner import TailScanner
from tautolog.core.log.recovery.tail import discard_segments, remove_all, truncate_tail
from tautolog.core.log.recovery.verdicts import HeadVerdict
from tautolog.core.log.segments.segment import (
    INDEX,
    LOG,
    SNAPSHOT,
    TIMEINDEX,
    Report,
    Segment,
)
from tautolog.core.log.truncation import marker
from tautolog.core.log.watch import Watch
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import Instant, Storage


class LoadedLog(NamedTuple):
    """The state of a log after its recovery. The log takes ownership of the segments, the epochs and the producer states."""

    segments: tuple[Segment, ...]
    checkpoint: Checkpoint
    epochs: EpochCache
    has_epochs_file: bool
    producers: ProducerStates
    snapshots: tuple[int, ...]
    """The offsets of the producer snapshots in the folder. Those beyond `end_offset` belong to a lost end."""
    has_lost_snapshot: bool
    """Whether the snapshot that the checkpoint names was missing or corrupt."""
    start_offset: int
    end_offset: int
    high_watermark: int
    scan_cost: int
    """The size of the tail in bytes, plus `BATCH_COST` for each batch. The next start scans it again, unless a checkpoint comes first."""
    was_damaged: bool
    """Whether the last process has left a list of corrupt offset ranges."""
    suspicions: tuple[int, ...]
    """Offsets below the recovery point whose batches are corrupt or missing, and need a repair."""


def load_log(
    storage: Storage,
    path: str,
    config: LogConfig,
    report: Report,
    now: Instant,
    watch: Watch,
    *,
    leader_epoch: int | None = None,
) -> Steps[LoadedLog]:
    """Recover the log in the folder `path`. This may wait for the disk. After a `StorageError`, it can be called again.

    With `leader_epoch`, the partition's epoch in the metadata, a batch with an implausible epoch is invalid, because it
    could win an election. A sole replica passes None, and keeps such a batch.
    """
    watch.manifest.require()
    folder = LogFolder(storage, path, config, report, now.wall_ms, watch)
    folder.refresh()

    # 1. Read the checkpoint, and complete the changes that it announces.
    has_checkpoint = _read_checkpoint(folder)
    interrupted.complete_rescues(folder)
    interrupted.complete_swaps(folder)
    interrupted.complete_truncation(folder)
    facts = _read_facts(folder, leader_epoch, has_checkpoint=has_checkpoint)

    # 2. Find the segments. They differ from the checkpoint's list only if files were lost, or restored from a copy.
    interrupted.remove_obsolete_files(folder, facts)
    holes = Holes(folder, FileEnds(folder))
    first_file = folder.offsets(LOG)[:1]
    yield from holes.accept_returned(facts)
    if has_checkpoint and folder.checkpoint.recovery_point < facts.recovery_point:  # for a returned file
        facts = _read_facts(folder, leader_epoch, has_checkpoint=True)
    elif not has_checkpoint and folder.offsets(LOG)[:1] != first_file:
        # The facts came from the name of a file that is now set aside. That name says nothing about this log.
        facts = _read_facts(folder, leader_epoch, has_checkpoint=False)
    differences = yield from foreign.set_unlisted_aside(folder)
    yield from interrupted.complete_deletion(folder, facts)
    if moved := (yield from holes.move_below_recovery_point(facts)):
        facts = moved
        differences = differences.plus((yield from foreign.set_unlisted_aside(folder)))
    facts, segments = yield from _load_segments(folder, facts, differences.missing)

    # 3. Take the state at the recovery point from its files, and scan the tail.
    producers = yield from read_producers(folder, facts)
    has_lost_snapshot = producers is None
    scanner = TailScanner(folder, facts, segments, producers)
    invalid_tail = yield from scanner.run()
    start_offset, end_offset, epochs = facts.start_offset, scanner.end_offset, scanner.epochs

    # 4. Truncate the log after its last valid batch.
    if invalid_tail is not None:
        yield from truncate_tail(folder, facts, segments, invalid_tail)
    if verdicts.lost_checkpointed_records(facts, end_offset):
        watch.manifest.note_loss(path, facts.recovery_point)
    if not segments or end_offset < start_offset:
        start_offset = end_offset = yield from remove_all(folder, facts, segments)
    require(not segments or segments[0].base_offset <= start_offset, "the segments reach back to the log's start", path)
    require(not segments or not segments[-1].complete, "the last segment accepts appends", path)

    # 5. Let no other state refer to a record that the log does not have.
    if segments and (scanner.missed_recovery_point or end_offset < facts.recovery_point):
        producers = yield from lost_segments.move_recovery_point_back(folder, facts, segments, end_offset)
    else:
        producers = yield from producers_at_end(folder, facts, segments, producers, end_offset)
    epochs.truncate_from_start(start_offset)
    epochs.truncate_from_end(end_offset)
    restore_start(folder, epochs, start_offset)
    _update_checkpoint(folder, segments, end_offset, has_new_segment=differences.lacks_merged_file)

    # 6. Make the changes durable before the first append.
    if folder.needs_sync:
        storage.sync_all()
    if marker.FILE in folder.names:
        storage.remove(f"{path}/{marker.FILE}")
    _update_manifest(folder, facts, end_offset)

    return LoadedLog(
        segments=tuple(segments),
        checkpoint=folder.checkpoint,
        epochs=epochs,
        has_epochs_file=EPOCHS_FILE in folder.names,
        producers=producers,
        snapshots=tuple(folder.offsets(SNAPSHOT)),
        has_lost_snapshot=has_lost_snapshot,
        start_offset=start_offset,
        end_offset=end_offset,
        high_watermark=min(max(folder.checkpoint.high_watermark, facts.committed_end, start_offset), end_offset),
        scan_cost=scanner.cost,
        was_damaged=DAMAGED_FILE in folder.names,
        suspicions=tuple(folder.suspicions),
    )


def _read_checkpoint(folder: LogFolder) -> bool:
    """Return whether the folder has a valid checkpoint."""
    if CHECKPOINT_FILE in folder.names:
        if checkpoint := Checkpoint.decode(folder.read(CHECKPOINT_FILE)):
            if history.remove_old_checkpoint(folder, checkpoint):
                return False
            folder.checkpoint = checkpoint
            return True
        folder.report("warning", f"{folder.path}/{CHECKPOINT_FILE} is damaged: scanning the whole log")
    return False


def _read_facts(folder: LogFolder, leader_epoch: int | None, *, has_checkpoint: bool) -> LogFacts:
    """Learn from the checkpoint and the manifest which offsets the log must have."""
    if version4.LOST_END in folder.names:
        folder.watch.manifest.take_old_loss(folder.storage, folder.path)
    checkpoint, note = folder.checkpoint, folder.watch.manifest.of(folder.path)
    facts = LogFacts(
        start_offset=checkpoint.start_offset,
        recovery_point=checkpoint.recovery_point,
        producers_end=max(checkpoint.recovery_point, checkpoint.snapshot),
        synced_end=note.synced_end_with(checkpoint),
        committed_end=max(note.synced_end_with(checkpoint), note.committed_end),
        no_power_cut=folder.watch.rules_out_power_cut(folder.path),
        restorable=folder.path != METADATA_FOLDER,
        # This node's metadata may lag behind the epochs that the log has reached.
        known_epoch=None if leader_epoch is None else max(leader_epoch, checkpoint.last_epoch, note.led_epoch),
    )
    if checkpoint.shortenings <= note.shortenings:  # otherwise a truncation has made the note void
        facts = facts._replace(lost_end=note.lost_end, branches=note.branches)
    return facts if has_checkpoint else lost_checkpoint.infer_facts(folder, facts)


def _load_segments(folder: LogFolder, facts: LogFacts, missing: list[int]) -> Steps[tuple[LogFacts, list[Segment]]]:
    """Return the facts, whose start offset may have advanced, and the segments. The `missing` ones are listed, but have no file."""
    bases = lost_segments.add_placeholders(folder, facts, missing)
    verdict = verdicts.head(facts, bases)
    if verdict is HeadVerdict.ADVANCE_START:
        folder.report("error", f"{folder.path}: everything below offset {bases[0]} is lost; {advice(facts)}")
        facts = facts._replace(start_offset=bases[0])
    elif verdict is HeadVerdict.DISCARD_ALL:
        yield from discard_segments(folder, facts, bases)
        bases = []
    interrupted.remove_orphaned_indexes(folder, set(bases))

    segments, interval = [], folder.config.index_interval_bytes
    indexed = set(folder.offsets(INDEX)).intersection(folder.offsets(TIMEINDEX))
    for base in bases:
        segment = Segment(folder.storage, folder.report, folder.path, base, interval=interval, now_ms=folder.wall_ms)
        segment.use_file(folder.storage.size(segment.log_path), indexed=base in indexed)
        segments.append(segment)
        yield 2 * RECORD
    lost_segments.compare_sizes(folder, facts, segments)
    yield from lost_segments.doubt_derived_state(folder, facts, segments)
    return facts, segments


def _update_checkpoint(folder: LogFolder, segments: list[Segment], end_offset: int, *, has_new_segment: bool) -> None:
    """Write the checkpoint again if its high watermark or its list of segments no longer describes the log."""
    if folder.checkpoint.high_watermark > end_offset:  # or the next start would take new records for committed
        cleaned_to = min(folder.checkpoint.cleaned_to, end_offset)
        folder.write_checkpoint(folder.checkpoint._replace(high_watermark=end_offset, cleaned_to=cleaned_to))
    checkpoint, bases = folder.checkpoint, [segment.base_offset for segment in segments]
    first = max(containing(checkpoint.segments, checkpoint.start_offset), min(bases, default=checkpoint.start_offset))
    removed = set(checkpoint.segments).difference(checkpoint.listing(segments).segments)
    if has_new_segment or checkpoint.swapping or any(base >= first for base in removed):
        # The last process may have renamed these files without a sync. The swap stays announced until the names are durable.
        for base in sorted(set(checkpoint.swapping).intersection(bases)):
            folder.storage.mark_dirty(folder.file(base))
        folder.storage.sync_all()
        folder.write_checkpoint(checkpoint.listing(segments)._replace(swapping=()))


def _update_manifest(folder: LogFolder, facts: LogFacts, end_offset: int) -> None:
    """Record a loss if the log ends too early, or end an earlier loss if the log has those offsets again."""
    manifest, path = folder.watch.manifest, folder.path
    note = manifest.of(path)
    lost_end = note.lost_end
    if verdicts.lost_committed_records(facts, end_offset, note.set_aside_to):
        lost_end = max(lost_end, facts.committed_end)
        how = "synced" if facts.committed_end == facts.synced_end else "committed"
        folder.report(
            "error",
            f"{path} ends at offset {end_offset}, but was {how} up to {facts.committed_end}: this replica has lost records; "
            f"{advice(facts)}",
        )
    result = {"synced_end": min(facts.synced_end, end_offset), "lost_end": lost_end, "committed_end": 0}
    if facts.synced_end > end_offset:  # or after the next crash, new records at these offsets would count as committed
        manifest.note_durably(path, **result)
    manifest.note(path, may_be_torn=False, **result)
    is_compacted = end_offset > 0 and folder.config.compacts  # then even 0 is news (`lost_checkpoint.py`)
    if facts.restorable and (facts.start_offset > 0 or note.start_offset > 0 or is_compacted):
        manifest.note(path, start_offset=facts.start_offset)
    if end_offset >= max(lost_end, note.set_aside_to):
        manifest.end_loss(path)
    accounted_to = max(end_offset, manifest.of(path).former_end)
    require(
        not facts.restorable or accounted_to >= facts.synced_end,
        "a synced record is in the log, or its loss is noted",
        path,
    )
