"""Stores how far this broker has committed as a leader, a moment after each commit.

A leader crashes, misses the next election, and returns with records that the new leader lacks. Either nobody had copied them yet, or the new
leader runs with an older copy of its directory. They are set aside in both cases, but only the second one needs an operator. The high
watermark in the checkpoint cannot tell them apart, because it lags by minutes. These notes lag by `PAUSE_MS` (`is_uncommitted`).

All partitions share one file, so a note costs one small append. Each line has a checksum and a JSON object, and the last entry of a folder
counts. A note that may be out of date is worse than none, so any doubt about the file removes it.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Container
from contextlib import suppress
from typing import Final

from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.metadata.doubts import Doubts
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime

FILE: Final = "leader-commits"
PAUSE_MS: Final = 200
"""The time between two writes. It is a millisecond for each partition of the last write, if that is more."""
SPARE_BYTES: Final = 64 << 10
"""The file begins again when it has grown by this much, and by three times its first line."""


def is_uncommitted(
    note: tuple[int, int], doubts: Doubts, offset: int, end: tuple[int, int], *, syncs_always: bool
) -> bool:
    """Whether a former leader has not committed its records from `offset` on. `end` has the last epoch and the end offset of its log.

    Its last commits may lack a note. So each successor must be one that should have them, also after a power cut.
    """
    epoch, committed_to = note
    if not 0 <= end[0] <= epoch or offset < committed_to or doubts.gave_up(*end):
        return False
    return all(one.seemed_complete and (syncs_always or not one.after_crash) for one in doubts.passed_over(*end))


class CommitNotes:
    """The notes of one broker. Each is the value of `Partition.led`."""

    def __init__(self, runtime: Runtime) -> None:
        self._notes: dict[str, tuple[int, int]] = {}
        self._runtime = runtime
        self._changed: dict[str, tuple[Partition, int, int]] = {}
        self._pauses = False
        self._room = 0
        """The bytes that may be appended before the file begins again."""

    def load(self, folders: Container[str], *, complete: bool) -> None:
        """Read the notes about `folders`. The file is `complete` unless a power cut may have taken writes that are not recent."""
        storage = self._runtime.storage
        found: dict[str, list[int]] = {}
        with suppress(StorageError):
            size = storage.size(FILE)
            lines = bytes(storage.read(FILE, 0, size)).splitlines() if size and complete else []
            if lines and not _is_intact(lines[-1]):  # a torn write
                lines.pop()
            for line in lines if all(map(_is_intact, lines)) else ():
                found |= json.loads(line[8:])
        self._notes = {folder: (epoch, offset) for folder, (epoch, offset) in found.items() if folder in folders}
        if not self._notes:
            self._remove()

    def of(self, folder: str) -> tuple[int, int]:
        """Return the note about a log. Its epoch is -1 if there is none."""
        return self._notes.get(folder, (NO_EPOCH, 0))

    def forget(self, folder: str) -> None:
        """The folder is deleted."""
        self._changed.pop(folder, None)
        self._notes.pop(folder, None)

    def note(self, partition: Partition) -> None:
        """A partition with followers has begun a leader epoch here, or its high watermark has moved."""
        if partition.in_sync is not None:  # an earlier leader may have committed all that this one has begun with
            partition.on_commit = None
            self._changed[partition.log.folder] = partition, partition.leader_epoch, partition.in_sync.epoch_start
            if not self._pauses:
                self._pauses = True
                self._runtime.after(0, self._write)

    def _write(self) -> None:
        changed, self._changed = self._changed, {}
        self._pauses = bool(changed)
        if not changed:
            return
        self._runtime.after(max(PAUSE_MS, len(changed)), self._write)
        notes = {}
        for folder, (partition, epoch, epoch_start) in changed.items():
            notes[folder] = partition.led = epoch, max(epoch_start, partition.high_watermark)
            partition.on_commit = self.note
        self._notes |= notes
        try:
            self._append(notes)
        except StorageError:
            self._remove()
        self._runtime.when_durable(lambda: None, Durable.DATA, forced=False)

    def _append(self, notes: dict[str, tuple[int, int]]) -> None:
        storage, begins = self._runtime.storage, self._room <= 0
        text = json.dumps(self._notes if begins else notes, separators=(",", ":")).encode()
        if begins:
            storage.remove(FILE)
        storage.append(FILE, b"%08x%s\n" % (zlib.crc32(text), text))
        self._room = SPARE_BYTES + 3 * len(text) if begins else self._room - len(text)

    def _remove(self) -> None:
        self._room = 0
        with suppress(StorageError):
            self._runtime.storage.remove(FILE)


def _is_intact(line: bytes) -> bool:
    return line[:8] == b"%08x" % zlib.crc32(line[8:])
