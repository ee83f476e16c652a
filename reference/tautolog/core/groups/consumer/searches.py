"""The topics that match one regular expression of a consumer group. The search runs in slices, so a heartbeat uses the last result."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tautolog.core.groups.consumer import patterns
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.slices import Job, Slices, Work

RELOAD_AFTER_EXCEPTION = Part.GROUPS

NEVER_SEARCHED: Final = -1


class PatternSearch:
    """`found` is None until the first search has ended. `version` says for which set of topics it is the result."""

    __slots__ = ("_job", "_pattern", "found", "version")

    def __init__(self, pattern: str) -> None:
        self._pattern = pattern
        self._job: Job | None = None
        self.found: tuple[str, ...] | None = None
        self.version = NEVER_SEARCHED

    def update(self, slices: Slices, names: Iterable[str], version: int) -> None:
        """Search if the result is out of date. A running search ends first, so there is a result even if the topics never rest."""
        if version != self.version and (self._job is None or not self._job.running):
            self._job = slices.start("the search for matching topics", self._searching(names, version))

    def _searching(self, names: Iterable[str], version: int) -> Work:
        self.found = yield from patterns.searching(self._pattern, names)
        self.version = version

    def cancel(self) -> None:
        """Nobody needs the result any more."""
        if self._job is not None:
            self._job.cancel()
