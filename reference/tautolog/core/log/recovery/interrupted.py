"""Completes the changes that the last process has begun.

A swap, a truncation and a deletion each change several files, and a crash can come between any two. So the log first announces the change
in its checkpoint, or with a marker file. Recovery reads the announcement, and does the remaining steps. Each of them is idempotent.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

from tautolog.common.steps import FILE
from tautolog.core.errors import require
from tautolog.core.log.compaction.swap import finish_swaps
from tautolog.core.log.corruption import aside
from tautolog.core.log.recovery import verdicts
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.recovery.folder import INVALID, LogFolder
from tautolog.core.log.recovery.restored import file_ends, foreign
from tautolog.core.log.segments.scan import PIECE
from tautolog.core.log.segments.segment import (
    INDEX,
    LOG,
    RESCUED,
    SNAPSHOT,
    TIMEINDEX,
)
from tautolog.core.log.truncation import marker
from tautolog.core.runtime.ports import Storage
from tautolog.core.runtime.slices import Work

_DISCARDED: Final = aside.Reason("the broker stopped while it was emptying this compacted log to replicate it again")


def complete_swaps(folder: LogFolder) -> None:
    """Let each `.swap` file of the cleaner replace its old segments, and delete the files that it had not finished."""
    foreign.remove_unannounced_swaps(folder)
    folder.names = dict.fromkeys(finish_swaps(folder.storage, folder.path, list(folder.names)))


def complete_rescues(folder: LogFolder) -> None:
    """Let the copy of a removed segment take its place, even if it is partial (`core/repair/removed_segments.py`)."""
    storage = folder.storage
    for base in folder.offsets(RESCUED):
        copy = folder.file(base, RESCUED)
        if not _continues(storage, copy, folder.file(base)):
            folder.remove(base, RESCUED)
            continue
        storage.mark_dirty(copy)
        storage.sync_all()
        storage.rename(copy, folder.file(base))
        folder.report("warning", f"{folder.file(base)} was removed while it was open, and is restored from its copy")
        folder.refresh()


def _continues(storage: Storage, copy: str, path: str) -> bool:
    """Whether `copy` is a longer state of the file `path`, which may be missing.

    An operator may have put back the file that was moved, which lacks the records that were appended after the move.
    """
    size = storage.size(path)
    if storage.size(copy) <= size:
        return False
    start = max(size - PIECE, 0)
    return not size or storage.read(copy, start, size - start) == storage.read(path, start, size - start)


def complete_truncation(folder: LogFolder) -> None:
    """Sync a truncation that may not be durable, and finish the truncation of a whole log."""
    if marker.FILE in folder.names:
        _mark_dirty(folder)
        folder.sync_once()
        folder.needs_sync = True  # later steps may remove files that this truncation has left
    if folder.checkpoint.discarded_to:
        _complete_full_truncation(folder)


def _complete_full_truncation(folder: LogFolder) -> None:
    """Remove all segments, and then the announcement `discarded_to`, each after a sync (`truncation/discard.py`)."""
    storage, checkpoint = folder.storage, folder.checkpoint
    folder.report("info", f"{folder.path}: completing an interrupted truncation to offset {checkpoint.start_offset}")
    storage.append(f"{folder.path}/{marker.FILE}", b"")  # this process may be killed before its last sync, too
    folder.refresh()
    bases = folder.offsets(LOG)
    # A new folder, because a file that a power cut has brought back must not replace one that is already set aside.
    into = folder.new_aside_folder(checkpoint.start_offset, checkpoint.discarded_to, _DISCARDED) if bases else None
    _mark_dirty(folder)
    storage.sync_all()
    for base in bases:
        folder.remove(base, LOG, into if into and storage.size(folder.file(base)) else None)
    storage.sync_all()
    folder.write_checkpoint(checkpoint._replace(discarded_to=0, segments=(), sizes=(), rewritten=()), needs_sync=False)
    storage.sync_all()


def _mark_dirty(folder: LogFolder) -> None:
    """Let the next sync cover what the last process has written."""
    for name in folder.names:
        folder.storage.mark_dirty(f"{folder.path}/{name}")


def remove_obsolete_files(folder: LogFolder, facts: LogFacts) -> None:
    """Remove the files without records that a new start offset has made obsolete."""
    for offset in filter(folder.checkpoint.voids, folder.offsets(SNAPSHOT)):
        folder.sync_once()
        folder.remove(offset, SNAPSHOT)
    for offset in folder.offsets(INVALID):
        if offset < facts.start_offset:
            folder.remove(offset, INVALID)


def complete_deletion(folder: LogFolder, facts: LogFacts) -> Work:
    """Remove the files before the log's first segment. No other step deletes a segment there.

    By its name, such a file is left from a deletion. But an operator may have put it back, after another segment has
    taken its place. So it is deleted only if a restart has announced that, or if it ends at or below the start offset.
    The metadata log sets nothing aside, because its snapshot replaces these records.
    """
    checkpoint, bases = folder.checkpoint, folder.offsets(LOG)
    first = verdicts.first_needed_segment(facts, checkpoint, bases)
    deleted = []
    for base in bases[: bisect_left(bases, first)]:
        require(base < facts.start_offset, "an obsolete segment begins below the log's start", folder.path, base)
        is_swapped = base in checkpoint.swapping
        if base in checkpoint.discarded_segments or not (is_swapped or folder.watch.sets_aside):
            deleted.append(base)
            continue
        end = yield from file_ends.read_last_batches(folder, base)
        if verdicts.is_newer_than(checkpoint, base, end.last_epoch):
            foreign.set_uncovered_aside(folder, base, from_offset=base)
        elif end.offset <= facts.start_offset:
            deleted.append(base)
        elif not is_swapped or first in bases:  # otherwise the cleaner has merged the first segment into this one
            foreign.set_uncovered_aside(folder, base, from_offset=facts.start_offset)
    for base in deleted:
        folder.sync_once()
        folder.remove(base, LOG)
        folder.needs_sync |= first not in bases  # the empty log may go back to these offsets
        yield FILE


def remove_orphaned_indexes(folder: LogFolder, bases: set[int]) -> None:
    """Remove the indexes that belong to none of these segments."""
    for suffix in (INDEX, TIMEINDEX):
        for base in folder.offsets(suffix):
            if base not in bases:
                folder.remove(base, suffix)
