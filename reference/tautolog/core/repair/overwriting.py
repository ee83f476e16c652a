"""Repairs a damaged range in place, with the very batches that were there.

Only damaged bytes change, so a crash at any point leaves no more damage than there was. It needs no free space and no closed segment,
and the disk replaces a bad sector when it is written.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from itertools import islice

from tautolog.common.steps import FILE, bytes_cost
from tautolog.core.log.corruption.integrity import BatchPlace, Damage
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.log import Log
from tautolog.core.repair.copies import Copy, NoCopy, Repairing, RepairSource
from tautolog.core.runtime.disk_reads import awaiting_disk
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.records.batch import HEADER, HEADER_SIZE, Batch, check

_LARGEST_SEGMENT = 2**31 - 1


def overwriting(log: Log, damage: Damage, source: RepairSource) -> Repairing[bool]:
    """Write as much of the range as `source` has. Return False if it has other batches there. Raises `NoCopy` and `StorageError`."""
    place, end, storage = damage.start, damage.end, log.local.storage
    confirmed_to = place.offset
    while place.offset < end.offset:
        at_end = end.position >= damage.segment.size and damage.segment.complete  # the file may have lost its end
        copies = yield from source.fetching(place.offset, _LARGEST_SEGMENT if at_end else end.position - place.position)
        _note_offer(log, source, copies)
        if source.last.log_start_offset > max(place.offset, log.start_offset):
            raise NoCopy("has deleted these offsets")
        if not copies:
            raise NoCopy("does not have these offsets")
        copies = _below(copies, end.offset)
        for guess in list(log.epochs.guesses):
            if confirmed_to < guess.stop and any(copy.batch.last_offset in guess for copy in copies):
                confirmed_to = yield from source.confirming(guess)
                if confirmed_to < guess.stop and not (copies := _below(copies, confirmed_to)):
                    raise NoCopy("is not in sync")
        if not log.integrity.may_have_gaps(place.offset) and copies and not _has_own_epoch(log, copies[0].batch):
            if _may_belong(log, source, copies[0].batch):
                raise NoCopy("has these offsets, but the leader epochs of this log cannot confirm its records")
            raise NoCopy("has other records at these offsets")
        same = _complete(log, damage, place, copies, grows=at_end) or (
            yield from awaiting_disk(storage, partial(_recognised, log, damage, place, copies))
        )
        if not same:
            return False
        data, last = b"".join(copy.data for copy in same), same[-1].batch
        stored = yield from awaiting_disk(storage, partial(_stored, log, damage, place.position, len(data)))
        if stored != data:  # a power cut could spoil even a write of the same bytes
            log.repair.overwrite(damage.segment, place.position, data)
        place = BatchPlace(place.position + len(data), last.next_offset)
        yield FILE + 2 * bytes_cost(len(data))
        if place.position == end.position and not at_end:
            return True
    return place.position >= end.position


def sampling_end(log: Log, damage: Damage, source: RepairSource) -> Repairing[None]:
    """Learn whether `source` has the last record of a range. It may be damaged only where the range begins."""
    with suppress(NoCopy):
        _note_offer(log, source, (yield from source.fetching(max(damage.end.offset - 1, 0), 1)))


def _note_offer(log: Log, source: RepairSource, copies: list[Copy]) -> None:
    """Markers do not count, because a replica that has discarded the range has some in its place."""
    records = (copy.batch for copy in copies if not copy.batch.is_control)
    source.offered += islice((batch for batch in records if _may_belong(log, source, batch)), 1)


def _below(copies: list[Copy], end_offset: int) -> list[Copy]:
    return [copy for copy in copies if copy.batch.next_offset <= end_offset]


def _has_own_epoch(log: Log, batch: Batch) -> bool:
    return batch.last_offset < log.start_offset or log.epochs.allows(batch.leader_epoch, batch.last_offset)


def _may_belong(log: Log, source: RepairSource, batch: Batch) -> bool:
    """Whether a batch has records that may be the damaged ones. This decides only what the operator is told.

    Another epoch is no proof against a committed batch, because the epochs of this log may be lost or corrupt, too.
    """
    is_committed = batch.next_offset <= source.last.high_watermark
    is_unknown = log.epochs.epoch_at(batch.last_offset) == NO_EPOCH
    return batch.record_count > 0 and (is_committed or is_unknown or _has_own_epoch(log, batch))


def _complete(log: Log, damage: Damage, place: BatchPlace, copies: list[Copy], *, grows: bool) -> list[Copy]:
    """Return the first copies, if compaction has removed nothing from them there or here."""
    found, (position, offset, _) = [], place
    for copy in copies:
        batch = copy.batch
        whole = batch.base_offset == offset and batch.record_count == batch.last_offset_delta + 1
        if not whole or not _has_own_epoch(log, batch):
            break
        found.append(copy)
        position, offset = position + batch.size, batch.next_offset
    if (position, offset) == damage.end[:2]:
        # After a cleaner, the same size proves nothing: a delete horizon makes a batch longer, which can hide a removed record.
        cleaned = place.offset < log.local.cleaned_to or any(copy.batch.delete_horizon_ms is not None for copy in found)
        return [] if cleaned else found
    fits = position <= (_LARGEST_SEGMENT if grows else damage.end.position)
    return found if fits and not log.integrity.may_have_gaps(place.offset) else []


def _recognised(log: Log, damage: Damage, place: BatchPlace, copies: list[Copy]) -> list[Copy]:
    """Return the copies that the damaged bytes prove to be theirs: either the stored checksum or the stored records are still right."""
    found, (position, offset, _) = [], place
    for copy in copies:
        batch = copy.batch
        if position + batch.size > damage.end.position or not _has_own_epoch(log, batch):
            continue
        stored = _stored(log, damage, position, batch.size)
        if len(stored) < max(batch.size, HEADER_SIZE):
            continue
        header = Batch(0, *HEADER.unpack_from(stored))
        # Two batches can be equal except for their offsets. After a gap, a stored offset that fits into the range may be right.
        may_be_right = offset <= header.base_offset < damage.end.offset and log.integrity.may_have_gaps(offset)
        placed = batch.base_offset == header.base_offset or (batch.base_offset == offset and not may_be_right)
        if placed and (header.crc == batch.crc or check(stored, 0, batch)):
            position, offset = position + batch.size, batch.next_offset
            found.append(copy)
    return found


def _stored(log: Log, damage: Damage, position: int, size: int) -> bytes:
    try:
        return bytes(log.local.storage.read(damage.segment.log_path, position, size))
    except StorageError:
        return b""
