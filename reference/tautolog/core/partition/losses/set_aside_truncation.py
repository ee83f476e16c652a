"""Truncates the log of a follower, and sets the records aside that it gives up (`tautolog.core.log.corruption.aside` has the files).

The log stays as it is until the records are durable in their new place. If the disk refuses that, nothing is cut: the follower asks its
leader again later, and stays out of sync meanwhile.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tautolog.common.steps import FILE
from tautolog.core.log.corruption import aside
from tautolog.core.log.corruption.aside import Reason
from tautolog.core.log.segments.segment import LOG, file_name
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Action

AGAIN_MS: Final = 5000
"""The pause after an error of the disk. Each attempt may fill the disk for a moment."""


def truncate_and_set_aside(
    runtime: Runtime, partition: Partition, end_offset: int, reason: Reason, then: Action
) -> None:
    """`Partition.truncate`, but the records stay in files. `partition.truncating` is true until `then` is called.

    If the leader epoch changes first, or the disk fails, `then` is called although the log was not cut. So the caller must compare the
    logs again. Raises `StorageError`.
    """
    log = partition.log
    keeps = max(end_offset, log.start_offset) < log.end_offset
    if Protection.SET_ASIDE in runtime.without:
        keeps = False
    if keeps:
        _Cut(runtime, partition, end_offset, reason, then).begin()
    else:
        partition.truncate(end_offset, then)


class _Cut:
    """One cut: copy, sync, rename the copy, sync, truncate."""

    def __init__(self, runtime: Runtime, partition: Partition, end_offset: int, reason: Reason, then: Action) -> None:
        self._runtime = runtime
        self._partition = partition
        self._log = log = partition.log
        self._reason = reason
        self._then = then
        self._before = partition.leader_epoch, log.version, log.end_offset
        end_offset = max(end_offset, log.start_offset)
        cut_point = log.full_truncation.target_offset(end_offset)
        self._segment, self._position, self._offset = log.integrity.find_end(cut_point)
        self._first_offset = end_offset if cut_point < end_offset else self._offset  # the leader has the earlier ones
        self._folder = aside.new_folder(runtime.storage, log.folder, runtime.now.wall_ms)
        self._path = file_name(self._folder, self._offset, LOG)
        self._copies = self._offset > log.start_offset and self._position < self._segment.size

    def begin(self) -> None:
        self._partition.truncating = True
        self._runtime.slices.start(f"the cut of {self._log.folder}", self._copying(), self._give_up)

    def _is_wanted(self) -> bool:
        """Whether the leader and the log are still the same. A log that was abandoned has another version."""
        return (self._partition.leader_epoch, self._log.version, self._log.end_offset) == self._before

    def _copying(self) -> Work:
        storage, segment = self._runtime.storage, self._segment
        try:
            if self._is_wanted():
                aside.describe(storage, self._folder, self._first_offset, self._log.end_offset, self._reason)
            if self._is_wanted() and self._copies:
                target = self._path + aside.COPYING
                for cost in aside.copying(storage, segment.log_path, self._position, segment.size, target):
                    yield cost
                    if not self._is_wanted():
                        break
        except StorageError as error:
            self._give_up(error)
        else:
            self._after_sync(self._name_copy if self._copies else self._truncate)
            yield 2 * FILE

    def _after_sync(self, step: Action) -> None:
        def durable() -> None:
            try:
                step() if self._is_wanted() else self._give_up()
            except StorageError as error:
                self._give_up(error)
            except Exception:
                self._runtime.after(AGAIN_MS, self._end)
                raise

        self._runtime.when_durable(durable, Durable.DATA)

    def _name_copy(self) -> None:
        self._runtime.storage.rename(self._path + aside.COPYING, self._path)
        self._after_sync(self._truncate)

    def _truncate(self) -> None:
        self._log.truncate(self._offset, self._truncated, into=self._folder)
        self._log.local.lower_high_watermark(self._offset)

    def _truncated(self) -> None:
        if self._log.end_offset >= self._before[2] and self._log.version == self._before[1]:
            self._give_up()  # this broker has become the leader
        else:
            self._log.local.watch.set_aside(self._folder)
            self._end()

    def _give_up(self, error: StorageError | None = None) -> None:
        """Remove the copy, unless the log has lost records meanwhile."""
        log, storage = self._log, self._runtime.storage
        with suppress(StorageError):  # then the next start finds the files
            if log.version == self._before[1]:
                storage.remove(self._path)
            aside.tidy(storage, self._folder)
        log.local.watch.set_aside(self._folder)
        if error is None:
            self._end()
        else:
            self._runtime.report("error", f"{log.folder} is not cut, because its records cannot be set aside: {error}")
            self._runtime.after(AGAIN_MS, self._end)

    def _end(self) -> None:
        self._partition.truncating = False
        self._then()
