"""Keeps the note of one log in the node's manifest true.

The manifest notes up to which offset the log was committed and synced. A recovery that finds fewer records reports a loss. So a log
that truncates below that offset on purpose, as after an unclean election, must announce it first. It counts such truncations in its
checkpoint (`Checkpoint.shortenings`), and a note with a lower count is out of date.
"""

from __future__ import annotations

from itertools import islice

import attrs

from tautolog.core.errors import require
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.checkpoints.manifest import Note
from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.runtime.ports import StorageError


@attrs.define(eq=False)
class ManifestEntry:
    """One log as the manifest sees it (`Growing`)."""

    folder: str
    _local: LocalLog
    _checkpoints: Checkpoints
    noted_end: int = 0
    """The highest end offset that the manifest has been given. It may not be written yet."""
    grows: bool = False
    """Whether the manifest will ask for `end_to_note` again."""
    _elections: tuple[int, ...] = ()

    @property
    def note(self) -> Note:
        """What the manifest says about this log."""
        return self._local.watch.manifest.of(self.folder)

    def grown(self) -> None:
        """Tell the manifest that the log has records beyond `noted_end`."""
        self.grows = True
        self._local.watch.manifest.grown(self)

    def end_to_note(self) -> tuple[int, int]:
        """See `Growing`. Only committed records count, so that the usual truncation of a follower needs no announcement."""
        self._local.watch.appended(self._local, self.noted_end)
        self.noted_end = max(self.noted_end, self._local.high_watermark)
        self.grows = self.noted_end < self._local.end_offset
        if self._elections:
            self._note_branches()
        return self.noted_end, self._truncation_count()

    def note_elections(self, epochs: tuple[int, ...]) -> None:
        """The elections that have begun these leader epochs may have given up committed records.

        The metadata does not say at which offset, because nobody compares the log of a sole replica. Nor does it say
        whether new records have taken those offsets, and until then the lost files may return. Only the log knows both.
        """
        if epochs != self._elections:
            self._elections = epochs
            self._note_branches()

    def _note_branches(self) -> None:
        local = self._local
        branches = {entry for entry in map(local.epochs.first_from, self._elections) if entry is not None}
        branches = {
            (epoch, offset) for epoch, offset in branches if local.start_offset <= offset < local.high_watermark
        }
        branches = {branch for branch in sorted(branches) if branch in self.note.branches or self._confirms(*branch)}
        # The last branch below the start still concerns all later offsets, unless a follower has restarted in another
        # history. Keeping it spares a read at each deletion.
        first_epoch = local.epochs.known_epoch_at(local.start_offset)
        deleted = [(epoch, offset) for epoch, offset in self.note.branches if offset < local.start_offset]
        branches.update((epoch, offset) for epoch, offset in deleted[-1:] if not 0 <= first_epoch < epoch)
        # The log cannot confirm a branch in a hole, or in a lost end that no new record has replaced.
        is_waiting = local.high_watermark < self.note.lost_end
        for epoch, offset in self.note.branches:
            if local.epochs.guess_at(offset) or (is_waiting and offset >= local.high_watermark):
                branches.add((epoch, offset))
        local.watch.manifest.note(self.folder, branches=tuple(sorted(branches)))

    def _confirms(self, epoch: int, offset: int) -> bool:
        """Whether the two batches from `offset` on have no older epoch.

        A recovery sets files aside because of a branch. But no checksum covers the file of the epochs, or the epoch of
        a batch, so one flipped bit could make intact segments look like those of another history.
        """
        segments = (segment for segment in self._local.reader.segments_from(offset) if segment.size)
        batches = (batch for segment in segments for _, batch, _ in segment.walk(offset))
        try:
            return all(batch.leader_epoch >= epoch for batch in islice(batches, 2))
        except StorageError:  # the next append brings another attempt
            return False

    def announce_truncation(self, end_offset: int, checkpoint: Checkpoint, **changes: object) -> None:
        """`Checkpoints.write` before a truncation to `end_offset`, so that a recovery does not take the truncation for a loss."""
        if end_offset < self.noted_end:
            self._checkpoints.write(checkpoint, **changes, shortenings=self._truncation_count() + 1)
            self.noted_end = 0
            kept = tuple((epoch, offset) for epoch, offset in self.note.branches if offset < end_offset)
            self._local.watch.manifest.note(self.folder, branches=kept)
        else:
            self._checkpoints.write(checkpoint, **changes)
        self.grows = False  # until the next append, because the old end must not be noted again

    def _truncation_count(self) -> int:
        return max(self._checkpoints.written.shortenings, self.note.shortenings)

    def note_ends(self, led_epoch: int) -> None:
        """Tell the next opening in this process which records it must find. `led_epoch` is that of a leader with followers, or -1."""
        local = self._local
        # An exception in a truncation may have lowered the end offset, and not yet the high watermark.
        local.watch.manifest.note(self.folder, committed_end=min(local.high_watermark, local.end_offset))
        if led_epoch >= 0:
            local.watch.manifest.note(self.folder, written_epoch=led_epoch, written_end=local.end_offset)

    def check_invariants(self) -> None:
        """An append to a log that `grows` does not tell the manifest, so the manifest must know already."""
        require(not self.grows or self.folder in self._local.watch.manifest.growing, "the manifest knows a growing log")
