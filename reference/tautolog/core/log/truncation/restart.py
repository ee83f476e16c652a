"""Replaces a log by an empty one that starts at another offset (Kafka's `truncateFullyAndStartAt`).

A follower whose log ends before the leader's log begins cannot continue it, so it restarts at the leader's start.

| the new start is | method | the next append |
|---|---|---|
| at or after the old end | `restart_ahead` | may come at once, because no offset and no file name is used again |
| anywhere | `restart_at` | waits for two syncs: one for the checkpoint, and one for the removal of the old files |

The checkpoint names the old segments, because a recovery deletes no other file that reaches past the start offset
(`Checkpoint.discarded_segments`).
"""

from __future__ import annotations

from functools import partial

import attrs

from tautolog.core.log.checkpoints.manifest_entry import ManifestEntry
from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.core.log.corruption.integrity import Integrity
from tautolog.core.log.epochs import NO_EPOCH, EpochCache
from tautolog.core.log.producers.snapshots import Snapshots
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.retention.deletion import SegmentDeletions
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.truncation.discard import Discards
from tautolog.core.log.truncation.full import announce_empty_log
from tautolog.core.log.truncation.marker import TruncationMarker
from tautolog.core.log.truncation.tail import TailTruncation
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.timers import Action


@attrs.define(eq=False)
class LogRestarts:
    """The restarts of one log. The new log has the given `producers`, and `start_epoch` is the epoch before it."""

    _local: LocalLog
    _integrity: Integrity
    _checkpoints: Checkpoints
    _manifest_entry: ManifestEntry
    _deletions: SegmentDeletions
    _marker: TruncationMarker
    _tail: TailTruncation
    _discards: Discards
    _prepared: int | None = None
    """The offset of the snapshot that waits for its restart."""

    def prepare(self, offset: int, producers: ProducerStates) -> None:
        """Save the `producers` of a restart. Sync them first, or a power cut could keep the new log without them."""
        Snapshots(self._local.storage, self._local.folder).write(offset, producers)
        self._prepared = offset

    def cancel(self, offset: int) -> None:
        """Undo `prepare`, because the old log may grow past that snapshot, which lacks its transactions."""
        self._prepared = None
        if offset not in self._local.snapshots.offsets:
            self._local.snapshots.remove([offset])

    def restart_ahead(self, offset: int, producers: ProducerStates | None = None, start_epoch: int = NO_EPOCH) -> None:
        """Restart at or after the end of the log. The old files are removed in the background."""
        self._discards.check_finished()
        self._restart(offset, producers or ProducerStates(), start_epoch, reuses_offsets=False)

    def restart_at(
        self, offset: int, then: Action, producers: ProducerStates | None = None, start_epoch: int = NO_EPOCH
    ) -> None:
        """Restart at any offset, and call `then` when the next append is allowed."""
        local = self._local
        self._discards.check_finished()
        if offset < local.start_offset:
            if any(segment.size and segment.base_offset >= offset for segment in local.segments):
                # These segments go first, or a recovery would take their deleted records for new ones.
                self.restart_ahead(local.end_offset, start_epoch=local.epochs.known_epoch_at(local.end_offset - 1))
            self._deletions.check_gone(offset)
        self._restart(offset, producers or ProducerStates(), start_epoch, reuses_offsets=True)
        local.when_durable(partial(local.when_durable, then))

    def _restart(self, offset: int, producers: ProducerStates, start_epoch: int, *, reuses_offsets: bool) -> None:
        local = self._local
        has_snapshot = bool(producers.producers)
        snapshot = offset if has_snapshot else -1
        self._tail.stop_background_work()
        try:
            if reuses_offsets:
                self._marker.set(syncs=2)
            self._announce(offset, start_epoch, snapshot)
        except StorageError:
            if has_snapshot:
                self.cancel(offset)
            raise

        remove_snapshots = partial(self._remove_snapshots, local.snapshots.offsets.copy())
        self._deletions.schedule(local.segments.copy(), remove_snapshots, at_once=reuses_offsets)
        local.set_segments([])
        self._integrity.forget()
        local.epochs = EpochCache()
        local.epochs.start_after(start_epoch, offset)
        local.producers = producers
        local.snapshots = Snapshots(local.storage, local.folder, [snapshot] if has_snapshot else [], snapshot)
        self._prepared = None

    def _announce(self, offset: int, start_epoch: int, snapshot: int) -> None:
        old_segments = {*self._deletions.may_remain(), *self._local.base_offsets}
        announce_empty_log(
            self._local,
            self._checkpoints,
            self._manifest_entry,
            self._checkpoints.written.scanning_from(offset, snapshot=snapshot),
            offset=offset,
            start_epoch=start_epoch,
            cleaned_to=offset,
            discarded_segments=sorted(base for base in old_segments if base < offset),
        )

    def _remove_snapshots(self, offsets: list[int]) -> None:
        """Remove the snapshots of the old log. This runs after a sync, when a new one may have the same name."""
        snapshots = self._local.snapshots
        snapshots.remove(offset for offset in offsets if offset not in {self._prepared, *snapshots.offsets})
