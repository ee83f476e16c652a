"""An idempotent producer on the worker's own connections, for all records outside of transactions and of the outbox.

It stops waiting for a leader that the cluster has fenced, and repeats the same batch at the next leader, which
recognizes it if it has it already (`client/partition_queue.py`). aiokafka's producer cannot be told to do that, and a
new producer could write the records twice.

| Kafka | `write` |
|---|---|
| does not respond, has no leader, or has any other error | waits without a limit, and warns |
| has no such topic, and does not create it | raises `MissingTopicError` |
| denies the permission | raises one of `DENIED` |
| refuses a record when it is alone in its batch | raises `RecordRefusedError` |
| returns POLICY_VIOLATION | the same, if that lasts (`client/managed.py`) |

It also raises `RecordRefusedError` for a record above `max_request_size`.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import random
import time
from collections.abc import Coroutine, Iterable, Iterator, Mapping, Sequence
from typing import Any, cast

import attrs
from aiokafka.errors import KafkaError

from tautolog.client.managed import LastingRefusals, RequestLimit
from tautolog.client.partition_queue import (
    FORGOTTEN,
    INIT_PRODUCER_ID,
    PRODUCE,
    REQUEST_BYTES,
    WRITTEN,
    PartitionQueue,
    ProducerId,
    QueuedRecord,
    for_one_request,
    produce_request,
)
from tautolog.client.partitioners import partition_of_key
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.records.codecs import Codec
from tautolog.worker.connections.cluster import GRACE_SECONDS, WARN_SECONDS, KnownCluster
from tautolog.worker.connections.delivery import Delivery, OnRefused, OnWritten
from tautolog.worker.connections.limits import TOO_LARGE, may_be_too_large
from tautolog.worker.connections.refusals import (
    DENIED,
    DisconnectedError,
    MissingTopicError,
    describe,
    error_of,
    topic_error,
)
from tautolog.worker.connections.retries import backoff_seconds
from tautolog.worker.message import Record
from tautolog.worker.telemetry.logs import new_context
from tautolog.worker.timers import Timers

log = logging.getLogger("tautolog.worker")

SLOW_SECONDS = 3.0
"""Records that have waited this long cause a warning."""
NO_ANSWER = "no answer"


@attrs.define(eq=False)
class _Call:
    topics: Iterable[str]


class Producer:
    """Writes to all in-sync replicas. `settings` has all settings of the worker. It connects when it is needed.

    Attributes:
        problem: The last reason for which records had to wait.

    """

    def __init__(self, bootstrap: str, settings: Mapping[str, Any]) -> None:
        self.bootstrap = bootstrap
        self.problem = NO_ANSWER
        self._settings = settings
        self._cluster = KnownCluster(bootstrap, settings, (), ask_seconds=math.inf, is_writer=True)
        self._codec = Codec[settings["compression_type"] or "uncompressed"]
        self._loop = asyncio.get_running_loop()
        self._id: ProducerId | None = None  # for the partitions that have none
        self._asking_for_id: asyncio.Task[KafkaError | None] | None = None
        self._looked_up: dict[str, float] = {}  # the time of each topic's metadata
        self._lookups: dict[str, asyncio.Task[KafkaError | None]] = {}
        self._queues: dict[tuple[str, int], PartitionQueue] = {}
        self._unfinished: dict[PartitionQueue, None] = {}
        self._busy_nodes: set[int] = set()
        self._limit = RequestLimit(min(REQUEST_BYTES, settings["max_request_size"]), self._loop.time)
        self._violations = LastingRefusals(self._loop.time)
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._is_woken = False
        self._calls = 0
        self._is_closed = False
        self._first_warnings = Timers(SLOW_SECONDS, self._warn)
        self._later_warnings = Timers(WARN_SECONDS, self._warn)
        self._quiet_until = 0.0

    async def start(self) -> None:
        """Find out at once whether this client may write. Raises `KafkaError`."""
        try:
            await self._get_id()
        except KafkaError as error:
            if not error.retriable:
                raise

    async def close(self) -> None:
        """Close the connections, as soon as no call waits any more."""
        self._is_closed = True
        if not self._calls:
            self._disconnect()
            if self._tasks:
                await asyncio.wait(self._tasks)

    async def partitions(self, topic: str) -> int:
        """Return the number of partitions. It waits and fails as `write` does."""
        with self._call([topic]):
            await self._learn(self._begin_lookups({topic: 0}))
            if topic not in self._cluster.topics:  # it was deleted after its lookup
                raise MissingTopicError(topic)
            return len(self._cluster.topics[topic].leaders)

    async def write(
        self,
        records: Sequence[Record],
        turn: asyncio.Lock | None = None,
        written: OnWritten | None = None,
        refused: OnRefused | None = None,
    ) -> None:
        """Write the records in this order. Calls with the same `turn` keep their order, too.

        With `refused`, a record that Kafka refuses does not stop the others. If a topic is missing, no record is written.
        """
        highest: dict[str, int] = {}
        for record in records:
            highest[record.topic] = max(highest.get(record.topic, 0), record.fields.get("partition") or 0)
        with self._call(highest):
            lookups = self._begin_lookups(highest)
            async with turn or contextlib.nullcontext():
                await self._learn(lookups)
                delivery = Delivery(len(records), written, refused)
                due = self._loop.time() + self._settings["linger_ms"] / 1000
                self._enqueue(delivery.entry(record, due) for record in records)
            if records:
                await delivery.result

    @contextlib.contextmanager
    def _call(self, topics: Iterable[str]) -> Iterator[None]:
        if not self._calls and not self._tasks:  # or else an error would name the cause of an earlier wait
            self.problem = NO_ANSWER
        call = _Call(topics)
        self._first_warnings.start(call)
        self._calls += 1
        try:
            yield
        finally:
            self._first_warnings.cancel(call)
            self._later_warnings.cancel(call)
            self._calls -= 1
            if self._is_closed and not self._calls:
                self._disconnect()

    def _warn(self, call: _Call) -> None:
        self._later_warnings.start(call)
        if self._loop.time() >= self._quiet_until:
            self._quiet_until = self._loop.time() + WARN_SECONDS
            log.warning("records for %s wait for Kafka: %s", ", ".join(call.topics), self.problem)

    def _disconnect(self) -> None:
        for task in self._tasks:
            task.cancel()
        if self._timer:
            self._timer.cancel()
        for queue in self._unfinished:
            queue.take_all()
        self._cluster.close()

    def _begin(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = self._loop.create_task(work, context=new_context())  # it serves all callers
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    def _begin_lookups(self, highest: Mapping[str, int]) -> list[asyncio.Task[KafkaError | None]]:
        """Ask about the topics whose metadata are old, or lack the highest partition that the caller needs.

        Return the lookups that the caller must wait for. A topic in steady use has none, because it is renewed early.
        """
        now, known, max_age = self._loop.time(), self._cluster.topics, self._settings["metadata_max_age_ms"] / 1000
        needed = []
        for topic, number in highest.items():
            age = now - self._looked_up.get(topic, -math.inf)
            if age >= max_age or topic not in known or number not in known[topic].leaders:
                needed.append(self._lookup(topic))
            elif age >= max_age / 2:
                self._lookup(topic)
        return needed

    def _lookup(self, topic: str, *, after_failure: bool = False) -> asyncio.Task[KafkaError | None]:
        if topic not in self._lookups or self._lookups[topic].done():
            self._lookups[topic] = self._begin(self._look_up(topic, after_failure=after_failure))
        return self._lookups[topic]

    async def _learn(self, lookups: Sequence[asyncio.Task[KafkaError | None]]) -> None:
        for lookup in lookups:
            if error := await asyncio.shield(lookup):
                raise error.with_traceback(None)

    async def _look_up(self, topic: str, *, after_failure: bool) -> KafkaError | None:
        """Wait until the producer has its id and new metadata of the topic. Return the error if it never will."""
        cluster, failures = self._cluster, 0
        while True:
            try:
                await cluster.look_up(topic, is_retry=after_failure or failures > 0)
                if topic in cluster.missing:
                    self.problem = describe(MissingTopicError(topic))
                    if not await cluster.is_created_for_producers(topic):
                        cluster.forget_missing(topic)
                        return MissingTopicError(topic)
                    self.problem = NO_ANSWER
                if (code := cluster.errors.get(topic)) == ErrorCode.INVALID_TOPIC_EXCEPTION:
                    return MissingTopicError(topic)
                if code or topic not in cluster.topics or not cluster.topics[topic].leaders:
                    raise topic_error(code or ErrorCode.LEADER_NOT_AVAILABLE, topic)
                await self._get_id()
            except DENIED as error:
                return error
            except KafkaError as error:
                self.problem = describe(error)
                failures += 1
                await asyncio.sleep(backoff_seconds(self._settings, failures))
            else:
                self._looked_up[topic] = self._loop.time()
                return None

    async def _get_id(self) -> None:
        """All topics share one request, and its failure."""
        if self._id is None:
            if self._asking_for_id is None or self._asking_for_id.done():
                self._asking_for_id = self._begin(self._ask_for_id())
            await self._learn([self._asking_for_id])

    async def _ask_for_id(self) -> KafkaError | None:
        request = InitProducerIdRequest(None, 2**31 - 1)
        try:
            _, (_, response) = await self._cluster.ask_any(self._cluster.answering, INIT_PRODUCER_ID, request)
        except KafkaError as error:
            return error
        if response.error_code:
            return error_of(response.error_code)
        self._id = ProducerId(response.producer_id, response.producer_epoch)
        return None

    def _enqueue(self, entries: Iterable[QueuedRecord]) -> None:
        topics = self._cluster.topics
        available: dict[str, list[int]] = {}
        max_size = self._settings["max_request_size"]
        for entry in entries:
            record, delivery = entry.token, cast("Delivery", entry.delivery)
            name, fields = record.topic, record.fields
            if name not in topics:  # it was deleted after its lookup
                delivery.fail(MissingTopicError(name))
                continue
            if entry.size > max_size:
                delivery.reject(record, f"max_request_size is {max_size}", is_too_large=True)
                continue
            leaders, number = topics[name].leaders, fields.get("partition")
            if number is None:
                number = partition_of_key(fields["key"], len(leaders), self._settings["partitioner"])
            if number is None:
                if name not in available:
                    available[name] = [index for index, leader in leaders.items() if leader.node >= 0] or [*leaders]
                number = random.choice(available[name])  # noqa: S311  # no secret
            elif number not in leaders:
                delivery.reject(record, f"it has no partition {number}")
                continue
            if (queue := self._queues.get((name, number))) is None:
                queue = self._queues[name, number] = PartitionQueue(name, number, self._settings["max_batch_size"])
            queue.add(entry)
            self._unfinished[queue] = None
        self._wake()

    def _wake(self) -> None:
        """Dispatch in the next pass of the event loop, so that the calls of this pass share their batches."""
        if not self._is_woken:
            self._is_woken = True
            self._loop.call_soon(self._dispatch)

    def _dispatch(self) -> None:
        """Send one request to each leader that has none, with the next batch of as many of its partitions as fit."""
        self._is_woken = False
        now, later, ready = self._loop.time(), math.inf, dict[int, list[PartitionQueue]]()
        for queue in list(self._unfinished):
            due = queue.due()
            if queue.is_busy:
                continue
            if due is None:
                del self._unfinished[queue]
            elif due > now:
                later = min(later, due)
            elif (node := self._leader(queue)) not in self._busy_nodes:
                ready.setdefault(node, []).append(queue)
        for node, candidates in ready.items():
            self._busy_nodes.add(node)
            queues = for_one_request(candidates, self._limit.max_bytes)
            for queue in queues:
                queue.is_busy = True
                self._unfinished[queue] = self._unfinished.pop(queue)  # those that did not fit come first next time
            self._begin(self._send(node, queues))
        if self._timer:
            self._timer.cancel()
        self._timer = self._loop.call_at(later + 1e-6, self._wake) if later < math.inf else None

    def _leader(self, queue: PartitionQueue) -> int:
        topic = self._cluster.topics.get(queue.topic)
        return topic.leaders[queue.number].node if topic and queue.number in topic.leaders else -1

    async def _send(self, node: int, queues: list[PartitionQueue]) -> None:
        try:
            failed = await self._produce(node, [queue for queue in queues if queue.due() is not None])
        except KafkaError as error:
            self.problem, failed = describe(error), queues
        except Exception as error:  # noqa: BLE001  # the callers get it, who would otherwise wait for ever
            failed = []
            for queue in queues:
                queue.fail(error)
        finally:
            self._busy_nodes.discard(node)
            for queue in queues:
                queue.is_busy = False
        for queue in failed:
            queue.is_busy = True
            self._begin(self._recover(queue))
        self._wake()

    async def _produce(self, node: int, queues: list[PartitionQueue]) -> list[PartitionQueue]:
        """Send one request, and return the queues that must repeat their batches."""
        if any(queue.has_retired(self._id) for queue in queues):
            self._id = None
        failed = [queue for queue in queues if not queue.adopt(self._id)]
        if not (queues := [queue for queue in queues if queue.adopt(self._id)]):
            return failed
        now_ms = int(time.time() * 1000)
        batches = {queue: queue.next_batch(self._codec, now_ms, self._limit.max_bytes) for queue in queues}
        size = sum(map(len, batches.values()))
        request = produce_request(batches, -1, int(self._settings["request_timeout_ms"]))
        asked_at = self._loop.time()
        try:
            _, response = await self._cluster.ask(node, PRODUCE, request, GRACE_SECONDS, is_long_poll=False)
        except KafkaError as error:
            if await may_be_too_large(self._cluster, node, size, error):
                self._limit.lower(size)
                why = f"the broker {node} has closed the connection for a request of {size} bytes: {TOO_LARGE}"
                raise DisconnectedError(why) from error
            raise
        results = {(topic.name, part.index): part for topic in response.responses for part in topic.partition_responses}
        for queue in queues:
            result = results.get((queue.topic, queue.number))
            if result is None or not self._settle(queue, result.error_code, result.base_offset, asked_at):
                failed.append(queue)
        return failed

    def _settle(self, queue: PartitionQueue, code: int, base_offset: int, asked_at: float) -> bool:
        """Act on the response to a batch. Return whether the next batch may follow at once."""
        if code == ErrorCode.POLICY_VIOLATION and not self._violations.is_final(queue, asked_at):
            self.problem = f"{describe(topic_error(code, queue.topic))}, and may be throttling"
            return False
        if code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            queue.fail(topic_error(code, queue.topic))
        elif code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
            queue.fail(error_of(code))
        elif not queue.settle(code, base_offset):
            self.problem = describe(topic_error(code, queue.topic))
            if code in FORGOTTEN:
                self._id = None  # even if it is another one, it may come from the same earlier cluster
            return False
        elif code in WRITTEN:
            self._violations.note_accepted(queue)
        return True

    async def _recover(self, queue: PartitionQueue) -> None:
        """Let a queue continue after a failure, with new metadata."""
        queue.failures += 1
        try:
            await asyncio.sleep(backoff_seconds(self._settings, queue.failures))
            error = await asyncio.shield(self._lookup(queue.topic, after_failure=True))
        finally:
            queue.is_busy = False
        queue.drop_abandoned_batch()
        topic = self._cluster.topics.get(queue.topic)
        if error:
            queue.fail(error)
        elif topic and queue.number not in topic.leaders:  # the topic was created again with fewer partitions
            self._enqueue(queue.take_all())
        self._wake()
