"""Tells a loss in the metadata log from a torn write, before a start cuts that log.

A start used to cut the log at one wrong bit, and go on. Committed changes vanished, such as `retention.ms=-1`, and the records followed.
Such a voter could also form a majority with one that had missed these changes, and lead ("Protocol-Aware Recovery for Consensus-Based
Storage").

So the file `required-end` has a position that the log must reach: the end of the records that are committed and synced. It is written
after that sync, unlike the file `committed`, which a power cut can leave beyond the log. `committed` counts only if `required-end` is
corrupt, or in the directory of an older release without a power cut. The manifest cannot have the position, because this log opens before
it, and must not wait for a sync of records. The file follows about 200 ms after a voter has learned of a commit, and until then
the loss of that commit passes for a torn write.

    a start finds                                                              verdict
    a log that ends before the required end, with or without an invalid batch   loss
    an invalid batch that was once whole, and no power cut                      loss
    any other invalid batch                                                     torn write

No checksum covers the offset and the epoch of a batch. But this log has no gaps, and only a control batch begins an epoch.

The bytes behind the cut go to a file `INVALID`. A loss also raises the required end to the end that the log has had, because this voter may
have confirmed those records, too. Until its log is there again, the voter does not stand for election, and votes as if it still had them
(`Member.may_campaign`, `answer_vote`). So each leader has all committed records, and one intact voter is enough. The model
`quorum-damage` proves these rules.

An operator may put an older copy of the folder back, which has an older `required-end`, too. So after each change of a config that decides
removals, the file `metadata-end` repeats the position outside of the folder, and the higher of the two counts. Other changes
do not move it, because a file-by-file copy of a running node would then always pass for a loss.
Only a sync of records makes this file durable.

If the whole folder of one of several voters is gone while partitions or that file remain, the required end is `UNKNOWN`. The voter then takes the committed ends of the other
voters for its own, so it votes only while all of them respond (`Member.least_for_vote`). No model covers this, and a node
with neither partitions nor that file cannot notice it.
"""

from __future__ import annotations

import shlex
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from tautolog.common.steps import finish
from tautolog.core.log.corruption import aside
from tautolog.core.log.recovery.folder import INVALID
from tautolog.core.log.segments.scan import scan
from tautolog.core.log.segments.segment import LOG, file_name, offsets_of
from tautolog.core.quorum import notes, state
from tautolog.core.quorum.snapshots import SnapshotId
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import Storage, StorageError
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER, HEADER_SIZE, Batch, parse
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.METADATA_LOG  # no other log could restore it, so the node stops instead

FILE: Final = "required-end"
OUTER_FILE: Final = "metadata-end"
COMMITTED: Final = "committed"


def accepting_command(directory: str) -> str:
    """Return the command that accepts a loss in this data directory."""
    return f"tautolog recover {shlex.quote(directory)} --accept-data-loss"


class UnreadableMetadataError(StorageError):
    """The snapshot or the begin of the log is damaged or missing. The files stay as they are, because the operator may have a copy."""

    def with_advice(self, directory: str) -> str:
        """Return the text, and what helps in this data directory."""
        return (
            f"{self}. If its files were moved, copy them back. "
            f"If another voter is intact, move only the folder {METADATA_FOLDER} out "
            "of the data directory, and start this node again. Otherwise copy the data directory, "
            f"and discard the damaged changes: {accepting_command(directory)}"
        )


class Position(NamedTuple):
    """The epoch of a record, and the offset after it. Of two logs, the one with the higher position is the newer one."""

    epoch: int = 0
    offset: int = 0


UNKNOWN: Final = Position(-1, 0)
_ANY_RECORD: Final = Position(0, 1)


class _ValidPart(NamedTuple):
    """The valid batches end at `end`. `rest` has the files with the other bytes, each with the position at which these begin."""

    end: Position
    rest: list[tuple[str, int]]
    has_wrong_epoch: bool = False


