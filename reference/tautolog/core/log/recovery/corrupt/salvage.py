"""Sets the intact batches of an invalid tail aside, before the log is truncated.

One flipped bit early in the tail ends the log, although thousands of acknowledged batches may follow, and this replica may have their
last copy. `find_intact` looks for such batches, `decide` says what to tell the operator and the manifest, and `set_aside` acts.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from tautolog.common import steps
from tautolog.common.steps import Steps
from tautolog.core.errors import require
from tautolog.core.log.corruption import aside
from tautolog.core.log.recovery import verdicts
from tautolog.core.log.recovery.corrupt.headers import OFFSET_BYTES, has_wrong_offset
from tautolog.core.log.recovery.facts import InvalidTail, LogFacts
from tautolog.core.log.recovery.folder import LogFolder, batch_cost
from tautolog.core.log.recovery.restored.file_ends import ends_early
from tautolog.core.log.segments.segment import (
    LOG,
    file_name,
)
from tautolog.core.runtime.ports import StorageError

_NAMED_GAPS: Final = 3


class OffsetGap(NamedTuple):
    """An offset range without an intact batch. Either its bytes are `missing`, or they are corrupt."""

    first_offset: int
    end_offset: int
    missing: bool


class IntactRange(NamedTuple):
    """The offsets from the beginning of an invalid tail to the end of its last intact batch."""

    first_offset: int
    end_offset: int
    gaps: tuple[OffsetGap, ...] = ()
    corrected_offset: bytes = b""
    """The right base offset of the first batch, encoded, if that field is corrupt."""


class SalvagePlan(NamedTuple):
    """The description of the records that are set aside, and the loss to record."""

    first_offset: int
    end_offset: int
    reason: aside.Reason
    lost_end: int | None
    """The end of the synced records that no file has, or 0. With None, the manifest records nothing, not even `end_offset`."""


def find_intact(folder: LogFolder, facts: LogFacts, tail: InvalidTail) -> Steps[IntactRange | None]:
    """Search the tail for batches with a right checksum. Return None if it has none from the start offset on."""
    may_be_torn = verdicts.power_cut_explains(facts, tail.offset)
    starts = [(tail.file.base_offset, tail.position)] if tail.file else []
    starts += ((base, 0) for base in tail.later)
    first_offset, end_offset, corrected, gaps = tail.offset, 0, b"", []
    expected, ended_early = max(tail.offset, facts.start_offset), True
    for base, start in starts:
        if base > expected:  # a file's name gives its first offset, even if that batch is compacted away or corrupt
            gaps.append(OffsetGap(expected, base, missing=ended_early))
            expected = base
        intact_to = start
        for position, batch, _ in aside.intact(folder.storage, folder.file(base), start):
            if batch is None:
                yield steps.FILE
                continue
            # The first batch directly follows the valid log, so its real offset is known.
            is_first = (base, position) == starts[0]
            if tail.file and is_first and has_wrong_offset(folder, facts, tail.file, position, batch, tail.offset):
                batch.base_offset, corrected = tail.offset, tail.offset.to_bytes(OFFSET_BYTES, "big")
            if batch.base_offset < (first_offset if may_be_torn else 0):  # a power cut may have zeroed the field
                end_offset = max(end_offset, first_offset + batch.last_offset_delta + 1)
            else:
                first_offset, end_offset = min(first_offset, batch.base_offset), max(end_offset, batch.next_offset)
            if position > intact_to and batch.base_offset > expected:
                gaps.append(OffsetGap(expected, batch.base_offset, missing=False))
            if not 0 <= batch.base_offset < facts.start_offset:  # its records count even if its offset is too low
                expected += batch.last_offset_delta + 1
            expected, intact_to = max(expected, batch.next_offset), position + batch.size
            yield batch_cost(batch)
        ended_early = ends_early(folder.storage, folder.file(base), intact_to)
    first_offset = max(first_offset, facts.start_offset)
    inner_gaps = tuple(gap for gap in gaps if gap.end_offset < end_offset)
    return IntactRange(first_offset, end_offset, inner_gaps, corrected) if first_offset < end_offset else None


def decide(facts: LogFacts, offset: int, intact: IntactRange, cause: str, *, is_corrupt: bool) -> SalvagePlan:
    """Plan the salvage for a truncation at `offset`. `is_corrupt` says whether the batch there was once intact."""
    first_offset, end_offset = intact.first_offset, intact.end_offset
    if is_corrupt:
        # At least the first record of that batch counts, too. The intact batches may have lower offsets, for example if they are
        # only the values of its records.
        end_offset = max(end_offset, offset + 1)
    missing = [gap for gap in intact.gaps if gap.missing]
    if missing and missing[0].first_offset == first_offset:
        first_offset = missing[0].end_offset
    synced_end = max(facts.synced_end, facts.recovery_point)
    lost_end = max((min(gap.end_offset, synced_end) for gap in missing if gap.first_offset < synced_end), default=0)
    acknowledged = not verdicts.power_cut_explains(facts, offset)
    why = f"at a start{'' if acknowledged else ' after a power cut'}, {cause}{_describe(intact.gaps)}"
    reason = aside.Reason(why, acknowledged, differs=False)
    return SalvagePlan(first_offset, end_offset, reason, lost_end if acknowledged and facts.restorable else None)


def _describe(gaps: tuple[OffsetGap, ...]) -> str:
    text = ""
    for missing, what in ((True, "are missing from these files"), (False, "are damaged, and cannot be saved")):
        if ranges := [f"{gap.first_offset} to {gap.end_offset - 1}" for gap in gaps if gap.missing == missing]:
            text += f"; offsets {', '.join(ranges[:_NAMED_GAPS])}{' and more' * (len(ranges) > _NAMED_GAPS)} {what}"
    return text


def set_aside(folder: LogFolder, tail: InvalidTail, plan: SalvagePlan, corrected_offset: bytes) -> Steps[str]:
    """Return a new folder with a durable copy of the end of `tail.file`. The caller may then move the later segments there, and truncate."""
    require(plan.first_offset < plan.end_offset, "an offset range that is set aside is not empty", folder.path, plan)
    storage, into = folder.storage, aside.new_folder(folder.storage, folder.path, folder.wall_ms)
    try:
        aside.describe(storage, into, plan.first_offset, plan.end_offset, plan.reason)
        if tail.file:
            copy = file_name(into, tail.file.base_offset, LOG + aside.COPYING)
            if corrected_offset:  # so that the batch can be saved, and compared with the log
                storage.append(copy, corrected_offset)
            position = tail.position + len(corrected_offset)
            yield from aside.copying(storage, tail.file.path, position, tail.file.size, copy)
        for base in tail.later:
            storage.mark_dirty(folder.file(base))
        storage.sync_all()
        if tail.file:
            storage.rename(copy, copy.removesuffix(aside.COPYING))
            storage.sync_all()
        if plan.lost_end is not None:
            folder.watch.manifest.note_loss(folder.path, plan.lost_end, set_aside_to=plan.end_offset)
    except StorageError:  # the log stays closed, and is not truncated, until the disk has room
        aside.tidy(storage, into)
        raise
    folder.watch.set_aside(into)
    return into
