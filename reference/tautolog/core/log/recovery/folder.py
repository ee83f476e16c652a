"""The files of the log that is being recovered, and the two rules for when recovery syncs.

After a crash, the files may show writes that are only in the page cache, and a power cut can still undo them. Therefore:

* Before recovery removes a file because the checkpoint says so, it calls `sync_once`. Otherwise the removal could outlive its reason.
* A step that frees offsets sets `needs_sync`. Otherwise the old records could return, and mix with new ones at the same offsets.

A start that has nothing to remove or complete does not wait for the disk.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import attrs

from tautolog.common.steps import RECORD
from tautolog.core.log.checkpoints.checkpoint import FILE as CHECKPOINT_FILE
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption import aside
from tautolog.core.log.epochs import FILE as EPOCHS_FILE
from tautolog.core.log.epochs import EpochCache
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.segments.segment import (
    LOG,
    SNAPSHOT,
    Report,
    file_name,
    offsets_of,
)
from tautolog.core.log.watch import Watch
from tautolog.core.runtime.ports import Storage
from tautolog.protocol.records.batch import Batch

INVALID: Final = ".log.invalid"
"""The suffix of a file with the bytes that were truncated at the offset in its name. It is removed once the log starts after that offset."""


@attrs.define
class LogFolder:
    """The folder `path` during one recovery. Each method that uses the disk may raise `StorageError`."""

    storage: Storage
    path: str
    config: LogConfig
    report: Report
    wall_ms: int
    watch: Watch
    names: dict[str, None] = attrs.Factory(dict)
    """The files at the last `refresh`, in order, except those that `remove` has removed since."""
    checkpoint: Checkpoint = attrs.Factory(Checkpoint)
    """The checkpoint with recovery's changes so far. Without a valid file, it is that of an empty log."""
    suspicions: list[int] = attrs.Factory(list)
    """Becomes `LoadedLog.suspicions`."""
    needs_sync: bool = False
    _has_synced: bool = False

    def refresh(self) -> None:
        """List the files."""
        self.names = dict.fromkeys(self.storage.list(self.path))

    def offsets(self, suffix: str) -> list[int]:
        """Return the offsets in the `names` with this suffix, in ascending order."""
        return offsets_of(list(self.names), suffix)

    def file(self, offset: int, suffix: str = LOG) -> str:
        """Return the path of a file that is named after an offset."""
        return file_name(self.path, offset, suffix)

    def read(self, name: str) -> bytes:
        """Return the content of a small file."""
        path = f"{self.path}/{name}"
        return bytes(self.storage.read(path, 0, self.storage.size(path)))

    def read_epochs(self) -> EpochCache:
        """Return the leader epochs in their file, or none if it is missing or corrupt."""
        epochs = EpochCache()
        if EPOCHS_FILE in self.names:
            epochs.load(self.read(EPOCHS_FILE))
        return epochs

    def remove(self, offset: int, suffix: str, into: str | None = None) -> None:
        """Delete a file, or move it to the folder `into`."""
        if into is None:
            self.storage.remove(self.file(offset, suffix))
        else:
            self.storage.rename(self.file(offset, suffix), file_name(into, offset, suffix))
        self.names.pop(f"{offset:020d}{suffix}", None)

    def new_aside_folder(self, first_offset: int, end_offset: int, reason: aside.Reason) -> str | None:
        """Return a folder for files that leave the log but stay for an operator, or None if this log sets nothing aside."""
        if not self.watch.sets_aside:
            return None
        into = aside.new_folder(self.storage, self.path, self.wall_ms)
        aside.describe(self.storage, into, first_offset, end_offset, reason)
        self.watch.set_aside(into)
        return into

    def write_checkpoint(self, checkpoint: Checkpoint, *, needs_sync: bool = True) -> None:
        """Replace the checkpoint atomically."""
        self.storage.replace(f"{self.path}/{CHECKPOINT_FILE}", checkpoint.encode())
        self.checkpoint = checkpoint
        self.needs_sync |= needs_sync

    def write_snapshot(self, offset: int, content: bytes) -> None:
        """Write a producer snapshot, and sync it, so that a checkpoint can name it."""
        self.storage.replace(self.file(offset, SNAPSHOT), content)
        self.storage.sync_all()
        self.refresh()

    def sync_once(self) -> None:
        """Make the checkpoint that recovery has read durable."""
        if not self._has_synced:
            self.storage.sync_all()
            self._has_synced = True


def advice(facts: LogFacts) -> str:
    """Return what an operator should do about missing or corrupt records.

    Recovery does not know whether another copy exists, so it advises nothing that removes or replaces records.
    """
    first = "check the disk, delete no files, and start any node that is down"
    if facts.restorable:
        return f"{first}; if no replica can restore the records, `tautolog cluster health` names the next step"
    return f"{first}, because only another node or a backup can have the records"


def containing(bases: Sequence[int], offset: int) -> int:
    """Return the base offset of the segment that contains `offset`, or else of the first segment, or 0."""
    return max((base for base in bases if base <= offset), default=min(bases, default=0))


def batch_cost(batch: Batch) -> int:
    """The cost of scanning one batch, for work in slices."""
    return 2 * RECORD + (batch.size >> 10)
