"""Keeps track of the records that this broker has set aside: reports them as problems, and lets an operator read and discard them.

Without an operator, they are deleted only with proof that they are not the last copy: the log of their partition on this broker
has the same batches, committed and durable. That is usual after a power cut, once the leader has sent the torn end of the log
again.

Retention or compaction may remove those batches from the log before they are compared. Then it is enough to know that the log
once had them: it has a later record of the same epoch, or all elections since were clean. After clean elections, an in-sync
replica has all committed records, so what its recovery has set aside is only a warning.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

import attrs

from tautolog.common.steps import ENTRY, FILE, RECORD, Steps, bytes_cost
from tautolog.common.text import count
from tautolog.core.log.corruption import aside
from tautolog.core.log.corruption.aside import SetAsideRecords
from tautolog.core.log.log import Log
from tautolog.core.log.segments.scan import PIECE
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.storage.folders import Folders
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.problems import SET_ASIDE, OwnProblem
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch
from tautolog.protocol.topic_partition import TopicPartition

ADVICE: Final = (
    "save them as backup files, or delete them with --discard instead "
    "of --save: tautolog cluster set-aside --save DIRECTORY"
)
GONE_ADVICE: Final = (
    "if a copy has the folder {0.folder}, stop the broker and put it back; to save what is left and accept the loss, run: "
    "tautolog cluster set-aside --topic {0.topic} --discard --save DIRECTORY"
)
CHECK_FILES_MS: Final = 5000
NAMED: Final = 10
"""The most entries of each kind that are reported as problems of their own. One more problem sums up the other entries."""
LOOK_MS: Final = 500
_MOST_BATCHES: Final = 1000


class Piece(NamedTuple):
    """Intact batches, and where the next read begins. `file` is -1 at the end. `damaged` says that bytes were left out."""

    records: bytes
    file: int
    position: int
    damaged: bool = False


@attrs.define(eq=False)
class _Rounds:
    """Runs `work` for each of `folders`, again and again with a pause, until none is left."""

    _runtime: Runtime
    _what: str
    _pause_ms: int
    _folders: Collection[str]
    _work: Callable[[str], Work]
    _is_active: bool = False

    def schedule(self) -> None:
        if self._folders and not self._is_active:
            self._is_active = True
            self._runtime.after(self._pause_ms, self._start)

    def _start(self) -> None:
        self._runtime.slices.start(self._what, self._running())

    def _running(self) -> Work:
        try:
            for folder in list(self._folders):
                yield from self._work(folder)
        finally:
            self._is_active = False
        self.schedule()


class SetAsideStore:
    """`entries` has what is set aside on this broker, by its folder."""

    def __init__(
        self, runtime: Runtime, metadata: Metadata, folders: Folders, partitions: Mapping[TopicPartition, Partition]
    ) -> None:
        self.entries: dict[str, SetAsideRecords] = {}
        self._runtime = runtime
        self._metadata = metadata
        self._folders = folders
        self._partitions = partitions
        self._uncompared: dict[str, None] = {}
        self._rated: set[str] = set()
        self._files: dict[str, list[str]] = {}  # of each entry, when it was found
        what = "the comparison of records that are set aside"
        self._comparisons = _Rounds(runtime, what, LOOK_MS, self._uncompared, self._comparing)
        what = "the check of files that are set aside"
        self._file_checks = _Rounds(runtime, what, CHECK_FILES_MS, self._files, self._checking)
        runtime.problems.watch(self._problems)

    def start(self, folders: list[str]) -> None:
        """Read the folders that earlier processes have left."""
        if folders:
            self._runtime.slices.urgent.start("the search for records that are set aside", self._loading(folders))

    def _loading(self, folders: list[str]) -> Work:
        for folder in folders:
            try:
                aside.tidy(self._runtime.storage, folder)
            except StorageError as error:
                self._runtime.report(
                    "warning", f"{folder} keeps an unfinished copy until the next startup: {error}; check the disk"
                )
            self.found(folder)
            yield 4 * FILE

    def found_soon(self, folder: str) -> None:
        """A log has put records into this folder, or does it in this step."""
        self._runtime.after(0, partial(self.found, folder))

    def found(self, folder: str) -> None:
        """Track the records in this folder, if it has any."""
        try:
            entry = aside.read_entry(self._runtime.storage, folder)
            files = aside.files(self._runtime.storage, folder)
        except StorageError:
            self._runtime.after(LOOK_MS, partial(self.found, folder))
            return
        if entry is not None:
            self.add(entry)
            self._uncompared[folder] = None
            self._comparisons.schedule()
            self._files[folder] = files
            self._file_checks.schedule()

    def _checking(self, folder: str) -> Work:
        with suppress(StorageError):  # the next round tries again
            self._check_files(folder)
        yield FILE

    def _check_files(self, folder: str) -> None:
        """An operator who needs room may remove the files by hand. Raises `StorageError`."""
        entry, known = self.entries.get(folder), self._files.get(folder)
        if entry is None or known is None:
            self._files.pop(folder, None)
        elif gone := set(known).difference(aside.files(self._runtime.storage, folder)):
            del self._files[folder]
            why = f"they were set aside, but {len(gone)} of their {len(known)} files were removed since"
            self.add(entry._replace(why=why, is_gone=True))

    def add(self, entry: SetAsideRecords) -> None:
        """Track an entry, and report it if it is new or has changed."""
        topic = self._metadata.image.by_id.get(entry.topic_id)
        entry = entry if topic is None else entry._replace(topic=topic.name)
        if self.entries.get(entry.folder) != entry:
            self.entries[entry.folder] = entry
            self._runtime.report(
                "error" if entry.acknowledged else "warning",
                f"this broker {_text(entry)}; see `tautolog cluster health`",
            )

    def discard(self, folder: str) -> None:
        """Delete an entry. Raises `StorageError`; then the deletion continues in the background, or the next start finds it again."""
        del self.entries[folder]
        self._folders.delete(folder)
        self._folders.make_room(folder)

    def read(self, entry: SetAsideRecords, file: int, position: int) -> Piece:
        """Read from a position in the file with this number. The first read has 0 for both. Raises `StorageError`."""
        storage = self._runtime.storage
        paths = aside.files(storage, entry.folder)
        if file >= len(paths):
            self._check_files(entry.folder)
            return Piece(b"", -1, 0, damaged=self.entries.get(entry.folder, entry).is_gone)
        parts: list[Buffer] = []
        for at, batch, chunk in aside.intact(storage, paths[file], position):
            if batch is None:
                return Piece(b"".join(parts), file, at, damaged=True)
            parts.append(_bytes_of(batch, chunk))
            if at + batch.size >= position + PIECE or len(parts) >= _MOST_BATCHES:
                return Piece(b"".join(parts), file, at + batch.size)
        return Piece(b"".join(parts), file + 1, 0)

    def _problems(self) -> Iterator[OwnProblem]:
        for acknowledged, kind in SET_ASIDE.items():
            found = [entry for entry in self.entries.values() if entry.acknowledged == acknowledged]
            for entry in found[:NAMED]:
                advice = GONE_ADVICE.format(entry) if entry.is_gone else ADVICE
                yield OwnProblem(kind, _text(entry), advice, [(entry.topic, entry.partition)])
            if rest := found[NAMED:]:
                text = f"has set aside {count(len(rest), 'more offset range')}; to list them, run: tautolog cluster set-aside"
                yield OwnProblem(kind, text, ADVICE, [(entry.topic, entry.partition) for entry in rest])

    # entries that are not the last copy

    def _comparing(self, folder: str) -> Work:
        yield ENTRY
        entry = self.entries.get(folder)
        if entry is None or entry.end_offset < 0 or entry.is_gone:
            del self._uncompared[folder]
        elif (partition := self._partition_of(entry)) is not None:
            with suppress(StorageError):  # the next round tries again
                yield from self._comparing_with_log(entry, partition)

    def _partition_of(self, entry: SetAsideRecords) -> Partition | None:
        partition = self._partitions.get((entry.topic, entry.partition))
        return None if partition is None or partition.topic_id != entry.topic_id or partition.truncating else partition

    def _comparing_with_log(self, entry: SetAsideRecords, partition: Partition) -> Work:
        """Delete an entry if the log has the same batches, once they are committed and durable there."""
        log, version = partition.log, partition.log.version

        def unchanged() -> bool:
            same_log = self._partition_of(entry) is partition and partition.log is log and log.version == version
            return same_log and log.high_watermark >= entry.end_offset and entry.folder in self.entries

        def durable() -> None:
            if unchanged():
                self._runtime.report(
                    "info",
                    f"{entry.topic}-{entry.partition} has {entry.offsets} again, so the set-aside copy is being deleted",
                )
                del self.entries[entry.folder]
                self._folders.delete(entry.folder)

        # A sole replica cannot get the records back.
        if len(partition.replicas) == 1:
            self._revise(entry.folder, differs=True)
        elif partition.node_id in partition.isr and entry.folder not in self._rated:
            yield from self._rating(entry, partition)
        entry = self.entries.get(entry.folder, entry)
        if not unchanged():
            return
        for same in _same_batches(self._runtime, entry, partition):
            if not same:
                self._revise(entry.folder, differs=True)
                del self._uncompared[entry.folder]
                return
            yield same
            if not unchanged():
                return
        self._runtime.when_durable(durable, Durable.DATA)

    def _rating(self, entry: SetAsideRecords, partition: Partition) -> Work:
        """Downgrade an entry to a warning if all elections since its last batch were clean."""
        last = None
        for path in (
            aside.files(self._runtime.storage, entry.folder) if entry.acknowledged and not entry.differs else ()
        ):
            for _, batch, _ in aside.intact(self._runtime.storage, path, 0):
                last = batch or last
                yield FILE if batch is None else RECORD + bytes_cost(batch.size)
                if entry.folder not in self.entries:
                    return
        if last is not None and _only_clean_elections(partition, last):
            self._revise(entry.folder, acknowledged=False)
        self._rated.add(entry.folder)

    def _revise(self, folder: str, **findings: bool) -> None:
        """Store a finding, because its evidence may be gone when the next start compares again."""
        entry = self.entries[folder]
        if (new := entry._replace(**findings)) != entry:  # type: ignore[arg-type]  # they name only fields of this type
            reason = aside.Reason(new.why, new.acknowledged, new.differs)
            aside.describe(self._runtime.storage, folder, new.first_offset, new.end_offset, reason)
            self.entries[folder] = new


def _same_batches(runtime: Runtime, entry: SetAsideRecords, partition: Partition) -> Steps[None]:
    """Yield the cost of each batch of the entry that the log has or may have removed, and 0 if the entry has one that it never had."""
    log = partition.log
    own = log.reader.batches(max(entry.first_offset, log.start_offset))
    other, last, proved = next(own, None), None, False
    for path in aside.files(runtime.storage, entry.folder):
        for _, batch, chunk in aside.intact(runtime.storage, path, 0):
            if batch is None or batch.next_offset <= entry.first_offset:
                yield FILE
                continue
            while other is not None and other[0].next_offset <= batch.base_offset:
                yield RECORD + bytes_cost(other[0].size)
                other = next(own, None)
            found = other if other is not None and other[0].base_offset < batch.next_offset else None
            last, proved = batch, found is not None and _bytes_of(*found) == _bytes_of(batch, chunk)
            removed = not proved and not entry.differs and _may_be_removed(log, batch, found and found[0])
            same = (proved or removed) and batch.next_offset <= log.high_watermark
            yield 2 * RECORD + 2 * bytes_cost(batch.size) if same else 0
    # Two logs with the same record are equal up to there. If all batches are damaged, nothing is proved.
    if last is None or not (proved or _has_had(partition, last)):
        yield 0


def _may_be_removed(log: Log, batch: Batch, own: Batch | None) -> bool:
    """Whether retention or the cleaner explains why the log has the batch `own`, or none, at the offsets of this one."""
    cleans = log.config.compacts or log.local.cleaned_to > batch.base_offset
    if own is None:
        return cleans or batch.next_offset <= log.start_offset
    return cleans and (own.base_offset, own.leader_epoch) == (batch.base_offset, batch.leader_epoch)


def _has_had(partition: Partition, batch: Batch) -> bool:
    """Whether a batch that the log lacks was in this log, or was never committed."""
    log = partition.log
    first = max(batch.last_offset, log.start_offset)
    has_epoch = first < log.high_watermark and log.epochs.known_epoch_at(first) == batch.leader_epoch
    return has_epoch or _only_clean_elections(partition, batch)


def _only_clean_elections(partition: Partition, batch: Batch) -> bool:
    """Whether each later leader had this batch and all earlier batches, as far as they were committed."""
    doubts, end = partition.doubts, (batch.leader_epoch, batch.next_offset)
    # No checksum covers these two fields.
    is_plausible = 0 <= batch.leader_epoch <= partition.leader_epoch and batch.base_offset >= 0
    return is_plausible and not doubts.gave_up(*end) and not doubts.passed_over(*end)


def _bytes_of(batch: Batch, chunk: Buffer) -> bytes:
    return bytes(chunk[batch.position : batch.position + batch.size])


def _text(entry: SetAsideRecords) -> str:
    doubt = "; they may have been acknowledged" if entry.acknowledged else ""
    what = "has lost records" if entry.is_gone else "has set aside the records"
    return f"{what} of {entry.topic}:{entry.partition} with {entry.offsets}: {entry.why}{doubt}"
