"""Writes the checkpoint of a log, and moves its recovery point.

A recovery trusts all data below the recovery point without reading it, so that data must be durable before the checkpoint is written.
It must also be committed: then the usual truncation of a follower stays above the recovery point, and needs no new checkpoint.

    IDLE --`begin` writes indexes, epochs and a producer snapshot--> SYNCING --sync--> UNCOMMITTED --commit--> the file is written, IDLE

If the records are committed when the sync ends, the file is written at once. Otherwise this checkpoint waits for its commit. A newer one
would not help: under a steady load the followers may always be slower than the sync, so each checkpoint would come too early.

The file also has the start offset, the high watermark and the list of segments. The other parts `write` it at once when they change these.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from typing import Any, Final, NamedTuple

from tautolog.common import steps
from tautolog.core.errors import require
from tautolog.core.log import epochs
from tautolog.core.log.checkpoints.checkpoint import FILE, Checkpoint
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.recovery.producers import replay_producers
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.segment import SNAPSHOT, file_name
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.small_files import MissingFile


class CheckpointState(Enum):
    """How far the next checkpoint has come."""

    IDLE = auto()
    SYNCING = auto()
    UNCOMMITTED = auto()


class SwapState(NamedTuple):
    """What each checkpoint tells a recovery about `.log.swap` files (`compaction/swap.py`).

    There are three states: `NO_SWAP`, `STAGING`, and the base offsets of the segments whose replacement is `announced`.
    """

    announced: tuple[int, ...] = ()
    staging: bool = False


NO_SWAP: Final = SwapState()
STAGING: Final = SwapState(staging=True)
"""The files are not complete as a set yet, so they replace nothing."""


class Checkpoints:
    """The checkpoint file of one log, and at most one checkpoint in flight."""

    def __init__(self, local: LocalLog) -> None:
        self.written = Checkpoint()
        """The content of the file."""
        self.unscanned = 0
        """The cost of a recovery: the bytes after the recovery point, and `BATCH_COST` for each batch."""
        self.swap = NO_SWAP
        self._local = local
        self._has_epochs_file = False
        self._state = CheckpointState.IDLE
        self._next, self._covered = self.written, 0  # the checkpoint in flight, and its share of `unscanned`

    def opened(self, written: Checkpoint, scan_cost: int, *, has_epochs_file: bool) -> None:
        """Take over what the recovery of the log has found."""
        self.written = written
        self.unscanned = scan_cost
        self._has_epochs_file = has_epochs_file

    @property
    def recovery_point(self) -> int:
        """All records below this offset are known to be durable and committed."""
        return self.written.recovery_point

    @property
    def in_flight(self) -> bool:
        """Whether a checkpoint has begun, and is neither written nor cancelled."""
        return self._state is not CheckpointState.IDLE

    @property
    def awaits_commit(self) -> bool:
        """Whether the owner of the log must call `completing`, because no sync will continue this checkpoint."""
        return self._state is CheckpointState.UNCOMMITTED

    # moving the recovery point forward

    def begin(self) -> None:
        """Move the recovery point to the current end of the log, as soon as that end is durable and committed.

        This only shortens a recovery. So a disk error is reported and not raised, and on a full disk nothing happens.
        """
        local = self._local
        steps.finish(self.completing())
        if self.in_flight or not local.watch.has_room_to_spare():
            return
        try:
            self._prepare()
        except StorageError as error:
            local.report("warning", f"{local.folder}: cannot write a checkpoint: {error}; check the disk")
            return
        local.when_durable(partial(self._complete, self._next))

    def beginning(self) -> Work:
        """`begin`, with most of its work in slices."""
        local = self._local
        if self.in_flight and self._next.recovery_point > local.high_watermark:
            # No other checkpoint can begin before the commit. That may take a whole outage, so each call until then must be cheap.
            yield from self.completing()
            return
        yield from self.preparing()
        self.begin()
        yield 6 * steps.FILE + (len(local.producers.producers) + len(local.producers.aborted)) // 4

    def preparing(self) -> Work:
        """Do in slices the work of the next `begin` that grows with the number of segments and producers."""
        local = self._local

        def saving_indexes() -> Work:
            for segment in local.reader.segments_from(self.written.segment):
                if segment.complete and local.watch.has_room_to_spare():
                    segment.save()
                    yield 3 * steps.FILE

        with suppress(StorageError):  # `begin` tries again, and reports the error
            yield from steps.restarting(saving_indexes, lambda: local.reader.version)
        if local.producers.changed:
            yield from local.producers.encoding()

    def _prepare(self) -> None:
        """Write all files to which a checkpoint at the current end refers."""
        local, checkpoint = self._local, self.written
        if (active := local.active) is not None:
            for segment in local.reader.segments_from(checkpoint.segment):
                segment.save()
            self.write_epochs()
            if local.producers.changed:
                local.snapshots.write(local.end_offset, local.producers)
            max_timestamp, max_offset = active.largest
            checkpoint = checkpoint._replace(
                recovery_point=local.end_offset,
                segment=active.base_offset,
                position=active.size,
                index_entries=len(active.index),
                time_entries=len(active.times),
                max_timestamp=max_timestamp,
                max_offset=max_offset,
                snapshot=local.snapshots.newest,
                last_epoch=max(local.epochs.known_epoch_at(local.end_offset - 1), 0),
            )
        self._state, self._next, self._covered = CheckpointState.SYNCING, checkpoint, self.unscanned

    def completing(self) -> Work:
        """Write the checkpoint that waits for its commit, if its records are committed now."""
        if self.awaits_commit:
            before = self.written
            self._complete(self._next)
            yield steps.ENTRY if self.written is before else 2 * steps.FILE

    def _complete(self, checkpoint: Checkpoint) -> None:
        """Write a checkpoint whose data is durable, unless it was cancelled."""
        if not self.in_flight or checkpoint is not self._next:
            return
        local, self._state = self._local, CheckpointState.IDLE
        if not local.watch.has_room_to_spare():
            return
        try:
            if checkpoint.recovery_point > local.high_watermark:
                self._state = CheckpointState.UNCOMMITTED
                self.write()  # at least the high watermark
                return
            previous = self.written  # a power cut may bring it back, so its snapshot stays
            self.write(checkpoint)
            self.unscanned -= self._covered
            of_segments = {checkpoint.snapshot, *local.base_offsets} if local.config.remote_storage_enable else ()
            local.snapshots.remove_old(local.end_offset, previous.snapshot, of_segments)
        except StorageError as error:
            local.report("warning", f"{local.folder}: cannot write a checkpoint: {error}; check the disk")

    def cancel(self) -> None:
        """Give up the checkpoint in flight, because data to which it refers is about to be removed."""
        self._state = CheckpointState.IDLE

    def prepare_last(self) -> None:
        """`begin` for a clean shutdown, in which the caller syncs and then calls `complete_last`."""
        if self.written.start_offset:
            self.note_start(self.written.start_offset)
        if self._local.watch.has_room_to_spare():
            self._prepare()
        else:
            self.cancel()

    def complete_last(self) -> None:
        """Write the checkpoint of `prepare_last`."""
        self._complete(self._next)

    # the files

    def write(self, checkpoint: Checkpoint | None = None, **changes: Any) -> None:
        """Replace the file atomically. It gets the recovery point of `checkpoint`, or keeps its own, and the current state of the log.

        `changes` are fields that the caller applies to the log afterwards, so that it has nothing to undo if the disk refuses the write.
        """
        local, checkpoint = self._local, checkpoint or self.written
        checkpoint = checkpoint.listing(local.segments)._replace(
            start_offset=local.start_offset,
            start_epoch=local.start_epoch,
            leader_start=self.written.leader_start,
            high_watermark=local.high_watermark,
            cleaned_to=local.cleaned_to,
            swapping=self.swap.announced,
            copying=int(self.swap.staging),
            shortenings=max(checkpoint.shortenings, self.written.shortenings),
            number=self.written.number,
        )
        if checkpoint._replace(**changes) != self.written:
            checkpoint = checkpoint._replace(**changes, number=checkpoint.number + 1)
            local.storage.replace(f"{local.folder}/{FILE}", checkpoint.encode())
            has_new_start = checkpoint.start_offset != self.written.start_offset
            self.written = checkpoint
            if has_new_start:
                self._start_has_moved()

    def _start_has_moved(self) -> None:
        """The manifest's start offset may lag but never lead, because a recovery deletes the records below it."""
        offset = self.written.start_offset
        if offset < self._local.watch.manifest.of(self._local.folder).start_offset:
            self.note_start(offset)
        else:
            self._local.when_durable(partial(self.note_start, offset))

    def note_start(self, durable_start: int) -> None:
        """Tell the manifest a start offset that is durable, or will be before the manifest is written."""
        local = self._local
        if not local.abandoned:
            local.watch.manifest.note(local.folder, start_offset=min(durable_start, self.written.start_offset))

    def write_epochs(self) -> None:
        """Write the leader epochs, if they have changed.

        There is no such file while some epochs are guessed, because a recovery would take them for facts.
        """
        local = self._local
        path = f"{local.folder}/{epochs.FILE}"
        if local.epochs.guesses:
            local.storage.remove(path)
            local.epochs.changed = True
            self._has_epochs_file = False
        elif local.epochs.changed:
            local.storage.replace(path, local.epochs.encode(local.start_offset))
            local.epochs.changed = False
            self._has_epochs_file = True

    def missing_files(self) -> Iterator[MissingFile]:
        """Yield the checkpoint, the leader epochs and the snapshots, if somebody has removed them."""
        local = self._local
        path = f"{local.folder}/{FILE}"
        if self.written != Checkpoint() and not local.storage.named_size(path):
            yield MissingFile(path, lambda: local.storage.replace(path, self.written.encode()))
        epochs_path = f"{local.folder}/{epochs.FILE}"
        if self._has_epochs_file and not local.storage.named_size(epochs_path):
            yield MissingFile(epochs_path, self._write_epochs_again)
        if offsets := local.snapshots.missing():
            yield MissingFile(file_name(local.folder, offsets[-1], SNAPSHOT), partial(self._replace_snapshots, offsets))

    def _write_epochs_again(self) -> None:
        self._local.epochs.changed = True
        self.write_epochs()

    def _replace_snapshots(self, missing: list[int]) -> None:
        """Only the states at the end of the log are in memory, so the recovery point moves there."""
        local = self._local
        local.snapshots.write(local.end_offset, local.producers)
        local.snapshots.remove(offset for offset in missing if offset != local.end_offset)
        self.cancel()  # the checkpoint in flight may name a missing snapshot
        self.begin()

    # moving the recovery point out of segments that are removed

    def producers_at(self, offset: int) -> ProducerStates:
        """Return the producer states as they were when the log ended at `offset`."""
        local = self._local
        if local.producers.is_empty:
            return ProducerStates()
        return local.producers if offset == local.end_offset else self.replay_to(offset)

    def replay_to(self, offset: int) -> ProducerStates:
        """Build the producer states at `offset` as a recovery would: from a snapshot and the batches after it."""
        local = self._local
        files = local.storage, local.folder, local.segments
        compacted_to = local.config.compacted_to(local.cleaned_to)
        states = steps.finish(replay_producers(*files, offset, self.written, compacted_to))
        states.forget_gaps_before(local.start_offset)
        return states

    def rebased(self, base_offset: int, producers: Callable[[], ProducerStates]) -> Checkpoint:
        """Return a checkpoint that needs no segment below `base_offset`, and write a snapshot of the `producers` there (KIP-360).

        Without the snapshot, a recovery would forget these producers, and the log would append their retries a second time. But a full
        disk or a corrupt segment must not prevent a deletion, so an error is only reported.
        """
        local, snapshot = self._local, -1
        if not local.producers.is_empty:
            try:
                local.snapshots.write(base_offset, producers())
                snapshot = base_offset
            except StorageError as error:
                text = f"{local.folder}: cannot write a producer snapshot, so a crash would lose the producer state below offset {base_offset}: {error}; check the disk"
                local.report("warning", text)
        local.producers.changed |= bool(local.snapshots.offsets)  # the newest snapshot is no longer that of the end
        return self.written.scanning_from(base_offset, snapshot=snapshot)

    def check_invariants(self) -> None:
        """No checkpoint promises records that the log does not have."""
        require(self.recovery_point <= self._local.end_offset, "the recovery point is inside the log", self.written)
        require(self.unscanned >= 0, "checkpoints cover each append once", self.unscanned)
        if self.in_flight:
            point, end = self._next.recovery_point, self._local.end_offset
            require(point <= end, "a truncation cancels the checkpoint in flight", point, end)
