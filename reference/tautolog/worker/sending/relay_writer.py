"""Writes a page of the outbox to its topic, with one batch under way for each partition.

Kafka takes a batch whole or not at all, so a record never overtakes an earlier one of its key. A producer of aiokafka could not promise
this after a refusal, and would go on repeating its batches when the relay has lost its lease.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import lru_cache

from aiokafka.errors import KafkaError
from aiokafka.partitioner import DefaultPartitioner
from attrs import Factory, define

from tautolog.client.protocol import METADATA, Api, name_of_code
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records import batch, codecs, record
from tautolog.worker.connections.cluster import ASK_SECONDS, KnownCluster
from tautolog.worker.connections.refusals import AnswerError, describe, topic_error
from tautolog.worker.handling.times import now_ms
from tautolog.worker.store.outbox import Row, headers_of

PRODUCE = Api(api_keys.PRODUCE, 3, 11)
"""Later versions name a topic by its id, or belong to another protocol for transactions."""
BATCH_BYTES = 512 << 10
RECORD_BYTES = 16
"""About what a record needs in a batch besides its content."""
OF_RECORD = {
    ErrorCode.CORRUPT_MESSAGE,
    ErrorCode.INVALID_RECORD,
    ErrorCode.INVALID_TIMESTAMP,
    ErrorCode.MESSAGE_TOO_LARGE,
    ErrorCode.POLICY_VIOLATION,
    ErrorCode.RECORD_LIST_TOO_LARGE,
}
"""The errors whose cause may be one record of a batch."""
OF_TOPIC = {
    ErrorCode.INVALID_TOPIC_EXCEPTION,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
    ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT,
}
CREATE_SECONDS = 3.0
"""A broker that creates topics has done so within this time."""
LARGE_BYTES = 1 << 20
"""A request gets one more second for each of these."""


class TopicRefused(AnswerError):  # noqa: N818  # the state of a topic
    """Kafka takes no record for this topic until an operator acts."""


@define
class Result:
    """What became of a page. The other rows were not sent, or got no answer. `error` is a reason that may pass."""

    written: list[Row] = Factory(list)
    refused: list[tuple[Row, str]] = Factory(list)
    error: KafkaError | None = None


@define
class _Queue:
    """The rows for one partition. `most` limits the rows of a batch: it is halved until a refused record is alone."""

    rows: list[Row] = Factory(list)
    most: int = 1 << 30

    def next_batch(self) -> list[Row]:
        size = 0
        for count, row in enumerate(self.rows):
            size += _size(row) + RECORD_BYTES
            if count and (count >= self.most or size > BATCH_BYTES):
                return self.rows[:count]
        return self.rows[:]

    def refuse(self, row: Row) -> None:
        """Drop the row, and the later ones of its key."""
        self.rows = [one for one in self.rows if one is not row and (row.key is None or one.key != row.key)]


class RelayWriter:
    """Writes to one topic, which `cluster` knows."""

    def __init__(self, cluster: KnownCluster, topic: str) -> None:
        self.topic = topic
        self.close, self.warn = cluster.close, cluster.warn
        self._cluster = cluster
        self._codec = codecs.Codec[cluster.settings.get("compression_type") or "uncompressed"]
        self._fresh_until = 0.0
        self._turn = 0

    def report(self, error: KafkaError) -> None:
        """Log why records have to wait."""
        self.warn(f"the outbox for {self.topic} waits for Kafka: {describe(error)}")

    async def write(self, rows: Sequence[Row], allowed: Callable[[], bool], most_refused: int) -> Result:
        """Send batches while `allowed()`. Raises `KafkaError` only if no row is written."""
        leaders = await self._leaders()
        queues = defaultdict[int, _Queue](_Queue)
        alive = [number for number, node in leaders.items() if node >= 0] or list(leaders)
        for row in rows:
            self._turn += row.key is None
            number = alive[self._turn % len(alive)] if row.key is None else _partition(row.key, len(leaders))
            queues[number].rows.append(row)
        by_leader = defaultdict[int, dict[int, _Queue]](dict)
        for number, queue in queues.items():
            by_leader[leaders[number]][number] = queue
        result = Result()

        async def write_to(node: int, its: dict[int, _Queue]) -> None:
            try:
                while any(one.rows for one in its.values()) and allowed() and len(result.refused) < most_refused:
                    await self._request(node, its, result)
            except KafkaError as error:
                result.error = error

        await asyncio.gather(*(write_to(node, its) for node, its in by_leader.items()))
        if result.error is not None:
            self._fresh_until = 0.0
            self._cluster.ask_another_broker_next()
            if not result.written and not result.refused:
                raise result.error
        return result

    async def _leaders(self) -> dict[int, int]:
        cluster, now = self._cluster, asyncio.get_running_loop().time
        if now() >= self._fresh_until:
            await cluster.refresh()
            if self.topic in cluster.missing:
                await self._create()
            if (code := cluster.errors.get(self.topic)) in OF_TOPIC:
                raise TopicRefused(describe(topic_error(code or 0, self.topic)))
            if self.topic not in cluster.topics or not cluster.topics[self.topic].leaders:
                raise topic_error(code or ErrorCode.LEADER_NOT_AVAILABLE, self.topic)
            self._fresh_until = now() + cluster.settings["metadata_max_age_ms"] / 1000
        return {number: leader.node for number, leader in cluster.topics[self.topic].leaders.items()}

    async def _create(self) -> None:
        """Let a broker that creates topics for producers do so."""
        cluster, now = self._cluster, asyncio.get_running_loop().time
        request = MetadataRequest([MetadataRequestTopic(name=self.topic)], True)  # noqa: FBT003  # it may create
        self._turn += 1
        await cluster.ask(list(cluster.brokers)[self._turn % len(cluster.brokers)], METADATA, request)
        until = now() + CREATE_SECONDS
        while True:
            await cluster.refresh()
            if self.topic not in cluster.missing:
                return
            if now() >= until:
                cluster.ask_another_broker_next()
                raise TopicRefused(f"topic {self.topic} does not exist")
            await asyncio.sleep(CREATE_SECONDS / 15)

    async def _request(self, node: int, queues: dict[int, _Queue], result: Result) -> None:
        batches = {number: queue.next_batch() for number, queue in queues.items() if queue.rows}
        data, codes = [], dict[int, int]()
        for number, rows in batches.items():
            try:
                data.append(PartitionProduceData(number, self._encoded(rows)))
            except (ValueError, TypeError, AttributeError):  # someone has written headers into the table by hand
                codes[number] = ErrorCode.INVALID_RECORD
        if data:
            codes |= await self._produce(node, data)
        self._settle(queues, batches, codes, result)

    async def _produce(self, node: int, data: list[PartitionProduceData]) -> dict[int, int]:
        seconds = min(ASK_SECONDS, self._cluster.settings["request_timeout_ms"] / 1000)
        request = ProduceRequest(None, -1, int(seconds * 900), [TopicProduceData(self.topic, partition_data=data)])
        large = sum(len(one.records or b"") for one in data) // LARGE_BYTES
        _, answer = await self._cluster.ask(node, PRODUCE, request, large or None)
        return {one.index: one.error_code for topic in answer.responses for one in topic.partition_responses}

    def _settle(
        self, queues: dict[int, _Queue], batches: dict[int, list[Row]], codes: dict[int, int], result: Result
    ) -> None:
        for number, rows in batches.items():
            queue, code = queues[number], codes.get(number, ErrorCode.UNKNOWN_SERVER_ERROR)
            if not code:
                result.written += rows
                del queue.rows[: len(rows)]
                queue.most = max(queue.most, 2 * len(rows))
            elif code in OF_RECORD and len(rows) > 1:
                queue.most = len(rows) // 2
            elif code in OF_RECORD:
                why = f"topic {self.topic} refuses a record of {_size(rows[0])} bytes: {name_of_code(code)}"
                result.refused.append((rows[0], why))
                queue.refuse(rows[0])
            else:
                error = topic_error(code, self.topic)
                result.error = TopicRefused(describe(error)) if code in OF_TOPIC else error
                queue.rows.clear()

    def _encoded(self, rows: Sequence[Row]) -> bytes:
        now = now_ms()
        built = record.build([record.Record(0, now, row.key, row.value, headers_of(row.headers)) for row in rows])
        return bytes(codecs.packed(built, batch.parse(built), self._codec)[0])


@lru_cache(4096)
def _partition(key: bytes, partitions: int) -> int:
    """As in Kafka's Java client."""
    return int(DefaultPartitioner()(key, range(partitions), ()))


def _size(row: Row) -> int:
    return len(row.key or b"") + len(row.value or b"") + len(row.headers)
