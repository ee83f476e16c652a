"""The first step of both truncations that remove all records of a log (`restart.py` and `discard.py`).

One atomic write of the checkpoint empties the log. So a crash leaves all of the old log or nothing of it.
"""

from __future__ import annotations

from collections.abc import Sequence

from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.checkpoints.manifest_entry import ManifestEntry
from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.core.log.segments.local import LocalLog


def announce_empty_log(
    local: LocalLog,
    checkpoints: Checkpoints,
    manifest_entry: ManifestEntry,
    checkpoint: Checkpoint,
    *,
    offset: int,
    start_epoch: int,
    cleaned_to: int,
    discarded_segments: Sequence[int] = (),
) -> None:
    """Write `checkpoint` as that of an empty log at `offset`, and then set the offsets in memory.

    If the write raises `StorageError`, nothing has changed.
    """
    manifest_entry.announce_truncation(
        offset,
        checkpoint,
        start_offset=offset,
        start_epoch=start_epoch,
        leader_start=min(checkpoint.leader_start, offset),
        high_watermark=offset,
        cleaned_to=cleaned_to,
        segments=tuple(discarded_segments),
        sizes=(0,) * len(discarded_segments),
        rewritten=(),
    )
    local.start_offset = local.end_offset = offset
    local.set_high_watermark(offset, may_fall=True)
    local.cleaned_to = cleaned_to
    checkpoints.unscanned = 0
