"""The cleaner of compacted logs. It keeps the last record of each key, at its offset.

A round first finds the last offset of each key in the dirty part, which was appended since the last round. Then it
rewrites all segments up to this point without the records that have a later one with the same key. Records without a
value (tombstones) stay for `delete.retention.ms` after the cleaner first processed them (KIP-534). The cleaner never
changes the active segment, records that may not be durable, and compressed records that cannot be read. A batch with the last sequence
number of a producer, or with the last offset of a rewritten segment, stays without its records.

Records of aborted transactions are removed at once. The marker at the end of a transaction stays while the log has a batch of this
transaction, and then for `delete.retention.ms`: a consumer that has read some of the records must find the marker, too. The last marker
of a producer stays if only this one has the producer's epoch.

A round is a generator that yields after each part of its work, so that the broker can answer requests in between. It
can stop at any time without loss. It writes a group of segments into one `.log.cleaned` file. When this file is
complete and durable, it is renamed to `.log.swap`. From then on it replaces the group: in this round, or in
`finish_swaps` when the log is opened again.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial
from itertools import pairwise
from typing import Final, TypeAlias

from tautolog.core.log.config import LogConfig
from tautolog.core.log.producers import ProducerStates
from tautolog.core.log.scan import scan
from tautolog.core.log.segment import INDEX, LOG, MAX_RELATIVE_OFFSET, TIMEINDEX, Report, Segment, file_name, offsets_of
from tautolog.core.messages._base import Buffer
from tautolog.core.ports import Storage, StorageError, WhenDurable
from tautolog.core.records.batch import COMPRESSION_MASK, DELETE_HORIZON, HEADER_SIZE, Batch, parse
from tautolog.core.records.codecs import Codec, packed, plain
from tautolog.core.records.errors import RecordsError
from tautolog.core.records.record import Span, seal, spans
from tautolog.core.records.varint import write_varint

CLEANED: Final = ".log.cleaned"
SWAP: Final = ".log.swap"
MAX_KEYS: Final = 1_000_000
"""The maximum number of keys in one round. The next round processes the others."""

_PIECE: Final = 1 << 18

WAIT: Final = -1

Round: TypeAlias = Generator[int, None, None]
"""The steps of a round. Each one yields the number of bytes that it has read, or `WAIT`.

