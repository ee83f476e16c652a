"""Compares the segment files of a log with the list in its checkpoint. This changes no file.

The list ends with the segment of the recovery point. The log announces each change of the list before it touches a file: a deletion by
its new start offset, a truncation by a lower recovery point, and a replacement by `Checkpoint.swapping`.

A copy of a running node can have the list from after a merge, but the first segment from before it. Then no listed file has the offsets
of the foreign files. That would pass for a gap that the cleaner has left, so these offsets also count as missing.

A list can also have forgotten segments that an operator has moved away: release 0.8 listed one empty file in place of
all missing first segments. When such a segment returns, it is foreign, but it may be the only copy of its records.
So a foreign file is a mere leftover only if the log's preceding file covers its first offset, and with the same leader
epoch, because a log gives the offsets of lost records to new ones after `give-up`.
"""

from __future__ import annotations

from typing import NamedTuple

from tautolog.common.steps import Steps
from tautolog.core.log.corruption import aside
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.recovery.folder import LogFolder, containing
from tautolog.core.log.recovery.restored.file_ends import Epochs, FileEnd, read_end
from tautolog.core.log.segments.segment import INDEX, LOG


class Differences(NamedTuple):
    """The base offsets of the files that are no part of the log, and of the segments that are missing between two others."""

    foreign: list[int]
    missing: list[int]
    uncovered: list[int]
    """The foreign files that may have the only copy of their records."""

    def plus(self, other: Differences) -> Differences:
        """Return the differences that either of two comparisons has found."""
        return Differences(*(sorted({*own, *more}) for own, more in zip(self, other, strict=True)))

    @property
    def lacks_merged_file(self) -> bool:
        """Whether a foreign file has offsets that no listed file has."""
        return not set(self.foreign).isdisjoint(self.missing)


def classify(base: int, previous: FileEnd | None, *, listed: bool, announced: bool, present: bool) -> tuple[bool, bool]:
    """Return whether the file `base` is foreign, and whether its offsets are missing. The log's preceding file ends at `previous`."""
    if not listed and not announced:
        return True, previous is not None and previous.is_intact and previous.offset == base
    if not present:
        # If the previous file has these offsets, the cleaner has merged the two. After an announced merge, a corrupt
        # end may hide them, and one repair covers both.
        return False, previous is not None and previous.offset <= base and (previous.is_intact or not announced)
    is_left_from_merge = announced and previous is not None and base < previous.offset
    return is_left_from_merge, False


def compare(folder: LogFolder) -> Steps[Differences]:
    """Compare the files, after all announced swaps are complete. This reads a segment only if the next one is missing, foreign or announced.

    A checkpoint from before data version 5 has no list. Then each segment counts as listed that has left a file or an index.
    """
    checkpoint, present = folder.checkpoint, set(folder.offsets(LOG))
    listed, announced = set(checkpoint.segments) or present.union(folder.offsets(INDEX)), set(checkpoint.swapping)
    first = containing(sorted(listed), checkpoint.start_offset)
    last = tail_from = min(max(listed, default=0), checkpoint.segment)
    if checkpoint.segment in checkpoint.segments and checkpoint.is_current:
        tail_from = max(checkpoint.recovery_point, checkpoint.segment)
    unlisted = {base for base in present - listed - announced if base < tail_from}
    # A segment is missing only if a later one is there. Otherwise the log has lost its end, which the scan finds.
    last = min(last, max(present - unlisted, default=0))
    undoubted = (present & listed) - announced
    differences = Differences([], [], [])
    # The last file that belongs to the log. One before the first segment does only if the two may have been merged.
    previous = max((base for base in present & announced if base < first), default=None)
    end = None  # of that file, once it is read
    compared = unlisted | {base for base in listed | announced if base < last} | ({last} & present)
    for base in sorted(base for base in compared if base >= first):
        if base not in undoubted and previous is not None and end is None:
            end = yield from read_end(folder, previous)
        is_foreign, is_missing = classify(
            base, end, listed=base in listed, announced=base in announced, present=base in present
        )
        if is_missing and base < last:
            differences.missing.append(base)
        if is_foreign:
            differences.foreign.append(base)
            is_covered = end is not None and end.covers(base, compacts=folder.config.compacts)
            if end is None or not is_covered or not has_same_history(folder, base, end.epochs):
                differences.uncovered.append(base)
        elif base in present:
            previous, end = base, None
    return differences


def has_same_history(folder: LogFolder, base: int, epochs: Epochs) -> bool:
    """Whether the file `base` is empty, or begins with a batch whose leader epoch the log has at the same offset."""
    for _, batch, _ in aside.intact(folder.storage, folder.file(base), 0):
        if batch is None:
            return False
        begun = [epoch for epoch, start in epochs if start <= batch.last_offset]
        return batch.leader_epoch == max(begun, default=NO_EPOCH)
    return True
