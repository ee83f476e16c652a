"""Truncations that remove all records of a log.

**A restart.** A follower whose log ends before the leader's log begins cannot continue it. It starts an empty log at the leader's
start offset (`restart_at`; Kafka's `truncateFullyAndStartAt`). Its checkpoint names the old segments, because a
recovery deletes no other file that reaches past the start offset (`Checkpoint.discarded_segments`).

**A compacted log that loses committed records**, after an unclean election. Suppose that it had `a=1` at offset 3 and `a=2` at offset 8,
and that compaction has removed the first record. A truncation to offset 5 would leave no value of `a`, although the leader has `a=1`.
So the follower discards its whole log, and copies the leader's.

A crash must leave all of such a log or nothing, because its first segments alone look like a valid log. So one atomic write empties it:
a checkpoint with the mark `discarded_to`. The rest follows in the order of `DiscardState`, and a recovery that finds the mark completes it.
The log refuses appends until the mark is durably gone, so the mark never applies to newer records.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from functools import partial

import attrs

from tautolog.core.errors import require
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.checkpoints.manifest_entry import ManifestEntry
from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.core.log.corruption.integrity import Integrity
from tautolog.core.log.epochs import NO_EPOCH, EpochCache
from tautolog.core.log.producers.snapshots import Snapshots
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.retention.deletion import SegmentDeletions, StillThere
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.segment import Segment
from tautolog.core.log.truncation import marker
from tautolog.core.log.truncation.tail import TailTruncation
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.timers import Action


class DiscardState(Enum):
    """The last step that was taken. The next one follows when this one is durable."""

    MARK_WRITTEN = auto()
    FILES_REMOVED = auto()
    MARK_REMOVED = auto()


@attrs.define
class Discard:
    """The discard of a compacted log. `segments` are those that are not yet deleted, or moved to the folder `into`."""

    segments: list[Segment]
    into: str | None
    state: DiscardState = DiscardState.MARK_WRITTEN
    waiting: list[Action] | None = None
    """The callers that wait for the end. None if no sync is requested, because a disk error has stopped the steps."""


@attrs.define(eq=False)
class FullTruncation:
    """Empties one log."""

    _local: LocalLog
    _integrity: Integrity
    _checkpoints: Checkpoints
    _manifest_entry: ManifestEntry
    _deletions: SegmentDeletions
    _marker: marker.TruncationMarker
    _tail: TailTruncation
    _discard: Discard | None = None
    _prepared: int | None = None
    """The offset of the snapshot that waits for its `restart_at`."""

    # restarting at another offset

    def prepare_restart(self, offset: int, producers: ProducerStates) -> None:
        """Save the `producers` for `restart_at`. They must be durable first, or a power cut could keep the new log without them."""
        Snapshots(self._local.storage, self._local.folder).write(offset, producers)
        self._prepared = offset

    def cancel_restart(self, offset: int) -> None:
        """Undo `prepare_restart`, because the old log may grow past that snapshot, which lacks its transactions."""
        self._prepared = None
        if offset not in self._local.snapshots.offsets:
            self._local.snapshots.remove([offset])

    def restart_at(
        self,
        offset: int,
        then: Action | None = None,
        producers: ProducerStates | None = None,
        start_epoch: int = NO_EPOCH,
    ) -> None:
        """Remove all records, and let the log start at `offset` with these `producers` and this `start_epoch`.

        `then` is called when the next append is allowed. An append at or after the old end is allowed at once.
        """
        local = self._local
        self.check_finished()
        if offset < local.start_offset:
            if any(segment.size and segment.base_offset >= offset for segment in local.segments):
                # These segments go first, or a recovery would take their deleted records for new ones.
                self.restart_at(local.end_offset, start_epoch=local.epochs.known_epoch_at(local.end_offset - 1))
            self._deletions.check_gone(offset)
        producers = producers or ProducerStates()
        snapshot, kept = (offset, [offset]) if producers.producers else (-1, [])
        self._tail.stop_background_work()
        try:
            if then is not None:
                self._marker.set(syncs=2)
            checkpoint = self._checkpoints.written.scanning_from(offset, snapshot=snapshot)
            old = {*self._deletions.may_remain(), *local.base_offsets}
            discarded = sorted(base for base in old if base < offset)
            self._announce(offset, start_epoch, checkpoint, cleaned_to=offset, discarded=discarded)
        except StorageError:
            if kept:
                self.cancel_restart(offset)
            raise
        remove_snapshots = partial(self._remove_snapshots, local.snapshots.offsets.copy())
        self._deletions.schedule(local.segments.copy(), remove_snapshots, at_once=then is not None)
        local.set_segments([])
        self._integrity.forget()
        local.epochs, local.producers = EpochCache(), producers
        local.epochs.start_after(start_epoch, offset)
        local.snapshots = Snapshots(local.storage, local.folder, kept, snapshot)
        self._prepared = None
        if then is not None:  # one sync for the checkpoint, and one for the removal of the files
            local.when_durable(partial(local.when_durable, then))

    def _remove_snapshots(self, offsets: list[int]) -> None:
        """Remove the snapshots of the old log. This runs after a sync, when a new one may have the same name."""
        snapshots = self._local.snapshots
        snapshots.remove(offset for offset in offsets if offset not in {self._prepared, *snapshots.offsets})

    def _announce(
        self, offset: int, start_epoch: int, checkpoint: Checkpoint, cleaned_to: int, discarded: Sequence[int] = ()
    ) -> None:
        """Write the checkpoint of an empty log at `offset`, and then set the offsets in memory."""
        local, entry = self._local, self._manifest_entry
        entry.announce_truncation(
            offset,
            checkpoint,
            start_offset=offset,
            start_epoch=start_epoch,
            leader_start=min(checkpoint.leader_start, offset),
            high_watermark=offset,
            cleaned_to=cleaned_to,
            segments=tuple(discarded),
            sizes=(0,) * len(discarded),
            rewritten=(),
        )
        local.start_offset = local.end_offset = offset
        local.set_high_watermark(offset, may_fall=True)
        local.cleaned_to, self._checkpoints.unscanned = cleaned_to, 0

    # discarding a compacted log

    def target_offset(self, offset: int) -> int:
        """Return where a truncation to `offset` really ends the log: at its start, if it is compacted and loses committed records.

        Compaction may have removed older records because of them: values of the same keys, an aborted transaction, or batches of the
        same producers.
        """
        return self._local.start_offset if offset < self._local.high_watermark and self._may_be_compacted() else offset

    def is_needed(self, target_offset: int) -> bool:
        """Whether a truncation to this offset removes all records of a compacted log."""
        return target_offset <= self._local.start_offset < self._local.end_offset and self._may_be_compacted()

    def _may_be_compacted(self) -> bool:
        # A round sets `cleaned_to` only at its end. Until then it may have changed any segment below the recovery point.
        unfinished_to = self._checkpoints.written.segment if self._local.config.compacts else 0
        return max(self._local.cleaned_to, unfinished_to) > self._local.start_offset

    @property
    def in_progress(self) -> bool:
        """Whether the log is empty, but its folder may still have the old records or the mark."""
        return self._discard is not None

    def begin(self, into: str | None) -> None:
        """Write the mark, and empty the log in memory. `resume` does the rest."""
        local, start = self._local, self._local.start_offset
        require(self._discard is None, "a log has one discard at a time", local.folder)
        self._tail.stop_background_work()
        producers = self._checkpoints.producers_at(start)
        marked = self._checkpoints.rebased(start, lambda: producers)._replace(discarded_to=local.end_offset)
        self._announce(start, local.start_epoch, marked, min(local.cleaned_to, start))
        self._discard = Discard(local.segments.copy(), into)
        local.set_segments([])
        self._tail.roll_back_state(start, producers)

    def resume(self, then: Action | None = None) -> None:
        """Take the remaining steps. Call `then` at their end, or at a disk error: a retry without a caller would spin on a broken disk."""
        discard = self._discard
        assert discard is not None
        if discard.waiting is None:
            discard.waiting = []
            self._local.when_durable(partial(self._synced, discard))
        if then is not None:
            discard.waiting.append(then)

    def check_finished(self) -> None:
        """Raise `StillThere` during a discard, and resume it."""
        if self.in_progress:
            self.resume()
            raise StillThere(f"{self._local.folder} cannot restart until its old segments are removed")

    def _synced(self, discard: Discard) -> None:
        local = self._local
        if not local.abandoned:  # otherwise the next recovery does the rest
            try:
                self._take_step(discard)
            except StorageError as error:
                local.report(
                    "error",
                    f"{local.folder} cannot accept records until its old segments are removed: {error}; check the disk",
                )
            else:
                if self.in_progress:
                    local.when_durable(partial(self._synced, discard))
                    return
        waiting, discard.waiting = discard.waiting, None
        for then in waiting or ():
            then()

    def _take_step(self, discard: Discard) -> None:
        local = self._local
        require(not local.segments, "a discard removes no segment that the log uses", local.folder)
        match discard.state:
            case DiscardState.MARK_WRITTEN:
                local.snapshots.remove_above(local.start_offset)
                if discard.into is not None:
                    local.watch.set_aside(discard.into)
                while discard.segments:
                    discard.segments[-1].remove(discard.into)
                    discard.segments.pop()
                self._deletions.remove_unused_files()  # those that compaction or retention had not removed yet
                discard.state = DiscardState.FILES_REMOVED
            case DiscardState.FILES_REMOVED:
                self._checkpoints.cancel()  # a checkpoint in flight would write the mark again
                self._marker.set()
                self._checkpoints.write(discarded_to=0)
                discard.state = DiscardState.MARK_REMOVED
            case DiscardState.MARK_REMOVED:
                self._discard = None

    def check_invariants(self) -> None:
        """The mark makes a recovery remove all segments, so it must never be there together with new records."""
        local, discard, mark = self._local, self._discard, self._checkpoints.written.discarded_to
        is_marked = discard is not None and discard.state is not DiscardState.MARK_REMOVED
        require(bool(mark) == is_marked, "the checkpoint has the mark until the files are removed, and no longer", mark)
        is_empty = not local.segments and local.start_offset == local.end_offset
        require(discard is None or is_empty, "a log stays empty during its discard", local.end_offset)
