"""The cleaner of compacted logs. It keeps the last record of each key, at its offset.

A round first finds the last offset of each key in the dirty part, which was appended since the last round. Then it
rewrites all segments up to this point without the records that have a later one with the same key. Records without a
value (tombstones) stay for `delete.retention.ms` after the cleaner first processed them (KIP-534). The cleaner never
changes the active segment, records that may not be durable, and batches whose records cannot be read. A batch with the last sequence
number of a producer, or with the last offset of a rewritten segment, stays without its records.

Records of aborted transactions are removed at once. The marker at the end of a transaction stays while the log has a batch of this
transaction, and then for `delete.retention.ms`: a consumer that has read some of the records must find the marker, too. The last marker
of a producer stays if only this one has the producer's epoch.

Tombstones and markers also stay while any replica is not in sync, for however long. Such a replica has the old value, or the records of
the transaction. If it missed their end, it would bring a deleted key back as the leader, or commit an aborted transaction with the next one.
A follower removes only those that its leader has removed, so that its own clock decides nothing.

A round is a generator that yields the cost of each part of its work, so that the broker can answer requests in between. It
can stop at any time without loss. It writes a group of segments into one `.log.cleaned` file. When this file is
complete and durable, and the checkpoint has announced it (`listing`), it is renamed to `.log.swap`. From then on it replaces the group: in this
round, or in `finish_swaps` when the log is opened again.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from functools import partial
from typing import Final, TypeAlias

from tautolog.common.steps import ENTRY, FILE, RECORD, SPAN, Steps, bytes_cost, removal_cost
from tautolog.core.log.compaction.rewriting import cleaned_batch, emptied, with_horizon
from tautolog.core.log.config import LogConfig
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.segments.scan import scan
from tautolog.core.log.segments.segment import (
    INDEX,
    LOG,
    MAX_RELATIVE_OFFSET,
    TIMEINDEX,
    Found,
    Report,
    Segment,
    file_name,
    offsets_of,
)
from tautolog.core.runtime.disk_reads import DiskIterator
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.ports import Storage, StorageError
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER_SIZE, MAX_TIMESTAMP, Batch, parse
from tautolog.protocol.records.codecs import Codec, packing, unpacked
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Span, spans
from tautolog.protocol.records.timestamps import mend

CLEANED: Final = ".log.cleaned"
SWAP: Final = ".log.swap"
MAX_KEY_BYTES: Final = 128 << 20
"""The size of all keys in one round. The next round processes the others."""

_UNREADABLE: Final = SHIPPED.slice_cost
"""The cost of a batch that cannot be read. Its decompression may have failed only at the limit."""

WAIT: Final = -1

Round: TypeAlias = Generator[int, None, None]
"""The steps of a round. Each one yields its cost (see `slices`), or `WAIT`.

