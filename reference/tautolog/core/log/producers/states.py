"""The states of the idempotent and transactional producers of a log (KIP-98). They detect sequence gaps and duplicates.

A state has the epoch, the last five batches and the open transaction of a producer id. It is built from the batch
headers. The aborted transactions of the log are here, too, because consumers with `read_committed` skip their records.

A snapshot file has Kafka's format (`ProducerSnapshot` version 1), which contains only the last batch. The four batches
before it and the aborted transactions follow after the part that Kafka reads. So a retry of these batches is
recognised after a restart, too, where Kafka responds with OUT_OF_ORDER_SEQUENCE_NUMBER. Provisional states end
with a list of what they do not know (`corruption/derived.py`).

Any negative last offset says that a producer has no batch in its epoch. Its complement is `Producer.earlier_end`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import OrderedDict, deque
from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet
from itertools import starmap, takewhile
from struct import Struct, error
from typing import Final, NamedTuple

import attrs

from tautolog.common.steps import ENTRY, SPAN, Steps, finish
from tautolog.core.errors import require
from tautolog.core.log.producers.aborted import LAST_OFFSET, Aborted, AbortedIndex
from tautolog.core.log.producers.uncertain import ANY_PRODUCER, Uncertain
from tautolog.core.runtime.jumps import Expiry
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.slices import Work
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import CONTROL, MAX_SEQUENCE, NO_SEQUENCE, TRANSACTIONAL, Batch
from tautolog.protocol.records.control import ControlType, EndMarker, read_end_marker
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import batch_records

BATCHES_KEPT: Final = 5
"""A producer may have this number of requests in flight. A retry of an older batch counts as a gap."""

NO_OFFSET: Final = -1

_HEADER: Final = Struct(">hIi")
_ENTRY: Final = Struct(">qhiqiqiq")
_OLDER: Final = Struct(">qiiqqq")
_RANGE: Final = Struct(">qqq")
"""A producer id and two offsets: an `Aborted` or an `Uncertain`."""
_COUNT: Final = Struct(">i")
_CRC_COVERS: Final = 6
_VERSION: Final = 1


class ProducerBatch(NamedTuple):
    """A batch in the log. `timestamp` is its max timestamp."""

    first_sequence: int
    last_sequence: int
    base_offset: int
    last_offset: int
    timestamp: int


@attrs.define(eq=False, repr=False, weakref_slot=False)
class Producer:
    """The state of one producer id. `current_txn_first_offset` is -1 if no transaction is open."""

    producer_id: int
    epoch: int = -1
    batches: list[ProducerBatch] = attrs.field(factory=list)
    last_timestamp: int = -1
    coordinator_epoch: int = -1
    current_txn_first_offset: int = NO_OFFSET
    earlier_end: int = 0
    """While its epoch has only markers, the offset after its last earlier batch. Otherwise, or if unknown, 0."""
    encoded: tuple[bytes, bytes] | None = None
    """The result of `encode`, kept until the state changes, so that a snapshot encodes only the producers that were active."""

    @property
    def last_sequence(self) -> int:
        """The sequence number of the last record, or -1 if there is no record in this epoch."""
        return self.batches[-1].last_sequence if self.batches else NO_SEQUENCE

    def is_outdated(self, gap_end: int) -> bool:
        """Whether its last batch may be in a gap. The end 0 means that there is no gap."""
        end = self.batches[-1].last_offset + 1 if self.batches else self.earlier_end
        return gap_end > 0 and end <= gap_end

    def encode(self) -> tuple[bytes, bytes]:
        """Return the producer's two parts of a snapshot: its entry, and its batches before the last batch."""
        last = self.batches[-1] if self.batches else None
        entry = _ENTRY.pack(
            self.producer_id,
            self.epoch,
            self.last_sequence,
            last.last_offset if last else ~self.earlier_end,
            last.last_offset - last.base_offset if last else 0,
            self.last_timestamp,
            self.coordinator_epoch,
            self.current_txn_first_offset,
        )
        self.encoded = entry, b"".join([_OLDER.pack(self.producer_id, *older) for older in self.batches[:-1]])
        return self.encoded


