"""Reads where a segment's file ends, and in which leader epoch. Recovery learns from this which offsets no file has."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple, TypeAlias

from tautolog.common import steps
from tautolog.common.steps import Steps
from tautolog.core.log.corruption import aside
from tautolog.core.log.corruption.survey import BATCH_START
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.recovery.folder import LogFolder, batch_cost
from tautolog.core.log.segments.index import OFFSET_ENTRY
from tautolog.core.log.segments.segment import INDEX
from tautolog.core.runtime.ports import Storage
from tautolog.protocol.records.batch import HEADER, HEADER_SIZE, Batch, check

Epochs: TypeAlias = Sequence[tuple[int, int]]
"""Leader epochs, each with its first offset."""
_POSITION_BYTES: Final = 4


class FileEnd(NamedTuple):
    """The offset after the last intact batch of a file, and whether the file ends with that batch."""

    offset: int
    is_intact: bool
    empty_offsets: int = 0
    """How many of the offsets at its end are in batches without records."""
    epochs: Epochs = ()
    last_batches: tuple[Batch, ...] = ()
    """The last two intact batches that `has_own_epoch`."""
    is_certain: bool = True
    """Whether the file has no record from `offset` on. Otherwise corruption may hide where it ends."""
    last_gap: int = 0
    """How many offsets the last of `last_batches` skips. Compaction leaves such a gap, and so does a corrupt offset."""

    @property
    def last_epoch(self) -> int:
        """The highest leader epoch among the batches that were read."""
        return max((epoch for epoch, _ in self.epochs), default=NO_EPOCH)

    def covers(self, base: int, *, compacts: bool) -> bool:
        """Whether the file reaches past `base`. Without compaction, an empty batch stands for discarded records."""
        return base < (self.offset if compacts else self.offset - self.empty_offsets)


def has_own_epoch(batch: Batch) -> bool:
    """Whether a leader has written this batch. A discard may guess the epoch of its empty batches and markers."""
    return batch.record_count > 0 and not batch.is_control


def read_end(folder: LogFolder, base: int, position: int = 0) -> Steps[FileEnd]:
    """Read the segment `base` from `position` to its end."""
    offset = records_end = base
    is_intact = is_in_order = True
    last_gap = 0
    epochs: dict[int, int] = {}
    last_batches = deque[Batch](maxlen=2)
    for batch_position, batch, _ in aside.intact(folder.storage, folder.file(base), position):
        is_intact = batch is not None
        if batch is not None:
            gap = batch.base_offset - offset
            is_in_order = gap >= 0  # no checksum covers the offset
            offset = batch.next_offset
            position = batch_position + batch.size
            epochs.setdefault(batch.leader_epoch, batch.base_offset)
            if batch.record_count:
                records_end = offset
            if has_own_epoch(batch):
                last_batches.append(batch)
                last_gap = gap
        yield steps.FILE if batch is None else batch_cost(batch)
    is_certain = is_in_order and (is_intact or ends_early(folder.storage, folder.file(base), position))
    return FileEnd(
        offset, is_intact, offset - records_end, [*epochs.items()], tuple(last_batches), is_certain, last_gap
    )


def read_last_batches(folder: LogFolder, base: int) -> Steps[FileEnd]:
    """`read_end` for a caller that needs only the last intact batches.

    An interrupted deletion can leave terabytes, so this begins at the last entry but one of the index. That index may
    be from another file of the same name, but the last intact batch after any position is the last one of the file.
    """
    index = folder.file(base, INDEX)
    if (size := folder.storage.size(index)) >= OFFSET_ENTRY:
        entry_end = max(size - OFFSET_ENTRY, OFFSET_ENTRY)
        position = int.from_bytes(folder.storage.read(index, entry_end - _POSITION_BYTES, _POSITION_BYTES), "big")
        end = yield from read_end(folder, base, position)
        if end.is_intact and end.offset > base and len(end.last_batches) > 1:
            return end
    return (yield from read_end(folder, base))


class FileEnds:
    """`read_last_batches` for the steps of one recovery, which reads each file once."""

    def __init__(self, folder: LogFolder) -> None:
        self._folder = folder
        self._ends: dict[int, FileEnd] = {}

    def reading(self, base: int) -> Steps[FileEnd]:
        """Return the end of the segment `base`."""
        if base not in self._ends:
            self._ends[base] = yield from read_last_batches(self._folder, base)
        return self._ends[base]

    def forget(self) -> None:
        """Read the files again, because a read can return wrong bytes once."""
        self._ends.clear()


def ends_early(storage: Storage, path: str, position: int) -> bool:
    """Whether a file ends at this position, or inside the batch that begins there."""
    available = storage.size(path) - position
    if available < HEADER_SIZE:
        return True
    header = storage.read(path, position, HEADER_SIZE)
    batch = Batch(0, *HEADER.unpack_from(header))
    if available >= batch.size or not BATCH_START.match(header):
        return False
    # No checksum covers the length. If only that field is corrupt, the available bytes are the whole batch.
    return not check(storage.read(path, position, available), 0, batch)
