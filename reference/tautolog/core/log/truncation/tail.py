"""The ordinary truncation: a follower removes the end of its log, where it diverges from the leader's log.

Usually these records were never committed. No file promises them, so they are removed at once. After an unclean election they may be
below the recovery point, or below the end in the manifest. Then the truncation is *deferred*: a new checkpoint withdraws the promise,
and the records are removed when that checkpoint is durable. In the other order, a power cut would leave a log that seems to have lost them.
"""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

import attrs

from tautolog.core.errors import require
from tautolog.core.log.checkpoints.manifest_entry import ManifestEntry
from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.core.log.compaction.compactor import Compactor
from tautolog.core.log.corruption.integrity import Integrity
from tautolog.core.log.corruption.recent import RecentAppends
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.truncation.marker import TruncationMarker
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.timers import Action


class DeferredTruncation(NamedTuple):
    """A truncation to `offset` that waits for a sync. It applies only if the log still has this `end`: its offset and leader epoch."""

    offset: int
    into: str | None
    end: tuple[int, int]


@attrs.define(eq=False)
class TailTruncation:
    """Truncates one log. Callers use `Log.truncate`, which knows when a compacted log needs a full truncation instead."""

    _local: LocalLog
    _integrity: Integrity
    _recent: RecentAppends
    _checkpoints: Checkpoints
    _manifest_entry: ManifestEntry
    _compaction: Compactor
    _marker: TruncationMarker

    def truncate(self, offset: int, then: Action | None, into: str | None) -> None:
        """Remove the batch that contains `offset` and all later ones, now or after a sync. Call `then` when that is durable."""
        local, checkpoint = self._local, self._checkpoints.written
        target = max(offset, local.start_offset)
        keeps_recovery_point = target >= max(checkpoint.recovery_point, checkpoint.snapshot)
        if keeps_recovery_point and target >= self._manifest_entry.noted_end:
            self._truncate_now(offset, into)
            if then is not None:
                local.when_durable(then)
            return
        segment, _, end = self._integrity.find_end(target)
        self.stop_background_work()
        self._marker.set()  # a log that is opened again must not trust the new checkpoint before it is durable
        if not keeps_recovery_point:
            local.snapshots.write(end, self._checkpoints.producers_at(end))
            local.producers.changed = True  # if the truncation is dropped, that snapshot is not the one of the end
            checkpoint = checkpoint.scanning_from(segment.base_offset, snapshot=end)
        self._manifest_entry.announce_truncation(end, checkpoint)
        deferred = DeferredTruncation(offset, into, (local.end_offset, local.epochs.latest))
        local.when_durable(partial(self._truncate_deferred, deferred, then))

    def _truncate_deferred(self, deferred: DeferredTruncation, then: Action | None) -> None:
        local = self._local
        # In the meantime, the log may have been abandoned. Or this broker is the leader now, and must keep its records.
        if local.segments and (local.end_offset, local.epochs.latest) == deferred.end:
            try:
                self._truncate_now(deferred.offset, deferred.into)
            except StorageError as error:
                local.report(
                    "error", f"{local.folder} was not truncated to offset {deferred.offset}: {error}; check the disk"
                )
        if then is not None:
            local.when_durable(then)

    def _truncate_now(self, offset: int, into: str | None) -> None:
        local, checkpoints, old_end = self._local, self._checkpoints, self._local.end_offset
        offset = max(offset, local.start_offset)
        if offset >= old_end:
            return
        self.stop_background_work()

        # 1. Read all that is needed, so that a read error changes nothing.
        segment, position, end = self._integrity.find_end(offset)
        require(local.start_offset <= end <= offset, "a truncation keeps no record from its offset on", offset, end)
        producers, largest = checkpoints.producers_at(end), segment.largest_before(position, end)

        # 2. Withdraw what other files say about these offsets, because a recovery would apply it to the records that get them next.
        self._marker.set()
        if max(checkpoints.written.high_watermark, checkpoints.written.cleaned_to) > end:
            local.lower_high_watermark(end)
            local.cleaned_to = min(local.cleaned_to, end)
            checkpoints.write()
        local.producers.changed |= local.snapshots.newest > end
        local.snapshots.remove_above(end)
        local.reader.forget()
        self._integrity.forget()

        # 3. Remove the records, the newest first, so that a disk error leaves a log without a gap.
        kept = local.segments.index(segment) + 1 if end > local.start_offset else 0  # an empty log has no segments
        try:
            while len(local.segments) > kept:
                local.remove_last_segment(into)
            if kept:
                local.truncate_last_segment(position, end, largest)
        finally:
            if local.end_offset < old_end:
                self.roll_back_state(end, producers)
        if not kept and checkpoints.written.segment < end:  # a recovery would begin in a removed segment
            local.cleaned_to = 0  # a power cut may bring that segment back (`Checkpoint.absent_segment`)
            checkpoints.write(checkpoints.rebased(end, lambda: producers))

    def stop_background_work(self) -> None:
        """Stop the round of compaction and the checkpoint in flight, which may refer to records that are about to be removed."""
        self._compaction.stop()
        self._checkpoints.cancel()

    def roll_back_state(self, planned_end: int, producers: ProducerStates) -> None:
        """Make the state in memory as if the removed batches had never been appended. `producers` are the states at `planned_end`.

        A disk error may have stopped the truncation at a higher offset. The batches that are left must keep their leader epochs,
        because the next fetch finds the divergence by them.
        """
        local, end = self._local, self._local.end_offset
        self._integrity.forget()
        self._recent.forget()
        self._manifest_entry.grows = False  # the new end may be in a gap, where a recovery would not find it
        local.epochs.truncate_from_end(end)
        local.lower_high_watermark(end)
        local.cleaned_to = min(local.cleaned_to, end)
        before, local.producers = local.producers, producers
        producers.changed |= local.snapshots.newest >= 0  # also if all producers have expired since that snapshot
        if end > planned_end:
            local.producers = self._checkpoints.replay_to(end)
        local.producers.keep_uncommitted_ends(before, end)
        self._integrity.suspect_gaps()
