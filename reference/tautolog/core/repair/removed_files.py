"""Notices the files that somebody has removed under this node, and that its next start needs.

A job such as `find -mtime +7 -delete` removes old segments, and the small files that are written only once. The node
runs on, because it has them open or in memory. Only its next start would miss them. So a periodic *pass* looks for the
name of each such file, and a clean stop makes a last one:

| what is missing | what the node does |
|---|---|
| a checkpoint, leader epochs, a snapshot, the manifest, the vote, the identity | writes it again from memory |
| a segment that is still open | copies it (`removed_segments.py`) |
| a segment that was closed | opens its log again, so that a repair begins or health names the loss |
| an index | nothing, because a start builds it again |

A pass is spread over several turns if the node has many files. But each turn looks at the segments that were appended
to, because their new records would be in no file. And a job seldom removes only one file, so each finding brings a
whole pass at once. An append itself costs no system call.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import Final, TypeAlias

from tautolog.common.steps import ENTRY, FILE, RECORD, Steps, finish
from tautolog.common.text import count
from tautolog.core.disk_state import DiskProblemKind, DiskState
from tautolog.core.log.log import Log
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.segment import Segment
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.replicas import Replicas
from tautolog.core.quorum import snapshots
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.repair.removed_segments import RemovedSegments, is_open, is_removed
from tautolog.core.runtime.disk_reads import awaiting_disk
from tautolog.core.runtime.node import Synced
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.problems import FILE_MISSING, STOP_THE_JOB, OwnProblem
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.small_files import MissingFile

TURN_MS: Final = 2000
FILES_PER_TURN: Final = 1000
PASS_MS: Final = 4000
"""The shortest time from the start of one pass to the start of the next, unless a file is missing."""
WARN_MS: Final = 86_400_000
"""How long health names a file that was written again. The job that has removed it may run once a day."""
_SMALL_FILES_OF_LOG: Final = 4

Finder: TypeAlias = Callable[[], Iterable[MissingFile]]
"""Returns the missing ones among the small files of one owner. It may raise `StorageError`."""


class RemovedFiles:
    """The check of one node."""

    def __init__(self, runtime: Runtime, replicas: Replicas, quorum: Quorum, disk: DiskState) -> None:
        self._runtime = runtime
        self._replicas = replicas
        self._quorum = quorum
        self._disk = disk
        self._segments = RemovedSegments(runtime, disk, self._written_again)
        self.finders: list[Finder] = [
            runtime.small_files.missing_files,
            replicas.watch.manifest.missing_files,
            self._missing_metadata_snapshot,
            quorum.log.files.checkpoints.missing_files,
        ]
        """The small files outside of the partitions. The server adds those that the core does not see."""
        self.is_directory_taken: Callable[[], bool] = lambda: False
        """Whether another node was started in place of the removed directory. The server sets this attribute."""
        self._is_taken = False
        self._appended: dict[LocalLog, int] = {}
        """The logs with appends since the last turn, each with an offset at or below the first one."""
        self._unchecked: deque[Partition] = deque()
        self._next_pass_ms = 0
        self._is_urgent = False
        """Whether a finding asks for a whole pass in the next turn."""
        self._unwritten: dict[str, tuple[int, str]] = {}
        """The small files that are still missing, each with the last pass that has seen that, and the reason."""
        self._passes = 0
        self._written = 0
        self._last_written: tuple[str, int] | None = None
        """The path of the last file that was written again, and the time."""
        replicas.watch.appended = self._note_append
        replicas.watch.lost_file = lambda local: runtime.after(0, partial(self._append_has_failed, local))
        runtime.problems.watch(self._problems)

    def _problems(self) -> Iterator[OwnProblem]:
        if self._is_taken:
            text = "has lost its data directory, and another node has created a new one at the same path"
            advice = "Keep this node running, stop the other one, and move that directory away."
            yield OwnProblem(FILE_MISSING, text, f"{advice} This node then writes its files again.")
        if self._unwritten:
            path, (_, reason) = next(iter(self._unwritten.items()))
            text = f"lacks {count(len(self._unwritten), 'file')} that its next start needs, such as {path}: {reason}"
            advice = "Keep this node running, because it writes them from memory. If this persists, check the disk."
            yield OwnProblem(FILE_MISSING, text, f"{advice} {STOP_THE_JOB}")
        if self._last_written is not None:
            path, written_ms = self._last_written
            if self._runtime.now.monotonic_ms < written_ms + WARN_MS:
                text = f"has written {count(self._written, 'file')} again that somebody had removed, last {path}"
                yield OwnProblem("segment-removed", text, STOP_THE_JOB)

    def _written_again(self, path: str) -> None:
        self._written += 1
        self._last_written = path, self._runtime.now.monotonic_ms
        self._runtime.report("error", f"{path} was removed while the node ran, and is written again. {STOP_THE_JOB}")

    def _note_append(self, local: LocalLog, offset: int) -> None:
        self._appended[local] = min(offset, self._appended.get(local, offset))

    # turns and passes

    def start(self) -> None:
        """Schedule the next turn."""
        self._runtime.after(TURN_MS, self._begin_turn)

    def _begin_turn(self) -> None:
        problem = self._disk.problem
        if problem is not None and problem.kind is not DiskProblemKind.FULL:
            self.start()  # each call may wait for this disk, or show an empty mount point
            return
        self._is_taken = self.is_directory_taken()
        if self._is_taken:  # the files of this node would replace those of the other one
            self.start()
        else:
            self._runtime.slices.start("the check for removed files", self._turn(), self.start)

    def _turn(self) -> Work:
        metadata_log = self._quorum.log.files
        self._note_append(metadata_log.local, metadata_log.end_offset)  # it has no manifest that would report appends
        appended, self._appended = self._appended, {}
        for local, offset in appended.items():
            yield RECORD
            with suppress(StorageError):  # the pass comes here, too
                self._is_urgent |= self._has_newly_removed(local, offset)
        is_urgent, self._is_urgent = self._is_urgent, False
        now_ms = self._runtime.now.monotonic_ms
        if is_urgent or (not self._unchecked and now_ms >= self._next_pass_ms):
            self._next_pass_ms = now_ms + PASS_MS
            yield from self._beginning_pass()
        files = 0
        while self._unchecked and (is_urgent or self._is_urgent or files < FILES_PER_TURN):
            partition = self._unchecked.popleft()
            files += len(partition.log.segments) + _SMALL_FILES_OF_LOG
            yield from self._checking_partition(partition)
        if not self._unchecked:
            self._unwritten = {path: seen for path, seen in self._unwritten.items() if seen[0] == self._passes}
        self._segments.resume()
        self.start()

    def _has_newly_removed(self, local: LocalLog, offset: int) -> bool:
        """Look at the segments from this offset on. A segment that ends there may have had the last append."""
        first = max(bisect_left(local.base_offsets, offset) - 1, 0)
        return any(segment not in self._segments and is_removed(segment) for segment in local.segments[first:])

    def _beginning_pass(self) -> Work:
        """Check the files outside of the partitions, and queue the partitions."""
        self._passes += 1
        self._unchecked = deque(self._replicas.partitions.values())
        for finder in self.finders:
            yield from self._restoring(finder)
        log = self._quorum.log.files
        for segment in (yield from self._finding_closed(log)):
            log.integrity.suspect(segment.base_offset, always=True)  # a new snapshot replaces it

    def _checking_partition(self, partition: Partition) -> Work:
        log = partition.log
        yield ENTRY
        if not log.local.abandoned and not partition.truncating:
            yield from self._restoring(log.checkpoints.missing_files)
        closed = yield from self._finding_closed(log)
        # A recovery sees only the files that have a name, so it waits until the open ones are copied.
        if closed and not log.local.abandoned and not any(segment in self._segments for segment in log.segments):
            self._open_again(partition)
            yield self._runtime.limits.slice_cost

    def close(self) -> None:
        """Write all missing files at a clean stop. The caller syncs them."""
        if self.is_directory_taken():
            return
        metadata_log, outbox = self._quorum.log, self._runtime.outbox
        earlier_effects = len(outbox)
        for finder in self.finders:
            finish(self._restoring(finder))
        if finish(self._finding_closed(metadata_log.files)):
            self._quorum.write_snapshot_now()
        metadata_log.finish_snapshot()
        for partition in self._replicas.partitions.values():
            if not partition.truncating:
                finish(self._restoring(partition.log.checkpoints.missing_files))
            finish(self._finding_closed(partition.log))
        self._segments.close()
        # What waits for a sync only tidies up, and it would write after the last sync of this process.
        outbox[earlier_effects:] = [effect for effect in outbox[earlier_effects:] if not isinstance(effect, Synced)]

    # small files

    def _missing_metadata_snapshot(self) -> Iterator[MissingFile]:
        snapshot = self._quorum.log.snapshot
        if not self._has_metadata_snapshot():
            yield MissingFile(snapshot.path, self._write_metadata_snapshot)

    def _has_metadata_snapshot(self) -> bool:
        """A newer snapshot counts, too, because it replaces the current one after its sync."""
        storage, current = self._runtime.storage, self._quorum.log.snapshot
        if not current.offset or storage.named_size(current.path):
            return True
        return any(snapshot.offset > current.offset for snapshot in snapshots.stored(storage))

    def _write_metadata_snapshot(self) -> None:
        self._quorum.write_snapshot_now()
        if not self._has_metadata_snapshot():
            raise StorageError("a new snapshot is not complete yet")

    def _restoring(self, finder: Finder) -> Work:
        """Write the missing files of one owner. It takes one step, because each content is true only now."""
        missing: list[MissingFile] = []
        with suppress(StorageError):  # the next pass looks again
            missing = list(finder())
        for file in missing:
            self._restore(file)
        yield _SMALL_FILES_OF_LOG * RECORD + 2 * FILE * len(missing)

    def _restore(self, file: MissingFile) -> None:
        self._is_urgent |= file.path not in self._unwritten
        try:
            file.write()
        except StorageError as error:
            if file.path not in self._unwritten:
                self._runtime.report("error", f"{file.path} was removed, and is not written again yet: {error}")
            self._unwritten[file.path] = self._passes, str(error)
        else:
            self._unwritten.pop(file.path, None)
            self._written_again(file.path)

    # segments

    def _finding_closed(self, log: Log) -> Steps[list[Segment]]:
        """Hand each removed segment that is still open to its rescue, and return the others."""
        closed = []
        version = log.version
        for segment in reversed(log.segments.copy()):
            yield RECORD
            if log.version != version:  # the next pass sees the new segments
                return []
            with suppress(StorageError):  # the next pass looks again
                if segment in self._segments or not is_removed(segment):
                    continue
                if is_open(segment):
                    yield from self._examining_open(log, segment)
                else:
                    closed.append(segment)
        return closed if log.version == version else []

    def _examining_open(self, log: Log, segment: Segment) -> Work:
        """A file that somebody has cut short has lost those bytes, also for its descriptor. So it needs a repair."""
        storage, version = segment.storage, log.version
        try:
            yield from awaiting_disk(storage, partial(storage.read, segment.log_path, segment.size - 1, 1))
        except StorageError:
            is_known = any(damage.segment is segment for damage in log.integrity.damages)
            if log.version == version and not is_known:
                log.integrity.suspect(log.integrity.end_of(segment) - 1)
        else:
            if log.version == version:
                self._segments.add(log.local, segment)
                self._is_urgent = True

    def _append_has_failed(self, local: LocalLog) -> None:
        for partition in list(self._replicas.partitions.values()):
            if partition.log.local is local:
                self._open_again(partition)

    def _open_again(self, partition: Partition) -> None:
        self._runtime.report("error", f"{partition.log.folder} has lost a file while it was open. {STOP_THE_JOB}")
        self._replicas.reload(partition)
        self._is_urgent = True
