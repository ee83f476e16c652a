"""The queues of the producer. Each partition has a `Lane` that collects records into batches, in the order of the `send` calls.

An idempotent producer gives a batch its sequence number when it first sends it. Retries use the same number, so the broker
recognises them. A lane queues the batches with a sequence number first, then the batches that were never sent, then the open batch.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple, TypeAlias

Header: TypeAlias = tuple[str, bytes | None]


class Delivery(NamedTuple):
    """The result of one `send`.

    `outcome` is `ok` (acknowledged), `fail` (certainly not written) or `info` (unknown), as in a history. `offset` is -1 if the
    broker did not return it. `error` is a Kafka error code or 0, and `reason` describes it.
    """

    ticket: int
    topic: str
    partition: int
    outcome: str
    offset: int
    error: int
    reason: str


class Pending:
    """A record that was not sent yet."""

    __slots__ = ("deadline_ms", "headers", "key", "partition", "size", "ticket", "timestamp_ms", "topic", "value")

    def __init__(
        self,
        ticket: int,
        topic: str,
        partition: int | None,
        key: bytes | None,
        value: bytes | None,
        headers: Sequence[Header],
        timestamp_ms: int,
        deadline_ms: int,
    ) -> None:
        self.ticket = ticket
        self.topic = topic
        self.partition = partition
        self.key = key
        self.value = value
        self.headers = headers
        self.timestamp_ms = timestamp_ms
        self.deadline_ms = deadline_ms
        self.size = 24 + len(key or b"") + len(value or b"")
        for name, content in headers:
            self.size += len(name) + len(content or b"") + 4


class Batch:
    """The records of one record batch."""

    __slots__ = (
        "attempts",
        "created_ms",
        "deadline_ms",
        "epoch",
        "may_arrive",
        "maybe_written",
        "not_before_ms",
        "outcome",
        "producer_id",
        "records",
        "sequence",
        "size",
    )

    def __init__(self, first: Pending, now_ms: int) -> None:
        self.records = [first]
        self.size = 61 + first.size
        self.created_ms = now_ms
        self.deadline_ms = first.deadline_ms
        self.not_before_ms = 0
        self.producer_id = -1
        self.epoch = -1
        self.sequence = -1
        self.attempts = 0
        self.may_arrive = False
        """Whether an attempt got no response."""
        self.maybe_written = False
        """Whether the broker may have appended the batch without an answer."""
        self.outcome = ""
        """The result that the application has, as in `Delivery`, or nothing. After `info` an answer may still arrive."""

    def add(self, record: Pending) -> None:
        self.records.append(record)
        self.size += record.size


class Lane:
    """The batches for one partition."""

    __slots__ = (
        "epoch",
        "in_flight",
        "leader",
        "next_sequence",
        "open",
        "partition",
        "producer_id",
        "queue",
        "restart",
        "topic",
        "unresolved",
        "written",
    )

    def __init__(self, topic: str, partition: int) -> None:
        self.topic = topic
        self.partition = partition
        self.queue: deque[Batch] = deque()
        self.open: Batch | None = None
        self.in_flight: list[Batch] = []
        self.leader: object = None
        """The broker that got the last batch."""
        self.producer_id = -1
        self.epoch = -1
        self.next_sequence = 0
        self.written = -1
        """The highest sequence number that a broker has acknowledged in this producer epoch."""
        self.unresolved = False
        """A batch with a sequence number failed, and perhaps it was written. New batches need a higher producer epoch."""
        self.restart = False
        """The broker has forgotten the sequence numbers. The queued batches get new ones, from 0 in the next epoch."""

    def add(self, record: Pending, now_ms: int, batch_size: int) -> None:
        """Add a record to the open batch, or to a new one if it is full."""
        batch = self.open
        if batch is not None and batch.size + record.size > batch_size:
            self.seal()
            batch = None
        if batch is None:
            self.open = Batch(record, now_ms)
        else:
            batch.add(record)

    def seal(self) -> None:
        """Close the open batch, and queue it."""
        if self.open is not None:
            self.queue.append(self.open)
            self.open = None

    def put_back(self, batch: Batch) -> None:
        """Queue a sent batch again, in the order of sequence numbers. A batch without one comes first."""
        position = 0
        if batch.sequence >= 0:
            for queued in self.queue:
                if queued.sequence < 0 or queued.sequence > batch.sequence:
                    break
                position += 1
        self.queue.insert(position, batch)

    def numbered(self) -> bool:
        """Whether a batch with a sequence number has no result yet."""
        return bool(self.in_flight) or any(batch.sequence >= 0 for batch in self.queue)

    def has_earlier(self, batch: Batch) -> bool:
        """Whether a batch with a lower sequence number is in flight, or waits for its retry."""
        return any(0 <= other.sequence < batch.sequence for other in (*self.queue, *self.in_flight))

    def idle(self) -> bool:
        """Whether every batch was sent and has a result."""
        return not self.in_flight and not self.queue and self.open is None