def _is_idle(producer: Producer, expiry: Expiry, expiration_ms: int) -> bool:
    return producer.current_txn_first_offset < 0 and expiry.reaches(producer.last_timestamp, expiration_ms)


class ProducerStates:
    """All producers of one log. `changed` means that the newest snapshot is out of date."""

    __slots__ = ("_ended", "_index", "_open", "aborted", "changed", "producers", "uncertain")

    def __init__(self) -> None:
        self.producers: dict[int, Producer] = {}
        self.aborted: list[Aborted] = []
        """The aborted transactions, in the order of their markers."""
        self.uncertain: list[Uncertain] = []
        """Empty, unless these states were derived across a gap, and are provisional."""
        self.changed = False
        self._index = AbortedIndex()
        self._open: OrderedDict[int, int] = OrderedDict()  # producer id -> first offset of its open transaction
        self._ended: deque[tuple[int, int]] = deque()
        """Marker and first offset of transactions that ended lately. Both ascend, so the first entry decides the stable offset."""

    @property
    def is_empty(self) -> bool:
        """Whether a snapshot would say nothing."""
        return not (self.producers or self.aborted or self.uncertain)

    @property
    def gaps(self) -> list[range]:
        """The offsets of the batches that these states lack, in order."""
        return [range(*offsets) for producer_id, *offsets in self.uncertain if producer_id == ANY_PRODUCER]

    def knows_sequence(self, producer_id: int) -> bool:
        """Whether `check` can tell which sequence number of this producer comes next."""
        known = self.producers.get(producer_id)
        return known is not None and not (self.uncertain and known.is_outdated(self.gaps[-1].stop))

    def check(self, batch: Batch) -> ErrorCode | ProducerBatch:
        """Check a batch of a client. Return NONE, an error, or the batch in the log that it repeats."""
        known = self.producers.get(batch.producer_id)
        if known is None:
            # Its state may have expired, so any sequence number can be right (see `partition/produce/refused.py`).
            return ErrorCode.INVALID_PRODUCER_EPOCH if batch.producer_epoch < -1 else ErrorCode.NONE
        first, last = batch.base_sequence, batch.last_sequence
        if batch.producer_epoch == known.epoch:
            for entry in known.batches:
                if entry.first_sequence == first and entry.last_sequence == last:
                    return entry
            if first != known.last_sequence + 1 & MAX_SEQUENCE and known.epoch != -1:
                return self._out_of_order(batch)
        elif batch.producer_epoch < known.epoch:  # its producer was replaced, or has given this batch up
            return ErrorCode.INVALID_PRODUCER_EPOCH
        elif first != 0 and known.epoch != -1:  # each epoch counts from 0, so an earlier batch is missing
            return self._out_of_order(batch)
        if known.current_txn_first_offset >= 0 and not batch.is_transactional:
            return ErrorCode.INVALID_TXN_STATE
        return ErrorCode.NONE

    def _out_of_order(self, batch: Batch) -> ErrorCode:
        """The batch before this one may be in a gap."""
        return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER if self.knows_sequence(batch.producer_id) else ErrorCode.NONE

    def in_transaction(self, producer_id: int, epoch: int) -> bool:
        """Whether this producer has an open transaction in this epoch."""
        known = self.producers.get(producer_id)
        return known is not None and known.epoch == epoch and known.current_txn_first_offset >= 0

    def check_marker(
        self, producer_id: int, epoch: int, marker: EndMarker, *, new_epoch: bool, without: frozenset[Protection]
    ) -> ErrorCode | None:
        """Check the end of a transaction from a coordinator. Return the response if it must not be written, or else None."""
        known = self.producers.get(producer_id)
        if known is None:
            return None
        if epoch < known.epoch:
            return ErrorCode.INVALID_PRODUCER_EPOCH
        if 0 <= marker.coordinator_epoch < known.coordinator_epoch:
            return ErrorCode.TRANSACTION_COORDINATOR_FENCED
        if Protection.KIP_1228_MARKER_EPOCH in without:
            return None
        if new_epoch and epoch == known.epoch:
            # The marker brings the epoch of the next transaction, so this log has it already. If that transaction is open, a second
            # copy would end it (KIP-1228). Otherwise the response was lost, and the coordinator asks until it succeeds (KAFKA-19999).
            if Protection.KAFKA_19999_MARKER_AGAIN in without:
                return ErrorCode.INVALID_PRODUCER_EPOCH
            return ErrorCode.INVALID_PRODUCER_EPOCH if known.current_txn_first_offset >= 0 else ErrorCode.NONE
        return None

    def observe(self, batch: Batch, buffer: Buffer) -> None:
        """Add any batch that is now in the log. It is in `buffer` at `batch.position`."""
        if batch.producer_id < 0:
            return
        if not batch.attributes & CONTROL:
            self.update(batch)
            return
        try:
            marker = next((read_end_marker(record) for record in batch_records(buffer, batch)), None)
        except RecordsError:
            return  # a marker of a later version has no data for this state
        if marker is not None:
            self.end_transaction(batch, marker)

    def update(self, batch: Batch) -> None:
        """Add a batch of a client that is now in the log."""
        known = self._at_epoch(batch)
        batches = known.batches
        if len(batches) == BATCHES_KEPT:
            del batches[0]
        base_offset, timestamp = batch.base_offset, batch.max_timestamp
        fields = batch.base_sequence, batch.last_sequence, base_offset, base_offset + batch.last_offset_delta, timestamp
        batches.append(tuple.__new__(ProducerBatch, fields))  # its constructor takes twice as long
        known.last_timestamp, known.earlier_end = timestamp, 0
        if batch.attributes & TRANSACTIONAL and known.current_txn_first_offset < 0:
            known.current_txn_first_offset = self._open[batch.producer_id] = batch.base_offset

    def end_transaction(self, batch: Batch, marker: EndMarker) -> None:
        """Record the end of a transaction, from a control batch in the log."""
        known = self._at_epoch(batch)
        known.coordinator_epoch = marker.coordinator_epoch
        known.last_timestamp = batch.max_timestamp
        known.current_txn_first_offset = NO_OFFSET
        first_offset = self._open.pop(batch.producer_id, None)
        if first_offset is not None:
            while self._ended and self._ended[-1][1] > first_offset:
                self._ended.pop()
            self._ended.append((batch.base_offset, first_offset))
            if marker.type is ControlType.ABORT:
                self.aborted.append(Aborted(batch.producer_id, first_offset, batch.base_offset))
                self._index.add(self.aborted[-1])

    def skip(self, gap: range) -> None:
        """Continue a replay after missing batches.

        The open transactions may have ended there. They count as ended with an unknown outcome, because they would
        otherwise hold the last stable offset, and share the outcome of their producer's next transaction.
        """
        for producer_id, first_offset in self._open.items():
            self.uncertain.append(Uncertain(producer_id, first_offset, gap.start))
            known = self.producers[producer_id]
            known.current_txn_first_offset, known.encoded = NO_OFFSET, None
        self._open.clear()
        first_offset = gap.start
        if self.uncertain and self.uncertain[-1][::2] == (ANY_PRODUCER, gap.start):  # it continues the last gap
            first_offset = self.uncertain.pop().first_offset
        self.uncertain.append(Uncertain(ANY_PRODUCER, first_offset, gap.stop))
        self.changed = True

    def doubt(self, offsets: range) -> None:
        """Count the first offsets of the log as a gap, because it has batches there that these states may lack."""
        if offsets:
            later = [entry for entry in self.uncertain if entry.end_offset > offsets.stop]
            self.uncertain = [Uncertain(ANY_PRODUCER, offsets.start, offsets.stop), *later]
            self.changed = True

    def _at_epoch(self, batch: Batch) -> Producer:
        self.changed = True
        known = self.producers.get(batch.producer_id)
        if known is None:
            known = self.producers[batch.producer_id] = Producer(batch.producer_id)
        known.encoded = None
        if known.epoch != batch.producer_epoch:
            known.epoch = batch.producer_epoch
            if known.batches:
                known.earlier_end = known.batches[-1].last_offset + 1
                known.batches.clear()
        return known

    def expiring(self, expiry: Expiry, expiration_ms: int) -> Work:
        """Remove producers without an open transaction that were idle for `expiration_ms`.

        The model `transactions` calls this `expire_producer_state`.
        """
        for known in list(self.producers.values()):
            if _is_idle(known, expiry, expiration_ms):
                self.producers.pop(known.producer_id, None)
                self.changed = True
            yield ENTRY

    def finding_idle(self, expiry: Expiry, expiration_ms: int) -> Steps[bool]:
        """Return whether `expiring` would remove a producer."""
        for known in list(self.producers.values()):
            if _is_idle(known, expiry, expiration_ms):
                return True
            yield ENTRY
        return False

    def last_stable_offset(self, high_watermark: int) -> int:
        """Return the offset below which all transactions have ended (KIP-98).

        A transaction has ended when its marker is committed. Before that, another leader may not have the marker.
        """
        while self._ended and self._ended[0][0] < high_watermark:
            self._ended.popleft()
        stable = min(high_watermark, self._ended[0][1]) if self._ended else high_watermark
        return min(stable, next(iter(self._open.values()))) if self._open else stable

    def open_below(self, offset: int) -> list[Producer]:
        """Return the producers whose open transaction has begun below `offset`."""
        begun = takewhile(lambda producer_id: self._open[producer_id] < offset, self._open)
        return [self.producers[producer_id] for producer_id in begun]

    def keep_uncommitted_ends(self, before: ProducerStates, end_offset: int) -> None:
        """Take the ends of transactions below `end_offset` from `before`, the states that these replace after a truncation.

        This is necessary because a snapshot does not say which markers may be uncommitted.
        """
        self._ended = deque(ended for ended in before._ended if ended[0] < end_offset)

    def aborted_between(self, start_offset: int, end_offset: int) -> list[Aborted]:
        """Return the aborted transactions with records in a part of the log."""
        return self._index.between(start_offset, end_offset)

    def was_aborted(self, batch: Batch) -> bool:
        """Whether a batch or a marker belongs to an aborted transaction."""
        return batch.is_transactional and self._index.covers(batch.producer_id, batch.base_offset)

    def is_uncertain(self, batch: Batch) -> bool:
        """Whether a gap hides if the records of this batch are committed. Then `was_aborted` means nothing."""
        return batch.is_transactional and not batch.is_control and any(entry.covers(batch) for entry in self.uncertain)

    def is_last(self, batch: Batch) -> bool:
        """Whether only this batch has the last sequence number of its producer, or its epoch."""
        known = self.producers.get(batch.producer_id)
        if known is None:
            return False
        if known.batches:
            return known.batches[-1].last_offset == batch.last_offset
        return batch.is_control and batch.producer_epoch == known.epoch

    def copying_below(self, offset: int) -> Steps[ProducerStates]:
        """Return the part of these states that a replica cannot learn from the batches at `offset` and later.

        A replica that applies those batches to the copy gets the same states as this log. Appends between two steps
        do no harm, because they are among those batches. A producer whose last five batches are all later is left out,
        so a replica that truncates all five no longer knows its sequence number. So is a producer that may have
        written into a gap below `offset`.
        """
        copy = ProducerStates()
        gap_end = max((gap.stop for gap in self.gaps if gap.start < offset), default=0)
        for known in list(self.producers.values()):
            batches = [batch for batch in known.batches if batch.last_offset < offset]
            if batches or not known.batches:  # without a batch, the epoch of a marker still fences older producers
                timestamp = known.last_timestamp if batches == known.batches else batches[-1].timestamp
                first_offset = known.current_txn_first_offset if known.current_txn_first_offset < offset else NO_OFFSET
                end = known.earlier_end if known.earlier_end <= offset else 0
                part = Producer(
                    known.producer_id, known.epoch, batches, timestamp, known.coordinator_epoch, first_offset, end
                )
                if not part.is_outdated(gap_end):
                    copy.producers[known.producer_id] = part
            yield SPAN
        copy._find_open()
        return copy

    def add_unknown(self, other: ProducerStates) -> None:
        """Add the producers that only `other` has, if they have batches and no open transaction."""
        for producer_id, known in other.producers.items():
            if known.batches and producer_id not in self.producers and known.current_txn_first_offset == NO_OFFSET:
                self.producers[producer_id] = known
                self.changed = True

    def taking_aborted(self, other: ProducerStates, *, below: int) -> Work:
        """Replace the aborted transactions by those of `other` that have ended below an offset."""
        self.aborted, self._index = [], AbortedIndex()
        for ended in other.aborted[: bisect_left(other.aborted, below, key=LAST_OFFSET)]:
            self.aborted.append(ended)
            self._index.add(ended)
            yield SPAN

    def forget_aborted(self, markers: AbstractSet[int]) -> None:
        """Forget the aborted transactions that end at these offsets, because the log has no records of them."""
        self.aborted = [ended for ended in self.aborted if ended.last_offset not in markers]
        self._index = AbortedIndex(self.aborted)

    def forget_before(self, start_offset: int) -> None:
        """Forget the aborted transactions and the gaps below the start of the log."""
        self.forget_gaps_before(start_offset)
        count = bisect_left(self.aborted, start_offset, key=LAST_OFFSET)
        self._index.forget_before(self.aborted[:count], start_offset)
        del self.aborted[:count]

    def forget_gaps_before(self, start_offset: int) -> None:
        """Forget the deleted gaps. The producers that may have written into them go too, as if they had expired."""
        if not self.uncertain:
            return
        if gap_end := max((gap.stop for gap in self.gaps if gap.stop <= start_offset), default=0):
            for known in list(self.producers.values()):
                if known.producer_id not in self._open and known.is_outdated(gap_end):
                    del self.producers[known.producer_id]
            self.uncertain = [entry for entry in self.uncertain if entry.end_offset > gap_end]
            self.changed = True

    def clear(self) -> None:
        self.changed = self.changed or bool(self.producers)
        self.uncertain.clear()
        self.producers.clear()
        self.aborted.clear()
        self._index = AbortedIndex()
        self._open.clear()
        self._ended.clear()

    def encoding(self) -> Work:
        """Do most of the work of the next `encode`, which must see all producers in one step."""
        for known in [known for known in self.producers.values() if known.encoded is None]:
            known.encode()
            yield SPAN

    def encode(self) -> bytes:
        """Return the content of a snapshot file."""
        parts = [known.encoded or known.encode() for known in self.producers.values()]
        older = b"".join([part[1] for part in parts])
        out = bytearray(_HEADER.pack(_VERSION, 0, len(parts)))
        out += b"".join([part[0] for part in parts])
        out += _COUNT.pack(len(older) // _OLDER.size) + older
        return _sealed(out, self.aborted, self.uncertain)

    def load(self, content: Buffer) -> bool:
        """Do all of `loading` now."""
        return finish(self.loading(content))

    def loading(self, content: Buffer) -> Steps[bool]:
        """Read a snapshot of Kafka or Tautolog. Return False if it is corrupt; there are no producers then."""
        self.clear()
        self.changed = False
        try:
            if not is_intact(content):
                return False
            _, _, count = _HEADER.unpack_from(content)
            position = _HEADER.size
            for _ in range(count):
                self._load_entry(_ENTRY.unpack_from(content, position))
                position += _ENTRY.size
                yield SPAN
            if position < len(content):
                position = yield from self._load_older(content, position)
            aborted, position = _ranges(content, position)
            for fields in aborted:
                self.aborted.append(Aborted(*fields))
                self._index.add(self.aborted[-1])
                yield SPAN
            self.uncertain += starmap(Uncertain, _ranges(content, position)[0])
        except (error, KeyError):
            self.clear()
            return False
        self._find_open()
        return True

    def _find_open(self) -> None:
        open_at = [
            (known.current_txn_first_offset, known.producer_id)
            for known in self.producers.values()
            if known.current_txn_first_offset >= 0
        ]
        self._open = OrderedDict((producer_id, offset) for offset, producer_id in sorted(open_at))

    def _load_entry(self, entry: tuple[int, ...]) -> None:
        producer_id, epoch, last_sequence, last_offset, delta, timestamp, coordinator_epoch, txn_offset = entry
        known = self.producers[producer_id] = Producer(producer_id, epoch, [], timestamp, coordinator_epoch, txn_offset)
        if last_offset < 0:
            known.earlier_end = ~last_offset
        else:
            # the batches of a group coordinator have no sequence numbers
            first_sequence = NO_SEQUENCE if last_sequence < 0 else last_sequence - delta & MAX_SEQUENCE
            known.batches.append(
                ProducerBatch(first_sequence, last_sequence, last_offset - delta, last_offset, timestamp)
            )

    def _load_older(self, content: Buffer, position: int) -> Steps[int]:
        (count,) = _COUNT.unpack_from(content, position)
        position += _COUNT.size
        for _ in range(count):
            producer_id, *fields = _OLDER.unpack_from(content, position)
            self.producers[producer_id].batches.insert(-1, ProducerBatch(*fields))
            position += _OLDER.size
            yield SPAN
        return position

    def check_invariants(self) -> None:
        """The last stable offset depends on the table of open transactions, so that table must agree with the producers."""
        first_offsets = {key: known.current_txn_first_offset for key, known in self.producers.items()}
        begun = {key: offset for key, offset in first_offsets.items() if offset >= 0}
        require(begun == self._open, "the open transactions are those of the producers", begun, self._open)


def follows(batch: Batch, earlier: Batch) -> bool:
    """Whether `ProducerStates.check` accepts `batch` in any log that has just accepted and appended `earlier` of the same producer."""
    return (
        batch.producer_epoch == earlier.producer_epoch >= 0
        and batch.base_sequence == earlier.base_sequence + earlier.record_count & MAX_SEQUENCE
        and not (batch.attributes ^ earlier.attributes) & TRANSACTIONAL
    )


def is_intact(content: Buffer) -> bool:
    """Whether a snapshot has a known version and the right checksum."""
    if len(content) < _HEADER.size:
        return False
    version, crc, _ = _HEADER.unpack_from(content)
    return bool(version == _VERSION and crc == crc32c(memoryview(content)[_CRC_COVERS:]))


def without_aborted(content: Buffer, markers: AbstractSet[int]) -> bytes | None:
    """Return a snapshot without the aborted transactions that end at `markers`. None if it has none at all, or is corrupt."""
    try:
        if not is_intact(content):
            return None
        _, _, count = _HEADER.unpack_from(content)
        end = _HEADER.size + count * _ENTRY.size
        end += _COUNT.size + _COUNT.unpack_from(content, end)[0] * _OLDER.size
        aborted, position = _ranges(content, end)
        uncertain, _ = _ranges(content, position)
    except error:
        return None
    kept = [ended for ended in aborted if ended[2] not in markers]
    return _sealed(bytearray(content[:end]), kept, list(uncertain)) if end < len(content) else None


def _ranges(content: Buffer, position: int) -> tuple[Iterator[tuple[int, ...]], int]:
    """Return the list at this position of a snapshot, and the position after it. A snapshot may end before the list."""
    if position >= len(content):
        return iter(()), position
    first = position + _COUNT.size
    end = first + _COUNT.unpack_from(content, position)[0] * _RANGE.size
    return _RANGE.iter_unpack(memoryview(content)[first:end]), end


def _sealed(out: bytearray, aborted: Sequence[tuple[int, ...]], uncertain: Sequence[tuple[int, ...]]) -> bytes:
    """Complete a snapshot with its last two lists and its checksum."""
    if aborted or uncertain:
        out += _COUNT.pack(len(aborted)) + b"".join(starmap(_RANGE.pack, aborted))
    if uncertain:
        out += _COUNT.pack(len(uncertain)) + b"".join(starmap(_RANGE.pack, uncertain))
    out[2:6] = crc32c(memoryview(out)[_CRC_COVERS:]).to_bytes(4, "big")
    return bytes(out)
