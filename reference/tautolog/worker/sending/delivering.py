"""Writes records outside of Kafka's transactions, and waits for their acknowledgement.

aiokafka waits for a missing topic as it waits for a broker that is down, and it fails a whole batch for one bad record. The cases
need different answers, so they are told apart here:

| Kafka | `deliver` |
|---|---|
| does not answer, or has no leader | waits |
| has no such topic, or denies the permission | raises `SendError` |
| refuses the record when it is sent alone | raises `Refused` |
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Sequence
from typing import Any, TypeVar

from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaError, MessageSizeTooLargeError, UnknownError

from tautolog.protocol.errors import ErrorCode
from tautolog.worker.connections import kafka
from tautolog.worker.connections.cluster import WARN_SECONDS, KnownCluster
from tautolog.worker.connections.failover import BrokerFencedError
from tautolog.worker.connections.refusals import DENIED, AnswerError, describe
from tautolog.worker.errors import SendError
from tautolog.worker.handling.dead_letters import UNKNOWN_SECONDS, UNKNOWN_TRIES, may_be_refusal
from tautolog.worker.message import Record

log = logging.getLogger("tautolog.worker")

LOOK_SECONDS = 3.0
"""After this time without an acknowledgement, the cluster is asked why. A broker that creates topics has done so by then."""
FIRST_DELAY, LONGEST_DELAY = 0.1, 2.0
"""The delay before failed records are sent again grows from the first to the second."""

Failures = list[tuple[Record, KafkaError]]
Settled = Callable[[Record, SendError | None], None]
"""Gets a record when Kafka has acknowledged it, or has refused it with this error."""
Result = TypeVar("Result")


class Refused(SendError):  # noqa: N818  # the state of a record
    """Kafka will never accept this record."""


class _NoPartitionError(AnswerError):
    """The sender has chosen a partition that the topic does not have. aiokafka would only assert."""

    errno = ErrorCode.INVALID_RECORD  # so it counts as a refusal


class _Producers:
    """One producer at a time. It is replaced after any error, because its sequence numbers then have a gap.

    It is not replaced while it waits for a silent broker. That broker may have replicated a record, and Kafka recognizes the repetition
    only if it comes from the same producer.
    """

    def __init__(self, new_producer: Callable[[], AIOKafkaProducer]) -> None:
        self._new_producer = new_producer
        self._current: AIOKafkaProducer | None = None
        self._users: dict[AIOKafkaProducer, int] = {}
        self._starting = asyncio.Lock()
        self._stopping: set[asyncio.Future[None]] = set()

    @contextlib.asynccontextmanager
    async def use(self) -> AsyncIterator[AIOKafkaProducer]:
        """Yield the producer. A replaced one is stopped only after its last user, who would otherwise wait for ever."""
        async with self._starting:
            producer = self._current = self._current or await self._started()
        self._users[producer] = self._users.get(producer, 0) + 1
        try:
            yield producer
        finally:
            self._users[producer] -= 1
            self._stop_unused()

    def replace(self, producer: AIOKafkaProducer | None = None) -> None:
        """Give no more users this producer, or the current one."""
        if producer in (None, self._current):
            self._current = None
        self._stop_unused()

    def refresh_if_outdated(self, live_brokers: Collection[int]) -> None:
        for producer in self._users:
            producer.refresh_if_outdated(live_brokers)

    async def close(self) -> None:
        self.replace()
        if self._stopping:
            await asyncio.wait(self._stopping, timeout=kafka.LEAVE_SECONDS)

    async def _started(self) -> AIOKafkaProducer:
        while True:
            with contextlib.suppress(BrokerFencedError):  # here, so that the waiting records keep their order
                return await kafka.started(self._new_producer())

    def _stop_unused(self) -> None:
        for producer in [one for one, users in self._users.items() if not users and one is not self._current]:
            del self._users[producer]
            stopping = asyncio.ensure_future(producer.stop())
            self._stopping.add(stopping)
            stopping.add_done_callback(self._stopping.discard)


class Sender:
    """The producers of a worker in one event loop. `new_cluster` returns a view of the cluster with one topic.

    Attributes:
        problem: The last reason for which records had to wait.

    """

    def __init__(
        self, new_producer: Callable[[], AIOKafkaProducer], new_cluster: Callable[[str], KnownCluster]
    ) -> None:
        self.problem = "no answer"
        self._new_cluster = new_cluster
        self._shared = _Producers(new_producer)
        self._single = _Producers(new_producer)
        self._alone = asyncio.Lock()
        self._looks: dict[str, asyncio.Task[bool]] = {}
        self._quiet_until = 0.0

    async def deliver(
        self, records: Sequence[Record], turn: asyncio.Lock | None = None, settled: Settled | None = None
    ) -> None:
        """Write the records in this order. Calls with the same `turn` give their records to the producer in the order of the calls.

        With `settled`, the records are independent: one that is refused does not stop the others.
        """
        delay = FIRST_DELAY
        while failures := await self._try(self._shared, records, turn, settled):
            if any(may_be_refusal(error) for _, error in failures):  # the cause may be another record of the batch
                async with self._alone:
                    for record, _ in failures:
                        try:
                            await self._deliver_alone(record, settled)
                        except Refused as refusal:
                            if settled is None:
                                raise
                            settled(record, refusal)
                return
            records = [record for record, _ in failures]
            await asyncio.sleep(delay)
            delay = min(2 * delay, LONGEST_DELAY)

    async def close(self) -> None:
        for look in self._looks.values():
            look.cancel()
        await self._shared.close()
        await self._single.close()

    async def _deliver_alone(self, record: Record, settled: Settled | None) -> None:
        unknown = 0
        while failures := await self._try(self._single, [record], None, settled):
            ((_, error),) = failures
            unknown += isinstance(error, UnknownError)
            if may_be_refusal(error) and (not isinstance(error, UnknownError) or unknown >= UNKNOWN_TRIES):
                raise Refused(f"topic {record.topic} refuses a record of {record.size} bytes: {describe(error)}")
            await asyncio.sleep(UNKNOWN_SECONDS)

    async def _try(
        self, producers: _Producers, records: Sequence[Record], turn: asyncio.Lock | None, settled: Settled | None
    ) -> Failures:
        """Send the records once, and return those that have failed."""
        topics = list(dict.fromkeys(record.topic for record in records))
        try:
            failures = await self._watched(_write(producers, records, topics, turn, settled), topics)
        except SendError:
            producers.replace()  # it would ask for the missing topic for ever
            raise
        for record, error in failures:
            if isinstance(error, DENIED):
                raise SendError(f"a record for topic {record.topic} was not written: {describe(error)}")
            self.problem = describe(error)
        if failures and not may_be_refusal(failures[0][1]):
            await self._check(topics)
        return failures

    async def _watched(self, writing: Coroutine[Any, Any, Result], topics: Sequence[str]) -> Result:
        task = asyncio.ensure_future(writing)
        try:
            while not (await asyncio.wait([task], timeout=LOOK_SECONDS))[0]:
                await self._check(topics)
                self._warn(topics)
            return task.result()
        finally:
            task.cancel()

    async def _check(self, topics: Sequence[str]) -> None:
        """Raise `SendError` if one of the topics does not exist. All records that wait for a topic share one request."""
        for topic in topics:
            if topic not in self._looks:
                self._looks[topic] = asyncio.ensure_future(self._is_missing(topic))
            if await asyncio.shield(self._looks[topic]):
                raise SendError(f"topic {topic} does not exist")

    async def _is_missing(self, topic: str) -> bool:
        try:
            with contextlib.closing(self._new_cluster(topic)) as cluster:
                async with asyncio.timeout(LOOK_SECONDS):
                    await cluster.refresh()
                self._shared.refresh_if_outdated(cluster.brokers)
                return topic in cluster.missing
        except (KafkaError, TimeoutError) as error:
            self.problem = describe(error) if isinstance(error, KafkaError) else "no answer"
            self._warn([topic])
            return False
        finally:
            del self._looks[topic]

    def _warn(self, topics: Sequence[str]) -> None:
        if (now := asyncio.get_running_loop().time()) >= self._quiet_until:
            self._quiet_until = now + WARN_SECONDS
            log.warning("records for %s wait for Kafka: %s", ", ".join(topics), self.problem)


async def _write(
    producers: _Producers,
    records: Sequence[Record],
    topics: Sequence[str],
    turn: asyncio.Lock | None,
    settled: Settled | None,
) -> Failures:
    answers: list[asyncio.Future[object]] = []
    failures: Failures = []
    async with contextlib.AsyncExitStack() as using:
        producer = None
        try:
            async with turn or contextlib.nullcontext():
                producer = await using.enter_async_context(producers.use())
                for topic in topics:  # first, so that an attempt with a missing topic writes nothing
                    await producer.partitions_for(topic)
                for record in records:
                    answers.append(await _hand_over(producer, record, settled))  # noqa: PERF401  # keeps a part after an error
        except KafkaError as error:
            failures = [(record, error) for record in records[len(answers) :]]
        results = await asyncio.gather(*answers, return_exceptions=True)
        failures[:0] = [(one, it) for one, it in zip(records, results, strict=False) if isinstance(it, BaseException)]
        if failures and producer is not None:
            producers.replace(producer)
    return failures


async def _hand_over(producer: AIOKafkaProducer, record: Record, settled: Settled | None) -> asyncio.Future[object]:
    """Give the record to the producer, and return the future of its answer."""
    answer: asyncio.Future[object]
    try:
        await _check_partition(producer, record)
        answer = await producer.send(record.topic, **record.fields)
    except (MessageSizeTooLargeError, _NoPartitionError) as error:
        if settled is None:
            raise
        answer = asyncio.get_running_loop().create_future()
        answer.set_exception(error)
    if settled is not None:  # at once, because another partition may have no leader
        answer.add_done_callback(lambda done: done.cancelled() or done.exception() or settled(record, None))
    return answer


async def _check_partition(producer: AIOKafkaProducer, record: Record) -> None:
    if (number := record.fields.get("partition")) is None or number in await producer.partitions_for(record.topic):
        return
    await producer.client.force_metadata_update()  # the topic may have grown
    if number not in await producer.partitions_for(record.topic):
        raise _NoPartitionError(f"it has no partition {number}")
