"""The records that a producer has for one partition, and their sequence numbers. This module does no I/O.

A partition has one batch under way, which is repeated unchanged until Kafka acknowledges or refuses it, or no call waits for it. So
any leader recognizes a repetition, and no record overtakes another. If a batch is given up, the next one has a higher producer epoch
(KIP-360). Otherwise Kafka could take it for a repetition of the old one, or accept a late copy of the old one after it.

A partition keeps its producer id for as long as its leader accepts it, because another id would not fence such a copy.
If the leader disagrees about the sequence or the epoch, a higher epoch is not enough. The cluster may have been
replaced or restored, and have given this id to another process. Both would raise their epochs in step, and the leader
would acknowledge the batches of one as repetitions of the other's, without writing them.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from tautolog.protocol.records import batch, codecs, record
from tautolog.worker.connections.refusals import RecordRefusedError
from tautolog.worker.message import NULL, Record

SEQUENCES, EPOCHS = 2**31, 2**15
RECORD_BYTES, HEADER_BYTES = 21, 5
"""The most that a record and a header of usual size need in a batch, besides their content."""

OnWritten = Callable[[Record, int, int], None]
"""Gets an acknowledged record with its partition and its offset."""
OnRefused = Callable[[Record, RecordRefusedError], None]


class ProducerId(NamedTuple):
    """The response to InitProducerId."""

    id: int
    epoch: int


class Delivery:
    """The records of one call. Once `result` is done or cancelled, those that have not been sent yet are dropped."""

    def __init__(self, count: int, written: OnWritten | None, refused: OnRefused | None) -> None:
        self.result: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._left = count
        self._written = written
        self._refused = refused

    def acknowledge(self, acknowledged: Record, partition: int, offset: int) -> None:
        if self._written:
            self._written(acknowledged, partition, offset)
        self._count()

    def refuse(self, refused: Record, error: RecordRefusedError) -> None:
        if self._refused:
            self._refused(refused, error)
            self._count()
        else:
            self.fail(error)

    def fail(self, error: Exception) -> None:
        if not self.result.done():
            self.result.set_exception(error)

    def _count(self) -> None:
        self._left -= 1
        if not self._left and not self.result.done():
            self.result.set_result(None)


class QueuedRecord(NamedTuple):
    """A record in a queue. `due` is the time of the event loop at which `linger_ms` ends."""

    record: Record
    delivery: Delivery
    size: int
    due: float


class PartitionQueue:
    """The unacknowledged records of one partition.

    Attributes:
        is_busy: A request has its batch, or it waits for new metadata.
        failures: The number of failed requests since the last acknowledgement or refusal.
        unknown_errors: How often Kafka has answered the current batch with UNKNOWN_SERVER_ERROR.
        violates_since: The time of the first POLICY_VIOLATION for the current batch.

    """

    def __init__(self, topic: str, number: int, batch_bytes: int) -> None:
        self.topic, self.number = topic, number
        self.is_busy = False
        self.failures = self.unknown_errors = 0
        self.violates_since = math.inf
        self._room = batch_bytes - batch.HEADER_SIZE
        self._waiting: deque[QueuedRecord] = deque()
        self._waiting_bytes = 0
        self._sent: list[QueuedRecord] = []
        self._encoded = b""
        self._most_records = SEQUENCES
        self._producer: ProducerId | None = None
        self._retired: ProducerId | None = None
        self._epoch = self._sequence = 0

    @property
    def can_split(self) -> bool:
        """Whether `refuse` would only halve the current batch, and give up no record."""
        return len(self._sent) > 1

    def has_retired(self, producer: ProducerId | None) -> bool:
        """Whether this partition needs a new producer id, and cannot take this one."""
        return self._producer is None and producer == self._retired

    def adopt(self, producer: ProducerId | None) -> bool:
        """Take this producer id if the partition has none. Return whether it has one now."""
        if self._producer is None and producer is not None:
            self._producer, self._epoch, self._sequence = producer, producer.epoch, 0
        return self._producer is not None

    def retire_producer_id(self) -> None:
        """Send the current batch and all later ones with another producer id."""
        self._retired, self._producer = self._producer, None
        self._put_back(self._end_batch())

    def add(self, entry: QueuedRecord) -> None:
        self._waiting.append(entry)
        self._waiting_bytes += entry.size

    def due(self) -> float | None:
        """The time from which the next batch may be sent, or None if there is none."""
        while self._waiting and self._waiting[0].delivery.result.done():
            self._waiting_bytes -= self._waiting.popleft().size
        if self._sent or self._waiting_bytes >= max(self._room, 1):
            return 0.0
        return self._waiting[0].due if self._waiting else None

    def next_size(self) -> int:
        """About how many bytes the next batch has. Call this only if one is due."""
        return len(self._encoded) or min(self._waiting_bytes, max(self._room, self._waiting[0].size))

    def next_batch(self, codec: codecs.Codec, now_ms: int, max_bytes: float) -> bytes:
        """The batch to send. Call this only if one is due, and the partition has a producer id."""
        if self._sent:
            return self._encoded
        assert self._producer is not None
        room, waiting, sent = min(self._room, max_bytes), self._waiting, self._sent
        while waiting and len(sent) < self._most_records and (not sent or waiting[0].size <= room):
            entry = waiting.popleft()
            self._waiting_bytes -= entry.size
            if not entry.delivery.result.done():
                sent.append(entry)
                room -= entry.size
        built = record.build(
            [_on_the_wire(entry.record, now_ms) for entry in sent],
            producer_id=self._producer.id,
            producer_epoch=self._epoch,
            base_sequence=self._sequence,
        )
        self._encoded = bytes(codecs.packed(built, batch.parse(built), codec)[0] if codec else built)
        return self._encoded

    def acknowledge(self, base_offset: int) -> None:
        sent, self.failures = self._end_batch(), 0
        self._sequence = (self._sequence + len(sent)) % SEQUENCES
        self._most_records = max(self._most_records, 2 * len(sent))
        for offset, entry in enumerate(sent, base_offset):
            entry.delivery.acknowledge(entry.record, self.number, offset)

    def refuse(self, why: str) -> None:
        """Kafka refuses a batch as a whole, so it is halved until the record that is the cause is alone."""
        self.failures = 0
        if self.can_split:
            self._most_records = len(self._sent) // 2
            self._put_back(self._give_up_batch())
        else:
            (entry,) = self._give_up_batch()
            entry.delivery.refuse(entry.record, RecordRefusedError(self.topic, entry.record.size, why))

    def drop_abandoned_batch(self) -> None:
        """Do not repeat a batch for which no call waits. It may be the cause of the failure, and would then block the partition for ever."""
        if all(entry.delivery.result.done() for entry in self._sent):
            self._give_up_batch()

    def take_all(self) -> list[QueuedRecord]:
        entries = [*self._give_up_batch(), *self._waiting]
        self._waiting.clear()
        self._waiting_bytes = 0
        return entries

    def _put_back(self, sent: list[QueuedRecord]) -> None:
        self._waiting.extendleft(reversed(sent))
        self._waiting_bytes += sum(entry.size for entry in sent)

    def _give_up_batch(self) -> list[QueuedRecord]:
        if self._sent:
            self._epoch, self._sequence = self._epoch + 1, 0
            if self._epoch >= EPOCHS:
                self._retired, self._producer = self._producer, None
        return self._end_batch()

    def _end_batch(self) -> list[QueuedRecord]:
        sent, self._sent, self._encoded, self.unknown_errors = self._sent, [], b"", 0
        self.violates_since = math.inf
        return sent


def size_in_batch(sent: Record) -> int:
    """An upper bound for the bytes of a record, before compression."""
    fields = sent.fields
    size = RECORD_BYTES + len(fields["key"] or b"") + len(fields["value"] or b"")
    for name, content in fields.get("headers") or ():
        size += HEADER_BYTES + len(name.encode()) + len(content or b"")
    return size


def _on_the_wire(sent: Record, now_ms: int) -> record.Record:
    fields = sent.fields
    timestamp, value = fields.get("timestamp_ms"), fields["value"]
    return record.Record(
        0,
        now_ms if timestamp is None else timestamp,
        fields["key"],
        None if value is NULL else value,
        fields.get("headers") or [],
    )
