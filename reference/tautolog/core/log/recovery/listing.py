"""Compares the segment files of a log with the list in its checkpoint.

Somebody copies a directory in two passes, and the second one deletes nothing. Between them, the cleaner has merged segments into the first
one. The copy then has the merged file and the old ones. Each is intact, but a read of the merged one ends at the name of the next file, and
skips the offsets that only the merged one has. So the checkpoint lists the segments, and a file that it does not list is *foreign*.

A copy of a running node can also have the new list, but the first segment from before the merge. Then no listed file has the offsets of
the foreign ones. That would pass for a gap of the cleaner, so these offsets count as missing.

The list ends with the segment of the recovery point. Later files are the tail, which the recovery scans. The log announces each change of
the list before it touches a file: a deletion by its new start, a truncation by a lower recovery point, and a replacement by `swapping`.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import NamedTuple

from tautolog.common.steps import FILE, RECORD, Steps
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.compaction.cleaner import SWAP
from tautolog.core.log.corruption import aside
from tautolog.core.log.segments.segment import INDEX, LOG, file_name, offsets_of
from tautolog.core.runtime.ports import Storage


class Differences(NamedTuple):
    """The base offsets of the files that are no part of the log, and of the segments that are gone between two others. One can be both."""

    foreign: list[int]
    missing: list[int]


def unannounced_swaps(point: Checkpoint, names: list[str]) -> list[int]:
    """Return the rewritten files that must not replace a segment, because the log has not announced that."""
    return [
        base for base in offsets_of(names, SWAP) if (point.segments or point.copying) and base not in point.swapping
    ]


def first_listed(point: Checkpoint) -> int:
    """Return the segment that contains the start of the log. The files below it are deleted."""
    return _containing(sorted(point.segments), point.start_offset)


def comparing(storage: Storage, folder: str, point: Checkpoint, names: list[str]) -> Steps[Differences]:
    """Compare the files, after all announced swaps are finished. This reads a segment only if the next one is missing, foreign or announced.

    A checkpoint from before data version 5 has no list. Then each segment counts that has left a file or an index.
    """
    present = set(offsets_of(names, LOG))
    listed = list(point.segments) or sorted(present.union(offsets_of(names, INDEX)))
    announced = set(point.swapping)
    expected = announced.union(listed)
    first = _containing(listed, point.start_offset)
    last = min(listed[-1], point.segment, max(present)) if present else 0
    undoubted = (present & expected) - announced
    found = Differences([], [])
    before = max((base for base in present if base < first), default=None)  # the last file that belongs to the log
    end = None  # of the batches in the file `before`, once it is read
    for base in sorted(base for base in present | expected if first <= base < last):
        if base not in undoubted and before is not None and end is None:
            end = yield from _end_of(storage, folder, before)
        if base not in expected:
            found.foreign.append(base)
            if end == _End(base, is_intact=True):  # no listed file has its offsets
                found.missing.append(base)
        elif base not in present:
            # If the earlier file has these offsets, the cleaner has merged the two. If its end is damaged, a repair covers both.
            if end and end.is_intact and end.offset <= base:
                found.missing.append(base)
        elif base in announced and end and base < end.offset:  # it is left from the merge into the earlier file
            found.foreign.append(base)
        else:
            before, end = base, None
    return found


class _End(NamedTuple):
    offset: int
    is_intact: bool


def _end_of(storage: Storage, folder: str, base: int) -> Steps[_End]:
    offset, is_intact = base, True
    for _, batch, _ in aside.intact(storage, file_name(folder, base, LOG), 0):
        offset, is_intact = offset if batch is None else batch.next_offset, batch is not None
        yield FILE if batch is None else 2 * RECORD + (batch.size >> 10)
    return _End(offset, is_intact)


def _containing(bases: list[int], offset: int) -> int:
    return bases[max(bisect_right(bases, offset) - 1, 0)] if bases else 0
