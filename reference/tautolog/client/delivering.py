"""Sends the batches of partition queues over a `Link`, one request at a time. `sending.Sender` runs it in a thread.

The queues decide what a batch contains and what a response means (`partition_queue.py`). Unlike the worker, a command
has a deadline: a partition whose batch has failed for `delivery.timeout.ms` gives up all its records.
"""

from __future__ import annotations

import math
import time
from contextlib import suppress
from typing import Final

import attrs

from tautolog.client import partition_queue
from tautolog.client.cluster import is_temporary
from tautolog.client.errors import Failed, Unconfirmed
from tautolog.client.link import Link, NotYet, Unanswered, Unsupported
from tautolog.client.partition_queue import NO_PRODUCER, PartitionQueue, ProducerId
from tautolog.client.protocol import METADATA, name_of_code
from tautolog.client.reading.partitions import NOBODY, leaders
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.messages.produce import PartitionProduceResponse
from tautolog.protocol.records.codecs import Codec

ALL: Final = -1
"""The value of `acks` for all in-sync replicas."""
HINT: Final = (
    "Perhaps the disk of a broker is full, replicas are missing, or a quota applies. "
    "`tautolog cluster` and the brokers' logs show more."
)
_DENIED: Final = frozenset({ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.CLUSTER_AUTHORIZATION_FAILED})
_FINAL: Final = _DENIED | {ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT}
"""No other batch of the partition would be accepted either."""


@attrs.frozen
class SendSettings:
    """How a command sends. The times are in seconds."""

    acks: int
    codec: Codec
    is_idempotent: bool
    batch_bytes: int
    request_bytes: int
    linger: float
    delivery_timeout: float
    metadata_timeout: float
    metadata_max_age: float


@attrs.define
class _Retries:
    """The failed attempts for the current batch of a partition."""

    deadline: float
    next_attempt: float = 0.0


