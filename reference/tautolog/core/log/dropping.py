"""Removes the files of segments that are no longer part of their log, when the new start of the log is durable."""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable

from tautolog.core.log.segment import Report, Segment
from tautolog.core.ports import StorageError, WhenDurable
from tautolog.core.slices import FILE, Work
from tautolog.core.steps import finish, removal_cost
from tautolog.core.timers import Action


class Dropped:
    """The dropped segments of the log in `folder`. `bases` are the segments that it has now. `start` runs long work."""

    def __init__(
        self,
        folder: str,
        bases: list[int],
        report: Report,
        when_durable: WhenDurable,
        start: Callable[[str, Work], object],
    ) -> None:
        self._folder = folder
        self._bases = bases
        self._report = report
        self._when_durable = when_durable
        self._start = start
        self._due: deque[Segment] = deque()
        self._abandoned = False

    def add(self, segments: Iterable[Segment], first: Action = lambda: None, *, at_once: bool = False) -> None:
        """Call `first` and remove these segments after the next sync.

        `at_once` does it in one step, together with all earlier ones, because the log is about to use their names again.
        """
        dropped = list(segments)

        def durable() -> None:
            if not self._abandoned:
                self._due += dropped
                if at_once:
                    finish(self._removing(first))
                else:
                    self._start(f"the removal of old segments of {self._folder}", self._removing(first))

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
