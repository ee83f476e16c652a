"""Sends the batches of partition queues over a `Link`, one request at a time. `sending.Sender` runs it in a thread.

The queues decide what a batch contains and what a response means (`partition_queue.py`). Unlike the worker, a command
has a deadline: a partition whose batch has failed for `delivery.timeout.ms` gives up all its records. It meets the
limits of a managed Kafka as `managed.py` describes.
"""

from __future__ import annotations

import math
import time
from contextlib import suppress
from typing import Final

import attrs

from tautolog.client import managed, partition_queue
from tautolog.client.cluster import is_temporary
from tautolog.client.errors import Failed, Unconfirmed
from tautolog.client.link import Link, NotYet, ResponseLost, Unanswered, Unsupported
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
_FINAL: Final = _DENIED | managed.REFUSES_COMPRESSION
"""No other batch of the partition would be accepted either."""
_BEFORE_APPEND: Final = frozenset({ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.THROTTLING_QUOTA_EXCEEDED})
"""The errors that may pass, and after which the batch is certainly not written."""
_TOO_LARGE: Final = "set max.request.size below it, or send smaller records"


@attrs.frozen
class SendSettings:
    """How a command sends. The times are in seconds."""

    acks: int
    codec: Codec
    is_codec_required: bool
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
        self._doubtful: set[PartitionQueue] = set()
        """The queues whose current batch may be written, although no response has said so."""
        self._limit = managed.RequestLimit(settings.request_bytes, time.monotonic)
        self._violations = managed.LastingRefusals(time.monotonic)
        self._uncompressed: set[str] = set()
        """The topics that have refused a compressed batch."""
        self._needs_zstd: set[PartitionQueue] = set()
        """The queues whose next record is too large with gzip. Its first producer may have used zstd."""
        self._metadata_expires = time.monotonic() + settings.metadata_max_age

    def look_up(self, topic: str, *, create: bool) -> bool:
        """Find the leaders of a topic. Return whether it was missing, and the cluster has created it for this call."""
        seconds = self._settings.metadata_timeout
        code = self._first_error_code(topic)
        deadline = time.monotonic() + seconds
        is_created = False
        while True:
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
            code = self._link.retrying(lambda: self._read_leaders([topic])).get(topic)

    def _first_error_code(self, topic: str) -> int | None:
        """The first record of a topic waits for a broker that restarts, as long as any later record does."""
        deadline = time.monotonic() + self._settings.delivery_timeout
        while True:
            try:
                return self._read_leaders([topic]).get(topic)
            except Unanswered:
                if time.monotonic() > deadline:
                    raise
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

    def has_doubts(self) -> bool:
        """Whether a batch that still waits for its acknowledgement may be written."""
        return bool(self._doubtful)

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
        # Without responses, a closed connection is the only sign that a partition has another leader.
        if self._settings.acks == 0 and self._link.drop_if_stale(leader):
            self._metadata_expires = now
            return self._cluster.backoff_seconds
        led = [queue for queue in ready if self._leader(queue) == leader]
        queues = partition_queue.for_one_request(led, self._limit.max_bytes)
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
            batches[queue] = queue.next_batch(self._codec(queue), now_ms, self._limit.max_bytes)
        request = partition_queue.produce_request(batches, settings.acks, self._link.change_ms)
        try:
            response = self._link.ask(leader, partition_queue.PRODUCE, request, once=True)
        except ResponseLost as error:
            self._doubtful.update(queues)
            size = sum(map(len, batches.values()))
            if not self._may_be_too_large(leader, size, error):
                raise
            self._limit.lower(size)
            closed = f"broker {leader} has closed the connection for a request of {size} bytes"
            raise ResponseLost(f"{closed}, which may be above its limit: {_TOO_LARGE}") from None
        if settings.acks == 0:
            results = {(queue.topic, queue.number): PartitionProduceResponse(base_offset=-1) for queue in queues}
        else:
            results = {
                (topic.name, part.index): part for topic in response.responses for part in topic.partition_responses
            }
        for queue in queues:
            self._settle(queue, results.get((queue.topic, queue.number)), began)

    def _codec(self, queue: PartitionQueue) -> Codec:
        if queue in self._needs_zstd:
            return Codec.zstd
        return Codec.uncompressed if queue.topic in self._uncompressed else self._settings.codec

    def _may_be_too_large(self, leader: int, size: int, error: ResponseLost) -> bool:
        """A broker closes the connection without a reason then, but it responds to a small request at once."""
        if size <= managed.SMALL_BYTES or isinstance(error.__context__, TimeoutError):
            return False
        return self._link.maybe(leader, METADATA, MetadataRequest([], allow_auto_topic_creation=False)) is not None

    def _new_producer(self, node_id: int, topic: str) -> ProducerId:
        response = self._link.ask(node_id, partition_queue.INIT_PRODUCER_ID, InitProducerIdRequest(None, 2**31 - 1))
        if response.error_code in _DENIED:  # a user that may write to no topic gets no producer id
            raise Failed(self._refusal(topic, response.error_code, None))
        if response.error_code:
            raise NotYet(self._cluster.refusal("a producer id", response.error_code, None))
        return ProducerId(response.producer_id, response.producer_epoch)

    def _settle(self, queue: PartitionQueue, result: PartitionProduceResponse | None, began: float) -> None:
        if result is None:
            self._doubtful.add(queue)
            self._retry(queue, "the response lacks a partition", began)
            return
        code = result.error_code
        self._needs_zstd.discard(queue)
        if code in managed.REFUSES_COMPRESSION and queue.codec != Codec.uncompressed:
            self._leave_compression(queue, result)
        elif code == ErrorCode.MESSAGE_TOO_LARGE and self._may_try_zstd(queue):
            self._needs_zstd.add(queue)
            queue.undo_batch()
        elif code in _FINAL:
            self._give_up(queue, self._refusal(queue.topic, code, result.error_message))
        elif code == ErrorCode.POLICY_VIOLATION and self._may_be_throttled(queue, began):
            self._retry(queue, f"{name_of_code(code)}, so the cluster may be throttling", began)
        elif queue.settle(code, result.base_offset, result.error_message):
            self._retries.pop(queue, None)
            self._doubtful.discard(queue)
            if code in partition_queue.WRITTEN:
                self._violations.note_accepted(queue)
        else:
            if code not in _BEFORE_APPEND:
                self._doubtful.add(queue)
            if code in partition_queue.FORGOTTEN and self._settings.is_idempotent:
                self._producer = None  # even if it is another one, it may come from the same earlier cluster
            self._retry(queue, name_of_code(code), began)

    def _may_try_zstd(self, queue: PartitionQueue) -> bool:
        return queue.codec == Codec.gzip and not queue.can_split and not self._settings.is_codec_required

    def _leave_compression(self, queue: PartitionQueue, result: PartitionProduceResponse) -> None:
        if self._settings.is_codec_required:
            refusal = self._refusal(queue.topic, result.error_code, result.error_message)
            self._give_up(queue, f"{refusal}: it may not accept {queue.codec.name}, so try --compression none")
        else:
            self._uncompressed.add(queue.topic)
            queue.undo_batch()

    def _may_be_throttled(self, queue: PartitionQueue, asked_at: float) -> bool:
        """A final refusal halves the batch. If an earlier attempt was written, the halves would double its records."""
        return queue in self._doubtful or not self._violations.is_final(queue, asked_at)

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
        self._retries.pop(queue, None)
        queue.fail(Unconfirmed(why) if queue in self._doubtful else Failed(why))
        self._doubtful.discard(queue)

    def _refusal(self, topic: str, code: int, message: str | None) -> str:
        if code in _DENIED:
            return self._cluster.refusal("a record", code, f"the user needs Write permission on topic {topic}")
        return self._cluster.refusal(f"topic {topic}", code, message)
