"""Compares the segment files of a log with the list in its checkpoint. This changes no file.

The list ends with the segment of the recovery point. The log announces each change of the list before it touches a file: a deletion by
its new start offset, a truncation by a lower recovery point, and a replacement by `Checkpoint.swapping`.

A copy of a running node can have the list from after a merge, but the first segment from before it. Then no listed file has the offsets
of the foreign files. That would pass for a gap that the cleaner has left, so these offsets also count as missing.

A list can also have forgotten segments that an operator has moved away: release 0.8 listed one empty file in place of
all missing first segments. When such a segment returns, it is foreign, but it may be the only copy of its records.
So a foreign file is a mere leftover only if the log's preceding file covers its first offset.
"""

from __future__ import annotations

from typing import NamedTuple

from tautolog.common import steps
from tautolog.common.steps import Steps
from tautolog.core.log.corruption import aside
from tautolog.core.log.recovery.folder import LogFolder, batch_cost, containing
from tautolog.core.log.segments.segment import (
    INDEX,
    LOG,
)


class Differences(NamedTuple):
    """The base offsets of the files that are no part of the log, and of the segments that are missing between two others."""

    foreign: list[int]
    missing: list[int]
    uncovered: list[int]
    """The foreign files that may have the only copy of their records."""

    @property
    def lacks_merged_file(self) -> bool:
        """Whether a foreign file has offsets that no listed file has."""
        return not set(self.foreign).isdisjoint(self.missing)


class FileEnd(NamedTuple):
    """The offset after the last intact batch of a file, and whether the file ends with that batch."""

    offset: int
    is_intact: bool
    empty_offsets: int = 0
    """How many of the offsets at its end are in batches without records."""

    def covers(self, base: int, *, compacts: bool) -> bool:
        """Whether the file reaches past `base`. Without compaction, an empty batch stands for discarded records."""
        return base < (self.offset if compacts else self.offset - self.empty_offsets)


def classify(base: int, previous: FileEnd | None, *, listed: bool, announced: bool, present: bool) -> tuple[bool, bool]:
    """Return whether the file `base` is foreign, and whether its offsets are missing. The log's preceding file ends at `previous`."""
    if not listed and not announced:
        return True, previous is not None and previous.is_intact and previous.offset == base
    if not present:
        # If the previous file has these offsets, the cleaner has merged the two. If its end is corrupt, one repair covers both.
        return False, previous is not None and previous.is_intact and previous.offset <= base
    is_left_from_merge = announced and previous is not None and base < previous.offset
    return is_left_from_merge, False


def compare(folder: LogFolder) -> Steps[Differences]:
    """Compare the files, after all announced swaps are complete. This reads a segment only if the next one is missing, foreign or announced.

    A checkpoint from before data version 5 has no list. Then each segment counts as listed that has left a file or an index.
    """
    checkpoint, present = folder.checkpoint, set(folder.offsets(LOG))
    listed, announced = set(checkpoint.segments) or present.union(folder.offsets(INDEX)), set(checkpoint.swapping)
    first = containing(sorted(listed), checkpoint.start_offset)
    last = min(max(listed), checkpoint.segment, max(present)) if present else 0
    undoubted = (present & listed) - announced
    differences = Differences([], [], [])
    previous = max((base for base in present if base < first), default=None)  # the last file that belongs to the log
    end = None  # of that file, once it is read
    for base in sorted(base for base in present | listed | announced if first <= base < last):
        if base not in undoubted and previous is not None and end is None:
            end = yield from read_end(folder, previous)
        is_foreign, is_missing = classify(
            base, end, listed=base in listed, announced=base in announced, present=base in present
        )
        if is_missing:
            differences.missing.append(base)
        if is_foreign:
            differences.foreign.append(base)
            if end is None or not end.covers(base, compacts=folder.config.compacts):
                differences.uncovered.append(base)
        elif base in present:
            previous, end = base, None
    return differences


def read_end(folder: LogFolder, base: int) -> Steps[FileEnd]:
    """Read the whole segment `base`."""
    offset, records_end, is_intact = base, base, True
    for _, batch, _ in aside.intact(folder.storage, folder.file(base), 0):
        offset, is_intact = offset if batch is None else batch.next_offset, batch is not None
        if batch is not None and batch.record_count:
            records_end = offset
        yield steps.FILE if batch is None else batch_cost(batch)
    return FileEnd(offset, is_intact, offset - records_end)
