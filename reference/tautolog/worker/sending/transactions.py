"""The guarantee "transactional": the records that handlers send are committed in one transaction with the offset of their messages.

If Kafka refuses a record, for example because it is too large, its message becomes a dead letter. A batch is split first,
unless the record names its message. It takes about 0.2 seconds to find each such record.
A dead letter that Kafka refuses gets a smaller form. If only several records together are too large, they are sent one by one.
If a topic takes no record now, only the partitions with records for it pause (`partition/pauses.py`). They also do
while a refusal may pass (`client/managed.py`).

Each partition has its own transactional producer, because its id fences earlier owners: when a worker opens the partition, Kafka
aborts the open transaction of the worker before it, and refuses its later ones. After that, the committed offset cannot change.

The records of a handler wait until all earlier messages of the partition are finished. So the committed offset is enough to know
which records were written.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from itertools import chain, repeat

from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.errors import (
    KafkaError,
    MessageSizeTooLargeError,
    PolicyViolationError,
    ProducerFenced,
    TopicAuthorizationFailedError,
    UnknownError,
    UnknownTopicOrPartitionError,
)

from tautolog.client.managed import MIN_RETRY_SECONDS, REFUSES_COMPRESSION, LastingRefusals, RequestLimit
from tautolog.client.partition_queue import OF_RECORD, RECORD_BYTES
from tautolog.common import descriptors
from tautolog.protocol.errors import ErrorCode
from tautolog.worker.connections import kafka
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.failover import until_fenced
from tautolog.worker.connections.limits import loop_time
from tautolog.worker.connections.refusals import DENIED, NOT_OF_CONTENT, OF_SIZE, DisconnectedError, describe
from tautolog.worker.dead_letters import after_refusal, one_line
from tautolog.worker.message import DeadLetter, Form, Record
from tautolog.worker.partition.assigned import Assigned
from tautolog.worker.partition.pauses import FIRST_DELAY, LONGEST_DELAY, Pause, PauseChecks
from tautolog.worker.store import Note, Progress
from tautolog.worker.store.retrying import RetryingStore

log = logging.getLogger("tautolog.worker")

TRANSACTION_SECONDS = 60.0
"""Kafka aborts a transaction after this time."""
FAILED = (KafkaError, TimeoutError, AssertionError)
"""Errors of a failed transaction. aiokafka asserts that a partition exists."""
CONNECTIONS = 3
"""The usual connections of a producer: to its two coordinators, and to a leader."""
SLOW_SECONDS = 1.0
"""How long a save waits for a transaction."""
ANSWER_SECONDS = 2.0
"""How long a failed transaction waits for the answers to its other records."""
UNKNOWN_TRIES, UNKNOWN_SECONDS = 3, 0.3
"""aiokafka raises `UnknownError` for INVALID_RECORD, and also for a passing failure of a broker. Only the first one repeats."""
VIOLATION_SECONDS = 0.15
"""The pause before a single record is repeated after POLICY_VIOLATION."""
REFUSALS = {*OF_RECORD, ErrorCode.INVALID_TOPIC_EXCEPTION, ErrorCode.UNKNOWN_SERVER_ERROR}

Records = Sequence[tuple[int, Record]]
"""The records of a transaction, with the offsets of their messages."""


class Transactions:
    """The transactions of one worker. `failed` is called with a partition and the reason if its transaction cannot be committed.

    `refused` is called instead if the cause was a record, and the next transaction will not have it.
    `start_producer` returns the started producer of a partition.
    `unbatched` has the topics that refuse the producer's batches. The caller keeps it for the next membership.

    Attributes:
        paused: The partitions that wait for a topic.

    """

    def __init__(
        self,
        group: str,
        start_producer: Callable[[TopicPartition], Awaitable[AIOKafkaProducer]],
        store: RetryingStore,
        failed: Callable[[Assigned, str], None],
        refused: Callable[[Assigned], None],
        unbatched: set[str],
        evidence: PauseChecks,
        cluster: KnownCluster,
        max_request_bytes: int = kafka.MAX_REQUEST_BYTES,
    ) -> None:
        self.paused: dict[Assigned, Pause] = {}
        self._running: dict[Assigned, asyncio.Task[None]] = {}
        self._evidence = evidence
        self._cluster = cluster
        self._unbatched = unbatched
        self._group = group
        self._start_producer = start_producer
        self._store = store
        self._failed = failed
        self._refused = refused
        self._warned = False
        self._limit = RequestLimit(max_request_bytes, loop_time)
        self._violations = LastingRefusals(loop_time)
        self._producers: dict[TopicPartition, AIOKafkaProducer] = {}

    async def open(self, partitions: Collection[TopicPartition]) -> None:
        """Fence the earlier owners of these partitions."""
        new = [partition for partition in partitions if partition not in self._producers]
        count, limit = len(self._producers) + len(new), descriptors.raise_limit()
        if count * CONNECTIONS > limit and not self._warned:  # aiokafka would try to connect for ever, and say nothing
            self._warned = True
            log.warning(
                "%d partitions need about %d connections, but this process may open only %d files: "
                "raise `ulimit -Hn`, or run more processes",
                count,
                count * CONNECTIONS,
                limit,
            )
        for error in await asyncio.gather(*map(self._open, new), return_exceptions=True):
            if error is not None:
                raise error

    async def _open(self, partition: TopicPartition) -> None:
        self._producers[partition] = await self._start_producer(partition)

    async def close(self, partitions: Collection[TopicPartition] | None = None) -> None:
        """Close the producers of these partitions, by default all. The next owner of a partition aborts its open transaction."""
        names = list(self._producers) if partitions is None else partitions
        ending = [one for one in (*self._running, *self.paused) if partitions is None or one.topic_partition in names]
        running = [self._running.pop(one) for one in ending if one in self._running]
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
        producers = [self._producers.pop(one) for one in names if one in self._producers]
        for one in ending:
            self.paused.pop(one, None)
        await asyncio.gather(*(kafka.close(producer.stop) for producer in producers))

    async def commit(self, offsets: Mapping[Assigned, int]) -> bool:
        """Write the records of all messages below these offsets, and commit the offsets. Return whether this is done.

        A slow transaction continues after the call, so that it holds up no other partition. A revoked partition has no later call.
        """
        await asyncio.gather(*(self._commit_in_time(partition, offset) for partition, offset in offsets.items()))
        return all(partition.commit.offset >= offset for partition, offset in offsets.items())

    def is_stalled(self, partition: Assigned) -> bool:
        """After `commit`: whether the partition is paused, or its transaction is slow."""
        task = self._running.get(partition)
        return partition in self.paused or (task is not None and not task.done())

    async def _commit_in_time(self, partition: Assigned, offset: int) -> None:
        if task := self._running.get(partition):
            if partition.revoked and partition not in self.paused:
                await asyncio.wait([task])
            if not task.done():
                return
            self._collect(partition, task)
        pause = self.paused.get(partition)
        if pause and (partition.revoked or asyncio.get_running_loop().time() < pause.until):
            return
        if not partition.lost and offset > partition.commit.offset:
            task = self._running[partition] = asyncio.create_task(self._commit(partition, offset))
            await asyncio.wait([task], timeout=None if partition.revoked else 0 if pause else SLOW_SECONDS)
            if task.done():
                self._collect(partition, task)

    def _collect(self, partition: Assigned, task: asyncio.Task[None]) -> None:
        """Raise the error of a finished transaction. If `close` has cancelled it, that must not cancel the task that saves."""
        self._running.pop(partition, None)
        if not task.cancelled():
            task.result()

    async def _commit(self, partition: Assigned, offset: int) -> None:
        if self._producers[partition.topic_partition].needs_new_epoch:
            try:
                await self._take_new_epoch(partition)
            except FAILED as error:
                self._failed(partition, f"the producer of {partition} got no new epoch: {describe(error)}")
                return
        producer = self._producers[partition.topic_partition]
        records = partition.records.take(offset)
        if partition.records.before_commit:
            partition.records.before_commit(records)
        # The topics that have failed come first, because an open transaction holds up the readers of each topic in it.
        doubtful = pause.topics if (pause := self.paused.get(partition)) else frozenset()
        if doubtful:
            records.sort(key=lambda one: one[1].topic not in doubtful)
        first = sum(one.topic in doubtful for _, one in records) if doubtful else -1
        sent: list[asyncio.Future[object]] = []
        waits = _request_starts([record.size for _, record in records], self._limit.max_bytes) | {first}
        answered = 0
        try:
            async with (
                asyncio.timeout(TRANSACTION_SECONDS),
                until_fenced(lambda: self._cluster.fenced_and_silent(producer.brokers())),
            ):
                if first > 0:
                    await self._evidence.check_leaders([one for _, one in records[:first]])
                await _check_destinations(producer, records)
                await producer.begin_transaction()
                for _, one in records:
                    if len(sent) in waits:
                        await asyncio.gather(*sent[answered:])
                        answered = len(sent)
                    sent.append(await _send(producer, one))
                    if one.topic in self._unbatched:
                        await sent[-1]
                await asyncio.gather(*sent)  # aiokafka commits the transaction even if a record was refused
                committed = {partition.topic_partition: partition.commit_of(offset)}
                await producer.send_offsets_to_transaction(committed, self._group)
                await producer.commit_transaction()
        except FAILED as error:
            await self._recover(partition, records, error, await _outcomes(sent))
            return
        partition.commit.offset = offset
        self._violations.note_accepted(partition.topic_partition)
        if self.paused.pop(partition, None):
            log.warning("%s continues", partition)

    async def _pause(
        self, partition: Assigned, records: Records, cause: BaseException, outcomes: Sequence[BaseException | None]
    ) -> bool:
        """Keep the records for a later transaction if a topic is the cause of the failure. Return whether it is."""
        judged = list(zip(records, outcomes, strict=False))
        unwritten = [one for (_, one), outcome in judged if outcome] or [one for _, one in records[len(judged) :]]
        topics, last = frozenset(one.topic for one in unwritten), self.paused.get(partition)
        if last and not judged:  # the transaction failed before its first record, which says nothing about other topics
            topics = topics & last.topics or topics
        fenced = any(isinstance(one, ProducerFenced) for one in (cause, *outcomes))
        if not topics or fenced or (isinstance(cause, DENIED) and not isinstance(cause, TopicAuthorizationFailedError)):
            return False
        try:
            async with asyncio.timeout(TRANSACTION_SECONDS):
                await self._evidence.reach_leaders(topics)
                await self._take_new_epoch(partition)
        except FAILED:
            return False
        partition.records.put_back(records)
        why = f"{partition} is paused until {', '.join(sorted(topics))} can be written: {describe(cause)}"
        delay = min(2 * last.delay, LONGEST_DELAY) if last else FIRST_DELAY
        self.paused[partition] = Pause(topics, why, delay, asyncio.get_running_loop().time() + delay)
        self._cluster.warn(why)
        return True

    async def _recover(
        self, partition: Assigned, records: Records, error: BaseException, outcomes: Sequence[BaseException | None]
    ) -> None:
        """End the work on a partition whose transaction has failed. `outcomes` belong to the first records."""
        # A denied or refused record also makes others fail, with errors that name no cause.
        sent = [record for _, record in records]
        failures = filter(None, (error, *outcomes))
        causes = [failure for failure in failures if isinstance(failure, DENIED) or _may_be_refusal(failure, sent)]
        cause = next((one for one in causes if isinstance(one, DENIED)), causes[0] if causes else error)
        disconnected = [
            record.size + RECORD_BYTES
            for (_, record), outcome in zip(records, outcomes, strict=False)
            if isinstance(outcome, DisconnectedError)
        ]
        if disconnected:
            self._limit.lower(sum(disconnected))
        elif _may_be_refusal(cause, sent):
            decided: set[int] = set()
            with contextlib.suppress(*FAILED):  # then the next transaction finds the record
                async with asyncio.timeout(TRANSACTION_SECONDS):
                    await self._give_up_refused(partition, records, outcomes, decided)
                if not decided and self._stop_batching(records, outcomes):
                    self._refused(partition)
                    return
            if decided:
                self._refused(partition)
                return
        if await self._pause(partition, records, cause, outcomes):
            return
        self._failed(partition, f"the transaction of {partition} failed: {describe(cause)}")

    def _stop_batching(self, records: Records, outcomes: Sequence[BaseException | None]) -> bool:
        """Note the topics that have refused a batch as too large, although they accept each of its records. Return whether one is new."""
        before = len(self._unbatched)
        for (_, record), error in zip(records, outcomes, strict=False):
            if isinstance(error, MessageSizeTooLargeError) and record.topic not in self._unbatched:
                self._unbatched.add(record.topic)
                log.warning(
                    "topic %s refuses batches as too large, so its records are sent one by one: "
                    "set max_batch_size below its max.message.bytes",
                    record.topic,
                )
        return len(self._unbatched) > before

    async def _give_up_refused(
        self, partition: Assigned, records: Records, outcomes: Sequence[BaseException | None], decided: set[int]
    ) -> None:
        """Find the records that Kafka refuses, store what the next owner does with their messages, and add these to `decided`.

        The records are sent one by one, because Kafka refuses a batch as a whole. The next owner aborts their transaction.
        One that Kafka has not judged is left out if it has taken a larger one of its kind. At worst the next transaction finds it.
        """
        producer: AIOKafkaProducer | None = None
        largest: dict[tuple[str, bool], int] = {}
        for (last, record), outcome in zip(records, chain(outcomes, repeat(TimeoutError())), strict=False):
            kind, size = (record.topic, record.fields.get("key") is None), record.size
            offset = record.batch[0] if len(record.batch) == 1 else last
            is_unjudged = outcome and not _may_be_refusal(outcome, [record])
            if offset in decided or (is_unjudged and size <= largest.get(kind, -1)):
                continue
            error = None
            if outcome:
                producer, error = await self._send_alone(partition.topic_partition, producer, record)
            if error is None:
                largest[kind] = max(size, largest.get(kind, -1))
            elif record.letter and (record.letter.form == Form.PLACE_ONLY or error.errno in NOT_OF_CONTENT):
                raise error  # it has no smaller form that would help
            else:
                await self._store.save(
                    partition.with_epoch(_after_refusal(partition, offset, record, error)), partition.held
                )
                decided.add(offset)

    async def _send_alone(
        self, partition: TopicPartition, producer: AIOKafkaProducer | None, record: Record
    ) -> tuple[AIOKafkaProducer | None, KafkaError | None]:
        """Return the producer if Kafka takes the record, or else its final refusal. Raises a refusal that may pass."""
        now = asyncio.get_running_loop().time
        unknown_errors = 0
        violates_since = math.inf
        while True:
            asked_at = now()
            producer = producer or await self._begin_anew(partition)
            if not (error := await _refusal(producer, record)):
                return producer, None
            producer = None  # its sequence numbers have a gap
            if isinstance(error, PolicyViolationError):
                violates_since = min(violates_since, now())
                if not self._violations.has_lasted(partition, record.topic, asked_at):
                    raise error
                if asked_at - violates_since >= MIN_RETRY_SECONDS:
                    self._violations.note_final(record.topic)
                    return None, error
                await asyncio.sleep(VIOLATION_SECONDS)
                continue
            unknown_errors += 1
            if not isinstance(error, UnknownError) or unknown_errors == UNKNOWN_TRIES:
                return None, error
            await asyncio.sleep(UNKNOWN_SECONDS)

    async def _take_new_epoch(self, partition: Assigned) -> None:
        """Fence all earlier requests for a partition on which the work continues. Raises one of `FAILED` if it must not continue."""
        async with asyncio.timeout(TRANSACTION_SECONDS):
            await self._reopen(partition.topic_partition)
            # This comes after the fence, because another worker may have had the partition meanwhile.
            if not await self._evidence.is_unchanged(partition):
                raise KafkaError("its committed offset has changed, so another worker may have owned it meanwhile")

    async def _reopen(self, partition: TopicPartition) -> None:
        """Replace the producer, which aborts its transaction."""
        if partition in self._producers:
            await kafka.close(self._producers.pop(partition).stop)
        await self._open(partition)

    async def _begin_anew(self, partition: TopicPartition) -> AIOKafkaProducer:
        await self._reopen(partition)
        await self._producers[partition].begin_transaction()
        return self._producers[partition]


def _request_starts(sizes: Sequence[int], max_bytes: float) -> set[int]:
    """The indexes of the records that must wait for the earlier ones. aiokafka puts all that it has into one request.

    >>> sorted(_request_starts([400, 400, 400, 2000, 400], 1000))
    [2, 3, 4]
    """
    starts, total = set(), 0
    for index, size in enumerate(sizes):
        if total and total + size + RECORD_BYTES > max_bytes:
            starts.add(index)
            total = 0
        total += size + RECORD_BYTES
    return starts


def _send(producer: AIOKafkaProducer, record: Record) -> Awaitable[asyncio.Future[object]]:
    sending: Awaitable[asyncio.Future[object]]
    if record.letter and record.letter.codec:
        sending = producer.send_compressed(record.topic, record.letter.codec, **record.fields)
    else:
        sending = producer.send(record.topic, **record.fields)
    return sending


def _may_be_refusal(error: BaseException, records: Sequence[Record]) -> bool:
    """Whether this error can mean that Kafka will never accept one of the records."""
    if not isinstance(error, KafkaError):
        return False
    code = getattr(error, "errno", None)
    if code in REFUSES_COMPRESSION:  # if the user has chosen the codec, it is no fault of a record
        return any(record.letter and record.letter.codec for record in records)
    return code in REFUSALS


async def _outcomes(sent: Sequence[asyncio.Future[object]]) -> list[BaseException | None]:
    """The error of each sent record, or None if Kafka has taken it."""
    if waiting := [answer for answer in sent if not answer.done()]:
        await asyncio.wait(waiting, timeout=ANSWER_SECONDS)
    return [answer.exception() if answer.done() and not answer.cancelled() else TimeoutError() for answer in sent]


async def _refusal(producer: AIOKafkaProducer, record: Record) -> KafkaError | None:
    try:
        await (await _send(producer, record))
    except KafkaError as error:
        if not _may_be_refusal(error, [record]):
            raise
        return error
    return None


def _after_refusal(partition: Assigned, offset: int, record: Record, error: KafkaError) -> Progress:
    if len(record.batch) > 1:  # messages with a failed attempt and no due time are resumed one by one
        return Progress(
            attempts={partition.log: dict.fromkeys(record.batch, 1)},
            notes={partition.log: dict.fromkeys(record.batch, Note())},
        )
    place = f"{partition} offset {offset}"
    if record.letter:
        letter = after_refusal(record.letter, place, describe(error), was_too_large=error.errno in OF_SIZE)
        return Progress(dead={partition.log: {offset: letter}})
    why = describe(error)
    if isinstance(error, MessageSizeTooLargeError) and "max_request_size" not in why:
        why += "; raise its max.message.bytes"
    elif record.fields.get("key") is None:
        why += "; it has no key, which a compacted topic needs"
    why = one_line(f"topic {record.topic} refuses a record of {record.size} bytes: {why}")
    log.error("%s is a dead letter: %s", place, why)
    return Progress(dead={partition.log: {offset: DeadLetter(partition.subscription.dead_letter, 1, why)}})


async def _check_destinations(producer: AIOKafkaProducer, records: Records) -> None:
    """Fail if a topic or a partition is missing. In an open transaction, this wait would stop the readers of the other topics."""
    for topic, index in dict.fromkeys((one.topic, one.fields.get("partition")) for _, one in records):
        try:
            partitions = await producer.partitions_for(topic)
        except UnknownTopicOrPartitionError as error:
            raise KafkaError(f"topic {topic} was not found") from error
        if index is not None and index not in partitions:
            raise KafkaError(f"topic {topic} has no partition {index}")
