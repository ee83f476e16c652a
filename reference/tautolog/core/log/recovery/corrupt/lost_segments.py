"""Keeps the offsets of lost data below the recovery point in the log, so that a repair can fill them.

All records there were committed. Truncating the log would give up the intact ones after the loss, and skipping the lost offsets would hide
it. So recovery adds an offset to `LogFolder.suspicions`, where the open log then looks for the corrupt range.

Only a log that has lost its end becomes shorter, and then its recovery point must move back.
"""

from __future__ import annotations

from bisect import bisect_right
from contextlib import suppress
from itertools import pairwise
from math import inf

from tautolog.common.steps import Steps
from tautolog.core.log.epochs import FILE as EPOCHS_FILE
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.recovery.facts import LogFacts
from tautolog.core.log.recovery.folder import LogFolder, advice, batch_cost, containing
from tautolog.core.log.recovery.producers import producers_at_end
from tautolog.core.log.segments.scan import scan
from tautolog.core.log.segments.segment import (
    INDEX,
    LOG,
    SNAPSHOT,
    TIMEINDEX,
    Segment,
)
from tautolog.core.runtime.slices import Work
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.timestamps import correct_max_timestamp


def add_placeholders(folder: LogFolder, facts: LogFacts, missing: list[int]) -> list[int]:
    """Create an empty file for each `missing` segment, and for each missing first one. Return all base offsets.

    Each segment keeps its name, and so its place in the checkpoint's list. Otherwise a file that the operator copies
    back would count as foreign, or as left over from a deletion.
    """
    bases, start = folder.offsets(LOG), facts.start_offset
    if facts.restorable and bases and start < bases[0] <= folder.checkpoint.segment:
        # A later start offset would look like retention. If this replica led, its followers would delete the same records.
        known = folder.checkpoint.segments or folder.offsets(INDEX)
        first = max((base for base in known if base <= start), default=start)
        missing = sorted({first, *(base for base in known if first < base < bases[0]), *missing})
    gaps: dict[int, int] = {}  # the end offset of consecutive missing segments -> their first offset
    for base in missing:
        folder.storage.append(folder.file(base), b"")
        folder.remove(base, INDEX)
        folder.remove(base, TIMEINDEX)
        folder.suspicions.append(max(base, start))
        gaps.setdefault(bases[bisect_right(bases, base)], max(base, start))
    for end_offset, first_offset in gaps.items():
        # A file that is no longer empty has been repaired, and the cleaner may have merged newer records into it.
        folder.report(
            "error",
            f"{folder.path}: the files with the offsets {first_offset} to {end_offset - 1} are missing; if they were "
            f"moved, stop the broker and copy them back, replacing only empty files; otherwise {advice(facts)}",
        )
    return sorted([*bases, *missing])


def compare_sizes(folder: LogFolder, facts: LogFacts, segments: list[Segment]) -> None:
    """Compare each segment before the recovery point with its size in the checkpoint. A shorter file has lost its end.

    A longer file may be from before its compaction. It must be cleaned again, or its values would outlive their tombstones.

    An entry of unknown size may stand for several segments (`holes.py`). So its file must reach the next entry, or the
    other segments would pass for compacted.
    """
    checkpoint = folder.checkpoint
    sizes, rewritten = dict(zip(checkpoint.segments, checkpoint.sizes, strict=False)), set(checkpoint.rewritten)
    for segment, following in pairwise(segments):
        base = segment.base_offset
        if base < checkpoint.segment and base not in checkpoint.swapping:
            has_unknown_size = sizes.get(base) == 0 if checkpoint.segments else bool(checkpoint.rewritten)
            segment.listed_size, segment.rewritten = sizes.get(base, 0), base in rewritten or has_unknown_size
            if 0 < segment.listed_size < segment.size and folder.config.compacts:
                folder.checkpoint = checkpoint._replace(cleaned_to=min(folder.checkpoint.cleaned_to, base))
            is_reported = max(base, facts.start_offset) in folder.suspicions
            if segment.has_gap and following.base_offset > facts.start_offset and not is_reported:
                size = f"has {segment.size} bytes, but had {segment.listed_size}" if segment.listed_size else "is empty"
                folder.report("warning", f"{segment.log_path} {size}; {advice(facts)}")
                folder.suspicions.append(following.base_offset - 1)
            elif has_unknown_size and segment.size:
                folder.suspicions.append(following.base_offset - 1)


