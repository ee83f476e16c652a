"""The cleaner of compacted logs. It keeps the last record of each key, at its offset.

A round first finds the last offset of each key in the dirty part, which was appended since the last round. Then it
rewrites all segments up to this point without the records that have a later one with the same key. Records without a
value (tombstones) stay for `delete.retention.ms` after the cleaner first processed them (KIP-534). The cleaner never
changes the active segment, records that may not be durable, and batches whose records cannot be read. A batch with the last sequence
number of a producer, or with the last offset of a rewritten segment, stays without its records.

So does the first batch of each leader epoch, because a replica that copies this log learns from the batches where the epochs begin. Without
it, that replica would take the gap for a part of the previous epoch. As the leader, it would then let a deposed leader keep records there
that were never committed. Each file keeps the first batch of its first epoch, too, because retention may remove the files before it. Epoch
0 needs none, since it follows no other.

Records of aborted transactions are removed at once. The marker at the end of a transaction stays while the log has a batch of this
transaction, and then for `delete.retention.ms`: a consumer that has read some of the records must find the marker, too. The last marker
of a producer stays if no other batch has the producer's epoch.

Tombstones and markers also stay while any replica is not in sync, for however long. Such a replica has the old value, or the records of
the transaction. If it missed their end, it would bring a deleted key back as the leader, or commit an aborted transaction with the next one.
A follower removes only those that its leader has removed, so that its own clock decides nothing.

The cleaner writes each group of small segments into one `.log.cleaned` file, which then replaces the group (`swap.py`). So it can stop
at any point without loss.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

from tautolog.common.steps import ENTRY, FILE, RECORD, SPAN, Steps, bytes_cost
from tautolog.core.log.compaction.rewriting import cleaned_batch, emptied, field_groups, with_horizon
from tautolog.core.log.compaction.rounds import Round, Stopped
from tautolog.core.log.compaction.swap import Swaps
from tautolog.core.log.corruption.integrity import Integrity
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.scan import PIECE
from tautolog.core.log.segments.segment import (
    CLEANED,
    MAX_RELATIVE_OFFSET,
    Found,
    Segment,
)
from tautolog.core.runtime.disk_reads import DiskIterator
from tautolog.core.runtime.jumps import Expiry
from tautolog.core.runtime.limits import SHIPPED
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER_SIZE, MAX_TIMESTAMP, Batch, parse
from tautolog.protocol.records.codecs import Codec, packing, unpacked
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.timestamps import correct_max_timestamp

MAX_KEY_BYTES: Final = 128 << 20
"""The size of all keys in one round. The next round processes the others."""

_UNREADABLE: Final = SHIPPED.slice_cost
"""The cost of a batch that cannot be read. Its decompression may have failed only at the limit."""


class Cleaner:
    """One pass over the `chosen` segments, which are the first ones of the log.

    Tombstones and markers stay if they are at or above `purge_to`, or if their delete horizon has not passed by
    `expiry`.
    """

    def __init__(
        self,
        local: LocalLog,
        integrity: Integrity,
        swaps: Swaps,
        chosen: list[Segment],
        now_ms: int,
        expiry: Expiry,
        purge_to: int,
    ) -> None:
        self._local, self._integrity, self._swaps = local, integrity, swaps
        self._config, self._producers = local.config, local.producers
        self._chosen, self._ends = chosen, local.base_offsets[1 : len(chosen) + 1]
        self._expiry, self._purge_to = expiry, purge_to
        self._horizon_ms = min(now_ms + local.config.delete_retention_ms, MAX_TIMESTAMP)
        self._oldest_snapshot = min(local.snapshots.offsets, default=0)
        """Markers from this offset on stay, because a replay from that snapshot needs them to end their transactions."""
        self.cleaned_to = max(local.cleaned_to, local.start_offset)
        """The first dirty offset. It moves at the end of `run`."""
        self.purged_to = self._ends[-1]
        """The offset of the first tombstone or marker that still waits for its removal."""
        self.without_records: set[int] = set()
        """The offsets of the markers whose transactions have no batch left."""
        self._in_transaction: set[int] = set()
        """The producers whose current transaction has batches, at this point of the log."""
        self._map: dict[bytes, int] = {}
        """The offset map: the last offset of each key between `cleaned_to` and `_mapped_to`."""
        self._key_bytes = 0
        self._mapped_to = self.cleaned_to

    def run(self) -> Round:
        """Run the round. Raises `StorageError` and `RecordsError`; the log is valid after each error."""
        yield from self._map_keys()
        for group, end_offset in self._groups():
            try:
                yield from self._rewrite(group, end_offset)
            except (Exception, Stopped):
                # Not in `finally`: the garbage collector would run that for a simulated process that has crashed, at any later time.
                self._local.storage.remove(group[0].path(CLEANED))
                raise
            self._local.storage.remove(group[0].path(CLEANED))
        self.cleaned_to = self._mapped_to
        while self._map:  # freeing a million keys at once would be a long step
            for _ in range(min(len(self._map), 1000)):
                self._map.popitem()
            yield 100 * ENTRY

    def _batches(self, segment: Segment, offset: int) -> DiskIterator[Found]:
        """Corruption raises an error, unless it is below the start of the log. Then the new file simply leaves it out."""
        ends = (damage.end.offset for damage in self._integrity.damages)
        offset = max([offset, *(end for end in ends if end <= self._local.start_offset)])
        return DiskIterator(self._local.storage, partial(self._integrity.batches, segment, offset, PIECE))

    def _map_keys(self) -> Round:
        dirty_from = self.cleaned_to
        for segment, end in zip(self._chosen, self._ends, strict=True):
            if end <= dirty_from:
                continue
            yield FILE
            batches = self._batches(segment, dirty_from)
            while found := (yield from batches.next()):
                _, batch, chunk = found
                yield RECORD + bytes_cost(batch.size)
                mapped_to = batch.next_offset
                if not batch.is_control and not self._producers.was_aborted(batch):
                    try:
                        mapped_to = yield from self._map_batch(batch, chunk, dirty_from)
                    except RecordsError:  # nobody can read these records, and the others can still be cleaned
                        yield _UNREADABLE
                self._mapped_to = mapped_to
                if mapped_to < batch.next_offset:
                    return
            self._mapped_to = end

    def _map_batch(self, batch: Batch, chunk: Buffer, dirty_from: int) -> Steps[int]:
        """Add the keys of a batch while there is room, and return the offset after them. A corrupt batch adds none."""
        buffer, batch = yield from _opened(chunk, batch)
        keys: dict[bytes, int] = {}
        mapped_to = yield from self._collect_keys(buffer, batch, dirty_from, keys)
        self._map |= keys
        return mapped_to

    def _collect_keys(self, buffer: Buffer, batch: Batch, dirty_from: int, keys: dict[bytes, int]) -> Steps[int]:
        room = self._local.limits.cleaner_keys - len(self._map)
        base_offset = batch.base_offset
        for group in field_groups(buffer, batch):
            for _, _, _, offset_delta, _, key_start, key_end, _, _, _, _ in group:
                offset = base_offset + offset_delta
                if key_end < 0 or offset < dirty_from:
                    continue
                key = bytes(buffer[key_start:key_end])
                if key not in self._map and key not in keys:
                    if room <= 0 or self._key_bytes >= MAX_KEY_BYTES:
                        return offset
                    room -= 1
                    self._key_bytes += len(key)
                keys[key] = offset
            yield SPAN * len(group)
        return batch.next_offset

    def _groups(self) -> Iterator[tuple[list[Segment], int]]:
        """Yield groups of adjacent segments that fit into one segment, with their end offset, up to the end of the mapped part."""
        group: list[Segment] = []
        size = group_end = 0
        for segment, end in zip(self._chosen, self._ends, strict=True):
            if segment.base_offset >= self._mapped_to:
                break
            too_far = group and end - group[0].base_offset > MAX_RELATIVE_OFFSET
            if group and (size + segment.size > self._config.segment_bytes or too_far):
                yield group, group_end
                group, size = [], 0
            group.append(segment)
            size, group_end = size + segment.size, end
        if group:
            yield group, group_end

    def _keeps(self, keeps_tombstones: bool, offset: int, key: bytes | None, is_tombstone: bool) -> bool:  # noqa: FBT001  # speed
        if offset >= self._mapped_to:  # also a tombstone, because the older values of its key may still be there
            return True
        if key is None or (is_tombstone and not keeps_tombstones):
            return False
        return offset >= self._map.get(key, -1)

    def _has_passed(self, batch: Batch) -> bool:
        """Whether the tombstones or the marker in this batch may go."""
        horizon_ms = batch.delete_horizon_ms
        if batch.last_offset >= self._purge_to or horizon_ms is None:
            return False
        retention_ms = self._config.delete_retention_ms
        return self._expiry.reaches(horizon_ms - retention_ms, retention_ms)  # from the round that set the horizon

    def _cleaned(self, batch: Batch, chunk: Buffer, *, begins_epoch: bool) -> Steps[tuple[Buffer | None, bool]]:
        """Return the remaining part of a batch, and whether it has changed."""
        stays = begins_epoch or self._producers.is_last(batch)
        if batch.is_control:
            return self._cleaned_marker(batch, chunk, stays=stays)
        if batch.is_transactional:
            self._in_transaction.add(batch.producer_id)
        cleaned: bytearray | bool = False
        if not self._producers.was_aborted(batch):
            try:
                buffer, plain = yield from _opened(chunk, batch)
                tombstones = not self._has_passed(batch)
                keeps = partial(self._keeps, tombstones)
                cleaned = yield from cleaned_batch(buffer, plain, keeps, self._horizon_ms)
            except RecordsError:
                yield _UNREADABLE
                cleaned = True
        if isinstance(cleaned, bytearray):
            if batch.compression:
                body = memoryview(cleaned)[HEADER_SIZE:]
                cleaned, _ = yield from packing(cleaned, parse(cleaned), body, Codec(batch.compression))
            return cleaned, True
        if cleaned:
            return memoryview(chunk)[batch.position : batch.position + batch.size], False
        yield correct_max_timestamp(chunk, batch)
        return (emptied(batch), batch.record_count > 0) if stays else (None, True)

    def _cleaned_marker(self, batch: Batch, chunk: Buffer, *, stays: bool) -> tuple[Buffer | None, bool]:
        """Return the marker of a transaction if it stays, and whether it has changed.

        Consumers get the list of aborted transactions. A transaction leaves this list in one round, and its marker
        leaves the log in a later round.
        """
        whole, horizon = memoryview(chunk)[batch.position : batch.position + batch.size], batch.delete_horizon_ms
        if batch.producer_id in self._in_transaction:
            self._in_transaction.remove(batch.producer_id)
            return whole, False
        self.without_records.add(batch.base_offset)
        if horizon is None:
            return with_horizon(chunk, batch, self._horizon_ms), True
        is_known = batch.base_offset < self._oldest_snapshot and not self._producers.was_aborted(batch)
        removable = self._has_passed(batch) and is_known and not stays
        return (None, True) if removable else (whole, False)

    def _rewrite(self, group: list[Segment], end_offset: int) -> Round:
        storage, path = self._local.storage, group[0].path(CLEANED)
        target = self._local.new_segment(group[0].base_offset, max(segment.modified_ms for segment in group))
        target.interval = self._config.index_interval_bytes  # a round keeps the configs with which it began
        storage.remove(path)
        out = bytearray()
        changed, leader_epoch = len(group) > 1, 0
        dropped: tuple[Batch, Buffer] | None = None
        for segment in group:
            yield FILE
            batches = self._batches(segment, segment.base_offset)
            while found := (yield from batches.next()):
                _, batch, chunk = found
                target.rewritten = batch.next_offset == end_offset
                cleaned, less = yield from self._cleaned(batch, chunk, begins_epoch=batch.leader_epoch > leader_epoch)
                leader_epoch = batch.leader_epoch
                # The last batch of the file stays, so it is a change only if another one follows, or if it loses records.
                changed = changed or dropped is not None or (less and cleaned is not None)
                dropped = (batch, chunk) if cleaned is None else None
                if cleaned is not None:
                    header = parse(cleaned)
                    if header.delete_horizon_ms is not None and not self._has_passed(batch):
                        self.purged_to = min(self.purged_to, batch.base_offset)
                    yield correct_max_timestamp(cleaned, header)
                    target.note(header, target.size)
                    out += cleaned
                if len(out) >= self._local.limits.cleaner_write_bytes:
                    storage.append(path, out)
                    out = bytearray()
                yield 2 * (RECORD + bytes_cost(batch.size))
        if dropped is not None:
            batch, chunk = dropped
            last = (
                memoryview(chunk)[batch.position : batch.position + batch.size] if batch.is_control else emptied(batch)
            )
            target.note(parse(last), target.size)
            out += last
            changed = changed or len(last) != batch.size
        if changed:
            storage.append(path, out)
            yield from self._swaps.swapping(group, target)


def _opened(chunk: Buffer, batch: Batch) -> Steps[tuple[Buffer, Batch]]:
    buffer, plain = unpacked(chunk, batch)
    if batch.compression:
        yield bytes_cost(plain.size)
    return buffer, plain
