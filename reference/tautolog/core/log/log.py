"""The log of one partition, assembled from its parts. Only what involves several parts is here: opening, appending, truncating, closing."""

from __future__ import annotations

from bisect import bisect_right
from typing import Final

from tautolog.common.steps import finish
from tautolog.core.errors import require
from tautolog.core.log.checkpoints.manifest_entry import ManifestEntry
from tautolog.core.log.checkpoints.recovery_work import BATCH_COST, LIMIT, RecoveryWork
from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.core.log.compaction.compactor import Compactor
from tautolog.core.log.compaction.swap import Swaps
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption.derived import DerivedState
from tautolog.core.log.corruption.integrity import Integrity
from tautolog.core.log.corruption.recent import RecentAppends
from tautolog.core.log.corruption.repair import LogRepair
from tautolog.core.log.epochs import EpochCache
from tautolog.core.log.producers.lost_snapshots import LostSnapshots
from tautolog.core.log.producers.snapshots import Snapshots
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.reads import LogReader
from tautolog.core.log.recovery.loader import load_log
from tautolog.core.log.retention.deletion import SegmentDeletions
from tautolog.core.log.retention.start_offset import Retention
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.segment import Report
from tautolog.core.log.truncation.discard import Discards
from tautolog.core.log.truncation.marker import TruncationMarker
from tautolog.core.log.truncation.restart import LogRestarts
from tautolog.core.log.truncation.tail import TailTruncation
from tautolog.core.log.watch import Watch
from tautolog.core.runtime.disk_reads import DiskReads
from tautolog.core.runtime.ports import Instant, Storage, WhenDurable
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Action
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch

_LONG_SCAN: Final = 1 << 20
"""If a recovery has scanned more than this, the log begins a checkpoint at once, so that the next start need not repeat the scan."""


