"""The records that a producer has for one partition, and their sequence numbers. This module does no I/O.

The worker drives these queues on asyncio (`worker/connections/producer.py`), and the commands in a thread
(`delivering.py`).

A partition has one batch under way, which is repeated unchanged until Kafka acknowledges or refuses it, or no call waits for it. So
any leader recognizes a repetition, and no record overtakes another. If a batch is given up, the next one has a higher producer epoch
(KIP-360). Otherwise Kafka could take it for a repetition of the old one, or accept a late copy of the old one after it.

A partition keeps its producer id for as long as its leader accepts it, because another id would not fence such a copy.
If the leader disagrees about the sequence or the epoch, a higher epoch is not enough. The cluster may have been
replaced or restored, and have given this id to another process. Both would raise their epochs in step, and the leader
would acknowledge the batches of one as repetitions of the other's, without writing them.
"""

from __future__ import annotations

import itertools
import math
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from tautolog.client.protocol import Api
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records import batch, codecs, record

PRODUCE = Api(api_keys.PRODUCE, 3, 11)
"""Later versions name a topic by its id, or belong to another protocol for transactions."""
INIT_PRODUCER_ID = Api(api_keys.INIT_PRODUCER_ID, 0, 4)
SEQUENCES, EPOCHS = 2**31, 2**15
RECORD_BYTES, HEADER_BYTES = 21, 5
"""The most that a record and a header of usual size need in a batch, besides their content."""
REQUEST_BYTES = 16 << 20
"""The limit for a request with several batches. A broker closes the connection above `socket.request.max.bytes`."""
WRITTEN = {ErrorCode.NONE, ErrorCode.DUPLICATE_SEQUENCE_NUMBER}
OF_RECORD = {
    ErrorCode.CORRUPT_MESSAGE,
    ErrorCode.INVALID_RECORD,
    ErrorCode.INVALID_TIMESTAMP,
    ErrorCode.MESSAGE_TOO_LARGE,
    ErrorCode.POLICY_VIOLATION,
    ErrorCode.RECORD_LIST_TOO_LARGE,
}
"""The errors whose cause may be one record of a batch."""
FORGOTTEN = {
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.INVALID_PRODUCER_ID_MAPPING,
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode.PRODUCER_FENCED,
    ErrorCode.UNKNOWN_PRODUCER_ID,
}
"""The leader has another state for this producer id: its log was truncated, or another process has the same id."""
UNKNOWN_TRIES = 6
"""UNKNOWN_SERVER_ERROR usually passes. If it does not, a record may be its cause."""


class ProducerId(NamedTuple):
    """The response to InitProducerId."""

    id: int
    epoch: int


NO_PRODUCER = ProducerId(batch.NO_PRODUCER_ID, -1)
"""The id of a producer that is not idempotent."""


class Delivery(Protocol):
    """Waits for some records. It knows each of them by its token."""

    def is_over(self) -> bool:
        """Whether nobody waits any more. The records that have not been sent yet are then dropped."""

    def acknowledge(self, token: Any, partition: int, offset: int, /) -> None: ...

    def refuse(self, entry: QueuedRecord, code: int, message: str | None, /) -> None:
        """Kafka has refused this record when it was alone in its batch."""

    def fail(self, error: Any, /) -> None:
        """Get an error that has ended a whole queue."""


class QueuedRecord(NamedTuple):
    """A record in a queue. Without a `timestamp`, it gets the time of its batch. `linger_ms` ends at `due`."""

    key: bytes | None
    value: bytes | None
    headers: Any
    timestamp: int | None
    size: int
    due: float
    delivery: Delivery
    token: Any


