"""One partition of the model: its batches, its transactions and its leader, and the bytes that a fetch gets."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from struct import Struct

from attrs import define

from tautolog.protocol.messages.fetch import AbortedTransaction, PartitionData
from tautolog.protocol.records.batch import CONTROL, LOG_APPEND_TIME, MAGIC, TRANSACTIONAL
from tautolog.protocol.records.codecs import Codec, compress
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.record import Record

_START, _CHECKED = Struct(">qiibI"), Struct(">hiqqqhii")


@define
class Batch:
    """The offsets from `first` to before `end`. `missing` is a number of records that its header counts, but its bytes lack."""

    first: int
    end: int
    epoch: int
    records: Sequence[Record]
    attributes: int = 0
    producer: int = -1
    missing: int = 0
    is_damaged: bool = False
    _data: bytes = b""

    @property
    def data(self) -> bytes:
        """The batch in format 2."""
        self._data = self._data or self._encoded()
        return self._data[:-1] + bytes([self._data[-1] ^ 1]) if self.is_damaged else self._data

    def _encoded(self) -> bytes:
        stamps = [record.timestamp for record in self.records] or [0]
        base_ms = stamps[0] - 7 * bool(self.attributes & LOG_APPEND_TIME)  # the clock of the producer does not count
        parts = []
        for offset, timestamp, key, value, headers in self.records:
            fields = [b"\0", _number(timestamp - stamps[0]), _number(offset - self.first), _bytes(key), _bytes(value)]
            fields += [_number(len(headers)), *(_bytes(name.encode()) + _bytes(text) for name, text in headers)]
            parts.append(_bytes(b"".join(fields)))
        count, last = len(self.records) + self.missing, self.end - self.first - 1
        checked = _CHECKED.pack(self.attributes, last, base_ms, max(stamps), self.producer, 0, 0, count)
        checked += compress(Codec(self.attributes & 7), b"".join(parts))
        return _START.pack(self.first, len(checked) + 9, self.epoch, MAGIC, crc32c(checked)) + checked


class ModelLog:
    """`committed` has the committed records in order, also those that were deleted or wait behind an open transaction."""

    def __init__(self, leader: int) -> None:
        self.leader = leader
        self.start = self.end = 0
        self.batches: list[Batch] = []
        self.committed: list[Record] = []
        self._epoch_starts = [0]
        self._open: dict[int, list[Batch]] = {}
        self._aborted: list[tuple[int, AbortedTransaction]] = []

    @property
    def epoch(self) -> int:
        """The leader epoch."""
        return len(self._epoch_starts) - 1

    def end_for(self, *, committed: bool) -> int:
        """The last stable offset, or else the high watermark."""
        return min(batches[0].first for batches in self._open.values()) if committed and self._open else self.end

    def end_of_epoch(self, epoch: int) -> int:
        """The offset at which the next epoch begins."""
        return [*self._epoch_starts, self.end][epoch + 1]

    def append(self, records: Sequence[Record], producer: int = -1, attributes: int = 0, gap: int = 0) -> Batch:
        """Add a batch. With a `producer` it belongs to a transaction. Compaction has left a `gap` after each record."""
        placed = [record._replace(offset=self.end + at * (1 + gap)) for at, record in enumerate(records)]
        end = self.end + len(records) * (1 + gap)
        batch = Batch(self.end, end, self.epoch, placed, attributes | TRANSACTIONAL * (producer >= 0), producer)
        self.batches.append(batch)
        self.end = end
        if producer < 0:
            self.committed += placed
        elif not attributes & CONTROL:
            self._open.setdefault(producer, []).append(batch)
        return batch

    def end_transaction(self, producer: int, *, commit: bool) -> None:
        """Write the marker, if the producer has records here."""
        if batches := self._open.pop(producer, None):
            self.append([Record(0, 0, bytes([0, 0, 0, commit]), bytes(6))], producer, CONTROL)
            if commit:
                self.committed += [record for batch in batches for record in batch.records]
                self.committed.sort(key=lambda record: record.offset)
            else:
                self._aborted.append((self.end, AbortedTransaction(producer, batches[0].first)))

    def elect(self, leader: int, end: int | None = None) -> None:
        """Begin an epoch. After an unclean election, the log ends at `end`, which is between two batches."""
        if end is not None:
            self.end, self._epoch_starts = end, [min(start, end) for start in self._epoch_starts]
            self.batches = [batch for batch in self.batches if batch.end <= end]
            self.committed = [record for record in self.committed if record.offset < end]
        self.leader = leader
        self._epoch_starts.append(self.end)

    def read(self, index: int, offset: int, most_bytes: int, *, committed: bool, first: bool) -> PartitionData:
        """Cut the batches at `most_bytes`, as Apache Kafka does. Only the `first` batch of an answer is always whole."""
        end, data = self.end_for(committed=committed), b""
        for batch in self.batches[bisect_right(self.batches, offset, key=lambda batch: batch.end) :]:
            if batch.end > end or (data and len(data) >= most_bytes):
                break
            most_bytes = max(most_bytes, len(batch.data)) if first and not data else most_bytes
            data += batch.data
        aborted = [one for after, one in self._aborted if after > offset] if committed and data else None
        return PartitionData(index, 0, self.end, end, aborted_transactions=aborted, records=data[:most_bytes])


def _number(value: int) -> bytes:
    left, found = 2 * value if value >= 0 else -2 * value - 1, bytearray()
    while left > 127:
        left, low = divmod(left, 128)
        found.append(128 + low)
    return bytes([*found, left])


def _bytes(data: bytes | None) -> bytes:
    return _number(-1) if data is None else _number(len(data)) + data