After `WAIT` the round continues when all data that was written before is durable.
"""


class Rounds:
    """Runs one round of cleaning at a time, in short steps."""

    def __init__(self, when_durable: WhenDurable) -> None:
        self._when_durable = when_durable
        self._round: Round | None = None
        self._waits = False

    def run(self, begin: Callable[[], Round], budget_bytes: int) -> bool:
        """Run one step of the current round, or of a new one. Return whether there is more work."""
        if self._waits:
            return True
        if self._round is None:
            self._round = begin()
        read = 0
        try:
            for piece in self._round:
                if piece == WAIT:
                    self._waits = True
                    self._when_durable(partial(self._continue, self._round))
                    return True
                read += piece
                if read >= budget_bytes:
                    return True
        except BaseException:
            self.stop()
            raise
        self._round = None
        return False

    def _continue(self, waited: Round) -> None:
        if self._round is waited:
            self._waits = False

    def stop(self) -> None:
        """Stop the current round. The next one completes or repeats its work."""
        if self._round is not None:
            self._round.close()
        self._round = None
        self._waits = False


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
        for _ in replace_segments(storage, folder, base_offset, end, lambda: None):  # the indexes are built later
            storage.sync_all()
    storage.sync_all()
    return storage.list(folder)


def replace_segments(
    storage: Storage, folder: str, base_offset: int, end_offset: int, write_indexes: Callable[[], None]
) -> Round:
    """Replace all segments from `base_offset` to `end_offset` by a rewritten file. It can be repeated after a crash."""
    yield WAIT  # the new file must be durable before an old one is deleted
    for covered in reversed(offsets_of(storage.list(folder), LOG)):
        if base_offset < covered < end_offset:
            for suffix in (INDEX, TIMEINDEX, LOG):
                storage.remove(file_name(folder, covered, suffix))
    for suffix in (INDEX, TIMEINDEX):
        storage.remove(file_name(folder, base_offset, suffix))
    write_indexes()
    yield WAIT  # the deletions must be durable before the new file gets its final name
    storage.rename(file_name(folder, base_offset, SWAP), file_name(folder, base_offset, LOG))


def choose(
    segments: Sequence[Segment], config: LogConfig, *, cleaned_to: int, last_stable_offset: int, now_ms: int
) -> list[Segment]:
    """Return the segments for the next round. There are none if the dirty part is too small."""
    chosen: list[Segment] = []
    clean = dirty = 0
    overdue = False
    for segment, following in pairwise(segments):
        newest = segment.largest[0] if segment.largest[0] >= 0 else segment.modified_ms
        if following.base_offset > last_stable_offset or now_ms - newest < config.min_compaction_lag_ms:
            break
        chosen.append(segment)
        if following.base_offset <= cleaned_to:
            clean += segment.size
        else:
            dirty += segment.size
            overdue = overdue or now_ms - segment.first_timestamp > config.max_compaction_lag_ms
    if dirty and (overdue or dirty > config.min_cleanable_dirty_ratio * (clean + dirty)):
        return chosen
    return []


def clean_batch(
    buffer: Buffer, batch: Batch, keep: Callable[[bytes | None, int], bool], now_ms: int, delete_retention_ms: int
) -> Buffer | None:
    """Return an uncompressed batch without the records that `keep(key, offset)` refuses, or None if no record is left.

    Tombstones are removed after the delete horizon of the batch. A batch that keeps tombstones gets a horizon if it has
    none.
    """
    horizon = batch.delete_horizon_ms
    drop_tombstones = horizon is not None and now_ms >= horizon
    kept: list[Span] = []
    tombstones = False
    for span in spans(buffer, batch):
        key = bytes(buffer[span.key_start : span.key_end]) if span.key_end >= 0 else None
        if span.value_end < 0 and drop_tombstones:
            continue
        if keep(key, batch.base_offset + span.offset_delta):
            kept.append(span)
            tombstones = tombstones or span.value_end < 0
    if not kept:
        return None
    if len(kept) == batch.record_count and (not tombstones or horizon is not None):
        return memoryview(buffer)[batch.position : batch.position + batch.size]
    attributes, base_timestamp = batch.attributes, batch.base_timestamp
    if tombstones and horizon is None:
        attributes |= DELETE_HORIZON
        base_timestamp = now_ms + delete_retention_ms
    newest = max(span.timestamp_delta for span in kept) + batch.base_timestamp
    return _rewritten(
        buffer, batch, kept, attributes, base_timestamp, batch.max_timestamp if batch.log_append_time else newest
    )


def emptied(batch: Batch) -> bytearray:
    """Return the batch without its records. It keeps the offsets, the producer and the sequence numbers."""
    return _rewritten(b"", batch, [], batch.attributes & ~COMPRESSION_MASK, batch.base_timestamp, batch.max_timestamp)


def _with_horizon(buffer: Buffer, batch: Batch, horizon_ms: int) -> bytearray:
    """Return an uncompressed batch that can be removed from `horizon_ms` on."""
    kept = list(spans(buffer, batch))
    return _rewritten(buffer, batch, kept, batch.attributes | DELETE_HORIZON, horizon_ms, batch.max_timestamp)


def _rewritten(
    buffer: Buffer, batch: Batch, kept: list[Span], attributes: int, base_timestamp: int, max_timestamp: int
) -> bytearray:
    out = bytearray(HEADER_SIZE)
    moved = batch.base_timestamp - base_timestamp
    for span in kept:
        if moved == 0:
            out += buffer[span.start : span.end]
            continue
        body = bytearray(1)
        write_varint(body, span.timestamp_delta + moved)
        write_varint(body, span.offset_delta)
        body += buffer[span.tail : span.end]
        write_varint(out, len(body))
        out += body
    seal(
        out,
        base_offset=batch.base_offset,
        leader_epoch=batch.leader_epoch,
        attributes=attributes,
        last_offset_delta=batch.last_offset_delta,
        base_timestamp=base_timestamp,
        max_timestamp=max_timestamp,
        producer_id=batch.producer_id,
        producer_epoch=batch.producer_epoch,
        base_sequence=batch.base_sequence,
        record_count=len(kept),
    )
    return out


class Cleaner:
    """One round for the `chosen` segments of a log. `producers` are the states at the end of the log.

    `known_to` is the offset of the oldest snapshot of these states. It must show the end of each transaction whose marker is removed.

    `replace(old, new)` is called when a rewritten segment has replaced others on the disk. At the end, `cleaned_to` is
    the new first dirty offset, and `without_records` has the offsets of the markers whose transactions have no batch.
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
        producers: ProducerStates,
        known_to: int,
        replace: Callable[[list[Segment], Segment], None],
    ) -> None:
        self.cleaned_to = cleaned_to
        self._storage = storage
        self._report = report
        self._chosen = chosen
        self._config = config
        self._end_offset = end_offset  # of the chosen segments
        self._now_ms = now_ms
        self._last_batches = producers.last_batches()
        self._was_aborted = producers.was_aborted
        self._known_to = known_to
        self._aborts = {ended.last_offset for ended in producers.aborted}
        self._replace = replace
        self.without_records: set[int] = set()
        self._in_transaction: set[int] = set()
        """The producers whose current transaction has batches, at this point of the log."""
        self._map: dict[bytes, int] = {}
        self._mapped_to = cleaned_to

    def run(self) -> Round:
        """Run the round. Raises `StorageError` and `RecordsError`; the log is valid after each error."""
        yield from self._map_keys()
        for group in self._groups():
            try:
                yield from self._rewrite(group)
            finally:
                self._storage.remove(group[0].path(CLEANED))
        self.cleaned_to = self._mapped_to

    def _map_keys(self) -> Round:
        dirty_from = self.cleaned_to
        for segment, end in zip(self._chosen, self._ends(), strict=True):
            if end <= dirty_from:
                continue
            read = 0
            for _, batch, chunk in segment.walk(dirty_from):
                readable = self._readable(batch, chunk)
                if readable is not None:
                    if len(self._map) + batch.record_count > MAX_KEYS and self._map:
                        return
                    buffer = readable[0]
                    for span in spans(*readable):
                        if span.key_end >= 0 and batch.base_offset + span.offset_delta >= dirty_from:
                            key = bytes(buffer[span.key_start : span.key_end])
                            self._map[key] = batch.base_offset + span.offset_delta
                self._mapped_to = batch.next_offset
                read += batch.size
                if read >= _PIECE:
                    yield read
                    read = 0
            self._mapped_to = end
            yield read

    def _ends(self) -> list[int]:
        return [*(segment.base_offset for segment in self._chosen[1:]), self._end_offset]

    def _groups(self) -> Iterator[list[Segment]]:
        """Yield groups of adjacent segments that fit into one segment, up to the end of the mapped part."""
        group: list[Segment] = []
        size = 0
        for segment, end in zip(self._chosen, self._ends(), strict=True):
            if segment.base_offset >= self._mapped_to:
                break
            too_far = group and end - group[0].base_offset > MAX_RELATIVE_OFFSET
            if group and (size + segment.size > self._config.segment_bytes or too_far):
                yield group
                group, size = [], 0
            group.append(segment)
            size += segment.size
        if group:
            yield group

    def _keeps(self, key: bytes | None, offset: int) -> bool:
        if offset >= self._mapped_to:
            return True
        return key is not None and offset >= self._map.get(key, -1)

    def _readable(self, batch: Batch, chunk: Buffer) -> tuple[Buffer, Batch] | None:
        """Return a batch without its compression, or None if the cleaner must not change it."""
        if batch.is_control or self._was_aborted(batch):
            return None
        try:
            return plain(chunk, batch)
        except RecordsError:  # nobody can read these records, and the others can still be cleaned
            return None

    def _cleaned(self, batch: Batch, chunk: Buffer) -> tuple[Buffer | None, bool]:
        """Return the remaining part of a batch, and whether it has changed."""
        if batch.is_control:
            return self._cleaned_marker(batch, chunk)
        if batch.is_transactional:
            self._in_transaction.add(batch.producer_id)
        cleaned: Buffer | None = None
        if not self._was_aborted(batch):
            readable = self._readable(batch, chunk)
            if readable is None:
                return memoryview(chunk)[batch.position : batch.position + batch.size], False
            cleaned = clean_batch(*readable, self._keeps, self._now_ms, self._config.delete_retention_ms)
        if cleaned is None:
            if self._is_last(batch):
                return emptied(batch), batch.record_count > 0
            return None, True
        if isinstance(cleaned, memoryview):
            return memoryview(chunk)[batch.position : batch.position + batch.size], False
        return packed(cleaned, parse(cleaned), Codec(batch.compression))[0], True

    def _cleaned_marker(self, batch: Batch, chunk: Buffer) -> tuple[Buffer | None, bool]:
        """The same for the marker of a transaction.

        Consumers get the list of aborted transactions. A transaction leaves this list in one round, and its marker the log in a later one.
        """
        whole, horizon = memoryview(chunk)[batch.position : batch.position + batch.size], batch.delete_horizon_ms
        if batch.producer_id in self._in_transaction:
            self._in_transaction.remove(batch.producer_id)
            return whole, False
        self.without_records.add(batch.base_offset)
        if horizon is None:
            return _with_horizon(chunk, batch, self._now_ms + self._config.delete_retention_ms), True
        is_known = batch.base_offset < self._known_to and batch.base_offset not in self._aborts
        return (None, True) if self._now_ms >= horizon and is_known and not self._is_last(batch) else (whole, False)

    def _is_last(self, batch: Batch) -> bool:
        """Whether only this batch has the last sequence number of its producer, or its epoch."""
        last_offset, epoch = self._last_batches.get(batch.producer_id, (-1, -1))
        return last_offset == batch.last_offset or (
            batch.is_control and last_offset < 0 and batch.producer_epoch == epoch
        )

    def _rewrite(self, group: list[Segment]) -> Round:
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
            read = 0
            for _, batch, chunk in scan(storage, segment.log_path, 0, segment.size, verify=True):
                cleaned, less = self._cleaned(batch, chunk)
                changed = changed or less
                dropped = (batch, chunk) if cleaned is None else None
                if cleaned is not None:
                    target.note(parse(cleaned), target.size)
                    out += cleaned
                read += batch.size
                if read >= _PIECE:
                    storage.append(path, out)
                    out = bytearray()
                    yield read
                    read = 0
            yield read
        if dropped is not None:
            batch, chunk = dropped
            last = (
                memoryview(chunk)[batch.position : batch.position + batch.size] if batch.is_control else emptied(batch)
            )
            target.note(parse(last), target.size)
            out += last
        if changed:
            storage.append(path, out)
            target.finish()
            yield WAIT
            # from now on the rewritten file is valid, also after a crash: first with this name, then with the group's name
            storage.rename(path, target.path(SWAP))
            target.log_path = target.path(SWAP)
            end_offset = next(
                end for segment, end in zip(self._chosen, self._ends(), strict=True) if segment is group[-1]
            )
            self._replace(group, target)
            yield from finish_swap(storage, target, end_offset)


def finish_swap(storage: Storage, segment: Segment, end_offset: int) -> Round:
    """Give a rewritten segment, which ends at `end_offset`, its final name if it does not have it yet."""
    if segment.log_path.endswith(SWAP):
        yield from replace_segments(storage, segment.folder, segment.base_offset, end_offset, segment.write_indexes)
        segment.log_path = segment.path(LOG)