class Losses:
    """The required end of one metadata log, and the number of voters when it was noted."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.kept_data = False
        """Whether it is certain that the power was not cut between the node's last process and the current process."""
        self.directory = ""
        """The path of the data directory, for the advice."""
        self.required = Position()
        self.voters = 0
        self._config_end: int | None = None
        """The offset after the last change of a config, until `OUTER_FILE` has reached it."""
        self._is_used = False
        """Whether `OUTER_FILE` must exist, until it does."""
        self.is_older_copy = False
        """Whether only `OUTER_FILE` has the required end, so that the folder is older than the rest of the directory."""

    def note(self, position: Position, voters: int) -> None:
        """The records below this position are committed and synced."""
        if position > self.required != UNKNOWN:
            with suppress(StorageError):  # the older note is still true, and the next commit tries again
                self._write(position, voters)
            self._write_outer()

    def note_config(self, end_offset: int) -> None:
        """The committed records below this offset have changed a config that decides removals."""
        self._config_end = end_offset
        self._write_outer()

    def note_use(self) -> None:
        """The log has a config. An older copy of the folder may lack it, but a missing folder is a loss."""
        self._is_used = True
        self._write_outer()

    def _write_outer(self) -> None:
        if self._is_used and self.required.offset:
            with suppress(StorageError):  # the next commit tries again
                if not self._runtime.storage.size(OUTER_FILE):
                    notes.save(self._runtime.small_files, OUTER_FILE, _line(_ANY_RECORD, self.voters), folder="")
                self._is_used = False
        if self._config_end is not None and self.required.offset >= self._config_end:
            with suppress(StorageError):  # the older line is still true, and the next commit tries again
                notes.save(self._runtime.small_files, OUTER_FILE, _line(self.required, self.voters), folder="")
                self._config_end = None

    def note_missing_folder(self, voters: int) -> None:
        """Call this before the log is opened. Raises `StorageError`.

        A power cut cannot empty the folder, because a node syncs its epoch before it fetches the metadata of any partition.
        """
        storage = self._runtime.storage
        has_run = any(name == OUTER_FILE or ("@" in name and name.endswith("/")) for name in storage.list(""))
        if has_run and not storage.list(METADATA_FOLDER):
            self._write(UNKNOWN, voters)
            storage.sync_all()

    def end_unknown(self) -> None:
        """The log has all committed records again."""
        storage = self._runtime.storage
        with suppress(StorageError):  # the next fetch tries again
            if self._runtime.small_files.remove(OUTER_FILE):  # if all voters have begun again, no log reaches that end
                storage.sync_all()
            self._write(Position(), self.voters)

    def _write(self, position: Position, voters: int) -> None:
        notes.save(self._runtime.small_files, FILE, _line(position, voters))
        self.required, self.voters = position, voters

    def examine(self, snapshot: SnapshotId) -> list[bytes]:
        """Give the verdict, before the log is opened. Raises `StorageError`.

        Return the batches that continue the snapshot, if that replaces the damaged ones. The caller appends them again.
        """
        storage = self._runtime.storage
        self.load()
        cut = _find_cut(storage, snapshot, self.required)
        if not cut.rest:
            return []
        intact = [batch for batch, _ in _intact(storage, cut.rest)]
        kept = max(cut.end, Position(snapshot.epoch, snapshot.offset))
        damaged = _whole_header(storage, *cut.rest[0])
        # Also damage that the snapshot replaces is no torn write. The batches behind the snapshot may have been confirmed.
        is_loss = (
            kept < self.required
            or cut.end.offset < min(self.required.offset, snapshot.offset)
            or (self.kept_data and (intact or damaged is not None))
        )
        target = file_name(METADATA_FOLDER, max(cut.end.offset, snapshot.offset), INVALID)
        try:
            for path, position in cut.rest if is_loss or intact or cut.has_wrong_epoch else ():
                finish(aside.copying(storage, path, position, storage.size(path), target))
        except StorageError:
            if is_loss:
                raise  # the log stays closed and uncut, until the disk has room
        unharmed = list(_continuing(storage, cut.rest, snapshot)) if cut.end.offset < snapshot.offset else []
        if is_loss or unharmed:  # a crash may come before the caller has appended the unharmed batches again
            former = _former_end(storage, cut.end, damaged, intact) if is_loss else _end_of(parse(unharmed[-1]))
            self._write(UNKNOWN if self.required == UNKNOWN else max(self.required, kept, former), self.voters)
        elif not cut.has_wrong_epoch:
            return []  # the recovery of the log cuts a torn write itself
        text = f"{cut.rest[0][0]} is invalid at offset {cut.end.offset}: the rest is set aside in {target}"
        self._runtime.report("error" if is_loss else "warning", text)
        storage.sync_all()
        for path, _ in reversed(cut.rest[1:]):
            storage.remove(path)
        storage.truncate(*cut.rest[0])
        storage.sync_all()
        return unharmed

    def load(self) -> None:
        """Read the required end. Raises `StorageError`."""
        storage = self._runtime.small_files
        if line := notes.load(storage, FILE):
            self.required, self.voters = _parse(line)
        elif line := notes.load(storage, COMMITTED):
            # A power cut can leave this position beyond the log, so it does not count then in the directory of an older release.
            # But if the note is damaged, the log may be damaged, too, and a needless loss is better than a missed one.
            is_damaged = bool(storage.size(f"{METADATA_FOLDER}/{FILE}"))
            self.required = Position(*map(int, line.split())) if self.kept_data or is_damaged else Position()
            with suppress(StorageError):  # or the start after the next one would not know of this power cut
                self._write(self.required, 0)
        if self.required != UNKNOWN and (line := notes.load(storage, OUTER_FILE, folder="")):
            self.is_older_copy = Position() < self.required < _parse(line)[0]
            self.required, self.voters = max((self.required, self.voters), _parse(line))