def doubt_derived_state(folder: LogFolder, facts: LogFacts, segments: list[Segment]) -> Work:
    """Make the derived state provisional if a segment has grown, as when a file returns after its discard.

    The state may have been derived without those batches. This is durable before a checkpoint lists the new size.
    """
    grown_to = [
        following.base_offset for segment, following in pairwise(segments) if 0 < segment.listed_size < segment.size
    ]
    if not grown_to or not facts.restorable:
        return
    checkpoint = folder.checkpoint
    if EPOCHS_FILE in folder.names:
        folder.storage.remove(f"{folder.path}/{EPOCHS_FILE}")
    for offset in folder.offsets(SNAPSHOT):
        states = ProducerStates()
        if (yield from states.loading(folder.read(f"{offset:020d}{SNAPSHOT}"))):
            states.doubt(range(facts.start_offset, min(grown_to[-1], offset)))
            folder.storage.replace(folder.file(offset, SNAPSHOT), states.encode())
    folder.storage.sync_all()
    folder.refresh()
    if checkpoint.snapshot < 0:  # a snapshot that does not exist makes this start replay the producers
        folder.write_checkpoint(checkpoint._replace(snapshot=checkpoint.recovery_point))


def skip_corrupt_batches(folder: LogFolder, facts: LogFacts, segment: Segment) -> Steps[bool]:
    """Check the segment of the recovery point, whose indexes are lost. Return whether it is corrupt before that point.

    A scan from the start of the segment would then truncate committed records, so the segment skips to the recovery point.
    """
    folder.report("warning", f"{segment.log_path}: index missing or damaged, rebuilt")
    checkpoint, end_offset, epoch = folder.checkpoint, segment.base_offset, 0
    with suppress(RecordsError):
        for position, batch, chunk in scan(folder.storage, segment.log_path, 0, checkpoint.position, verify=True):
            if not end_offset <= batch.base_offset < batch.next_offset <= checkpoint.recovery_point:
                break
            if not epoch <= batch.leader_epoch <= (checkpoint.last_epoch or inf):  # older checkpoints have no epoch
                break
            correct_max_timestamp(chunk, batch)
            segment.note(batch, position)
            end_offset, epoch = batch.next_offset, batch.leader_epoch
            yield batch_cost(batch)
    if segment.size == checkpoint.position:
        return False
    folder.report(
        "error", f"{segment.log_path} is damaged at position {segment.size}, and is kept for a repair; {advice(facts)}"
    )
    folder.suspicions.append(end_offset)
    segment.skip_to(checkpoint.position, (checkpoint.max_timestamp, checkpoint.max_offset))
    return True


def move_recovery_point_back(
    folder: LogFolder, facts: LogFacts, segments: list[Segment], end_offset: int
) -> Steps[ProducerStates]:
    """Let the next scan begin where this one has begun, and return the producer states. A loss must be in the manifest already.

    New batches will take the place of the lost ones. With the old checkpoint, the next start would resume inside one of them, and truncate.
    """
    base = containing([segment.base_offset for segment in segments], folder.checkpoint.segment)
    checkpoint = folder.checkpoint = folder.checkpoint.scanning_from(base, snapshot=folder.checkpoint.snapshot)
    producers = yield from producers_at_end(folder, facts, segments, None, end_offset)
    if checkpoint.snapshot > end_offset:
        folder.write_snapshot(end_offset, producers.encode())
    else:
        folder.storage.sync_all()
    folder.write_checkpoint(checkpoint._replace(snapshot=min(checkpoint.snapshot, end_offset)))
    return producers
