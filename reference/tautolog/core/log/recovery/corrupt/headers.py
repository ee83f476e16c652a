"""Checks the base offset and the leader epoch of the batches in the tail.

The broker assigns these two fields, so the producer's checksum does not cover them. But they decide which log wins an election: one
flipped bit could make a stale replica look like the most complete one. So each batch is compared with its neighbours and the metadata.

Recording each log's last epoch in the manifest would not replace that comparison: a new epoch can begin after the synced end, where a batch
that is ahead of the manifest may be either valid or corrupt, unless the first append after each election waited for an extra sync. Even
then, directories of data versions 1 to 5, and those that have lost their manifest, would need the comparison to open after a crash.
"""

from __future__ import annotations

from bisect import bisect_left
from contextlib import suppress
from operator import attrgetter
from typing import Final

from tautolog.core.log.recovery.facts import LogFacts, SegmentFile
from tautolog.core.log.recovery.folder import LogFolder
from tautolog.core.log.segments.scan import scan
from tautolog.core.log.segments.segment import (
    MAX_RELATIVE_OFFSET,
    Segment,
)
from tautolog.protocol.records.batch import HEADER_SIZE, Batch
from tautolog.protocol.records.errors import RecordsError

EPOCHS_AHEAD: Final = 127
"""The last batch of a log may be this far ahead of the highest known leader epoch, because the node's metadata may be an older copy."""
OFFSET_BYTES: Final = 8
"""The size of the base offset, which is the first field of a batch."""


def epoch_fits(epoch: int, previous: int, following: int | None, known_epoch: int) -> bool:
    """Whether a batch's `epoch` is plausible between those of its neighbours.

    Epochs never decrease, and two batches that agree are right. Without a plausible `following` batch, only `known_epoch` gives a limit.
    """
    if following is not None and following >= previous:
        return previous <= epoch <= following
    return epoch == following or previous <= epoch <= max(known_epoch, previous) + EPOCHS_AHEAD


def has_wrong_offset(
    folder: LogFolder, facts: LogFacts, file: SegmentFile, position: int, batch: Batch, expected: int
) -> bool:
    """Whether the base offset of the batch at `position` is corrupt. The previous batch has ended at the offset `expected`.

    A gap can be real, because a follower copies the gaps of a compacted leader. It is not if the next batch begins exactly where this one
    would end without the gap. For the last batch, it is not if the cleaner cannot have been there, and the batch can be restored.
    """
    if not expected <= batch.base_offset <= batch.last_offset <= file.base_offset + MAX_RELATIVE_OFFSET:
        return True
    if batch.base_offset == expected:
        return False
    following = file.next_base
    if position + batch.size + HEADER_SIZE <= file.size:
        following = int.from_bytes(folder.storage.read(file.path, position + batch.size, OFFSET_BYTES), "big")
    if following is None:
        return facts.restorable and not folder.config.compacts and expected >= folder.checkpoint.cleaned_to
    return following == expected + batch.last_offset_delta + 1


class HeaderCheck:
    """Checks the batches of one scan of `segments`, in order. `epoch` is the latest leader epoch before the scan."""

    def __init__(self, folder: LogFolder, facts: LogFacts, segments: list[Segment], epoch: int) -> None:
        self._folder = folder
        self._facts = facts
        self._segments = segments
        self._epoch = min(max(epoch, 0), folder.checkpoint.last_epoch)  # either may be out of date

    def check(self, file: SegmentFile, position: int, batch: Batch, expected: int) -> None:
        """Raise `RecordsError` unless the batch can follow the previous one, which has ended at the offset `expected`."""
        if has_wrong_offset(self._folder, self._facts, file, position, batch, expected):
            raise RecordsError(f"a batch at offset {batch.base_offset} cannot follow offset {expected - 1}")
        if batch.leader_epoch != self._epoch and self._facts.known_epoch is not None:
            following = self._following_epoch(file, position + batch.size, batch.next_offset)
            if not epoch_fits(batch.leader_epoch, self._epoch, following, self._facts.known_epoch):
                raise RecordsError(f"the leader epoch {batch.leader_epoch} does not fit after {self._epoch}")
            self._epoch = batch.leader_epoch

    def _following_epoch(self, file: SegmentFile, position: int, offset: int) -> int | None:
        """Return the epoch of the next batch, if it is intact. It is at `position`, or in a segment that begins exactly at `offset`."""
        path, size, segments = file.path, file.size, self._segments
        if position == size:
            index = bisect_left(segments, offset, key=attrgetter("base_offset"))
            if index == len(segments) or segments[index].base_offset != offset:
                return None
            path, position, size = segments[index].log_path, 0, segments[index].size
        with suppress(RecordsError):
            for _, batch, _ in scan(self._folder.storage, path, position, size, verify=True, piece=HEADER_SIZE):
                return batch.leader_epoch
        return None