class Log:
    """The log in `folder`. Call `open` first. The logs of a node share `work`, `watch` and `disk_reads`.

    Each method that uses the disk, here and in the parts, may raise `StorageError`. The log is then as it was before the call, except
    that a truncation may have removed its last segments.
    """

    def __init__(
        self,
        storage: Storage,
        folder: str,
        config: LogConfig,
        report: Report,
        when_durable: WhenDurable,
        work: RecoveryWork | None = None,
        watch: Watch | None = None,
        disk_reads: DiskReads | None = None,
    ) -> None:
        self._work = work = work or RecoveryWork()
        # Each part gets only parts that are created before it.
        self.local = local = LocalLog(storage, folder, config, report, when_durable, work.limits, watch or Watch())
        self.folder, self.segments = folder, local.segments
        self.integrity = integrity = Integrity(local)
        self.recent = recent = RecentAppends(local, integrity)
        self.reader = LogReader(local, integrity, recent, disk_reads or DiskReads(storage, lambda _read: None))
        self.checkpoints = checkpoints = Checkpoints(local)
        self.manifest_entry = entry = ManifestEntry(folder, local, checkpoints)
        self.swaps = swaps = Swaps(local, integrity, checkpoints)
        self.compaction = compaction = Compactor(local, integrity, checkpoints, swaps)
        deletions, marker = SegmentDeletions(local, work.start), TruncationMarker(local)
        self.retention = Retention(local, integrity, checkpoints, compaction, deletions)
        self.tail_truncation = tail = TailTruncation(local, integrity, recent, checkpoints, entry, compaction, marker)
        self.discards = discards = Discards(local, checkpoints, entry, deletions, marker, tail)
        self.restarts = LogRestarts(local, integrity, checkpoints, entry, deletions, marker, tail, discards)
        self.derived = derived = DerivedState(local, integrity, self.reader, checkpoints)
        self.repair = LogRepair(local, checkpoints, compaction, derived)
        self.lost_snapshots = LostSnapshots(local)

    # A read-only view of `local`. Code that runs for each request reads `local` itself, and saves the call.

    @property
    def config(self) -> LogConfig:
        """The configs of the topic."""
        return self.local.config

    @property
    def start_offset(self) -> int:
        """The first offset that can be read."""
        return self.local.start_offset

    @property
    def high_watermark(self) -> int:
        """All records below this offset are committed."""
        return self.local.high_watermark

    @property
    def end_offset(self) -> int:
        """The offset of the next record."""
        return self.local.end_offset

    @property
    def size_bytes(self) -> int:
        """The size of all segments."""
        return self.local.size_bytes

    @property
    def epochs(self) -> EpochCache:
        """The first offset of each leader epoch."""
        return self.local.epochs

    @property
    def producers(self) -> ProducerStates:
        """The producer states at the end of the log."""
        return self.local.producers

    @property
    def version(self) -> int:
        """Changes when segments are truncated, replaced or removed. Work that has paused must then look up its positions again."""
        return self.local.reader.version

    def open(self, now: Instant) -> None:
        """Do all of `opening` now."""
        finish(self.opening(now))

    def opening(self, now: Instant, *, leader_epoch: int | None = None) -> Work:
        """Recover the log from its files (`load_log`), and give each part its state. After a crash, this may wait for the disk."""
        local, checkpoints = self.local, self.checkpoints
        arguments = local.storage, local.folder, local.config, local.report, now, local.watch
        loaded = yield from load_log(*arguments, leader_epoch=leader_epoch)
        local.set_segments(loaded.segments)
        local.start_offset, local.end_offset = loaded.start_offset, loaded.end_offset
        local.set_high_watermark(loaded.high_watermark, may_fall=True)
        local.cleaned_to = min(loaded.checkpoint.cleaned_to, loaded.end_offset)
        local.epochs, local.producers = loaded.epochs, loaded.producers
        reached = bisect_right(loaded.snapshots, loaded.end_offset)
        local.snapshots = Snapshots(local.storage, local.folder, loaded.snapshots[:reached], loaded.checkpoint.snapshot)
        self.lost_snapshots = LostSnapshots(local, loaded.snapshots[reached:])
        checkpoints.opened(loaded.checkpoint, loaded.scan_cost, has_epochs_file=loaded.has_epochs_file)
        self.manifest_entry.noted_end = self.manifest_entry.note.synced_end
        # Only a snapshot keeps the producers of deleted batches. Provisional states wait for their repair.
        needs_snapshot = loaded.has_lost_snapshot and not loaded.producers.uncertain
        if loaded.scan_cost > _LONG_SCAN or needs_snapshot:
            yield from checkpoints.preparing()
            checkpoints.begin()
        if loaded.was_damaged:
            self.integrity.load()
        for offset in loaded.suspicions:
            self.integrity.suspect(offset, always=True)
        self.integrity.suspect_gaps()
        self._work.logs[checkpoints] = None  # after the last pause, because the owner may give up there
        if local.segments and local.end_offset > self.manifest_entry.noted_end:
            self.manifest_entry.grown()

    def append(self, data: Buffer, batches: list[Batch], now: Instant) -> None:
        """Write batches to the active segment (`LocalLog.append`), and schedule their manifest note and their checkpoint.

        The batches now survive a kill of the process. They survive a power cut only after the next sync.
        """
        local, work = self.local, self._work
        if local.active is None:
            self.discards.check_finished()
        local.append(data, batches, now)
        if self.recent.period != local.watch.period:  # fetches skip the checksums of recent appends
            self.recent.begin_period(batches[0].base_offset)
        if not self.manifest_entry.grows:  # as for the first append after a recovery that has lost the end
            require(not self.lost_snapshots.may_exist, "new records get no offset of a lost snapshot", self.folder)
            self.manifest_entry.grown()
        scan_cost = len(data) + BATCH_COST * len(batches)
        self.checkpoints.unscanned += scan_cost
        work.added += scan_cost
        if work.added > LIMIT:  # checkpoints bound the scan after a crash
            work.exceeded()

    def truncate(self, offset: int, then: Action | None = None, *, into: str | None = None) -> None:
        """Remove the batch that contains `offset`, and all later ones. A compacted log may lose more (`Discards`).

        The caller must not append until `then` is called, or a power cut could mix old and new records. With `into`, whole segments
        move to that folder instead of being deleted.
        """
        discards = self.discards
        offset = discards.target_offset(offset)
        if discards.is_needed(offset):
            discards.begin(into)
        if discards.in_progress:
            discards.resume(then)
        else:
            self.tail_truncation.truncate(offset, then, into)

    def prepare_close(self) -> None:
        """Write the files for the last checkpoint. The caller then syncs the storage once for all logs, and calls `close`."""
        self.compaction.stop()
        self.checkpoints.prepare_last()

    def close(self) -> None:
        """Write the last checkpoint, so that the next `open` scans nothing below the high watermark."""
        self.checkpoints.complete_last()
        self.swaps.withdraw(self.checkpoints.swap)
        self._work.logs.pop(self.checkpoints, None)

    def abandon(self) -> None:
        """Stop using the files, because the folder will be deleted or opened again."""
        self.local.abandoned = True
        self.checkpoints.cancel()
        self.local.watch.manifest.closed(self.manifest_entry)
        self._work.logs.pop(self.checkpoints, None)
        self.local.set_segments([])
        self.integrity.forget()
        self.compaction.stop()

    def check_invariants(self) -> None:
        """Check what holds between two steps of a node. The simulator and the tests call this."""
        if not self.local.abandoned:
            self.local.check_invariants()
            self.checkpoints.check_invariants()
            self.manifest_entry.check_invariants()
            self.swaps.check_invariants()
            self.integrity.check_invariants()
            self.compaction.check_invariants()
            self.retention.check_invariants()
            self.discards.check_invariants()


def local_log_of(part: object) -> LocalLog | None:
    """Return the `LocalLog` on which an object from a traceback works, if any. That log is opened again (`runtime.reloading`)."""
    found = part.local if isinstance(part, Log) else getattr(part, "_local", part)
    return found if isinstance(found, LocalLog) else None
