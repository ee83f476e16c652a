"""Notices that somebody has removed a segment to which this node appends, and writes the file again.

A job such as `find -mtime +7 -delete` removes the active segment of an idle partition. The node still has the file
open, so its appends and reads succeed. But the file has no name, and all its records are gone when it is closed.

So a few seconds after an append, the node looks for the names of the segments that were written. That costs one system
call for each such log, and none for each append. If a file is gone, the log rolls, so that new records get a file with
a name. Each removed segment that is still open is then copied, synced, and renamed. A start completes an interrupted
copy (`recovery/interrupted.py`).

Such a job seldom removes only one file, and a restart would close the others. So each rescue also brings one check of
all logs, including the idle ones.

A removed file that was no longer open is lost. Its log is opened again, and the recovery reports a hole or a lost end.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import filterfalse
from typing import Final

from tautolog.common.steps import FILE, Steps, finish
from tautolog.common.text import count
from tautolog.core.log.corruption import aside
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.segment import RESCUED, Segment, file_name, offsets_of
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.replicas import Replicas
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work

CHECK_MS: Final = 2000
"""The time from an append to the check of its log."""
WARN_MS: Final = 86_400_000
"""How long health names a segment that was written again. The job that has removed it may run once a day."""
_STOP_THE_JOB: Final = "Stop the job that removes files from the data directory, and reduce the retention instead."


class RemovedSegments:
    """The checks of the logs of `replicas`, and of the metadata log."""

    def __init__(self, runtime: Runtime, metadata: Metadata, replicas: Replicas, quorum: Quorum) -> None:
        self._runtime = runtime
        self._replicas = replicas
        self._metadata_log = quorum.log.files
        self._due: dict[LocalLog, int] = {}
        """The logs that wait for a check, each with the offset from which it was written."""
        self._is_scheduled = self._are_all_due = False
        self._copying: dict[LocalLog, None] = {}
        self._obstacles: dict[LocalLog, str] = {}
        """The logs with a removed segment that has no new file yet, each with the reason."""
        self._last_rescue: tuple[str, int] | None = None
        """The path of the last segment that was written again, and the time."""
        self.rescued = 0
        replicas.watch.appended = self._check_soon
        replicas.watch.lost_file = lambda local: runtime.after(0, partial(self._open_again, local))
        metadata.subscribe(lambda _: self._check_soon(self._metadata_log.local))
        runtime.problems.watch(self._problems)

    def _problems(self) -> Iterator[OwnProblem]:
        for local, obstacle in self._obstacles.items():
            if not local.abandoned:
                text = f"has records in a file of {local.folder} that somebody has removed; {obstacle}"
                advice = f"Keep this node running, because it copies the file that it has open. {_STOP_THE_JOB}"
                yield OwnProblem("damaged-segment", text, advice)
        if self._last_rescue is not None and self._runtime.now.monotonic_ms < self._last_rescue[1] + WARN_MS:
            files = f"{count(self.rescued, 'segment')} again that somebody had removed, last {self._last_rescue[0]}"
            yield OwnProblem("segment-removed", f"has written {files}", _STOP_THE_JOB)

    # checking

    def _check_soon(self, local: LocalLog, offset: int = 0) -> None:
        self._due[local] = min(offset, self._due.get(local, offset))
        if not self._is_scheduled:
            self._is_scheduled = True
            self._runtime.after(CHECK_MS, self._begin)

    def _check_all_soon(self) -> None:
        self._are_all_due = True
        self._check_soon(self._metadata_log.local)

    def _begin(self) -> None:
        if self._are_all_due:
            self._due |= {partition.log.local: 0 for partition in self._replicas.partitions.values()}
        due = self._due.copy()
        self._due.clear()
        self._is_scheduled = self._are_all_due = False
        self._runtime.slices.start("the check for removed segments", self._checking(due))

    def _checking(self, due: dict[LocalLog, int]) -> Work:
        for local, offset in due.items():
            yield FILE
            if local in self._copying:
                self._check_soon(local)
            elif local.abandoned and local in self._obstacles:  # a log that was opened again uses the same open files
                del self._obstacles[local]
                for partition in self._partitions_in(local.folder):
                    self._check_soon(partition.log.local)
            elif _has_removed_segment(local, offset):
                self._start(local, partial(self._rescuing, local))
            else:
                self._obstacles.pop(local, None)

    def close(self) -> None:
        """Copy the removed segments at a clean stop, which closes them. The caller syncs the new names."""
        for partition in self._replicas.partitions.values():
            if (entry := partition.log.manifest_entry).grows:
                self._due.setdefault(partition.log.local, entry.noted_end)
        for local, offset in (self._due | dict.fromkeys([self._metadata_log.local, *self._obstacles], 0)).items():
            if _has_removed_segment(local, offset):
                try:
                    copied = finish(self._copying_segments(local))
                    local.storage.sync_all()
                    for segment in copied:
                        self._rename(segment)
                except StorageError as error:
                    self._runtime.report("error", f"{local.folder}: the records of a removed file are lost: {error}")

    # writing the files again

    def _start(self, local: LocalLog, work: Callable[[], Work]) -> None:
        """Run a part of a rescue. If it fails, the next check begins again."""

        def failed() -> None:
            self._copying.pop(local, None)
            self._check_soon(local)

        def guarded() -> Work:
            try:
                yield from work()
            except StorageError as error:
                if self._obstacles.get(local) != (obstacle := f"its copy has failed: {error}"):
                    self._runtime.report("error", f"{local.folder} has a removed file, and {obstacle}; check the disk")
                self._obstacles[local] = obstacle
                with suppress(StorageError):  # the other logs need that room
                    for base in offsets_of(local.storage.list(local.folder), RESCUED):
                        local.storage.remove(file_name(local.folder, base, RESCUED))
                failed()

        self._copying[local] = None
        self._obstacles.setdefault(local, "its copy has begun")
        self._runtime.slices.start(f"the rescue of {local.folder}", guarded(), failed)

    def _rescuing(self, local: LocalLog) -> Work:
        active = local.active
        if active is not None and active.size and _is_removed(active) and _is_open(active):
            local.roll(self._runtime.now)
        version = local.reader.version
        copied = yield from self._copying_segments(local)
        local.when_durable(partial(self._start, local, partial(self._renaming, local, copied, version)))

    def _copying_segments(self, local: LocalLog) -> Steps[list[Segment]]:
        """Return the removed segments that have a copy now. The newest comes first, because it is closed last."""
        storage, version = local.storage, local.reader.version
        copied = []
        for segment in reversed(local.segments.copy()):
            yield FILE
            if local.reader.version != version:  # also if the log is closed, and its folder may be deleted
                break
            if _is_removed(segment) and _is_open(segment):
                storage.remove(segment.path(RESCUED))
                copied.append(segment)
                for cost in aside.copying(storage, segment.log_path, 0, segment.size, segment.path(RESCUED)):
                    yield cost
                    if local.reader.version != version:
                        break
        return copied

    def _renaming(self, local: LocalLog, copied: list[Segment], version: int) -> Work:
        for segment in copied:
            if local.abandoned:
                break
            # A truncation or an append may have changed the segment, or retention may have removed it.
            if local.reader.version != version or local.storage.size(segment.path(RESCUED)) != segment.size:
                local.storage.remove(segment.path(RESCUED))
                continue
            self._rename(segment)
            self._check_all_soon()
            yield FILE
        del self._copying[local]
        self._check_soon(local)
        if local.reader.version == version and (lost := list(filterfalse(_is_open, local.segments))):
            if local is self._metadata_log.local:
                self._metadata_log.integrity.suspect(lost[0].base_offset, always=True)
            else:
                self._open_again(local)

    def _rename(self, segment: Segment) -> None:
        segment.storage.rename(segment.path(RESCUED), segment.log_path)
        self.rescued += 1
        self._last_rescue = segment.log_path, self._runtime.now.monotonic_ms
        text = f"{segment.log_path} was removed while it was open, and is written again. {_STOP_THE_JOB}"
        self._runtime.report("error", text)

    def _open_again(self, local: LocalLog) -> None:
        for partition in [] if local.abandoned else self._partitions_in(local.folder):
            self._runtime.report("error", f"{local.folder} has lost a file while it was open. {_STOP_THE_JOB}")
            self._replicas.reload(partition)
            self._check_all_soon()

    def _partitions_in(self, folder: str) -> list[Partition]:
        return [partition for partition in self._replicas.partitions.values() if partition.log.folder == folder]


def _has_removed_segment(local: LocalLog, offset: int) -> bool:
    """Look at the segments from this offset on. A segment that ends there may have had the last append."""
    first = max(bisect_left(local.base_offsets, offset) - 1, 0)
    with suppress(StorageError):  # the next append brings another check
        return any(map(_is_removed, local.segments[first:]))
    return False


def _is_removed(segment: Segment) -> bool:
    return segment.size > 0 and segment.storage.named_size(segment.log_path) < segment.size


def _is_open(segment: Segment) -> bool:
    """Whether the storage still has all bytes of a segment, with or without a name."""
    return segment.storage.size(segment.log_path) >= segment.size
