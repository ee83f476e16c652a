"""Records in the manifest how far each log is synced, and how far this broker has committed as a leader.

A start compares each log with its *synced end* to notice a loss. That offset is written after the sync that it describes, so no
response waits for a second sync, and no sync of records is added.

A leader's high watermark (`Note.led_end`) explains a divergence. Suppose that a leader crashes, misses the next election, and returns with records that
the new leader lacks. Either no follower had fetched them, or the new leader was restored from a backup. The records are set aside
in both cases, but only the second needs an operator. `may_be_acknowledged` tells the cases apart.
It mistakes the commits of the last 200 ms before the crash for the first case, so health gives only a warning for them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from tautolog.core.log.checkpoints.manifest import Manifest, Note
from tautolog.core.metadata.doubts import Doubts
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action

PAUSE_MS: Final = 200
"""The time between two rounds. If the last round has written many notes, the pause is longer: a millisecond for every
`_NOTES_PER_MS` notes."""
AT_ONCE: Final = 1000
"""The logs that one step looks at."""
_NOTES_PER_MS: Final = 20


def may_be_acknowledged(
    note: Note,
    doubts: Doubts,
    offset: int,
    end: tuple[int, int],
    *,
    high_watermark: int,
    was_behind: bool,
) -> bool:
    """Whether it is an error, and not only a warning, that a leader lacks a replica's records from `offset` on.

    It is only a warning if the replica knows of no commit among these records, and an ordinary event explains them:
    the replica `was_behind` the elected replicas, or it has led and noted that it has not committed the records.
    `end` has the last epoch and the end offset of its log.
    """
    if offset < high_watermark:
        return True
    if was_behind:
        return False
    if not 0 <= end[0] <= note.led_epoch or offset < note.led_end or doubts.gave_up(*end):
        return True
    # The replica's last commits may lack a note. So each later leader must be a replica that should have these records,
    # also after a power cut.
    return not all(election.seemed_complete and not election.after_crash for election in doubts.passed_over(*end))


class ManifestWriter:
    """Updates the manifest in rounds. An idle broker has no timer for it."""

    def __init__(self, runtime: Runtime) -> None:
        self.manifest = Manifest(runtime.storage, runtime.when_synced)
        self.manifest.changed = self._wake
        self._runtime = runtime
        self._leaders: dict[str, tuple[Partition, int, int]] = {}
        self._round_is_scheduled = self._awaits_sync = False

    def commits(self, partition: Partition) -> None:
        """Record the high watermark of a leader in the next round. Until then, further commits need not call this again."""
        if partition.in_sync is not None:  # an earlier leader may have committed all that this one has begun with
            partition.on_commit = None
            self._leaders[partition.log.folder] = partition, partition.leader_epoch, partition.in_sync.epoch_start
            self._wake()

    def forget(self, folder: str) -> None:
        """The folder is deleted."""
        self._leaders.pop(folder, None)
        self.manifest.forget(folder)

    def close(self) -> None:
        """Note all ends. The caller has just synced them."""
        self._take_ends(list(self.manifest.growing))
        self._note_ends(list(self.manifest.awaiting_sync))
        self.manifest.try_to_write()

    def _wake(self) -> None:
        if not self._round_is_scheduled:
            self._round_is_scheduled = True
            self._runtime.after(0, self._write)

    def _in_slices(self, handle: Callable[[list[str]], None], folders: list[str], then: Action) -> None:
        handle(folders[:AT_ONCE])
        if len(folders) > AT_ONCE:
            self._runtime.after(1, partial(self._in_slices, handle, folders[AT_ONCE:], then))
        else:
            then()

    def _write(self) -> None:
        """Run one round: write what is known, and collect the end offsets that the next sync will make durable."""
        self._in_slices(self._note_commits, list(self._leaders), partial(self._finish_round, len(self._leaders)))

    def _note_commits(self, folders: list[str]) -> None:
        for folder in filter(self._leaders.__contains__, folders):
            partition, epoch, epoch_start = self._leaders.pop(folder)
            led_end = max(epoch_start, partition.high_watermark)
            self.manifest.note(folder, led_epoch=epoch, led_end=led_end, led_synced=self._runtime.syncs_always)
            partition.on_commit = self.commits

    def _finish_round(self, leaders: int) -> None:
        has_written = self.manifest.try_to_write()
        if has_written:
            self._runtime.when_durable(lambda: None, Durable.DATA, forced=False)
        folders = [] if self._awaits_sync else list(self.manifest.growing)

        def end() -> None:
            if self.manifest.awaiting_sync and not self._awaits_sync:
                self._awaits_sync = True
                self._runtime.when_synced(self._synced)
            self._round_is_scheduled = has_written or bool(folders or self._leaders)
            if self._round_is_scheduled:
                self._runtime.after(max(PAUSE_MS, (leaders + len(folders)) // _NOTES_PER_MS), self._write)

        self._in_slices(self._take_ends, folders, end)

    def _take_ends(self, folders: list[str]) -> None:
        manifest = self.manifest
        for folder in filter(manifest.growing.__contains__, folders):
            log = manifest.growing[folder]
            if log.grows:
                end, note = log.end_to_note(), manifest.of(folder)
                if end != (note.synced_end, note.shortenings):
                    manifest.awaiting_sync[folder] = end
            if not log.grows:  # else not all is committed yet
                del manifest.growing[folder]

    def _synced(self) -> None:
        def end() -> None:
            self._awaits_sync = False
            if self.manifest.growing:
                self._wake()

        self._in_slices(self._note_ends, list(self.manifest.awaiting_sync), end)

    def _note_ends(self, folders: list[str]) -> None:
        manifest = self.manifest
        for folder in filter(manifest.awaiting_sync.__contains__, folders):
            synced_end, shortenings = manifest.awaiting_sync.pop(folder)
            manifest.note(folder, synced_end=synced_end, shortenings=shortenings)
