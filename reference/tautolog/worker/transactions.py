"""The guarantee "transactional": the records that handlers send are committed in one transaction with the offset of their messages.

If Kafka refuses a record, for example because it is too large, its message becomes a dead letter.

Each partition has its own transactional producer, because its id fences earlier owners: when a worker opens the partition, Kafka
aborts the open transaction of the worker before it, and refuses its later ones. After that, the committed offset cannot change.

The records of a handler wait until all earlier messages of the partition are finished. So the committed offset is enough to know
which records were written.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Mapping, Sequence

from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.errors import (
    CorruptRecordException,
    InvalidTimestampError,
    InvalidTopicError,
    KafkaError,
    MessageSizeTooLargeError,
    PolicyViolationError,
    RecordListTooLargeError,
    UnknownError,
    UnknownTopicOrPartitionError,
    kafka_errors,
)
from aiokafka.structs import OffsetAndMetadata

from tautolog.worker import kafka
from tautolog.worker.assigned import Assigned
from tautolog.worker.dead_letters import reason
from tautolog.worker.message import Record
from tautolog.worker.store import DeadLetter, Progress
from tautolog.worker.store.retrying import RetryingStore
from tautolog.worker.worker import Worker


class InvalidRecordError(UnknownError):  # type: ignore[misc]  # aiokafka has no types
    """The answer to a record without a key in a compacted topic, for example.

    aiokafka does not know this code. It raises the same `UnknownError` as for a temporary failure of a broker.
    """

    errno = 87
    message = "INVALID_RECORD"


kafka_errors.setdefault(InvalidRecordError.errno, InvalidRecordError)

TRANSACTION_SECONDS = 60.0
"""Kafka aborts a transaction after this time."""
REFUSED = (
    kafka_errors[InvalidRecordError.errno],
    CorruptRecordException,
    InvalidTimestampError,
    InvalidTopicError,
    MessageSizeTooLargeError,
    PolicyViolationError,
    RecordListTooLargeError,
)
"""Errors of a record that Kafka will never accept."""
FAILED = (KafkaError, TimeoutError, AssertionError)
"""Errors of a failed transaction. aiokafka asserts that a partition exists."""


class Transactions:
    """The transactions of one worker. `failed` is called with a partition and the reason if its transaction cannot be committed."""

    def __init__(self, worker: Worker, store: RetryingStore, failed: Callable[[Assigned, str], None]) -> None:
        self._worker = worker
        self._store = store
        self._failed = failed
        self._producers: dict[TopicPartition, AIOKafkaProducer] = {}

    async def open(self, places: Collection[TopicPartition]) -> None:
        """Fence the earlier owners of these partitions."""
        new = [place for place in places if place not in self._producers]
        for error in await asyncio.gather(*map(self._open, new), return_exceptions=True):
            if error is not None:
                raise error

    async def _open(self, place: TopicPartition) -> None:
        name = f"{self._worker.group}-{place.topic}-{place.partition}"
        producer = kafka.producer(self._worker.bootstrap, self._worker.kafka, name)
        try:
            await producer.start()
        except BaseException:
            await kafka.close(producer.stop)
            raise
        self._producers[place] = producer

    async def close(self) -> None:
        """Close the producers. The next owner of a partition aborts its open transaction."""
        producers = list(self._producers.values())
        self._producers.clear()
        await asyncio.gather(*(kafka.close(producer.stop) for producer in producers))

    async def commit(self, offsets: Mapping[Assigned, int]) -> bool:
        """Write the records of all messages below these offsets, and commit the offsets. Return whether this succeeded."""
        return all(await asyncio.gather(*(self._commit(partition, offset) for partition, offset in offsets.items())))

    async def _commit(self, partition: Assigned, offset: int) -> bool:
        producer = self._producers[partition.place]
        records = partition.take_records(offset)
        try:
            async with asyncio.timeout(TRANSACTION_SECONDS):
                await _check_destinations(producer, records)
                await producer.begin_transaction()
                sent = [await producer.send(one.topic, **one.fields) for _, one in records]
                await asyncio.gather(*sent)  # aiokafka commits the transaction even if a record was refused
                committed = {partition.place: OffsetAndMetadata(offset, partition.mark)}
                await producer.send_offsets_to_transaction(committed, self._worker.group)
                await producer.commit_transaction()
        except FAILED as error:
            if isinstance(error, REFUSED):
                with contextlib.suppress(*FAILED):  # then the next transaction finds the record
                    async with asyncio.timeout(TRANSACTION_SECONDS):
                        await self._give_up_refused(partition, records)
            self._failed(partition, f"the transaction of {partition} failed: {str(error) or type(error).__name__}")
            return False
        partition.committed = offset
        return True

    async def _give_up_refused(self, partition: Assigned, records: Sequence[tuple[int, Record]]) -> None:
        """Find the first record that Kafka refuses, and decide that its message is a dead letter.

        The records are sent one by one, because Kafka refuses a batch as a whole. The next owner aborts their transaction.
        """
        await kafka.close(self._producers.pop(partition.place).stop)
        await self._open(partition.place)
        producer = self._producers[partition.place]
        await producer.begin_transaction()
        for offset, record in records:
            try:
                await producer.send_and_wait(record.topic, **record.fields)
            except REFUSED as error:
                letter = DeadLetter(partition.subscription.dead_letter, 1, reason(error))
                await self._store.save(Progress(dead={partition.log: {offset: letter}}), partition.held)
                return


async def _check_destinations(producer: AIOKafkaProducer, records: Sequence[tuple[int, Record]]) -> None:
    """Fail if a topic or a partition is missing. In an open transaction, this wait would stop the readers of the other topics."""
    for topic, index in dict.fromkeys((one.topic, one.fields.get("partition")) for _, one in records):
        try:
            partitions = await producer.partitions_for(topic)
        except UnknownTopicOrPartitionError as error:
            raise KafkaError(f"topic {topic} was not found") from error
        if index is not None and index not in partitions:
            raise KafkaError(f"topic {topic} has no partition {index}")
