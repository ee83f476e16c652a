"""Empties a compacted log that loses committed records, as after an unclean election.

Suppose that it had `a=1` at offset 3 and `a=2` at offset 8, and that compaction has removed the first record. A
truncation to offset 5 would leave no value of `a`, although the leader has `a=1`. So the follower discards its whole
log, and copies the leader's.

A crash must leave all of such a log or nothing, because its first segments alone look like a valid log. So one atomic
write empties it: a checkpoint with the mark `discarded_to`. The rest follows in the order of `DiscardState`, and a
recovery that finds the mark completes it. The log refuses appends until the mark is durably gone, so the mark never
applies to newer records.
"""

from __future__ import annotations

from enum import Enum, auto
from functools import partial

import attrs

from tautolog.core.errors import require
from tautolog.core.log.checkpoints.manifest_entry import ManifestEntry
from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.core.log.retention.deletion import SegmentDeletions, StillThere
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.segment import Segment
from tautolog.core.log.truncation.full import announce_empty_log
from tautolog.core.log.truncation.marker import TruncationMarker
from tautolog.core.log.truncation.tail import TailTruncation
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.timers import Action


class DiscardState(Enum):
    """The last step that was taken. The next one follows when this one is durable."""

    MARK_WRITTEN = auto()
    FILES_REMOVED = auto()
    MARK_REMOVED = auto()


@attrs.define
class _Discard:
    """One discard. `segments` are those that are not yet deleted, or moved to the folder `into`."""

    segments: list[Segment]
    into: str | None
    state: DiscardState = DiscardState.MARK_WRITTEN
    awaits_sync: bool = False
    """False before the first `resume`, and after a disk error has stopped the steps."""
    waiting: list[Action] = attrs.Factory(list)
    """The callers that wait for the end."""


@attrs.define(eq=False)
class Discards:
    """The discards of one log, one at a time."""

    _local: LocalLog
    _checkpoints: Checkpoints
    _manifest_entry: ManifestEntry
    _deletions: SegmentDeletions
    _marker: TruncationMarker
    _tail: TailTruncation
    _discard: _Discard | None = None

    # whether a truncation needs one

    def target_offset(self, offset: int) -> int:
        """Return where a truncation to `offset` really ends the log.

        That is its start, if it is compacted and loses committed records. Compaction may have removed older records
        because of them: values of the same keys, an aborted transaction, or batches of the same producers.
        """
        loses_committed = offset < self._local.high_watermark
        if loses_committed and self._may_be_compacted():
            return self._local.start_offset
        return offset

    def is_needed(self, target_offset: int) -> bool:
        """Whether a truncation to this offset removes all records of a compacted log."""
        return target_offset <= self._local.start_offset < self._local.end_offset and self._may_be_compacted()

    def _may_be_compacted(self) -> bool:
        local = self._local
        if local.cleaned_to > local.start_offset:
            return True
        # A round sets `cleaned_to` only at its end. Until then it may have changed each segment below the
        # recovery point.
        return local.config.compacts and self._checkpoints.written.segment > local.start_offset

    # the steps

    @property
    def in_progress(self) -> bool:
        """Whether the log is empty, but its folder may still have the old records or the mark."""
        return self._discard is not None

    def begin(self, into: str | None) -> None:
        """Write the mark, and empty the log in memory. `resume` does the rest."""
        local = self._local
        start_offset = local.start_offset
        require(self._discard is None, "a log has one discard at a time", local.folder)
        self._tail.stop_background_work()
        producers = self._checkpoints.producers_at(start_offset)
        checkpoint = self._checkpoints.rebased(start_offset, lambda: producers)
        announce_empty_log(
            local,
            self._checkpoints,
            self._manifest_entry,
            checkpoint._replace(discarded_to=local.end_offset),
            offset=start_offset,
            start_epoch=local.start_epoch,
            cleaned_to=min(local.cleaned_to, start_offset),
        )
        self._discard = _Discard(local.segments.copy(), into)
        local.set_segments([])
        self._tail.roll_back_state(start_offset, producers)

    def resume(self, then: Action | None = None) -> None:
        """Take the remaining steps, and call `then` at their end or at a disk error.

        After an error they wait for the next call, because a retry without a caller would spin on a broken disk.
        """
        discard = self._discard
        assert discard is not None
        if not discard.awaits_sync:
            discard.awaits_sync = True
            self._local.when_durable(partial(self._synced, discard))
        if then is not None:
            discard.waiting.append(then)

    def check_finished(self) -> None:
        """Raise `StillThere` during a discard, and resume it."""
        if self.in_progress:
            self.resume()
            raise StillThere(f"{self._local.folder} cannot restart until its old segments are removed")

    def _synced(self, discard: _Discard) -> None:
        local = self._local
        if not local.abandoned:  # otherwise the next recovery does the rest
            try:
                self._take_step(discard)
            except StorageError as error:
                text = f"{local.folder} cannot accept records until its old segments are removed: {error}"
                local.report("error", f"{text}; check the disk")
            else:
                if self.in_progress:
                    local.when_durable(partial(self._synced, discard))
                    return
        waiting = discard.waiting
        discard.waiting = []
        discard.awaits_sync = False
        for then in waiting:
            then()

    def _take_step(self, discard: _Discard) -> None:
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
        local, discard = self._local, self._discard
        mark = self._checkpoints.written.discarded_to
        is_marked = discard is not None and discard.state is not DiscardState.MARK_REMOVED
        require(bool(mark) == is_marked, "the checkpoint has the mark until the files are removed, and no longer", mark)
        is_empty = not local.segments and local.start_offset == local.end_offset
        require(discard is None or is_empty, "a log stays empty during its discard", local.end_offset)
