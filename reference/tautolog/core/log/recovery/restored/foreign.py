"""Sets aside the files that are no part of the log. `cluster health` shows a warning, or an error if the log lacks their offsets."""

from __future__ import annotations

from bisect import bisect_left
from operator import attrgetter
from typing import Final

from tautolog.common.steps import Steps
from tautolog.common.text import count
from tautolog.core.log.corruption import aside
from tautolog.core.log.recovery import verdicts
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.recovery.folder import LogFolder, containing
from tautolog.core.log.recovery.restored import listing
from tautolog.core.log.segments.segment import (
    LOG,
    SWAP,
    Segment,
)
from tautolog.core.log.truncation import marker

_FOREIGN: Final = aside.Reason(
    "their files are not part of the log, and may be from an older copy of the directory", acknowledged=False
)
_UNCOVERED: Final = aside.Reason(
    "their files are not part of the log, which may lack these records; perhaps the files were moved and put back, "
    "or the directory was copied while its broker was running"
)


def remove_unannounced_swaps(folder: LogFolder) -> None:
    """A `.swap` file replaces segments only if the checkpoint announces that, or is too old to have a list.

    Any other such file is foreign. It is deleted if it is below the start of the log, or if an unfinished repair has written it.
    """
    checkpoint = folder.checkpoint
    unannounced = [base for base in folder.offsets(SWAP) if base not in checkpoint.swapping]
    if unannounced and (checkpoint.segments or checkpoint.copying):
        first = containing(checkpoint.segments, checkpoint.start_offset)
        _set_aside(folder, [base for base in unannounced if base >= first and not checkpoint.copying], SWAP)
        folder.sync_once()
        for base in unannounced:
            folder.remove(base, SWAP)
        folder.needs_sync = True


def set_unlisted_aside(folder: LogFolder) -> Steps[listing.Differences]:
    """Set aside the foreign segments below the recovery point, and return how the files differed from the list."""
    differences = yield from listing.compare(folder)
    _set_aside(folder, differences.foreign, LOG, _UNCOVERED if differences.uncovered else _FOREIGN)
    return differences


def set_undeleted_aside(folder: LogFolder, facts: LogFacts, bases: list[int], needed_from: int) -> Steps[list[int]]:
    """Check the last of the segments that recovery is about to delete, and return the `bases` that are left.

    By its name, that segment is left from an interrupted deletion. But if it has offsets at or above the start offset,
    no deletion has removed it: it was missing, another segment has taken its place, and now it has returned.
    """
    checkpoint, start = folder.checkpoint, facts.start_offset
    obsolete = verdicts.segments_before_restart(facts, checkpoint, bases)
    obsolete = obsolete or bases[: bisect_left(bases, containing(bases, needed_from))]
    lost_end, has_marker = folder.watch.manifest.of(folder.path).lost_end, marker.FILE in folder.names
    if not obsolete or verdicts.restart_explains_overlap(facts, checkpoint, lost_end, has_marker=has_marker):
        return bases
    end = yield from listing.read_end(folder, obsolete[-1])
    if end.offset <= start:
        return bases
    _set_aside(folder, obsolete[-1:], LOG, _UNCOVERED, from_offset=start)
    return [base for base in bases if base != obsolete[-1]]


def set_overlapping_aside(folder: LogFolder, segments: list[Segment], index: int, end_offset: int) -> None:
    """Take the segments from `index` on out of the log if they begin below `end_offset`, where the scan of the previous segment has ended.

    No checksum covers the offsets of batches, so `end_offset` may be wrong. Unless a later file begins exactly there, only the segments
    below the recovery point count as foreign.
    """
    stop = bisect_left(segments, end_offset, index, key=attrgetter("base_offset"))
    if stop == len(segments) or segments[stop].base_offset != end_offset:
        stop = bisect_left(segments, folder.checkpoint.recovery_point, index, stop, key=attrgetter("base_offset"))
    _set_aside(folder, [segment.base_offset for segment in segments[index:stop]], LOG)
    for segment in segments[index:stop]:
        segment.remove()  # its indexes
    del segments[index:stop]


def _set_aside(
    folder: LogFolder, bases: list[int], suffix: str, reason: aside.Reason = _FOREIGN, *, from_offset: int = 0
) -> None:
    if not bases:
        return
    files = folder.file(bases[0], suffix) + (f" and {count(len(bases) - 1, 'more file')}" if bases[1:] else "")
    folder.report("warning", f"{files}: not part of the log, perhaps from an older copy of the directory")
    into = folder.new_aside_folder(max(bases[0], from_offset), aside.UNKNOWN_END, reason)
    for base in bases:
        folder.storage.mark_dirty(folder.file(base, suffix))
    folder.storage.sync_all()
    for base in bases:
        folder.remove(base, suffix, into)
    folder.needs_sync = True
