"""Sets aside the files that are no part of the log. `cluster health` shows a warning, or an error if the log lacks their offsets."""

from __future__ import annotations

from bisect import bisect_left
from itertools import islice
from operator import attrgetter
from typing import Final

from tautolog.common.steps import Steps
from tautolog.common.text import count
from tautolog.core.log.corruption import aside
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.recovery.folder import LogFolder, containing
from tautolog.core.log.recovery.restored import listing
from tautolog.core.log.recovery.restored.file_ends import Epochs
from tautolog.core.log.segments.segment import (
    LOG,
    SWAP,
    Segment,
)
from tautolog.protocol.records.batch import HEADER_SIZE

_FOREIGN: Final = aside.Reason(
    "their files are not part of the log, and may be from an older copy of the directory", acknowledged=False
)
_UNCOVERED: Final = aside.Reason(
    "their files are not part of the log, which may lack these records; perhaps the files were moved and put back, "
    "or the directory was copied while its broker was running"
)
_OTHER_HISTORY: Final = aside.Reason(
    "the log has other records at their offsets; perhaps their files are from a backup that is older than a "
    "`cluster give-up`, or from another partition"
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


def set_uncovered_aside(folder: LogFolder, base: int, *, from_offset: int) -> None:
    """Set aside a file before the log's first segment, whose records from this offset on were never deleted."""
    _set_aside(folder, [base], LOG, _UNCOVERED, from_offset=from_offset)


def set_other_history_aside(folder: LogFolder, bases: list[int]) -> None:
    """Set aside files that have the names of segments of the log, but other records."""
    _set_aside(folder, bases, LOG, _OTHER_HISTORY)


def set_overlapping_aside(
    folder: LogFolder, segments: list[Segment], index: int, end_offset: int, epochs: Epochs
) -> None:
    """Take the segments from `index` on out of the log if they begin below `end_offset`, where the scan of the previous segment has ended.

    No checksum covers the offsets of batches, so `end_offset` may be wrong. Unless a later file begins exactly there, only the segments
    below the recovery point count as foreign.
    """
    stop = bisect_left(segments, end_offset, index, key=attrgetter("base_offset"))
    if stop == len(segments) or segments[stop].base_offset != end_offset:
        stop = bisect_left(segments, folder.checkpoint.recovery_point, index, stop, key=attrgetter("base_offset"))
    are_leftovers = all(listing.has_same_history(folder, old.base_offset, epochs) for old in segments[index:stop])
    _take_out(folder, segments, index, stop, _FOREIGN if are_leftovers else _UNCOVERED)


def set_given_up_aside(folder: LogFolder, segments: list[Segment], index: int, end_offset: int, epoch: int) -> None:
    """Take the segments from `index` on out of the log if they begin at its end, but are older than its last `epoch`.

    After `give-up`, the new records may happen to end where a returned file begins. No checksum covers an epoch, so
    the second batch of that file must agree.
    """
    if folder.watch.sets_aside and index < len(segments) and segments[index].base_offset == end_offset:
        segment = segments[index]
        if not any(NO_EPOCH < header.leader_epoch < epoch for header in segment.headers(0, HEADER_SIZE)):
            return
        first_two = islice(aside.intact(folder.storage, segment.log_path, 0), 2)
        if all(batch is not None and batch.leader_epoch < epoch for _, batch, _ in first_two):
            _take_out(folder, segments, index, len(segments), _UNCOVERED)


def _take_out(folder: LogFolder, segments: list[Segment], index: int, stop: int, reason: aside.Reason) -> None:
    _set_aside(folder, [segment.base_offset for segment in segments[index:stop]], LOG, reason)
    for segment in segments[index:stop]:
        segment.remove()  # its indexes
    del segments[index:stop]


def _set_aside(
    folder: LogFolder, bases: list[int], suffix: str, reason: aside.Reason = _FOREIGN, *, from_offset: int = 0
) -> None:
    # An empty file may be the placeholder of a former hole, which somebody has moved away and put back.
    empty = [base for base in bases if not folder.storage.size(folder.file(base, suffix))]
    for base in empty:
        folder.remove(base, suffix)
        folder.needs_sync = True
    if not (bases := [base for base in bases if base not in empty]):
        return
    files = folder.file(bases[0], suffix) + (f" and {count(len(bases) - 1, 'more file')}" if bases[1:] else "")
    folder.report("warning", f"{files}: {reason.why}")
    into = folder.new_aside_folder(max(bases[0], from_offset), aside.UNKNOWN_END, reason)
    for base in bases:
        folder.storage.mark_dirty(folder.file(base, suffix))
    folder.storage.sync_all()
    for base in bases:
        folder.remove(base, suffix, into)
    folder.needs_sync = True
