"""Removes the files of segments that are no longer part of their log, when the new start of the log is durable."""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from tautolog.common.steps import FILE, finish, removal_cost
from tautolog.core.log.segments.segment import LOG, Report, Segment, file_name, offsets_of
from tautolog.core.runtime.ports import Storage, StorageError, WhenDurable
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Action


class StillThere(StorageError):  # noqa: N818  # it is a state of the disk
    """Files that must go are still there. The call that raised this error succeeds after two syncs."""


class Dropped:
    """The dropped segments of the log in `folder`. `bases` are the segments that it has now. `start` runs long work."""

    def __init__(
        self,
        storage: Storage,
        folder: str,
        bases: list[int],
        report: Report,
        when_durable: WhenDurable,
        start: Callable[[str, Work], object],
    ) -> None:
        self._storage = storage
        self._folder = folder
        self._bases = bases
        self._report = report
        self._when_durable = when_durable
        self._start = start
        self._due: deque[Segment] = deque()
        self._abandoned = False
        self._newest: Segment | None = None  # the last one that a crash may bring back

    def add(self, segments: Iterable[Segment], first: Action = lambda: None, *, at_once: bool = False) -> None:
        """Call `first` and remove these segments after the next sync.

        `at_once` does it in one step, together with all earlier ones, because the log is about to use their names again.
        """
        dropped = list(segments)
        self._newest = dropped[-1] if dropped else self._newest

        def durable() -> None:
            if not self._abandoned:
                self._due += dropped
                if at_once:
                    finish(self._removing(first))
                else:
                    self._start(f"the removal of old segments of {self._folder}", self._removing(first))

        self._when_durable(durable)

    def check_gone(self, offset: int) -> None:
        """An empty log wants to go back to `offset`. Raises `StillThere` if a recovery could then take a dropped segment for a part of it."""
        if self._newest is not None and self._newest.base_offset >= offset:
            self._when_durable(partial(self._remove_all, self._newest))
            raise StillThere(f"{self._folder} begins again at offset {offset} when its old segments are removed")

    def _remove_all(self, newest: Segment) -> None:
        def durable() -> None:
            if self._newest is newest:
                self._newest = None

        if self._newest is newest and not self._abandoned:
            with suppress(StorageError):  # the next check tries again
                for base in offsets_of(self._storage.list(self._folder), LOG):
                    if base not in self._bases:
                        self._storage.remove(file_name(self._folder, base, LOG))
                self._when_durable(durable)

    def clear(self) -> None:
        """Remove no more files, because the folder no longer belongs to this log."""
        self._abandoned = True
        self._due.clear()

    def _removing(self, first: Action) -> Work:
        try:
            if not self._abandoned:
                first()
            while self._due:
                segment = self._due.popleft()
                index = bisect_left(self._bases, segment.base_offset)
                if segment.base_offset not in self._bases[index : index + 1]:
                    segment.remove()
                yield 2 * FILE + removal_cost(segment.size)
        except StorageError as error:
            self._due.clear()
            self._report("warning", f"{self._folder}: {error}; old files are deleted when the log is opened next")
