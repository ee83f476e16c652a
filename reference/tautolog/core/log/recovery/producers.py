"""Rebuilds the producer states of a log from a snapshot and the batches after it."""

from __future__ import annotations

from bisect import bisect_right

from tautolog.common.steps import RECORD, Steps, bytes_cost
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.corruption import aside
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.segments.segment import (
    SNAPSHOT,
    Segment,
    file_name,
    offsets_of,
)
from tautolog.core.runtime.ports import Storage
from tautolog.protocol.records.timestamps import mend


def replay_producers(
    storage: Storage,
    folder: str,
    segments: list[Segment],
    end_offset: int,
    checkpoint: Checkpoint | None = None,
    *,
    past_damage: bool = True,
) -> Steps[ProducerStates]:
    """Build the states of all producers at `end_offset`, from the best snapshot and the batches after it.

    No producer has changed between the snapshot of a `checkpoint` and its recovery point, so these batches are not read.

    A snapshot is useless if batches after it are deleted. A transaction would stay open for ever if its marker was among them.
    A damaged header can hide a marker, too. Without `past_damage`, it raises `LostBoundary`.
    """
    starts = [segment.base_offset for segment in segments]
    first = starts[0] if starts else end_offset
    point = checkpoint or Checkpoint()
    states = ProducerStates()
    snapshot = -1
    for offset in reversed(offsets_of(storage.list(folder), SNAPSHOT)):
        path = file_name(folder, offset, SNAPSHOT)
        current_to = max(offset, point.recovery_point) if offset == point.snapshot else offset
        usable = offset <= end_offset and current_to >= first and not point.voids(offset)
        if usable and (yield from states.loading(storage.read(path, 0, storage.size(path)))):
            snapshot = offset
            break
    from_offset = max(snapshot, 0)
    if point.snapshot == snapshot and point.recovery_point <= end_offset:
        from_offset = max(from_offset, point.recovery_point)
    for segment in segments[max(bisect_right(starts, from_offset) - 1, 0) :]:
        if max(from_offset, segment.base_offset) >= end_offset:
            break
        found = segment.verified(from_offset, skip_damaged=True)
        for batch, chunk in aside.past_damage(storage, segment, from_offset, found) if past_damage else found:
            if batch.last_offset >= end_offset:
                break
            # A snapshot at the start of the log may be inside a batch, and lacks it.
            if batch.last_offset >= from_offset:
                mend(chunk, batch)
                states.observe(batch, chunk)
            yield RECORD + bytes_cost(batch.size)
            if batch.next_offset == end_offset:  # a truncation may be about to remove a damaged batch
                break
    states.changed = True
    return states
