"""Stands for aiokafka's transactional producer, with the habits that the worker must cope with.

* It waits for a broker or a leader without a limit, and for a missing topic until `request_timeout_ms`.
* Kafka refuses a batch as a whole. All later batches for that partition fail, because their sequence numbers have a gap.
* It commits a transaction even if a record was refused.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

from aiokafka import TopicPartition
from aiokafka.errors import (
    KafkaConnectionError,
    KafkaError,
    ProducerClosed,
    ProducerFenced,
    UnknownTopicOrPartitionError,
    for_code,
)
from aiokafka.partitioner import DefaultPartitioner
from aiokafka.structs import OffsetAndMetadata

from support.worker_world.model_cluster import TRIP_SECONDS, ModelCluster, Transaction, size_of
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.record import Record
from tautolog.worker.message import NULL


class _Batch:
    """The records of one batch, and the futures of their answers."""

    def __init__(self, most_bytes: int) -> None:
        self.records: list[Record] = []
        self.answers: list[asyncio.Future[Any]] = []
        self._room = most_bytes

    def append(self, *, key: bytes | None, value: bytes | None, timestamp: int, headers: Any = ()) -> bool:
        record = Record(0, timestamp, key, value, list(headers))
        size = size_of([record]) - size_of([]) * bool(self.records)
        if self.records and size > self._room:
            return False
        self._room -= size
        self.records.append(record)
        return True

    def close(self) -> None:
        self._room = 0

    def answer(self) -> asyncio.Future[Any]:
        self.answers.append(asyncio.get_running_loop().create_future())
        return self.answers[-1]


class ModelProducer:
    """The arguments after `cluster` are those of `kafka.producer`. The methods are those of aiokafka."""

    needs_new_epoch = False

    def __init__(
        self, cluster: ModelCluster, _bootstrap: str, settings: Mapping[str, Any], transactional_id: str
    ) -> None:
        self._cluster = cluster
        self._settings = settings
        self._transactional_id = transactional_id
        self._transaction: Transaction | None = None
        self._queues: dict[TopicPartition, deque[_Batch]] = {}
        self._writers: dict[TopicPartition, asyncio.Task[None]] = {}
        self._gaps: set[TopicPartition] = set()
        self._is_closed = False

    async def start(self) -> None:
        """Connect, and fence the earlier producers with this id."""
        self._cluster.clients[self] = asyncio.get_running_loop()
        await asyncio.sleep(TRIP_SECONDS)
        if self._cluster.is_down:
            raise KafkaConnectionError("unable to bootstrap")
        self._transaction = self._cluster.fence(self._transactional_id)

    def brokers(self) -> dict[int, Any]:
        """None to wait for, because the model has no silent broker."""
        return {}

    async def stop(self) -> None:
        """Write the waiting batches, and take no more. An open transaction stays open."""
        self._is_closed = True
        self._cluster.clients.pop(self, None)
        await self._flush()

    async def partitions_for(self, topic: str) -> set[int]:
        """Wait until the topic exists."""
        until = asyncio.get_running_loop().time() + self._settings.get("request_timeout_ms", 40_000) / 1000
        while topic not in self._cluster.topics:
            if not await self._cluster.wait([topic], until):
                raise UnknownTopicOrPartitionError
        return set(range(len(self._cluster.topics[topic].logs)))

    def create_batch(self) -> _Batch:
        """Begin a batch for `send_batch`."""
        return _Batch(self._settings.get("max_batch_size", 16_384))

    async def send(
        self,
        topic: str,
        value: bytes | None = None,
        key: bytes | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        headers: Any = (),
    ) -> asyncio.Future[Any]:
        """Add a record to the last batch of its partition, and return the future of its answer."""
        assert key is not None or value is not None, "aiokafka needs a key or a value"
        numbers = sorted(await self.partitions_for(topic))
        queue = self._queue(topic, DefaultPartitioner()(key, numbers, numbers) if partition is None else partition)
        timestamp = int(time.time() * 1000) if timestamp_ms is None else timestamp_ms
        value = None if value is NULL else value
        while not (queue and queue[-1].append(key=key, value=value, timestamp=timestamp, headers=headers)):
            queue.append(self.create_batch())
        return queue[-1].answer()

    async def send_compressed(self, topic: str, _codec: object, **fields: Any) -> asyncio.Future[Any]:
        """No record of the model gets smaller."""
        return await self.send(topic, **fields)

    async def send_and_wait(self, topic: str, **fields: Any) -> Any:
        """Send a record, and wait for its answer."""
        return await (await self.send(topic, **fields))

    async def send_batch(self, batch: _Batch, topic: str, *, partition: int) -> asyncio.Future[Any]:
        """Send a closed batch, and return the future of its answer."""
        self._queue(topic, partition).append(batch)
        return batch.answer()

    async def begin_transaction(self) -> None:
        """Do nothing, because the first record begins it."""

    async def send_offsets_to_transaction(self, offsets: Mapping[TopicPartition, OffsetAndMetadata], _: str) -> None:
        """Add offsets of the group."""
        (await self._coordinator()).offsets |= offsets

    async def commit_transaction(self) -> None:
        """Commit the records that Kafka has taken. After an error, the transaction may be committed or open."""
        await self._flush()
        cluster, transaction = self._cluster, await self._coordinator()
        fails, cluster.failing_commits = cluster.failing_commits > 0, max(0, cluster.failing_commits - 1)
        if not fails or cluster.stream.below(2):
            cluster.end(transaction, commit=True)
        await asyncio.sleep(TRIP_SECONDS)
        if fails:
            raise KafkaError("the coordinator has failed")

    async def _coordinator(self) -> Transaction:
        await asyncio.sleep(TRIP_SECONDS)
        while self._cluster.is_down:
            await self._cluster.wait(self._cluster.topics)
        assert self._transaction is not None
        if self._transaction.is_fenced:
            raise ProducerFenced
        return self._transaction

    async def _flush(self) -> None:
        if self._writers:
            await asyncio.wait(self._writers.values())

    def _queue(self, topic: str, number: int) -> deque[_Batch]:
        if self._is_closed:
            raise ProducerClosed
        assert number < len(self._cluster.topics[topic].logs), "aiokafka asserts that a partition exists"
        if (partition := TopicPartition(topic, number)) not in self._writers:
            self._queues[partition] = deque()
            self._writers[partition] = asyncio.create_task(self._write(partition))
        return self._queues[partition]

    async def _write(self, partition: TopicPartition) -> None:
        cluster, queue, (topic, number) = self._cluster, self._queues[partition], partition
        while queue:
            await asyncio.sleep(TRIP_SECONDS)
            while cluster.is_down or cluster.log(topic, number).leader < 0:
                await cluster.wait([topic])
            batch, code, offset = queue.popleft(), ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1
            if partition not in self._gaps:
                code, offset = cluster.write(topic, number, batch.records, self._transaction)
            if code:
                self._gaps.add(partition)
            for answer in (one for one in batch.answers if not one.done()):
                if code == ErrorCode.INVALID_PRODUCER_EPOCH:
                    answer.set_exception(ProducerFenced())
                elif code:
                    answer.set_exception(for_code(code)(topic))
                else:
                    answer.set_result(SimpleNamespace(offset=offset))
        del self._queues[partition], self._writers[partition]
