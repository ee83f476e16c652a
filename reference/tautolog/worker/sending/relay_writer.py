"""Writes rows of the outbox to their topic, with one batch under way for each partition.

Kafka takes a batch whole or not at all, so a record never overtakes an earlier one of its key. The worker's `Producer` would write
later records of that key after a refusal, and would go on repeating its batches when the relay has lost its lease.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

from aiokafka.errors import KafkaError
from attrs import Factory, define

from tautolog.client.managed import RequestLimit
from tautolog.client.partition_queue import OF_RECORD, PRODUCE
from tautolog.client.partitioners import partition_of_key
from tautolog.client.protocol import name_of_code
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records import batch, codecs, record
from tautolog.worker.clock import now_ms
from tautolog.worker.connections.cluster import ASK_SECONDS, KnownCluster
from tautolog.worker.connections.kafka import MAX_REQUEST_BYTES
from tautolog.worker.connections.limits import may_be_too_large
from tautolog.worker.connections.refusals import AnswerError, describe, topic_error
from tautolog.worker.store.outbox import Row

BATCH_BYTES = 512 << 10
RECORD_BYTES = 16
"""About what a record needs in a batch besides its content."""
OF_TOPIC = {
    ErrorCode.INVALID_TOPIC_EXCEPTION,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
    ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT,
}
LARGE_BYTES = 1 << 20
"""The timeout of a request grows by one second for each such number of bytes in the request."""
SLOW_SECONDS = ASK_SECONDS / 2
"""After a response that took this long, the next request gets all of `request_timeout_ms`. Event Hubs throttles by
delaying its responses, and a relay that gave up sooner would write each batch again and again."""


class TopicRefused(AnswerError):  # noqa: N818  # the state of a topic
    """Kafka takes no record for this topic until an operator acts."""


class Outcomes(Protocol):
    """Hears what has become of rows, as soon as Kafka has answered."""

    def written(self, rows: Sequence[Row]) -> None:
        """All in-sync replicas have these rows."""

    def refused(self, row: Row, why: str, behind: Sequence[Row] = ()) -> None:
        """Kafka does not take this row. The rows in `behind` have the same key, and were not sent."""

    def failed(self, partition: int, rows: Sequence[Row], error: KafkaError) -> None:
        """These rows were not sent, or not acknowledged, for a reason that concerns their whole partition."""


@define
class RowQueue:
    """The rows for one partition without an outcome. `most` limits the rows of a batch: it is halved until a refused record is alone."""

    rows: list[Row] = Factory(list)
    most: int = 1 << 30

    def next_batch(self, most_bytes: float) -> list[Row]:
        """The first rows, and at least one."""
        size = 0
        for count, row in enumerate(self.rows):
            size += _size(row) + RECORD_BYTES
            if count and (count >= self.most or size > most_bytes):
                return self.rows[:count]
        return self.rows[:]

    def refuse(self, why: str, outcomes: Outcomes) -> None:
        """Drop the first row, and the later ones of its key."""
        row, *rest = self.rows
        self.rows = [one for one in rest if row.key is None or one.key != row.key]
        outcomes.refused(row, why, [one for one in rest if row.key is not None and one.key == row.key])

    def fail(self, partition: int, error: KafkaError, outcomes: Outcomes) -> None:
        """Drop all rows."""
        rows, self.rows = self.rows, []
        outcomes.failed(partition, rows, error)


class RelayWriter:
    """Writes to one topic, which `cluster` knows. `leaders` has the broker of each partition, or -1."""

    def __init__(self, cluster: KnownCluster, topic: str) -> None:
        self.topic = topic
        self.leaders: dict[int, int] = {}
        self.close, self.warn = cluster.close, cluster.warn
        self._cluster = cluster
        self._codec = codecs.Codec[cluster.settings.get("compression_type") or "uncompressed"]
        self._now = asyncio.get_running_loop().time
        self._fresh_until = 0.0
        self._limit = RequestLimit(cluster.settings["max_request_size"], self._now)
        self._slow_nodes: set[int] = set()
        self._turn = 0

    def report(self, error: KafkaError) -> None:
        """Log why records have to wait."""
        self.warn(f"the outbox for {self.topic} waits for Kafka: {describe(error)}")

    def partition_of(self, row: Row) -> int | None:
        """The partition that the sender or the key has chosen, or None if any will do."""
        if (chosen := row.partition) is not None:
            return chosen
        return partition_of_key(row.key, len(self.leaders), self._cluster.settings["partitioner"])

    def any_of(self, partitions: Sequence[int]) -> int:
        """Take turns."""
        self._turn += 1
        return partitions[self._turn % len(partitions)]

    async def know_leaders(self) -> None:
        """Ask for the leaders if they are unknown or old. Raises `KafkaError`."""
        if self._now() >= self._fresh_until:
            await self.refresh()

    async def refresh(self, *, another_broker: bool = False) -> None:
        """Ask for the leaders. Raises `KafkaError`."""
        cluster = self._cluster
        if another_broker:
            cluster.ask_another_broker_next()
        await cluster.refresh()
        if self.topic in cluster.missing and not await cluster.is_created_for_producers(self.topic):
            raise TopicRefused(f"topic {self.topic} does not exist")
        if (code := cluster.errors.get(self.topic)) in OF_TOPIC:
            raise TopicRefused(describe(topic_error(code or 0, self.topic)))
        if self.topic not in cluster.topics or not cluster.topics[self.topic].leaders:
            raise topic_error(code or ErrorCode.LEADER_NOT_AVAILABLE, self.topic)
        self._fresh_until = self._now() + cluster.settings["metadata_max_age_ms"] / 1000
        self.leaders = {number: leader.node for number, leader in cluster.topics[self.topic].leaders.items()}

    async def write(
        self, node: int, queues: dict[int, RowQueue], outcomes: Outcomes, allowed: Callable[[], bool], *, apart: bool
    ) -> None:
        """Send batches to this broker while `allowed()`. `apart` uses a connection on which no other request waits."""
        while allowed() and (batches := self._next_batches(queues)):
            try:
                await self._request(node, queues, batches, outcomes, apart=apart)
            except KafkaError as error:
                if not await self._was_too_large(node, queues, batches, outcomes, error):
                    for number in [number for number, queue in queues.items() if queue.rows]:
                        queues[number].fail(number, error, outcomes)

    def _next_batches(self, queues: dict[int, RowQueue]) -> dict[int, list[Row]]:
        room = self._limit.max_bytes
        batches: dict[int, list[Row]] = {}
        for number, queue in queues.items():
            if queue.rows:
                rows = queue.next_batch(min(BATCH_BYTES, room))
                if room < MAX_REQUEST_BYTES and (room := room - _total(rows)) < 0 and batches:
                    break
                batches[number] = rows
        return batches

    async def _was_too_large(
        self,
        node: int,
        queues: dict[int, RowQueue],
        batches: dict[int, list[Row]],
        outcomes: Outcomes,
        error: KafkaError,
    ) -> bool:
        """Return whether the request was above the broker's limit, and if so, make the next one smaller."""
        size = sum(map(_total, batches.values()))
        if not await may_be_too_large(self._cluster, node, size, error):
            return False
        (number, rows), *others = batches.items()
        if others or len(rows) > 1:
            self._limit.lower(size)
        else:
            why = f"the broker closes the connection for a record of {size} bytes: see its socket.request.max.bytes"
            queues[number].refuse(why, outcomes)
        return True

    async def _request(
        self, node: int, queues: dict[int, RowQueue], batches: dict[int, list[Row]], outcomes: Outcomes, *, apart: bool
    ) -> None:
        data, codes = [], dict[int, int]()
        for number, rows in batches.items():
            try:
                data.append(PartitionProduceData(number, self._encoded(rows)))
            except (ValueError, TypeError, AttributeError):  # someone has written headers into the table by hand
                codes[number] = ErrorCode.INVALID_RECORD
        if data:
            codes |= await self._produce(node, data, apart=apart)
        for number, rows in batches.items():
            self._settle(number, queues[number], rows, codes.get(number, ErrorCode.UNKNOWN_SERVER_ERROR), outcomes)

    async def _produce(self, node: int, data: list[PartitionProduceData], *, apart: bool) -> dict[int, int]:
        seconds = min(ASK_SECONDS, self._cluster.settings["request_timeout_ms"] / 1000)
        request = ProduceRequest(None, -1, int(seconds * 900), [TopicProduceData(self.topic, partition_data=data)])
        large = sum(len(one.records or b"") for one in data) // LARGE_BYTES
        began = self._now()
        _, answer = await self._cluster.ask(node, PRODUCE, request, max(large, apart, node in self._slow_nodes) or None)
        if self._now() - began >= SLOW_SECONDS:
            self._slow_nodes.add(node)
        else:
            self._slow_nodes.discard(node)
        return {one.index: one.error_code for topic in answer.responses for one in topic.partition_responses}

    def _settle(self, number: int, queue: RowQueue, rows: list[Row], code: int, outcomes: Outcomes) -> None:
        if not code:
            del queue.rows[: len(rows)]
            queue.most = max(queue.most, 2 * len(rows))
            outcomes.written(rows)
        elif code in OF_RECORD and len(rows) > 1:
            queue.most = len(rows) // 2
        elif code in OF_RECORD:
            why = f"topic {self.topic} refuses a record of {_size(rows[0])} bytes: {name_of_code(code)}"
            queue.refuse(why, outcomes)
        else:
            error = topic_error(code, self.topic)
            queue.fail(number, TopicRefused(describe(error)) if code in OF_TOPIC else error, outcomes)

    def _encoded(self, rows: Sequence[Row]) -> bytes:
        now, records = now_ms(), []
        for row in rows:
            headers, timestamp = row.headers_and_timestamp(now)
            records.append(record.Record(0, timestamp, row.key, row.value, headers))
        built = record.build(records)
        return bytes(codecs.packed(built, batch.parse(built), self._codec)[0])


def _size(row: Row) -> int:
    return len(row.key or b"") + len(row.value or b"") + len(row.headers)


def _total(rows: Sequence[Row]) -> int:
    return sum(map(_size, rows)) + RECORD_BYTES * len(rows)
