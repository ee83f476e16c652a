"""The metadata log on disk: a log and its newest snapshot, as one sequence of offsets and epochs.

The modules of the roles decide what to append, truncate and commit. Data is durable only after the next sync of the
metadata folder (`Runtime.when_durable`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from tautolog.common.steps import KIBIBYTE, RECORD, finish
from tautolog.core.log.checkpoints.recovery_work import RecoveryWork
from tautolog.core.log.config import LogConfig
from tautolog.core.log.log import Log
from tautolog.core.log.watch import Watch
from tautolog.core.quorum import snapshots
from tautolog.core.quorum.losses import UNKNOWN, Losses, Position, UnreadableMetadataError
from tautolog.core.quorum.records import ControlType, FirstBatch, control_type, read_voters
from tautolog.core.quorum.snapshots import Snapshot, SnapshotId
from tautolog.core.quorum.voters import VoterHistory, Voters
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Job, Work
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch, batches, check, parse
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Pair, batch_records, build

RELOAD_AFTER_EXCEPTION = Part.METADATA_LOG  # no other log could restore it, so the node stops instead

MAX_BATCH_BYTES: Final = 8 << 20
"""The largest batch that is written, as in Kafka."""

_EPOCHS_A_SNAPSHOT: Final = 1000


class TooLarge(Exception):  # noqa: N818  # describes the records
    """The records are too large for one batch."""


def _values(batch: Batch, data: Buffer) -> list[bytes]:
    return [] if batch.is_control else [record.value or b"" for record in batch_records(data, batch)]


class MetadataLog:
    """The log of one member. Call `open` first. `voters` follows the records in the log."""

    def __init__(self, runtime: Runtime, first_voters: Voters) -> None:
        self._runtime = runtime
        config = LogConfig(segment_bytes=runtime.limits.metadata_segment_bytes, retention_ms=-1)
        self.watch = Watch()
        self._log = Log(
            runtime.storage,
            METADATA_FOLDER,
            config,
            runtime.report,
            runtime.when_durable,
            RecoveryWork(runtime.limits),
            self.watch,
        )
        self.losses = Losses(runtime)
        self.voters = VoterHistory(first_voters)
        self.snapshot = SnapshotId(0, 0)
        """The newest snapshot. The log may no longer have the records below its offset."""
        self._writing: Job | None = None
        self._epochs: dict[int, FirstBatch] = {}
        """The last epochs, without a gap. A snapshot keeps these epochs, unless a recovery or an older release has
        written the snapshot."""
        self.surely_committed = 0, 0
        """An epoch, and the offset after its first record. A leader appends values only when that record is committed."""
        self.snapshot_bytes = 0
        self.unsnapshotted_bytes = 0
        """The bytes that were appended since the newest snapshot, or since the disk refused one."""
        self.opened_timestamp_ms: int | None = None
        """The timestamp of the last batch that `open` has found, in the log or in the snapshot."""

    def open(self) -> Snapshot:
        """Open the files, and return the content of the newest snapshot. Raises `StorageError`."""
        storage = self._runtime.storage
        known = snapshots.stored(storage)
        content = self._load(known[-1]) if known else Snapshot([], None)
        unharmed = self.losses.examine(self.snapshot)
        self._log.open(self._runtime.now)
        if known:
            self._continue_snapshot()
        if unharmed and self._log.end_offset == self.snapshot.offset:
            for data in unharmed:
                self._log.append(data, [parse(data)], self._runtime.now)
            storage.sync_all()
        offset = self.snapshot.offset
        try:
            for batch, chunk in self._log.reader.batches(offset):
                if batch.base_offset > offset:
                    break
                offset = batch.next_offset
                self._note(batch, chunk)
                self.unsnapshotted_bytes += batch.size
                self.opened_timestamp_ms = batch.max_timestamp
        except RecordsError as error:
            raise UnreadableMetadataError(f"{METADATA_FOLDER}: {error}") from error
        if offset < self._log.end_offset:
            raise UnreadableMetadataError(f"{METADATA_FOLDER}: neither the log nor a snapshot has offset {offset}")
        return content

    def _load(self, snapshot: SnapshotId) -> Snapshot:
        storage = self._runtime.storage
        try:
            data = storage.read(snapshot.path, 0, storage.size(snapshot.path))
            content = snapshots.decode(data, "the snapshot")
        except RecordsError as error:
            raise UnreadableMetadataError(f"{snapshot.path} cannot be read: {error}") from error
        self.snapshot, self.snapshot_bytes = snapshot, len(data)
        self.opened_timestamp_ms = parse(data).max_timestamp
        self._epochs = {start.epoch: start for start in content.epochs}
        if content.voters is not None:
            self.voters.add(snapshot.offset - 1, content.voters)
        return content

    def _continue_snapshot(self) -> None:
        snapshot = self.snapshot
        last = self._log.reader.batch_at(snapshot.offset - 1) if self._log.start_offset < snapshot.offset else None
        if self._log.end_offset < snapshot.offset or (last is not None and last.leader_epoch != snapshot.epoch):
            # A crash has interrupted `install`: the log is still the old one.
            self._log.truncate(snapshot.offset)
            self._log.restarts.restart_ahead(snapshot.offset)
        if self._log.start_offset > snapshot.offset:
            raise UnreadableMetadataError(
                f"{METADATA_FOLDER}: the log begins at {self._log.start_offset}, its snapshot ends at {snapshot.offset}"
            )

    @property
    def files(self) -> Log:
        """The underlying log with its segments, so that the segments can be checked and repaired."""
        return self._log

    # positions

    @property
    def start_offset(self) -> int:
        """The first offset that can be read."""
        return self._log.local.start_offset

    @property
    def end_offset(self) -> int:
        """The offset of the next record."""
        return self._log.local.end_offset

    @property
    def last_epoch(self) -> int:
        """The epoch of the last record, or that of the snapshot if the log is empty."""
        return max(self._log.local.epochs.latest, self.snapshot.epoch)

    @property
    def position(self) -> Position:
        """The end of the log."""
        return Position(self.last_epoch, self.end_offset)

    @property
    def has_loss(self) -> bool:
        """Whether this log has lost records that it had synced, and has not got them or later ones again (`losses`)."""
        return self.position < self.losses.required or self.losses.required == UNKNOWN

    def epoch_at(self, offset: int) -> int:
        """The epoch of the record at `offset`."""
        return self._log.epochs.epoch_at(offset) if offset >= self._log.start_offset else self.snapshot.epoch

    def end_of_epoch(self, epoch: int) -> tuple[int, int]:
        """Return the largest epoch in this log that is not above `epoch`, and its end offset.

        Return (-1, -1) if all epochs here are older.
        """
        if epoch == self.snapshot.epoch and epoch > self._log.epochs.latest:
            return epoch, self.end_offset
        return self._log.local.end_offset_for_epoch(epoch)

    def checksum_of_epoch(self, epoch: int) -> str:
        """The checksum of the first batch of an epoch, or an empty text."""
        return self._epochs[epoch].checksum if epoch in self._epochs else ""

    # writing

    def append(self, records: Sequence[Pair], epoch: int, *, control: bool = False) -> int:
        """Write records as one batch and return the offset of the last one. Raises `StorageError` or `TooLarge`."""
        now = self._runtime.now
        base = self._log.end_offset
        data = build(records, timestamp=now.wall_ms, base_offset=base, leader_epoch=epoch, control=control)
        if len(data) > MAX_BATCH_BYTES:
            raise TooLarge(f"a batch of metadata of {len(data)} bytes")
        batch = parse(data)
        self._log.append(data, [batch], now)
        self.unsnapshotted_bytes += len(data)
        self._note(batch, data)
        return batch.last_offset

    def append_fetched(self, data: Buffer) -> None:
        """Write the leader's batches without changes.

        Raises `StorageError`, or `RecordsError` if they do not continue this log.
        """
        found = list(batches(data))
        for batch in found:
            if batch.base_offset != self._log.end_offset or not check(data, batch.position, batch):
                raise RecordsError(f"a fetched batch at offset {batch.base_offset} does not continue the metadata log")
            piece = data[batch.position : batch.position + batch.size]
            self._log.append(piece, [parse(piece)], self._runtime.now)
            self.unsnapshotted_bytes += batch.size
            self._note(batch, data)

    def truncate(self, end_offset: int) -> None:
        """Remove all records from `end_offset` on, because the leader does not have them."""
        self._log.truncate(end_offset)
        self.voters.truncate(end_offset)
        self._epochs = {epoch: start for epoch, start in self._epochs.items() if start.offset < end_offset}

    def _note(self, batch: Batch, data: Buffer) -> None:
        """Use the voters in this batch from now on."""
        epoch = batch.leader_epoch
        if batch.is_control:
            for record in batch_records(data, batch):
                if control_type(record) == ControlType.KRAFT_VOTERS:
                    self.voters.add(record.offset, Voters.of(read_voters(record)))
                elif control_type(record) == ControlType.LEADER_CHANGE:
                    self._epochs.setdefault(epoch, FirstBatch(epoch, batch.base_offset, f"{batch.crc:08x}"))
        elif epoch in self._epochs:
            self.surely_committed = epoch, self._epochs[epoch].offset + 1

    # reading

    def read(self, offset: int, max_bytes: int) -> Buffer:
        """Return whole batches from `offset` on: at least one, if there is one."""
        return self._log.reader.read_checked(offset, max_bytes, self._log.end_offset, at_least_one=True)

    def values(self, start: int, end: int) -> Iterator[tuple[int, int, list[bytes]]]:
        """Yield the committed values from `start` to `end`.

        Each item has the end offset of a batch, its epoch and its values.
        """
        for batch, chunk in self._log.reader.batches(start):
            if batch.base_offset >= end:
                return
            yield batch.next_offset, batch.leader_epoch, _values(batch, chunk)

    def values_of(self, remains: Iterable[tuple[Batch, Buffer]]) -> Iterator[bytes]:
        """Yield the values in batches that this log lacks, and use the voters among them. Only a recovery may do this."""
        for batch, data in remains:
            self._note(batch, data)
            yield from _values(batch, data)

    # snapshots

    @property
    def writes_snapshot(self) -> bool:
        """Whether the last `write_snapshot` has not ended yet."""
        return self._writing is not None and self._writing.running

    def write_snapshot(self, values: Sequence[bytes], offset: int) -> None:
        """Write a snapshot with `values` in slices. It replaces all records below `offset`.

        The records are removed when the snapshot is durable. If the disk refuses the snapshot, they stay: they are committed.
        """
        self.unsnapshotted_bytes = 0
        work = self._write_snapshot(values, self.voters.at(offset), SnapshotId(offset, self.epoch_at(offset - 1)))
        self._writing = self._runtime.slices.start("a snapshot of the metadata", work)

    def finish_snapshot(self) -> None:
        """Write the rest of the snapshot that has begun, if any, because the node is about to stop."""
        if self._writing is not None and self._writing.work is not None:
            finish(self._writing.work)

    def _write_snapshot(self, values: Sequence[bytes], voters: Voters, snapshot: SnapshotId) -> Work:
        data = bytearray()
        epochs = [start for start in self._epochs.values() if start.offset < snapshot.offset][-_EPOCHS_A_SNAPSHOT:]
        wall_ms = self._runtime.now.wall_ms
        for count, batch in snapshots.encoded(
            values, voters, epoch=snapshot.epoch, wall_ms=wall_ms, epochs=epochs, limits=self._runtime.limits
        ):
            data += batch
            yield 2 * RECORD * count + KIBIBYTE * (len(batch) >> 10)  # the values are encoded now, too
        try:
            self._runtime.storage.replace(snapshot.path, data)
        except StorageError as error:
            self._runtime.report("warning", f"{METADATA_FOLDER}: no snapshot was written: {error}; check the disk")
            return
        self.snapshot_bytes = len(data)
        self._runtime.when_durable(lambda: self._drop_below(snapshot))

    def read_snapshot(self, snapshot: SnapshotId, position: int, max_bytes: int) -> tuple[Buffer, int] | None:
        """Return a part of a snapshot and its size. None means that this snapshot does not exist."""
        storage = self._runtime.storage
        size = storage.size(snapshot.path)
        if not size:
            return None
        if not position:  # the other node would refuse a damaged one for ever
            self.watch.suspected(METADATA_FOLDER)
        return storage.read(snapshot.path, position, max_bytes) if position < size else b"", size

    def install(self, snapshot: SnapshotId, data: Buffer, then: Callable[[Snapshot], None]) -> None:
        """Replace the whole log by a snapshot of the leader, and return its content.

        The old log is removed when the snapshot is durable, so a power cut leaves one of them. Raises
        `StorageError` or `RecordsError`.
        """
        content = snapshots.decode(data, snapshot.path)
        if self.end_offset > snapshot.offset:
            # These records were never committed. If a refused removal or a power cut kept them, they would follow the snapshot.
            self.truncate(snapshot.offset)
            if self.end_offset > snapshot.offset:
                raise StorageError(
                    f"{METADATA_FOLDER}: the records from offset {snapshot.offset} on are not removed yet"
                )
        if self._writing is not None:
            self._writing.cancel()
        self._runtime.storage.replace(snapshot.path, data)

        def durable() -> None:
            self._log.restarts.restart_ahead(snapshot.offset)
            self.voters.truncate(0)
            self._epochs = {start.epoch: start for start in content.epochs}
            if content.voters is not None:
                self.voters.add(snapshot.offset - 1, content.voters)
            self.snapshot, self.snapshot_bytes, self.unsnapshotted_bytes = snapshot, len(data), 0
            then(content)

        self._runtime.when_durable(durable)

    def close(self) -> None:
        """Close the log cleanly."""
        self._log.close()

    def _drop_below(self, snapshot: SnapshotId) -> None:
        """Remove the records that a durable snapshot replaces, and older snapshots."""
        if snapshot.offset <= self.snapshot.offset or snapshot.offset > self._log.end_offset:
            return
        self.snapshot = snapshot
        try:
            self._log.retention.delete_before(snapshot.offset)
            for older in snapshots.stored(self._runtime.storage):
                if older.offset < snapshot.offset:
                    self._runtime.storage.remove(older.path)
        except StorageError as error:
            self._runtime.report(
                "warning", f"{METADATA_FOLDER}: old records and snapshots were not removed: {error}; check the disk"
            )
