"""Repairs a damaged range if the other replica has other batches there, because each replica compacts by itself.

Its batches cannot simply take the place of the damaged ones:

* It may have removed a tombstone or a marker in the range, while this log still has the older records. A deleted key would return. So
  this log first drops all earlier records that the other replica has dropped, segment by segment from the start, as the cleaner does.
* It may still have a record in the range whose tombstone or marker this log has removed. Such a record is left out. If it is a
  committed tombstone, the older values of its key are left out, too.

Each segment is replaced in the cleaner's way, so each state in between is a valid compaction, also after a crash.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from functools import partial
from typing import Final

from tautolog.common.steps import SPAN, Steps, bytes_cost
from tautolog.core.log.integrity import Damage
from tautolog.core.log.log import Log
from tautolog.core.log.rewriting import cleaned_batch
from tautolog.core.repair.copies import Copy, NoCopy, Repairing, RepairSource
from tautolog.core.repair.replacing import Replacement
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER_SIZE, MAX_TIMESTAMP, Batch, parse
from tautolog.protocol.records.codecs import Codec, packing, unpacked
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Span, spans

MOST_BYTES: Final = 128 << 20
"""The copies for one segment are held in memory."""
_CATCH_UP: Final = 10, 200
"""How often and how many milliseconds to wait for a follower to learn the high watermark."""


class Merge:
    """One attempt for the first damaged segment of `log`."""

    def __init__(self, runtime: Runtime, log: Log, source: RepairSource, replacement: Replacement) -> None:
        self._runtime = runtime
        self._log = log
        self._source = source
        self._replacement = replacement
        self._segment = log.integrity.unrepaired[0].segment
        self._damages = [damage for damage in log.integrity.damages if damage.segment is self._segment]
        self._stable = log.producers.last_stable_offset(log.high_watermark)
        self._ahead: deque[Copy] = deque()
        """The other replica's batches from the one that the rewriting has reached."""

    def run(self) -> Repairing[None]:
        """Raises `NoCopy` and `StorageError`. The log is valid after each error."""
        log, segment = self._log, self._segment
        if self._damages[-1].end.offset > self._stable:
            raise NoCopy("has other batches at these offsets, and they are not committed yet")
        yield from self._comparing_histories()
        copies = yield from self._copying()
        lacking = self._first_incomplete(copies)
        if lacking is not None and not log.integrity.may_have_gaps(lacking.start.offset):
            raise NoCopy("lacks records at these offsets")
        kept = {copy.batch.base_offset: copy.data for copy in copies}
        if copies and log.integrity.may_have_gaps(self._damages[0].start.offset):
            kept = yield from self._without_deleted(copies)
            if [copy.data for copy in (yield from self._copying())] != [copy.data for copy in copies]:
                raise NoCopy("has just compacted these offsets")  # and perhaps removed a tombstone before it was read
        yield from self._replacement.closing(segment)
        if lacking is not None:
            for earlier in log.segments[: log.segments.index(segment)]:
                if log.integrity.end_of(earlier) > log.start_offset:
                    yield from self._replacement.rewriting(earlier, {}, partial(self._intersected, segment.base_offset))
        log.clean_again_from(self._damages[0].start.offset)
        compared_to = 0 if lacking is None else self._damages[-1].start.offset
        yield from self._replacement.rewriting(segment, kept, partial(self._intersected, compared_to))

    # what the other replica has

    def _comparing_histories(self) -> Repairing[None]:
        """A missing batch means compaction only if the other log is the same up to the stable offset of this one."""
        source, epoch = self._source, self._log.epochs.epoch_at(self._stable - 1)
        for _ in range(_CATCH_UP[0]):
            yield from source.fetching(self._stable, 1, epoch)
            if source.last.last_stable_offset >= self._stable:
                break
            yield partial(self._runtime.after, _CATCH_UP[1])
        else:
            raise NoCopy("is not in sync")
        if source.last.diverging_epoch.epoch != epoch or source.last.diverging_epoch.end_offset < self._stable:
            raise NoCopy("has other records at these offsets")

    def _copying(self) -> Repairing[list[Copy]]:
        found, size = [], 0
        for damage in self._damages:
            offset = max(damage.start.offset, self._log.start_offset)
            while offset < damage.end.offset:
                copies = yield from self._next(offset)
                offset = copies[-1].batch.next_offset
                for copy in copies:
                    if copy.batch.base_offset < damage.end.offset and not self._has_emptied(copy.batch, damage):
                        if copy.batch.base_offset < damage.start.offset or copy.batch.next_offset > damage.end.offset:
                            raise NoCopy("has other batches around these offsets")
                        found.append(copy)
                        size += copy.batch.size
                if size > MOST_BYTES:
                    raise NoCopy(f"has compacted these offsets differently, and they have more than {MOST_BYTES} bytes")
        return found

    def _has_emptied(self, batch: Batch, damage: Damage) -> bool:
        """Whether an earlier repair has removed this batch, and left an empty one with its last offset right after the damage."""
        own = self._log.batch_at(batch.last_offset) if batch.last_offset == damage.end.offset else None
        return own is not None and own.last_offset == batch.last_offset and not own.record_count

    def _next(self, offset: int) -> Repairing[list[Copy]]:
        """Return some batches. The cleaner keeps the last offset of a log, so there is one below the stable offset."""
        copies = yield from self._source.fetching(offset)
        if self._source.last.log_start_offset > offset:
            raise NoCopy("has deleted these or earlier offsets")
        if not copies or self._source.last.last_stable_offset < self._stable:
            raise NoCopy("is not in sync")
        return copies

    def _first_incomplete(self, copies: list[Copy]) -> Damage | None:
        """Return the first range of which the other replica lacks a record."""
        for damage in self._damages:
            start, end = max(damage.start.offset, self._log.start_offset), damage.end.offset
            whole = (copy.batch for copy in copies if copy.batch.record_count == copy.batch.last_offset_delta + 1)
            covered = sum(max(min(batch.next_offset, end) - max(batch.base_offset, start), 0) for batch in whole)
            if covered < end - start:
                return damage
        return None

    def _without_deleted(self, copies: list[Copy]) -> Repairing[dict[int, memoryview]]:
        """Return the copies by their offsets, without the records that this log must not get back."""
        log = self._log
        wanted: list[Copy] = []
        keys: set[bytes] = set()
        for copy in copies:
            batch = copy.batch
            forgotten = copy.aborted and not batch.is_control and not log.producers.was_aborted(batch)
            never_had = batch.leader_epoch != log.epochs.epoch_at(batch.last_offset)
            if not forgotten and not never_had and (batch.record_count or log.producers.is_last(batch)):
                wanted.append(copy)
                keys.update(key for _, key, _ in _keys(copy.data, batch))
                yield batch.record_count * SPAN
        deleted, unmarked = yield from self._removed_ends(wanted, keys)
        for batch, data, aborted in wanted:
            if batch.base_offset in unmarked and not aborted:  # it is left out, but its tombstones were committed
                for offset, key, is_tombstone in _keys(data, batch):
                    if is_tombstone:
                        deleted[key] = max(offset, deleted.get(key, -1))
                yield batch.record_count * SPAN
        kept: dict[int, memoryview] = {}
        for batch, data, _ in wanted:
            if batch.base_offset not in unmarked:
                gone = {offset for offset, key, _ in _keys(data, batch) if offset < deleted.get(key, -1)}
                if (rest := (yield from self._without(batch, data, gone))) is not None:
                    kept[batch.base_offset] = memoryview(rest)
        return kept

    def _removed_ends(self, wanted: list[Copy], keys: set[bytes]) -> Repairing[tuple[dict[bytes, int], set[int]]]:
        """Read the rest of the other log, for tombstones and markers that this one no longer has.

        Return the offset of such a tombstone for each key, and the offsets of the batches with such a marker.
        """
        offsets = {copy.batch.base_offset for copy in wanted}
        deleted: dict[bytes, int] = {}
        unmarked: set[int] = set()
        waiting: dict[int, list[int]] = {}  # producer id -> the wanted batches of its current transaction
        offset = max(self._damages[0].start.offset, self._log.start_offset)
        while wanted and offset < self._stable:
            for batch, data, aborted in (yield from self._next(offset)):
                offset = batch.next_offset
                if offset > self._stable:
                    break
                if batch.is_control:
                    ended = waiting.pop(batch.producer_id, [])
                    if ended and batch.base_offset not in offsets and self._has_removed_marker(batch.base_offset):
                        unmarked.update(ended)
                    continue
                if batch.base_offset in offsets:
                    if batch.is_transactional:
                        waiting.setdefault(batch.producer_id, []).append(batch.base_offset)
                elif not aborted:
                    tombstones = ((at, key) for at, key, is_tombstone in _keys(data, batch) if is_tombstone)
                    deleted |= {key: at for at, key in tombstones if key in keys and not self._has(at)}
                yield batch.record_count * SPAN
        return deleted, unmarked

    def _has_removed_marker(self, offset: int) -> bool:
        """A marker that cannot be read may be there, and so may its committed records. The repair of its own range brings it back."""
        if any(damage.start.offset <= offset < damage.end.offset for damage in self._log.integrity.damages):
            return False
        batch = self._log.batch_at(offset)
        # An earlier repair may have left an empty batch in its place.
        return batch is None or batch.base_offset != offset or not batch.is_control

    def _has(self, offset: int) -> bool:
        """Whether this log has an intact record at an offset."""
        with suppress(StorageError):
            for batch, chunk in self._log.batches(offset):
                if batch.is_control:
                    return batch.base_offset == offset
                return any(at == offset for at, _, _ in _keys(chunk, batch))
        return False

    # what this log keeps

    def _intersected(self, below: int, batch: Batch, data: Buffer) -> Repairing[Buffer | None]:
        """Return a batch of this log without the records `below` an offset that the other replica has removed."""
        if batch.is_control or not self._log.start_offset <= batch.base_offset < below:
            return data
        ahead = self._ahead
        while not ahead or ahead[0].batch.next_offset <= batch.base_offset:
            if ahead:
                ahead.popleft()
            else:
                ahead += yield from self._next(batch.base_offset)
        other = ahead[0]
        if other.batch.base_offset != batch.base_offset:
            return None
        if other.batch.crc == batch.crc:
            return data
        if not other.batch.record_count:
            return other.data
        theirs = {offset for offset, _, _ in _keys(other.data, other.batch)}
        return (yield from self._without(batch, data, {offset for offset, _, _ in _keys(data, batch)} - theirs))

    def _without(self, batch: Batch, data: Buffer, offsets: set[int]) -> Steps[Buffer | None]:
        """Return a batch without the records at these offsets, or None if none is left."""
        yield batch.record_count * SPAN
        if not offsets:
            return data

        def keeps(span: Span) -> bool:
            return batch.base_offset + span.offset_delta not in offsets

        horizon_ms = min(self._runtime.now.wall_ms + self._log.config.delete_retention_ms, MAX_TIMESTAMP)
        buffer, plain = unpacked(data, batch)
        yield bytes_cost(plain.size)
        rest = yield from cleaned_batch(buffer, plain, keeps, horizon_ms)
        if not isinstance(rest, bytearray):
            return data if rest else None
        if batch.compression:
            rest, _ = yield from packing(rest, parse(rest), memoryview(rest)[HEADER_SIZE:], Codec(batch.compression))
        return rest


def _keys(chunk: Buffer, batch: Batch) -> list[tuple[int, bytes, bool]]:
    """The offset and the key of each record with a key, and whether it is a tombstone. As for the cleaner, an unreadable batch has none."""
    if batch.is_control:
        return []
    try:
        buffer, plain = unpacked(chunk, batch)
        return [
            (batch.base_offset + span.offset_delta, bytes(buffer[span.key_start : span.key_end]), span.value_end < 0)
            for span in spans(buffer, plain)
            if span.key_end >= 0
        ]
    except RecordsError:
        return []
