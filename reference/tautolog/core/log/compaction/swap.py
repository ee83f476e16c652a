"""Replaces segments by a rewritten file, so that a power cut leaves either the old segments or the new one.

The name of the new file is the state of the swap. A sync lies between these steps:

1. `.log.cleaned` is written, and the checkpoint announces which segments it will replace. A recovery deletes such a file.
2. It is renamed to `.log.swap`. This is the commit point: readers use the new file, and a recovery completes the swap.
3. The old files are removed, and the new indexes are written.
4. The file is renamed to `.log`.
5. The checkpoint withdraws the announcement.

The announcement lets a recovery tell a swap from missing segments, and from a file that does not belong to this log.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import pairwise

import attrs

from tautolog.common.steps import FILE, removal_cost
from tautolog.core.errors import require
from tautolog.core.log.checkpoints.writer import NO_SWAP, STAGING, Checkpoints, SwapState
from tautolog.core.log.compaction.rounds import WAIT, Round
from tautolog.core.log.corruption.integrity import Integrity
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.scan import scan
from tautolog.core.log.segments.segment import CLEANED, INDEX, LOG, SWAP, TIMEINDEX, Segment, file_name, offsets_of
from tautolog.core.runtime.ports import Storage, StorageError
from tautolog.protocol.records.errors import RecordsError


@attrs.define(eq=False)
class Swaps:
    """The swaps of one log. A swap may be stopped at each `yield`, and `finishing` completes it later."""

    _local: LocalLog
    _integrity: Integrity
    _checkpoints: Checkpoints

    @property
    def is_unfinished(self) -> bool:
        """Whether a segment of the log does not have its final name yet."""
        return any(segment.log_path.endswith(SWAP) for segment in self._local.segments)

    def swapping(self, old: list[Segment], new: Segment) -> Round:
        """Replace adjacent segments by one whose batches are in its `.log.cleaned` file."""
        checkpoints, base_offsets = self._checkpoints, [segment.base_offset for segment in old]
        require(checkpoints.swap is not STAGING, "an announcement covers no file of a stopped repair", new.folder)
        checkpoints.swap = SwapState(tuple(sorted({*checkpoints.swap.announced, *base_offsets})))
        checkpoints.write()
        yield WAIT
        self._rename_to_swap(new)
        self._local.replace_segments(old, [new])
        self._integrity.forget()
        yield from self._replacing_files(new, base_offsets[1:])

    def swapping_together(self, old: list[Segment], new: list[Segment]) -> Round:
        """Replace each of these adjacent segments by a new one, all of them or none. A repair needs this.

        A power cut could keep only some of several renames. So here the renames come first, and the announcement is the commit point.
        """
        checkpoints, base_offsets = self._checkpoints, tuple(segment.base_offset for segment in new)
        yield from self.finishing()
        yield WAIT  # an earlier announcement may end only when its final names are durable
        checkpoints.swap = STAGING
        checkpoints.write()
        yield WAIT
        for segment in new:
            self._rename_to_swap(segment)
            yield FILE
        yield WAIT
        checkpoints.write(swapping=base_offsets, copying=0)
        checkpoints.swap = SwapState(base_offsets)
        self._local.replace_segments(old, new)
        self._integrity.forget()
        yield from self.finishing()

    def finishing(self) -> Round:
        """Complete the swaps that have passed their commit point. Staged files go, before a later announcement could make them valid."""
        storage, folder = self._local.storage, self._local.folder
        if self._checkpoints.swap is STAGING:
            for base_offset in offsets_of(storage.list(folder), SWAP):
                storage.remove(file_name(folder, base_offset, SWAP))
            yield WAIT
            self._checkpoints.swap = NO_SWAP
        for segment, following in pairwise(self._local.segments.copy()):
            if segment.log_path.endswith(SWAP):
                covered = _covered(storage, folder, segment.base_offset, following.base_offset)
                yield from self._replacing_files(segment, covered)

    def _rename_to_swap(self, segment: Segment) -> None:
        segment.finish()
        self._local.storage.rename(segment.path(CLEANED), segment.path(SWAP))
        segment.log_path = segment.path(SWAP)

    def _replacing_files(self, segment: Segment, covered: list[int]) -> Round:
        local = self._local
        yield from replace_segments(local.storage, local.folder, segment.base_offset, covered, segment.write_indexes)
        segment.log_path = segment.path(LOG)
        local.reader.forget()
        self._integrity.forget()
        local.when_durable(partial(self.withdraw, self._checkpoints.swap))

    def withdraw(self, swap: SwapState) -> None:
        """End an announcement whose final names are durable. It stays if another swap has begun since, or was stopped."""
        if swap.announced and swap is self._checkpoints.swap and not self.is_unfinished and not self._local.abandoned:
            self._checkpoints.swap = NO_SWAP
            with suppress(StorageError):  # then the next checkpoint withdraws it
                self._checkpoints.write()

    def check_invariants(self) -> None:
        """A recovery would accept each `.log.swap` file from which the log reads."""
        for segment in self._local.segments:
            if segment.log_path.endswith(SWAP):
                is_announced = segment.base_offset in self._checkpoints.written.swapping
                require(is_announced, "the checkpoint announces each unfinished swap", segment.log_path)


def _covered(storage: Storage, folder: str, base_offset: int, end_offset: int) -> list[int]:
    """Return the segments on the disk that a rewritten file replaces, except the first one."""
    return [base for base in offsets_of(storage.list(folder), LOG) if base_offset < base < end_offset]


def replace_segments(
    storage: Storage, folder: str, base_offset: int, covered: list[int], write_indexes: Callable[[], None]
) -> Round:
    """Replace the segment at `base_offset` and the `covered` ones after it by a rewritten file. It can be repeated after a crash."""
    yield WAIT  # the new file must be durable before an old one is deleted
    for base in reversed(covered):
        yield 2 * FILE + removal_cost(storage.size(file_name(folder, base, LOG)))
        for suffix in (INDEX, TIMEINDEX, LOG):
            storage.remove(file_name(folder, base, suffix))
    for suffix in (INDEX, TIMEINDEX):
        storage.remove(file_name(folder, base_offset, suffix))
    write_indexes()
    yield WAIT  # the deletions must be durable before the new file gets its final name
    storage.rename(file_name(folder, base_offset, SWAP), file_name(folder, base_offset, LOG))


def finish_swaps(storage: Storage, folder: str, names: list[str]) -> list[str]:
    """In a recovery, complete or undo interrupted swaps, and return the names of the remaining files. This may wait for the disk."""
    if not any(name.endswith((CLEANED, SWAP)) for name in names):
        return names
    for name in names:
        if name.endswith(CLEANED):
            storage.remove(f"{folder}/{name}")
    for base_offset in offsets_of(names, SWAP):
        swap = file_name(folder, base_offset, SWAP)
        storage.mark_dirty(swap)
        end = base_offset
        try:
            for _, batch, _ in scan(storage, swap, 0, storage.size(swap), verify=False):
                end = batch.next_offset
        except RecordsError as error:
            raise StorageError(f"{swap} is damaged: {error}") from None
        covered = _covered(storage, folder, base_offset, end)
        # The indexes are built later.
        for cost in replace_segments(storage, folder, base_offset, covered, lambda: None):
            if cost == WAIT:
                storage.sync_all()
    storage.sync_all()
    return storage.list(folder)
