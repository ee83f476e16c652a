"""What a member knows to be committed, also after a restart. It never gives these records up.

Raft assumes that a disk forgets nothing. Two voters that are restored from an older copy are a majority that has forgotten, and their
leader would tell the third one to cut the only copy of newer topics, configs and users. So

* a voter does not become the leader while a running node knows committed records that it lacks, and
* a member whose leader lacks such records keeps its log, and does not follow (`Member.conflict`).

Neither can happen while all disks keep what they have synced, so a crash or a power cut needs no operator.

The snapshot of a leader replaces a whole log only if it covers all committed records of that log. It must also name their epoch, unless
that is older than the 1,000 epochs that a snapshot keeps, or a recovery has given up the earlier epochs. These
exceptions do not hold for a leader whose place is vacant in that log, because it may lead another quorum (`splits.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from tautolog.core.quorum import notes
from tautolog.core.quorum.log import MetadataLog
from tautolog.core.quorum.losses import COMMITTED as FILE
from tautolog.core.quorum.losses import Position
from tautolog.core.quorum.records import FirstBatch
from tautolog.core.quorum.snapshots import SnapshotId
from tautolog.core.runtime.node import Address
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime

RELOAD_AFTER_EXCEPTION = Part.QUORUM

SAVE_MS: Final = 200
"""The file is written this time after a commit, so that no change of the metadata waits for one more sync."""


class Committed:
    """The end of the committed records in one log. Unlike the high watermark, it does not begin at the snapshot after a start."""

    def __init__(self, runtime: Runtime, log: MetadataLog) -> None:
        self._runtime = runtime
        self._log = log
        self._saved = self.position = 0, 0
        """The epoch of the last committed record, and the offset after it."""
        self._saves = False
        self.elsewhere: dict[Address, tuple[int, int]] = {}
        """The positions of the other nodes that answer."""
        self.declined = False
        """Whether a majority would have elected this voter since the last commit, although another node was `ahead`."""

    def load(self) -> None:
        """Read the position when the log is open. Raises `StorageError`."""
        log, line = self._log, notes.load(self._runtime.small_files, FILE)
        epoch, offset = map(int, line.split()) if line else log.surely_committed
        offset = min(offset, log.end_offset)  # a power cut can take records that a majority of others has synced
        self._saved = self.position = log.snapshot.epoch, log.snapshot.offset
        if offset > log.snapshot.offset and log.epoch_at(offset - 1) == epoch:
            self._saved = self.position = epoch, offset

    def advance(self, offset: int) -> None:
        """The records below this offset are committed."""
        self.declined = False
        if offset > self.position[1]:
            self.position = self._log.epoch_at(offset - 1), offset
            if not self._saves:
                self._saves = True
                self._runtime.after(SAVE_MS, self.save)

    def save(self) -> None:
        """Write the position, if it is new. After the next sync, each later start requires it."""
        self._saves = False
        if self.position > self._log.losses.required:
            self._runtime.when_durable(partial(self.note_synced, self.position))
        if self.position != self._saved:
            with suppress(StorageError):  # the next commit tries again
                notes.save(self._runtime.small_files, FILE, f"{self.position[0]} {self.position[1]}")
                self._saved = self.position

    def note_synced(self, position: tuple[int, int]) -> None:
        """The committed records up to this position are durable here."""
        self._log.losses.note(Position(*position), len(self._log.voters.latest))

    def lacked_from(
        self, snapshot: SnapshotId, epochs: Sequence[FirstBatch] = (), *, must_name_epoch: bool = False
    ) -> int | None:
        """Return an offset of a committed record that a leader's snapshot with these epochs does not replace, if there is one."""
        epoch, offset = self.position
        own = self._log.checksum_of_epoch(epoch)
        if snapshot.epoch < epoch:
            return offset - 1
        known = offset and epochs and epochs[0].epoch <= epoch
        is_named = any(start.epoch == epoch and own in {"", start.checksum} for start in epochs)
        if not is_named and (known or (must_name_epoch and own)):  # no snapshot names an epoch without a batch
            return offset - 1
        end_offset = next((start.offset for start in epochs if known and start.epoch > epoch), snapshot.offset)
        return end_offset if end_offset < offset else None

    def ahead(self) -> Address | None:
        """Return the address of a node that knows committed records which this log lacks."""
        own = self._log.position
        return next((address for address, position in self.elsewhere.items() if position > own), None)
