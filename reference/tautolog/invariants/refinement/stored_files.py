"""Reads from a simulated disk which batches of a partition it has, and what its manifest says. It asks no log of a broker.

A set of batches is a number with one bit for each of them, because a trace keeps such sets for each step.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from tautolog.core.log.checkpoints.manifest import Note
from tautolog.core.log.corruption.aside import checkpoint_of
from tautolog.core.log.corruption.survey import BATCH_START
from tautolog.invariants.replicas.durable import batch_files, durable_files, synced_bytes
from tautolog.protocol.records.batch import Batch, check, parse
from tautolog.protocol.records.errors import RecordsError
from tautolog.sim.disk import SimDisk
from tautolog.sim.inodes import File


class StoredPartition(NamedTuple):
    """One partition on one disk. `aside` has only synced batches. A loss is noted below `former_end`."""

    log: int = 0
    synced: int = 0
    aside: int = 0
    start_offset: int = 0
    noted_end: int = 0
    former_end: int = 0


class _Scan:
    """The intact batches in some bytes. It reads only the new ones if they have grown."""

    def __init__(self, bit_of: Callable[[Batch], int]) -> None:
        self._bit_of = bit_of
        self._read = b""
        self._found = 0

    def of(self, content: bytes) -> int:
        if not content.startswith(self._read):
            self._read, self._found = b"", 0
        position = end = len(self._read)
        while (start := BATCH_START.search(content, position)) is not None:
            position = start.start() + 1
            with suppress(RecordsError):
                batch = parse(content, start.start())
                if check(content, batch.position, batch):
                    self._found |= self._bit_of(batch)
                    position = end = batch.position + batch.size
        self._read = content[:end]
        return self._found


class StoredFiles:
    """The files of the partition with this `folder`. `bit_of` returns the set that has only one batch."""

    def __init__(self, disk: SimDisk, folder: str, bit_of: Callable[[Batch], int]) -> None:
        self._disk = disk
        self._folder = folder
        self._bit_of = bit_of
        self._scans: dict[File, tuple[_Scan, _Scan]] = {}

    def read(self, note: Note) -> StoredPartition:
        """What the files have now."""
        durable = {file for _, file in durable_files(self._disk, self._folder)}
        before, self._scans = self._scans, {}
        log = synced = aside = 0
        for folder, file in batch_files(self._disk, self._folder, durable=False):
            written, kept = self._scans[file] = before.get(file) or (_Scan(self._bit_of), _Scan(self._bit_of))
            found = written.of(bytes(file.content))
            safe = 0 if file not in durable else found & kept.of(synced_bytes(file))
            if folder == self._folder:
                log, synced = log | found, synced | safe
            else:
                aside |= safe
        with self._disk.without_faults():
            point = checkpoint_of(self._disk, self._folder)
        noted_end = max(note.synced_end_with(point), point.recovery_point)
        return StoredPartition(log, synced, aside, point.start_offset, noted_end, note.former_end)
