"""The node of a producer: the simulator's producer with librdkafka's partitioners, limits and errors.

Each record gets one delivery report. It counts against the size of the queue until the application has polled this report.
"""

from __future__ import annotations

import zlib
from collections import deque
from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Any, Final, NamedTuple

from confluent_kafka import KafkaError

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.murmur2 import murmur2
from tautolog.sim.clients.batches import Batch, Delivery, Header, Lane, Pending
from tautolog.sim.clients.producer import Producer
from tautolog.testing.simulation.runtime.confluent import statistics
from tautolog.testing.simulation.runtime.confluent.background import Node
from tautolog.testing.simulation.runtime.confluent.settings import MOST, Settings, failure
from tautolog.testing.simulation.runtime.confluent.statistics import Fields

RECORD_OVERHEAD: Final = 36
"""The bytes that librdkafka adds to the size of a record before it compares the size with `message.max.bytes`."""


def fnv1a(key: bytes) -> int:
    """The hash of Sarama's partitioner: FNV-1a as a signed number, without its sign."""
    state = 0x811C9DC5
    for byte in key:
        state = ((state ^ byte) * 0x01000193) & 0xFFFFFFFF
    return min(state, 2**32 - state)


HASHES: Final[dict[str, Callable[[bytes], int]]] = {
    "consistent": zlib.crc32,
    "murmur2": lambda key: murmur2(key) & 0x7FFFFFFF,
    "fnv1a": fnv1a,
}


class Reports(NamedTuple):
    """The event for the records of one batch. A delivery's `error` is a code of librdkafka."""

    deliveries: deque[Delivery]
    at_ms: int


class Unreported(NamedTuple):
    """A record whose delivery report the application has not got yet."""

    record: Pending
    callback: Callable[..., object] | None
    since_ms: int


