"""All reads of a log: bytes for a fetch, batches for a replay, and the search by timestamp.

Most fetches read records that were appended moments ago, and get them straight from the segment (`segments/reader.py`). Older records
have their checksums verified first (`corruption/integrity.py`). The caller says up to which offset it may read: the end of the log for a
follower, and the high watermark or the last stable offset for a consumer.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final, NamedTuple

import attrs

from tautolog.common.steps import Steps, restarting
from tautolog.core.log.corruption.integrity import DamagedData, Integrity
from tautolog.core.log.corruption.recent import RecentAppends
from tautolog.core.log.corruption.verified import verified
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.log.segments.lookup import TimestampOffset, first_at, newest
from tautolog.core.log.segments.scan import PIECE
from tautolog.core.runtime.disk_reads import DiskReads, awaiting_disk
from tautolog.core.runtime.ports import NotCached, StorageError
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch
from tautolog.protocol.records.record import Record, batch_records

_COLD_BYTES: Final = 4 * PIECE
"""The limit of a read that misses the page cache, because each attempt reads and verifies all earlier pieces again."""


class Ahead(NamedTuple):
    """A read that was done before its request arrived, in this `version` of the segments."""

    offset: int
    max_bytes: int
    end_offset: int
    version: int
    records: Buffer
    read_end: int
    is_regular: bool

    def matches(self, max_bytes: int, end_offset: int, version: int) -> bool:
        """Whether a read from `offset` would return these records now. A later end matters only if the earlier end has limited them."""
        same_end = end_offset == self.end_offset or self.read_end < self.end_offset < end_offset
        return same_end and max_bytes == self.max_bytes and version == self.version


@attrs.define(eq=False, slots=False)
class LogReader:
    """The reads of one log."""

    _local: LocalLog
    _integrity: Integrity
    _recent: RecentAppends
    disk_reads: DiskReads
    """The node's reads that wait for the disk. A `Log` that got none must not wait for such a read, because no thread would do it."""
    ahead: Ahead | None = None
    """The result of `read_ahead`. The owner of the log may drop it at any time."""
    is_regular: bool = False
    """Whether the last read has seen records in each of its batches, so that a fetch need not look for empty ones."""

    def read(self, offset: int, max_bytes: int, end_offset: int, *, at_least_one: bool) -> Buffer:
        """Return whole batches that end at or below `end_offset`. The first one contains `offset`, or is the next one after a gap.

        The result has at most `max_bytes`, but with `at_least_one` it has the first batch even if that is larger. `offset` must be in
        the offset range of the log.
        """
        reader, end = self._local.reader, min(end_offset, self._local.end_offset)
        if self.ahead is not None and self.ahead.offset == offset:
            ahead, self.ahead = self.ahead, None
            if ahead.matches(max_bytes, end, reader.version):
                reader.read_end = ahead.read_end
                self.is_regular = ahead.is_regular
                return ahead.records
        if offset >= end:
            return b""
        if offset < self._recent.unchecked_from:
            return self.read_checked(offset, max_bytes, end, at_least_one=at_least_one)
        self.is_regular = False
        try:
            return reader.read(offset, max_bytes, end, at_least_one=at_least_one)
        except StorageError:
            self._integrity.suspect(offset)
            raise

    @property
    def read_end(self) -> int:
        """The offset after the batches of the last read that returned some."""
        return self._local.reader.read_end

    def read_cached(self, offset: int, max_bytes: int, end_offset: int, *, at_least_one: bool) -> Buffer:
        """`read` for a request. Raises `NotCached` instead of waiting for the disk; the caller then uses `disk_reads.begin`."""
        try:
            attempt = partial(self.read, offset, max_bytes, end_offset, at_least_one=at_least_one)
            return self.disk_reads.attempt((self._local.folder, offset), attempt)
        except NotCached:
            if max_bytes <= _COLD_BYTES:
                raise
        return self.read_cached(offset, _COLD_BYTES, end_offset, at_least_one=at_least_one)

    def read_ahead(self, offset: int, max_bytes: int, end_offset: int) -> None:
        """Do the read that a consumer will probably request next, and keep it in `ahead`, unless an earlier one still waits there."""
        if self.ahead is None and offset >= self._local.start_offset:
            end = min(end_offset, self._local.end_offset)
            if records := self.read_cached(offset, max_bytes, end, at_least_one=False):
                version = self._local.reader.version
                self.ahead = Ahead(offset, max_bytes, end, version, records, self.read_end, self.is_regular)

    def read_checked(self, offset: int, max_bytes: int, end_offset: int, *, at_least_one: bool) -> Buffer:
        """`read`, but the result ends before a corrupt batch. Raises `DamagedData` if the first batch is corrupt."""
        if offset >= end_offset:
            return b""
        regular = self._integrity.read_regular(offset, max_bytes, end_offset)
        self.is_regular = regular is not None
        records, end = regular or self._integrity.read(offset, max_bytes, end_offset, at_least_one=at_least_one)
        if records:
            self._local.reader.read_end = end
        return records

    def reading(self, offset: int, max_bytes: int, end_offset: int) -> Steps[Buffer]:
        """`read_checked` of at least one batch, for work in slices."""
        attempt = partial(self.read_checked, offset, max_bytes, end_offset, at_least_one=True)
        return awaiting_disk(self._local.storage, attempt)

    def batches(self, from_offset: int, *, skip_damaged: bool = False) -> Iterator[tuple[Batch, Buffer]]:
        """Yield all batches from the one that contains `from_offset`, each with the buffer that has it at `batch.position`.

        A corrupt batch raises `DamagedData`; `skip_damaged` leaves out those with a wrong checksum instead. The caller may pause. If
        the segments have changed meanwhile, the next offset is looked up again.
        """
        reader, version = self._local.reader, None
        while version != reader.version:
            version = reader.version
            for batch, chunk in self._batches_from(from_offset, skip_damaged=skip_damaged):
                from_offset = batch.next_offset
                yield batch, chunk
                if version != reader.version:
                    break

    def _batches_from(self, offset: int, *, skip_damaged: bool) -> Iterator[tuple[Batch, Buffer]]:
        for segment in self._local.reader.segments_from(offset):
            if skip_damaged:
                yield from filter(None, verified(segment, offset))
            else:
                for _, batch, chunk in self._integrity.batches(segment, offset):
                    yield batch, chunk

    def batch_at(self, offset: int) -> Batch | None:
        """Return the header of the batch that contains `offset`, or of the next batch."""
        return next((batch for batch, _ in self.batches(offset)), None)

    def records(self, from_offset: int) -> Iterator[Record]:
        """Yield all records from `from_offset` on."""
        for batch, chunk in self.batches(from_offset):
            yield from (record for record in batch_records(chunk, batch) if record.offset >= from_offset)

    def searching(self, timestamp: int | None, start_offset: int = 0) -> Steps[TimestampOffset | None]:
        """Serve ListOffsets: return the first record with this timestamp or a later one, or for None with the largest timestamp.

        Records below `start_offset` do not count: a tiered log keeps them for a moment after its start has moved in the metadata.
        """
        local, segments, peaks = self._local, self._local.segments, self._local.reader.peaks

        def search() -> Steps[TimestampOffset | None]:
            start = max(start_offset, local.start_offset)
            lookup = newest(segments, start) if timestamp is None else first_at(segments, peaks, timestamp, start)
            found = yield from lookup
            if found is not None and local.start_offset <= found.offset < self._recent.unchecked_from:
                yield from self.reading(found.offset, 0, local.end_offset)  # raises if that batch is corrupt
            return found

        found = yield from restarting(search, lambda: local.reader.version)
        for damage in self._integrity.unrepaired:
            if timestamp is None or found is None or damage.start.offset <= found.offset:
                raise DamagedData(damage.segment, damage.start, damage.why)  # the right record may be in that range
        return found
