"""Keeps the manifest up to date (`tautolog.core.log.manifest`): how far each log is synced, and how far this broker has committed as a leader.

An end is noted after the sync that it describes, so no response waits for a second sync. The notes cause no sync of records.

A leader crashes, misses the next election, and returns with records that the new leader lacks. Either nobody had copied them yet, or the new
leader runs with an older copy of its directory. They are set aside in both cases, but only the second one needs an operator. The note of
its commits tells them apart (`is_uncommitted`).
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from tautolog.core.log.manifest import Manifest, Note
from tautolog.core.metadata.doubts import Doubts
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.runtime import Runtime

PAUSE_MS: Final = 200
"""The time between two writes. It is a millisecond for each leader of the last write, if that is more."""
AT_ONCE: Final = 1000
"""The logs whose ends wait for the same sync."""


def is_uncommitted(note: Note, doubts: Doubts, offset: int, end: tuple[int, int], *, syncs_always: bool) -> bool:
    """Whether a former leader has not committed its records from `offset` on. `end` has the last epoch and the end offset of its log.

    Its last commits may lack a note. So each successor must be one that should have them, also after a power cut.
    """
    if not 0 <= end[0] <= note.led_epoch or offset < note.led_end or doubts.gave_up(*end):
        return False
    return all(one.seemed_complete and (syncs_always or not one.after_crash) for one in doubts.passed_over(*end))


class Notes:
    """Writes `manifest`. An idle broker has no timer for it."""

    def __init__(self, runtime: Runtime) -> None:
        self.manifest = Manifest(runtime.storage, runtime.when_synced)
        self.manifest.changed = self._wake
        self._runtime = runtime
        self._leaders: dict[str, tuple[Partition, int, int]] = {}
        self._pauses = self._awaits_sync = False

    def commits(self, partition: Partition) -> None:
        """A partition with followers has begun a leader epoch here, or its high watermark has moved."""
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
        self._take_ends(len(self.manifest.growing))
        self._synced()
        self.manifest.try_to_write()

    def _wake(self) -> None:
        if not self._pauses:
            self._pauses = True
            self._runtime.after(0, self._write)

    def _write(self) -> None:
        manifest, (leaders, self._leaders) = self.manifest, (self._leaders, {})
        for folder, (partition, epoch, epoch_start) in leaders.items():
            manifest.note(folder, led_epoch=epoch, led_end=max(epoch_start, partition.high_watermark))
            partition.on_commit = self.commits
        has_written = manifest.try_to_write()
        if has_written:
            self._runtime.when_durable(lambda: None, Durable.DATA, forced=False)
        looks = bool(manifest.growing) and not self._awaits_sync
        if looks:
            self._take_ends(AT_ONCE)
        if manifest.awaiting_sync and not self._awaits_sync:
            self._awaits_sync = True
            self._runtime.when_synced(self._synced)
        self._pauses = has_written or looks
        if self._pauses:
            self._runtime.after(max(PAUSE_MS, len(leaders)), self._write)

    def _take_ends(self, most: int) -> None:
        manifest = self.manifest
        for folder in list(islice(manifest.growing, most)):
            log = manifest.growing.pop(folder)
            if log.grows:
                end, note = log.end_to_note(), manifest.of(folder)
                if end != (note.synced_end, note.shortenings):
                    manifest.awaiting_sync[folder] = end
            if log.grows:  # not all is committed yet; the others come first next time
                manifest.growing[folder] = log

    def _synced(self) -> None:
        manifest, self._awaits_sync = self.manifest, False
        for folder, (synced_end, shortenings) in manifest.awaiting_sync.items():
            manifest.note(folder, synced_end=synced_end, shortenings=shortenings)
        manifest.awaiting_sync.clear()
        if manifest.growing:
            self._wake()