def _line(position: Position, voters: int) -> str:
    return f"{position.epoch} {position.offset} {voters}"


def _parse(line: str) -> tuple[Position, int]:
    """Return the required end and the number of voters."""
    epoch, offset, voters = map(int, line.split())
    return Position(epoch, offset), voters


def _find_cut(storage: Storage, snapshot: SnapshotId, required: Position) -> _ValidPart:
    """Read the segments that the snapshot does not replace. Raises `StorageError`."""
    bases = offsets_of(storage.list(METADATA_FOLDER), LOG)
    first = bisect_right(bases, snapshot.offset) - 1
    if first < 0:
        if bases and required.offset > snapshot.offset:  # the recovery of the log would remove the later segments
            raise UnreadableMetadataError(
                f"{METADATA_FOLDER}: neither the log nor a snapshot has offset {snapshot.offset}"
            )
        return _ValidPart(Position(), [])
    paths = [file_name(METADATA_FOLDER, base, LOG) for base in bases[first:]]
    end = Position(snapshot.epoch if bases[first] == snapshot.offset else 0, bases[first])
    epoch_start: _ValidPart | None = None  # before the last batch, if that has begun an epoch
    has_control = False  # the first format has no control batches

    def cut_at(index: int, position: int) -> _ValidPart:
        return _ValidPart(end, [(paths[index], position), *((path, 0) for path in paths[index + 1 :])])

    for index, path in enumerate(paths):
        valid_bytes, size = 0, storage.size(path)
        if bases[first + index] != end.offset:
            return cut_at(index - 1, storage.size(paths[index - 1]))
        with suppress(RecordsError):
            for _, batch, _ in scan(storage, path, 0, size, verify=True):
                epoch = batch.leader_epoch
                if batch.base_offset != end.offset:
                    break
                if epoch < end.epoch or (has_control and not _may_follow(batch, end.epoch)):
                    return (epoch_start or cut_at(index, valid_bytes))._replace(has_wrong_epoch=True)
                if batch.next_offset == required.offset > snapshot.offset and epoch > required.epoch > end.epoch:
                    return cut_at(index, valid_bytes)._replace(has_wrong_epoch=True)
                has_control |= batch.is_control
                epoch_start = cut_at(index, valid_bytes) if epoch != end.epoch else None
                end, valid_bytes = Position(epoch, batch.next_offset), valid_bytes + batch.size
        if valid_bytes < size:
            return cut_at(index, valid_bytes)
    return _ValidPart(end, [])


def _end_of(batch: Batch) -> Position:
    return Position(batch.leader_epoch, batch.next_offset)


def _may_follow(batch: Batch, epoch: int) -> bool:
    return batch.leader_epoch == epoch or (batch.is_control and batch.leader_epoch > epoch)


def _continuing(storage: Storage, files: list[tuple[str, int]], snapshot: SnapshotId) -> Iterator[bytes]:
    offset, epoch = snapshot
    (path, position), *later = files
    # The batch at the cut is invalid. If its offset is the damage, it could pass for the one that continues the snapshot.
    for batch, chunk in _intact(storage, [(path, position + 1), *later]):
        if batch.base_offset == offset and _may_follow(batch, epoch):
            offset, epoch = batch.next_offset, batch.leader_epoch
            yield bytes(chunk[batch.position : batch.position + batch.size])


def _intact(storage: Storage, files: list[tuple[str, int]]) -> Iterator[tuple[Batch, Buffer]]:
    for path, position in files:
        yield from ((batch, chunk) for _, batch, chunk in aside.intact(storage, path, position) if batch is not None)


def _whole_header(storage: Storage, path: str, position: int) -> Batch | None:
    """Return the header at this position if its batch has its full length. The end of a process only cuts one short."""
    room = storage.size(path) - position
    if room < HEADER_SIZE:
        return None
    header = Batch(0, *HEADER.unpack_from(storage.read(path, position, HEADER_SIZE)))
    return header if HEADER_SIZE <= header.size <= room else None


def _former_end(storage: Storage, cut: Position, damaged: Batch | None, intact: list[Batch]) -> Position:
    """The end of a log before its cut. A damaged field must not ask for an offset or an epoch that this voter has never reached."""
    if intact and (damaged is None or intact[-1].crc != damaged.crc):
        last, offset = intact[-1], intact[-1].next_offset
    elif damaged is not None:  # batches are never divided, so a log with its first record has all of it
        last, offset = damaged, cut.offset + 1
    else:
        return cut
    return Position(max(min(last.leader_epoch, state.load(storage).epoch), cut.epoch), max(offset, cut.offset))