class PartitionQueue:
    """The unacknowledged records of one partition.

    Attributes:
        is_busy: A request has its batch, or it waits for new metadata.
        failures: The number of failed requests since the last acknowledgement, or refusal for a known reason.
        codec: The compression of the current batch.
        violates_since: The time of the first POLICY_VIOLATION for the current batch.

    """

    def __init__(self, topic: str, number: int, batch_bytes: int) -> None:
        self.topic, self.number = topic, number
        self.is_busy = False
        self.failures = 0
        self.codec = codecs.Codec.uncompressed
        self._unknown_errors = 0  # of the current batch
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
        """Whether a refusal would only halve the current batch, and give up no record."""
        return len(self._sent) > 1

    def has_retired(self, producer: ProducerId | None) -> bool:
        """Whether this partition needs a new producer id, and cannot take this one."""
        return self._producer is None and producer == self._retired

    def adopt(self, producer: ProducerId | None) -> bool:
        """Take this producer id if the partition has none. Return whether it has one now."""
        if self._producer is None and producer is not None:
            self._producer, self._epoch, self._sequence = producer, producer.epoch, 0
        return self._producer is not None

    def _retire_producer_id(self) -> None:
        """Send the current batch and all later ones with another producer id."""
        self._retired, self._producer = self._producer, None
        self._put_back(self._end_batch())

    def add(self, entry: QueuedRecord) -> None:
        self._waiting.append(entry)
        self._waiting_bytes += entry.size

    def due(self) -> float | None:
        """The time from which the next batch may be sent, or None if there is none."""
        while self._waiting and self._waiting[0].delivery.is_over():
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
            if not entry.delivery.is_over():
                sent.append(entry)
                room -= entry.size
        is_idempotent = self._producer != NO_PRODUCER
        built = record.build(
            [
                record.Record(0, now_ms if timestamp is None else timestamp, key, value, headers)
                for key, value, headers, timestamp, _, _, _, _ in sent
            ],
            producer_id=self._producer.id,
            producer_epoch=self._epoch if is_idempotent else NO_PRODUCER.epoch,
            base_sequence=self._sequence if is_idempotent else batch.NO_SEQUENCE,
        )
        self.codec = codec
        self._encoded = bytes(codecs.packed(built, batch.parse(built), codec)[0] if codec else built)
        return self._encoded

    def settle(self, code: int, base_offset: int, message: str | None = None) -> bool:
        """Act on the response to the current batch. Return False if its records must be repeated after a pause."""
        if code == ErrorCode.UNKNOWN_SERVER_ERROR:
            self._unknown_errors += 1
        if code in WRITTEN:
            self._acknowledge(base_offset)
            return True
        if code in OF_RECORD or code == ErrorCode.INVALID_TOPIC_EXCEPTION or self._unknown_errors >= UNKNOWN_TRIES:
            self._refuse(code, message)
            return True
        if code in FORGOTTEN:
            self._retire_producer_id()
        return False

    def _acknowledge(self, base_offset: int) -> None:
        sent, self.failures = self._end_batch(), 0
        self._sequence = (self._sequence + len(sent)) % SEQUENCES
        self._most_records = max(self._most_records, 2 * len(sent))
        for offset, entry in enumerate(sent, base_offset):
            entry.delivery.acknowledge(entry.token, self.number, offset)

    def _refuse(self, code: int, message: str | None) -> None:
        """Kafka refuses a batch as a whole, so it is halved until the record that is the cause is alone."""
        if code != ErrorCode.UNKNOWN_SERVER_ERROR:  # the broker may still be failing, so the backoff must stay long
            self.failures = 0
        if self.can_split:
            self._most_records = len(self._sent) // 2
            self._put_back(self._give_up_batch())
        else:
            (entry,) = self._give_up_batch()
            entry.delivery.refuse(entry, code, message)

    def undo_batch(self) -> None:
        """Let `next_batch` encode the current records again. Call this only if Kafka has written none of them."""
        self._put_back(self._give_up_batch())

    def drop_abandoned_batch(self) -> None:
        """Do not repeat a batch for which no call waits. It may be the cause of the failure, and would then block the partition for ever."""
        if all(entry.delivery.is_over() for entry in self._sent):
            self._give_up_batch()

    def fail(self, error: Exception) -> None:
        """Give up all records."""
        for entry in self.take_all():
            entry.delivery.fail(error)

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
        sent, self._sent, self._encoded, self._unknown_errors = self._sent, [], b"", 0
        self.violates_since = math.inf
        return sent


def size_in_batch(key: bytes | None, value: bytes | None, headers: Sequence[tuple[str, bytes | None]]) -> int:
    """An upper bound for the bytes of a record, before compression."""
    size = RECORD_BYTES + len(key or b"") + len(value or b"")
    for name, content in headers:
        size += HEADER_BYTES + len(name.encode()) + len(content or b"")
    return size


def for_one_request(queues: list[PartitionQueue], max_bytes: float) -> list[PartitionQueue]:
    """Return the first of these queues whose next batches fit into a request, and at least one."""
    totals = itertools.accumulate(queue.next_size() for queue in queues)
    return queues[: max(1, sum(total <= max_bytes for total in totals))]


def produce_request(batches: Mapping[PartitionQueue, bytes], acks: int, timeout_ms: int) -> ProduceRequest:
    """Return the request for these results of `next_batch`."""
    topics: dict[str, list[PartitionProduceData]] = {}
    for queue, encoded in batches.items():
        topics.setdefault(queue.topic, []).append(PartitionProduceData(queue.number, encoded))
    data = [TopicProduceData(name, partition_data=partitions) for name, partitions in topics.items()]
    return ProduceRequest(None, acks, timeout_ms, data)
