"""Saves the indexes that were built again for a segment below the recovery point.

No recovery reads such a segment, and an index file has no checksum. If a power cut kept only the first entries of the time index, the
segment would seem older than it is: a search would miss its records, and retention would delete them too early. But a missing file is
always noticed. So the offset index is absent until the time index is durable, and a sync lies between these steps:

1. Both files are removed (`Segment.rebuilding`).
2. The time index is written.
3. The offset index is written. If only its first entries survive, reads are slower, but right.
"""

from __future__ import annotations

from functools import partial

from tautolog.core.log.segments.segment import INDEX, LOG, TIMEINDEX, Report, Segment
from tautolog.core.runtime.ports import StorageError, WhenDurable


class Reindexing:
    """The unsaved indexes of one log. `segments` are the segments that it has now."""

    def __init__(self, segments: list[Segment], report: Report, when_durable: WhenDurable) -> None:
        self._segments = segments
        self._report = report
        self._when_durable = when_durable

    def adopt(self, segment: Segment) -> None:
        """A segment is a part of the log from now on. A recovery may have built its indexes already."""
        if segment.rebuilt is None:
            segment.rebuilt = self._begin
            if segment.rebuilds:
                self._begin(segment)

    def _begin(self, segment: Segment) -> None:
        self._when_durable(partial(self._save, segment, segment.rebuilds, TIMEINDEX))

    def _save(self, segment: Segment, rebuilds: int, suffix: str) -> None:
        # A rewritten segment gets its index files with its final name, and an active one with the next checkpoint.
        is_old = segment.complete and segment.log_path == segment.path(LOG) and segment in self._segments
        # The indexes of a shortened file would hide the records that return with the whole file.
        if not is_old or segment.has_gap or segment.rebuilds != rebuilds:
            return
        try:
            segment.save((suffix,))
        except StorageError as error:
            self._report(
                "warning", f"{segment.log_path}: its index will be rebuilt at the next startup: {error}; check the disk"
            )
            return
        if suffix == TIMEINDEX:
            self._when_durable(partial(self._save, segment, rebuilds, INDEX))
