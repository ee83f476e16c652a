"""The guarantee "transactional": the records that handlers send are committed in one transaction with the offset of their messages.

If Kafka refuses a record, for example because it is too large, its message becomes a dead letter. A batch is split first.
A dead letter that Kafka refuses gets a smaller form. If only several records together are too large, they are sent one by one.

Each partition has its own transactional producer, because its id fences earlier owners: when a worker opens the partition, Kafka
aborts the open transaction of the worker before it, and refuses its later ones. After that, the committed offset cannot change.

The records of a handler wait until all earlier messages of the partition are finished. So the committed offset is enough to know
which records were written.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Collection, Mapping, Sequence

from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.errors import KafkaError, MessageSizeTooLargeError, UnknownError, UnknownTopicOrPartitionError
from aiokafka.structs import OffsetAndMetadata

from tautolog.worker import kafka
from tautolog.worker.assigned import Assigned
from tautolog.worker.dead_letters import UNKNOWN_SECONDS, UNKNOWN_TRIES, may_be_refusal, reason
from tautolog.worker.message import Record
from tautolog.worker.store import DeadLetter, Progress
from tautolog.worker.store.retrying import RetryingStore

log = logging.getLogger("tautolog.worker")

TRANSACTION_SECONDS = 60.0
"""Kafka aborts a transaction after this time."""
FAILED = (KafkaError, TimeoutError, AssertionError)
"""Errors of a failed transaction. aiokafka asserts that a partition exists."""


class Transactions:
    """The transactions of one worker. `failed` is called with a partition and the reason if its transaction cannot be committed.

    `new_producer` returns a producer with a transactional id.
    `unbatched` has the topics that refuse the producer's batches. The caller keeps it, because a refusal ends the membership.
    """

    def __init__(
        self,
        group: str,
        new_producer: Callable[[str], AIOKafkaProducer],
        store: RetryingStore,
        failed: Callable[[Assigned, str], None],
        unbatched: set[str],
    ) -> None:
        self._unbatched = unbatched
        self._group = group
        self._new_producer = new_producer
        self._store = store
        self._failed = failed
        self._producers: dict[TopicPartition, AIOKafkaProducer] = {}

    async def open(self, partitions: Collection[TopicPartition]) -> None:
        """Fence the earlier owners of these partitions."""
        new = [partition for partition in partitions if partition not in self._producers]
        for error in await asyncio.gather(*map(self._open, new), return_exceptions=True):
            if error is not None:
                raise error

    async def _open(self, partition: TopicPartition) -> None:
        name = f"{self._group}-{partition.topic}-{partition.partition}"
        producer = self._new_producer(name)
        try:
            await producer.start()
        except BaseException:
            await kafka.close(producer.stop)
            raise
        self._producers[partition] = producer

    async def close(self) -> None:
        """Close the producers. The next owner of a partition aborts its open transaction."""
        producers = list(self._producers.values())
        self._producers.clear()
        await asyncio.gather(*(kafka.close(producer.stop) for producer in producers))

    async def commit(self, offsets: Mapping[Assigned, int]) -> bool:
        """Write the records of all messages below these offsets, and commit the offsets. Return whether this succeeded."""
        return all(await asyncio.gather(*(self._commit(partition, offset) for partition, offset in offsets.items())))

    async def _commit(self, partition: Assigned, offset: int) -> bool:
        producer = self._producers[partition.topic_partition]
        records = partition.take_records(offset)
        if partition.before_commit:
            partition.before_commit(records)
        sent: list[asyncio.Future[object]] = []
        try:
            async with asyncio.timeout(TRANSACTION_SECONDS):
                await _check_destinations(producer, records)
                await producer.begin_transaction()
                for _, one in records:
                    sent.append(await producer.send(one.topic, **one.fields))
                    if one.topic in self._unbatched:
                        await sent[-1]
                await asyncio.gather(*sent)  # aiokafka commits the transaction even if a record was refused
                committed = {partition.topic_partition: OffsetAndMetadata(offset, partition.mark)}
                await producer.send_offsets_to_transaction(committed, self._group)
                await producer.commit_transaction()
        except FAILED as error:
            if may_be_refusal(error):
                with contextlib.suppress(*FAILED):  # then the next transaction finds the record
                    async with asyncio.timeout(TRANSACTION_SECONDS):
                        if not await self._give_up_refused(partition, records):
                            self._stop_batching(records, sent)
            self._failed(partition, f"the transaction of {partition} failed: {str(error) or type(error).__name__}")
            return False
        partition.committed = offset
        return True

    def _stop_batching(self, records: Sequence[tuple[int, Record]], sent: Sequence[asyncio.Future[object]]) -> None:
        """Note the topics that have refused a batch as too large, although they accept each of its records."""
        for (_, record), answer in zip(records, sent, strict=False):
            error = answer.exception() if answer.done() and not answer.cancelled() else None
            if isinstance(error, MessageSizeTooLargeError) and record.topic not in self._unbatched:
                self._unbatched.add(record.topic)
                log.warning(
                    "topic %s refuses batches as too large, so its records are sent one by one: "
                    "set max_batch_size below its max.message.bytes",
                    record.topic,
                )

    async def _give_up_refused(self, partition: Assigned, records: Sequence[tuple[int, Record]]) -> bool:
        """Find the records that Kafka refuses, and store what the next owner does with their messages. Return whether there is one.

        The records are sent one by one, because Kafka refuses a batch as a whole. The next owner aborts their transaction.
        """
        producer: AIOKafkaProducer | None = None
        decided = set()
        for offset, record in records:
            for tries in range(1, 0 if offset in decided else UNKNOWN_TRIES + 1):
                producer = producer or await self._begin_anew(partition.topic_partition)
                try:
                    await producer.send_and_wait(record.topic, **record.fields)
                except KafkaError as error:
                    if not may_be_refusal(error):
                        raise
                    producer = None  # its sequence numbers have a gap
                    if isinstance(error, UnknownError) and tries < UNKNOWN_TRIES:
                        await asyncio.sleep(UNKNOWN_SECONDS)
                        continue
                    decided.add(offset)
                    await self._store.save(_after_refusal(partition, offset, record, error), partition.held)
                break
        return bool(decided)

    async def _begin_anew(self, partition: TopicPartition) -> AIOKafkaProducer:
        await kafka.close(self._producers.pop(partition).stop)
        await self._open(partition)
        await self._producers[partition].begin_transaction()
        return self._producers[partition]


def _after_refusal(partition: Assigned, offset: int, record: Record, error: KafkaError) -> Progress:
    if record.batch:  # messages with a failed run are resumed one by one
        return Progress(attempts={partition.log: dict.fromkeys(record.batch, 1)})
    if record.letter:
        return Progress(dead={partition.log: {offset: record.letter.smaller()}})
    return Progress(dead={partition.log: {offset: DeadLetter(partition.subscription.dead_letter, 1, reason(error))}})


async def _check_destinations(producer: AIOKafkaProducer, records: Sequence[tuple[int, Record]]) -> None:
    """Fail if a topic or a partition is missing. In an open transaction, this wait would stop the readers of the other topics."""
    for topic, index in dict.fromkeys((one.topic, one.fields.get("partition")) for _, one in records):
        try:
            partitions = await producer.partitions_for(topic)
        except UnknownTopicOrPartitionError as error:
            raise KafkaError(f"topic {topic} was not found") from error
        if index is not None and index not in partitions:
            raise KafkaError(f"topic {topic} has no partition {index}")
