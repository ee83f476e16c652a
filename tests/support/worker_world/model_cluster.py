"""The state of the modelled Kafka: two brokers with topics, transactions and the offsets of one group, and their faults."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final

from aiokafka import TopicPartition
from aiokafka.structs import OffsetAndMetadata
from attrs import Factory, define

from support.worker_world.model_logs import ModelLog
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.record import Record
from tautolog.sim.choices import Stream
from tautolog.sim.scheduler import MILLISECOND
from tautolog.sim.world import World

BROKERS: Final = (1, 2)
SIZE: Final = "max.message.bytes"
DEFAULTS: Final = {"cleanup.policy": "delete", "retention.ms": "604800000", "retention.bytes": "-1", SIZE: "1048588"}
TRIP_SECONDS: Final = 0.002


@define
class ModelTopic:
    """A topic. The workers may always describe and read it."""

    uuid: bytes
    logs: list[ModelLog]
    configs: dict[str, str]
    denies_writes: bool = False


@define(eq=False)
class Transaction:
    """The transactions of one start of a producer."""

    producer: int
    is_fenced: bool = False
    logs: dict[ModelLog, str] = Factory(dict)
    offsets: dict[TopicPartition, OffsetAndMetadata] = Factory(dict)


class ModelCluster:
    """The test and the clients change it directly.

    Attributes:
        changes: Grows with each change that a check could see.
        errors: For each topic, the errors of its next writes. Half of these writes are stored nevertheless.
        failing_commits: So many of the next transactions get an error instead of the answer to their commit.
        is_down: No broker answers.
        unreachable: The broker that the worker's own connections do not reach, or None.
        loses: Gets each request on the worker's own connections, and returns whether it gets no answer.
        changes_answer: Gets the broker, the request and the answer, before the worker does.
        creates_topics: A broker creates a missing topic for a client that allows it.
        forbidden_configs: A policy refuses new topics with one of these configs.
        clients: The open producers and connections, each with the event loop of its process.

    """

    def __init__(self, world: World, stream: Stream) -> None:
        self.world = world
        self.stream = stream
        self.topics: dict[str, ModelTopic] = {}
        self.offsets: dict[TopicPartition, OffsetAndMetadata] = {}
        self.changes = 0
        self.errors: dict[str, list[ErrorCode]] = {}
        self.failing_commits = 0
        self.is_down = False
        self.unreachable: int | None = None
        self.loses: Callable[[Any], bool] = lambda _: False
        self.changes_answer: Callable[[int, Any, Any], None] = lambda *_: None
        self.creates_topics = False
        self.forbidden_configs: Collection[str] = ()
        self.clients: dict[object, asyncio.AbstractEventLoop] = {}
        self._transactions: dict[str, Transaction] = {}
        self._producers = 0
        self._stored: dict[ModelLog, dict[tuple[int, int, int], int]] = {}
        self._waiting: dict[asyncio.Future[None], Collection[str]] = {}

    def create(self, name: str, partitions: int, configs: Mapping[str, str] | None = None) -> None:
        """Create a topic, or replace it. The offsets of the group stay, as after a commit that was late."""
        self.topics[name] = ModelTopic(self.stream.uuid(), [], {**DEFAULTS, **(configs or {})})
        self.grow(name, partitions)

    def grow(self, name: str, partitions: int) -> None:
        """Let a topic have so many partitions."""
        logs = self.topics[name].logs
        logs += [ModelLog(BROKERS[number % len(BROKERS)]) for number in range(len(logs), partitions)]
        self.changed(name)

    def log(self, name: str, partition: int) -> ModelLog:
        """Return a partition that exists."""
        return self.topics[name].logs[partition]

    def write(
        self, name: str, partition: int, records: Sequence[Record], transaction: Transaction | None = None
    ) -> tuple[ErrorCode, int]:
        """Store one batch for a leader. Return the error and the first offset."""
        topic, log = self.topics[name], self.log(name, partition)
        if transaction and transaction.is_fenced:
            return ErrorCode.INVALID_PRODUCER_EPOCH, -1
        if topic.denies_writes:
            return ErrorCode.TOPIC_AUTHORIZATION_FAILED, -1
        if size_of(records) > int(topic.configs[SIZE]):
            return ErrorCode.MESSAGE_TOO_LARGE, -1
        if topic.configs["cleanup.policy"] == "compact" and any(record.key is None for record in records):
            return ErrorCode.INVALID_RECORD, -1
        error, offset = self.errors[name].pop() if self.errors.get(name) else ErrorCode.NONE, log.end
        if not error or self.stream.below(2):
            log.append(records, transaction.producer if transaction else -1)
            if transaction:
                transaction.logs[log] = name
            self.changed(name)
        return error, offset

    def write_once(
        self, name: str, partition: int, records: Sequence[Record], identity: tuple[int, int, int]
    ) -> tuple[ErrorCode, int]:
        """`write` for an idempotent producer. `identity` is the producer id, the epoch and the sequence number of the batch."""
        log, errors = self.log(name, partition), self.errors.get(name)
        if errors and errors[-1] == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
            return errors.pop(), -1
        if (offset := self._stored.get(log, {}).get(identity)) is not None:
            return ErrorCode.NONE, offset
        error, offset = self.write(name, partition, records)
        if 0 <= offset < log.end:
            self._stored.setdefault(log, {})[identity] = offset
        return error, offset

    def new_producer_id(self) -> int:
        """Return an id that no other producer has."""
        self._producers += 1
        return self._producers

    def fence(self, transactional_id: str) -> Transaction:
        """Start a producer, which aborts the transaction of the last one with its id."""
        if old := self._transactions.get(transactional_id):
            self.end(old, commit=False)
            old.is_fenced = True
        new = self._transactions[transactional_id] = Transaction(self.new_producer_id())
        return new

    def end(self, transaction: Transaction, *, commit: bool) -> None:
        """Write all markers at once."""
        for log, name in transaction.logs.items():
            log.end_transaction(transaction.producer, commit=commit)
            self.changed(name)
        self.commit(transaction.offsets if commit else {})
        transaction.logs, transaction.offsets = {}, {}

    def commit(self, offsets: Mapping[TopicPartition, OffsetAndMetadata]) -> None:
        """Store offsets of the group."""
        self.offsets |= offsets
        self.changes += 1

    def elect(self, name: str, partition: int, leader: int | None = None, end: int | None = None) -> None:
        """Give a partition this leader, or by default another one. -1 is none."""
        log = self.log(name, partition)
        log.elect(next(one for one in BROKERS if one != log.leader) if leader is None else leader, end)
        self._stored[log] = {batch: offset for batch, offset in self._stored.get(log, {}).items() if offset < log.end}
        self.changed(name)

    def go_down(self, duration_ms: int) -> None:
        """Let no broker answer for this time."""

        def return_to_service() -> None:
            self.is_down = False
            for name in self.topics:
                self.changed(name)

        self.is_down = True
        self.after(duration_ms, return_to_service)

    def after(self, delay_ms: int, action: Callable[[], object]) -> None:
        """Do something later, outside of all processes."""

        def act(_: None) -> None:
            action()

        self.world.scheduler.after(delay_ms * MILLISECOND, act)

    def changed(self, name: str) -> None:
        """Wake the clients that wait for this topic."""
        self.changes += 1
        for future, names in self._waiting.items():
            if name in names and not future.done():
                future.set_result(None)

    async def wait(self, names: Collection[str], until: float | None = None) -> bool:
        """Wait for a change of one of these topics. Return False at the time `until` of the loop."""
        future = asyncio.get_running_loop().create_future()
        self._waiting[future] = names
        try:
            async with asyncio.timeout_at(until):
                await future
        except TimeoutError:
            return False
        finally:
            del self._waiting[future]
        return True


def size_of(records: Sequence[Record]) -> int:
    """About the bytes of a batch with these records."""
    headers = sum(len(name) + len(value or b"") for record in records for name, value in record.headers)
    return 61 + headers + sum(8 + len(record.key or b"") + len(record.value or b"") for record in records)