class Deliverer:
    """Writes the records of its `queues`, and tells their deliveries. Only one thread at a time may call it.

    Attributes:
        leaders: For each topic that was looked up, the leader of each partition.
        queues: The queues that may have records, in the order of their turns.

    """

    def __init__(self, link: Link, settings: SendSettings) -> None:
        self.leaders: dict[str, list[int]] = {}
        self.queues: dict[PartitionQueue, None] = {}
        self._link = link
        self._cluster = link.cluster
        self._settings = settings
        self._producer = None if settings.is_idempotent else NO_PRODUCER
        self._retries: dict[PartitionQueue, _Retries] = {}
        self._metadata_expires = time.monotonic() + settings.metadata_max_age

    def look_up(self, topic: str, *, create: bool) -> bool:
        """Find the leaders of a topic. Return whether it was missing, and the cluster has created it for this call."""
        seconds = self._settings.metadata_timeout
        deadline = time.monotonic() + seconds
        is_created = False
        while True:
            code = self._link.retrying(lambda: self._read_leaders([topic])).get(topic)
            if topic in self.leaders:
                return is_created
            if code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and create:
                is_created = True
                code = self._link.retrying(lambda: self._ask_to_create(topic))
            why = self._refusal(topic, code or ErrorCode.LEADER_NOT_AVAILABLE, None)
            if code and not is_temporary(code):  # a broker calls a topic unknown until it has learned of its creation
                raise Failed(why)
            if time.monotonic() > deadline:
                raise Failed(f"{why}, even after {seconds:g} s (max.block.ms)")
            time.sleep(self._cluster.backoff_seconds)

    def _ask_to_create(self, topic: str) -> int:
        request = MetadataRequest([MetadataRequestTopic(name=topic)], allow_auto_topic_creation=True)
        return int(self._link.ask(self._link.any_broker(), METADATA, request).topics[0].error_code)

    def _read_leaders(self, topics: list[str]) -> dict[str | None, int]:
        """Return the error code of each topic. A topic with an error keeps the leaders that it had."""
        metadata = self._link.metadata(topics)
        led_by = leaders(metadata)
        for topic in metadata.topics:
            if topic.name and topic.partitions and not topic.error_code:
                numbers = range(len(topic.partitions))
                self.leaders[topic.name] = [led_by.get((topic.name, number), NOBODY) for number in numbers]
        return {topic.name: topic.error_code for topic in metadata.topics}

    def step(self) -> float | None:
        """Send at most one request. Return the seconds until the next step, or None if no record is left."""
        self.queues = {queue: None for queue in self.queues if queue.due() is not None}
        if not self.queues:
            return None
        now = time.monotonic()
        ready = [queue for queue in self.queues if self._next_attempt(queue) <= now]
        if not ready:
            return min(map(self._next_attempt, self.queues)) - now
        if now >= self._metadata_expires:
            with suppress(Unanswered):
                self._read_leaders(list(self.leaders))
                self._metadata_expires = now + self._settings.metadata_max_age
        leader = self._leader(ready[0])
        led = [queue for queue in ready if self._leader(queue) == leader]
        queues = partition_queue.for_one_request(led, self._settings.request_bytes)
        for queue in queues:  # the others come first next time
            self.queues[queue] = self.queues.pop(queue)
        try:
            self._produce(leader, queues, now)
        except Failed as error:
            if isinstance(error, Unanswered):
                self._link.silent.add(leader)
            may_pass = isinstance(error, NotYet | Unanswered) and not isinstance(error, Unsupported)
            for queue in queues:
                if may_pass:
                    self._retry(queue, error.message, now)
                else:
                    self._give_up(queue, error.message)
        return 0.0

    def _next_attempt(self, queue: PartitionQueue) -> float:
        return self._retries[queue].next_attempt if queue in self._retries else -math.inf

    def _leader(self, queue: PartitionQueue) -> int:
        known = self.leaders[queue.topic]
        return known[queue.number] if queue.number < len(known) else NOBODY

    def _produce(self, leader: int, queues: list[PartitionQueue], began: float) -> None:
        if leader == NOBODY:
            raise NotYet("a partition has no leader")
        settings = self._settings
        if self._producer is None or any(queue.has_retired(self._producer) for queue in queues):
            self._producer = self._new_producer(leader, queues[0].topic) if settings.is_idempotent else NO_PRODUCER
        now_ms = time.time_ns() // 1_000_000
        batches = {}
        for queue in queues:
            queue.adopt(self._producer)
            batches[queue] = queue.next_batch(settings.codec, now_ms, settings.request_bytes)
        request = partition_queue.produce_request(batches, settings.acks, self._link.change_ms)
        response = self._link.ask(leader, partition_queue.PRODUCE, request, once=True)
        if settings.acks == 0:
            results = {(queue.topic, queue.number): PartitionProduceResponse(base_offset=-1) for queue in queues}
        else:
            results = {
                (topic.name, part.index): part for topic in response.responses for part in topic.partition_responses
            }
        for queue in queues:
            self._settle(queue, results.get((queue.topic, queue.number)), began)

    def _new_producer(self, node_id: int, topic: str) -> ProducerId:
        response = self._link.ask(node_id, partition_queue.INIT_PRODUCER_ID, InitProducerIdRequest(None, 2**31 - 1))
        if response.error_code in _DENIED:  # a user that may write to no topic gets no producer id
            raise Failed(self._refusal(topic, response.error_code, None))
        if response.error_code:
            raise NotYet(self._cluster.refusal("a producer id", response.error_code, None))
        return ProducerId(response.producer_id, response.producer_epoch)

    def _settle(self, queue: PartitionQueue, result: PartitionProduceResponse | None, began: float) -> None:
        if result is None:
            self._retry(queue, "the response lacks a partition", began)
        elif result.error_code in _FINAL:
            self._give_up(queue, self._refusal(queue.topic, result.error_code, result.error_message))
        elif queue.settle(result.error_code, result.base_offset, result.error_message):
            self._retries.pop(queue, None)
        else:
            if result.error_code in partition_queue.FORGOTTEN and self._settings.is_idempotent:
                self._producer = None  # even if it is another one, it may come from the same earlier cluster
            self._retry(queue, name_of_code(result.error_code), began)

    def _retry(self, queue: PartitionQueue, problem: str, began: float) -> None:
        """Repeat the batch after a pause and with new metadata, unless its time is over."""
        now = time.monotonic()
        retries = self._retries.setdefault(queue, _Retries(began + self._settings.delivery_timeout))
        retries.next_attempt = now + self._cluster.backoff_seconds
        self._metadata_expires = now
        if now >= retries.deadline:
            last = f"The last error for {queue.topic}:{queue.number} was: {problem}"
            self._give_up(queue, f"{self._cluster} did not acknowledge a record in time. {HINT} {last}")

    def _give_up(self, queue: PartitionQueue, why: str) -> None:
        may_be_written = self._retries.pop(queue, None) is not None
        queue.fail(Unconfirmed(why) if may_be_written else Failed(why))

    def _refusal(self, topic: str, code: int, message: str | None) -> str:
        if code in _DENIED:
            return self._cluster.refusal("a record", code, f"the user needs Write permission on topic {topic}")
        return self._cluster.refusal(f"topic {topic}", code, message)