After `WAIT` the round continues when all data that was written before is durable.
"""


class Stopped(BaseException):
    """Ends a round at the point where it has paused."""


def finish_swaps(storage: Storage, folder: str, names: list[str]) -> list[str]:
    """Complete or undo interrupted changes, and return the names of the remaining files. This may wait for the disk."""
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


class Cleaner:
    """One round for the `chosen` segments of a log. `producers` are the states at the end of the log.

    `known_to` is the offset of the oldest snapshot of these states. It must show the end of each transaction whose marker is removed.
    Tombstones and markers from `purge_to` on stay, and so do those whose time ends after `expiry_ms`.
    `batches` reads a segment from an offset on, and raises at damage.

    `swap(old, new, end_offset)` lets a rewritten segment replace others. At the end, `cleaned_to` is
    the new first dirty offset, and `without_records` has the offsets of the markers whose transactions have no batch. `purged_to`
    is the offset of the first tombstone or marker that waits for its time.
    """

    def __init__(
        self,
        storage: Storage,
        report: Report,
        chosen: list[Segment],
        config: LogConfig,
        *,
        cleaned_to: int,
        end_offset: int,
        now_ms: int,
        expiry_ms: int,
        purge_to: int,
        producers: ProducerStates,
        known_to: int,
        swap: Callable[[list[Segment], Segment, int], Round],
        batches: Callable[[Segment, int], DiskIterator[Found]],
        limits: NodeLimits,
    ) -> None:
        self._limits = limits
        self.cleaned_to = cleaned_to
        self._storage = storage
        self._report = report
        self._chosen = chosen
        self._config = config
        self._ends = [*(segment.base_offset for segment in chosen[1:]), end_offset]
        self._expiry_ms = expiry_ms
        self._purge_to = purge_to
        self.purged_to = end_offset
        self._horizon_ms = min(now_ms + config.delete_retention_ms, MAX_TIMESTAMP)
        self._producers = producers
        self._known_to = known_to
        self._batches = batches
        self._swap = swap
        self.without_records: set[int] = set()
        self._in_transaction: set[int] = set()
        """The producers whose current transaction has batches, at this point of the log."""
        self._map: dict[bytes, int] = {}
        self._key_bytes = 0
        self._mapped_to = cleaned_to

    def run(self) -> Round:
        """Run the round. Raises `StorageError` and `RecordsError`; the log is valid after each error."""
        yield from self._map_keys()
        for group, end_offset in self._groups():
            try:
                yield from self._rewrite(group, end_offset)
            except (Exception, Stopped):
                # Not in `finally`: the garbage collector would run that for a simulated process that has crashed, at any later time.
                self._storage.remove(group[0].path(CLEANED))
                raise
            self._storage.remove(group[0].path(CLEANED))
        self.cleaned_to = self._mapped_to
        while self._map:  # freeing a million keys at once would be a long step
            for _ in range(min(len(self._map), 1000)):
                self._map.popitem()
            yield 100 * ENTRY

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
        """Add the keys of a batch while there is room, and return the offset after them. A damaged batch adds none."""
        buffer, batch = yield from _opened(chunk, batch)
        keys: dict[bytes, int] = {}
        mapped_to, room = batch.next_offset, self._limits.cleaner_keys - len(self._map)
        for span in spans(buffer, batch):
            offset = batch.base_offset + span.offset_delta
            if span.key_end >= 0 and offset >= dirty_from:
                key = bytes(buffer[span.key_start : span.key_end])
                if key not in self._map and key not in keys:
                    if room <= 0 or self._key_bytes >= MAX_KEY_BYTES:
                        mapped_to = offset
                        break
                    room -= 1
                    self._key_bytes += len(key)
                keys[key] = offset
            yield SPAN
        self._map |= keys
        return mapped_to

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

    def _keeps(self, buffer: Buffer, base_offset: int, span: Span, *, tombstones: bool) -> bool:
        offset = base_offset + span.offset_delta
        if offset >= self._mapped_to:  # also a tombstone, because the older values of its key may still be there
            return True
        if span.key_end < 0 or (span.value_end < 0 and not tombstones):
            return False
        return offset >= self._map.get(bytes(buffer[span.key_start : span.key_end]), -1)

    def _has_passed(self, batch: Batch) -> bool:
        """Whether the tombstones or the marker in this batch may go."""
        horizon_ms = batch.delete_horizon_ms
        return batch.last_offset < self._purge_to and horizon_ms is not None and self._expiry_ms >= horizon_ms

    def _cleaned(self, batch: Batch, chunk: Buffer) -> Steps[tuple[Buffer | None, bool]]:
        """Return the remaining part of a batch, and whether it has changed."""
        if batch.is_control:
            return self._cleaned_marker(batch, chunk)
        if batch.is_transactional:
            self._in_transaction.add(batch.producer_id)
        cleaned: bytearray | bool = False
        if not self._producers.was_aborted(batch):
            try:
                buffer, plain = yield from _opened(chunk, batch)
                tombstones = not self._has_passed(batch)
                keeps = partial(self._keeps, buffer, batch.base_offset, tombstones=tombstones)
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
        yield mend(chunk, batch)
        return (emptied(batch), batch.record_count > 0) if self._producers.is_last(batch) else (None, True)

    def _cleaned_marker(self, batch: Batch, chunk: Buffer) -> tuple[Buffer | None, bool]:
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
        is_known = batch.base_offset < self._known_to and not self._producers.was_aborted(batch)
        removable = self._has_passed(batch) and is_known and not self._producers.is_last(batch)
        return (None, True) if removable else (whole, False)

    def _rewrite(self, group: list[Segment], end_offset: int) -> Round:
        storage, path = self._storage, group[0].path(CLEANED)
        target = Segment(
            storage,
            self._report,
            group[0].folder,
            group[0].base_offset,
            interval=self._config.index_interval_bytes,
            now_ms=max(segment.modified_ms for segment in group),
        )
        storage.remove(path)
        out = bytearray()
        changed = len(group) > 1
        dropped: tuple[Batch, Buffer] | None = None
        for segment in group:
            yield FILE
            batches = self._batches(segment, segment.base_offset)
            while found := (yield from batches.next()):
                _, batch, chunk = found
                target.rewritten = batch.next_offset == end_offset
                cleaned, less = yield from self._cleaned(batch, chunk)
                # The last batch of the file stays, so it is a change only if another one follows, or if it loses records.
                changed = changed or dropped is not None or (less and cleaned is not None)
                dropped = (batch, chunk) if cleaned is None else None
                if cleaned is not None:
                    header = parse(cleaned)
                    if header.delete_horizon_ms is not None and not self._has_passed(batch):
                        self.purged_to = min(self.purged_to, batch.base_offset)
                    yield mend(cleaned, header)
                    target.note(header, target.size)
                    out += cleaned
                if len(out) >= self._limits.cleaner_write_bytes:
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
            yield from self._swap(group, target, end_offset)


def _opened(chunk: Buffer, batch: Batch) -> Steps[tuple[Buffer, Batch]]:
    buffer, plain = unpacked(chunk, batch)
    if batch.compression:
        yield bytes_cost(plain.size)
    return buffer, plain


def finish_swap(storage: Storage, segment: Segment, end_offset: int, covered: list[int] | None = None) -> Round:
    """Give a rewritten segment, which ends at `end_offset`, its final name. `covered` are the segments after its first, if known."""
    if covered is None:
        covered = _covered(storage, segment.folder, segment.base_offset, end_offset)
    yield from replace_segments(storage, segment.folder, segment.base_offset, covered, segment.write_indexes)
    segment.log_path = segment.path(LOG)