class Sending(Node, Producer):
    """A producer without transactions."""

    state = "Init"
    """The state of its transactions, with librdkafka's name."""

    def __init__(self, settings: Settings, chance: Any, **options: Any) -> None:
        super().__init__(
            settings,
            chance,
            acks=settings["request.required.acks"],
            idempotent=settings["enable.idempotence"],
            linger_ms=settings["queue.buffering.max.ms"],
            batch_size=min(settings["batch.size"], settings["message.max.bytes"]),
            max_in_flight=settings["max.in.flight.requests.per.connection"],
            retries=settings["message.send.max.retries"],
            request_timeout_ms=settings["request.timeout.ms"],
            delivery_timeout_ms=settings["message.timeout.ms"] or MOST,
            compression=settings["compression.codec"].replace("none", "uncompressed"),
            **options,
        )
        self.highest_produce = 10
        self.unreported: dict[int, Unreported] = {}
        self._unreported_bytes = 0
        self._flushing = 0
        self._first_used_ms: dict[str, int] = {}
        self._sticky_to: dict[str, int] = {}
        self._sticky_until_ms: dict[str, int] = {}

    # for the application

    def produce(
        self,
        topic: str,
        partition: int,
        key: bytes | None,
        value: bytes | None,
        headers: Sequence[Header],
        time_ms: int,
        callback: Callable[..., object] | None,
    ) -> None:
        """Queue a record, or raise as librdkafka does. A negative partition is chosen later, and the time 0 is now."""
        self._ticket += 1
        deadline_ms = self.now.monotonic_ms + self.delivery_timeout_ms
        chosen = None if partition < 0 else partition
        record = Pending(self._ticket, topic, chosen, key, value, headers, time_ms or self.now.wall_ms, deadline_ms)
        size = len(key or b"") + len(value or b"") + sum(len(name) + len(data or b"") for name, data in headers)
        if topic not in self._first_used_ms:
            self._first_used_ms[topic] = self.now.monotonic_ms
            self.after(self.settings["topic.metadata.propagation.max.ms"], self._metadata_changed)
        if self.fatal:
            error = KafkaError._FATAL
        elif not self._takes_records():
            error = KafkaError._STATE
        elif size + RECORD_OVERHEAD > self.settings["message.max.bytes"]:
            error = KafkaError.MSG_SIZE_TOO_LARGE
        elif not self._has_space(len(value or b"")):
            raise BufferError("Local: Queue full")
        else:
            error = self._obstacle(record)
        if error:
            error = KafkaError._UNKNOWN_TOPIC if error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION else error
            raise failure(error, f"Unable to produce message: {KafkaError(error).str()}")
        self.advance_in(self.delivery_timeout_ms)
        self.want(topic)
        if not self._place(record):
            self._unplaced.append(record)
        self.unreported[record.ticket] = Unreported(record, callback, self.now.monotonic_ms)
        self._unreported_bytes += len(value or b"")

    def _has_space(self, size: int) -> bool:
        is_full = 0 < self.settings["queue.buffering.max.messages"] <= len(self.unreported)
        return not is_full and self._unreported_bytes + size <= 1024 * self.settings["queue.buffering.max.kbytes"]

    def reported(self, ticket: int) -> None:
        """Note that the callback of a record has ended."""
        self._unreported_bytes -= len(self.unreported.pop(ticket).record.value or b"")

    def count_flush(self, change: int) -> None:
        """Note that a thread begins or ends a flush. Meanwhile, `linger.ms` has no effect."""
        self._flushing += change
        self.linger_ms = 0 if self._flushing else self.settings["queue.buffering.max.ms"]

    def purge(self, *, in_queue: bool = True, in_flight: bool = False) -> None:
        """End the records that wait, or those that wait for an answer."""
        if in_queue:
            unplaced, self._unplaced = self._unplaced, []
            for record in unplaced:
                self._refuse(record, KafkaError._PURGE_QUEUE)
        for lane in self.lanes:
            lane.seal()
            while in_queue and lane.queue:
                self._give_up(lane, lane.queue.popleft(), KafkaError._PURGE_QUEUE, "purged")
            for batch in lane.in_flight if in_flight else ():
                self._give_up(lane, batch, KafkaError._PURGE_INFLIGHT, "purged")

    def _takes_records(self) -> bool:
        return True

    def _statistics(self) -> Fields:
        fields = super()._statistics() | {
            "msg_cnt": len(self.unreported),
            "msg_size": self._unreported_bytes,
            "msg_max": self.settings["queue.buffering.max.messages"],
            "msg_size_max": 1024 * self.settings["queue.buffering.max.kbytes"],
        }
        if self.settings["enable.idempotence"]:
            fields["eos"] = statistics.IDEMPOTENCE | {
                "idemp_state": "Assigned" if self.producer_id >= 0 else "RequestPID",
                "txn_state": self.state,
                "txn_may_enq": self.state == "InTransaction",
                "producer_id": self.producer_id,
                "producer_epoch": self.epoch,
            }
        return fields

    # partitions

    def _obstacle(self, record: Pending) -> int:
        """The error for a record whose topic or partition is known not to exist, or 0."""
        view = self.topics.get(record.topic)
        if view is None:
            return 0
        if view.error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            waited_ms = self.now.monotonic_ms - self._first_used_ms[record.topic]
            return view.error if waited_ms >= self.settings["topic.metadata.propagation.max.ms"] else 0
        if view.error in {ErrorCode.INVALID_TOPIC_EXCEPTION, ErrorCode.TOPIC_AUTHORIZATION_FAILED}:
            return view.error
        is_missing = not view.error and record.partition is not None and record.partition not in view.leaders
        return KafkaError._UNKNOWN_PARTITION if is_missing else 0

    def _place(self, record: Pending) -> bool:
        if error := self._obstacle(record):
            self._refuse(record, error)
            return True
        view = self.topics.get(record.topic)
        if view is None or view.error:
            return False
        if record.partition is None:
            record.partition = self._partition(record, view.leaders)
        super()._place(record)
        lane = self._lanes[record.topic, record.partition]
        if lane.open is not None and len(lane.open.records) >= self.settings["batch.num.messages"]:
            lane.seal()
        return True

    def _partition(self, record: Pending, leaders: dict[int, tuple[int, int]]) -> int:
        name, _, at_random = self.settings["partitioner"].partition("_")
        has_key = bool(record.key) if name == "consistent" else record.key is not None
        if name in HASHES and (has_key or not at_random):
            return HASHES[name](record.key or b"") % len(leaders)
        topic, now_ms = record.topic, self.now.monotonic_ms
        if has_key or self._sticky_until_ms.get(topic, -1) <= now_ms:
            available = sorted(number for number, (leader, _) in leaders.items() if leader >= 0) or sorted(leaders)
            self._sticky_to[topic] = available[self.chance.below(len(available))]
            self._sticky_until_ms[topic] = now_ms + self.settings["sticky.partitioning.linger.ms"]
        return self._sticky_to[topic]

    # results

    def _refuse(self, record: Pending, error: int) -> None:
        partition = -1 if record.partition is None else record.partition
        self._deliveries.append(Delivery(record.ticket, record.topic, partition, "fail", -1, error, ""))

    def _again(self, lane: Lane, batch: Batch, error: int, reason: str) -> None:
        lost = KafkaError._MSG_TIMED_OUT if reason == "timed out" else KafkaError._TRANSPORT
        super()._again(lane, batch, error or lost, reason)
        ordered = sorted(
            lane.queue, key=lambda one: one.records[0].ticket
        )  # librdkafka retries in the order of `produce`
        lane.queue.clear()
        lane.queue.extend(ordered)

    def _advance(self) -> None:
        super()._advance()
        while self._deliveries:  # in a transaction, a failure ends other records
            deliveries = [one._replace(error=self._error_of(one)) for one in self.take()]
            for _, batch in groupby(deliveries, key=lambda one: (one.topic, one.partition, one.error)):
                self._report(Reports(deque(batch), self.now.monotonic_ms))

    def _error_of(self, delivery: Delivery) -> int:
        if delivery.outcome == "ok" or (self.acks == 0 and delivery.reason.startswith("sent")):
            return 0
        return delivery.error or KafkaError._MSG_TIMED_OUT

    def _report(self, reports: Reports) -> None:
        self.events.append(reports)
