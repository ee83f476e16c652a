"""`confluent_kafka.Producer` as the application sees it. Only `poll`, `flush` and the end of a transaction run callbacks."""

from __future__ import annotations

import json
import math
import operator
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from confluent_kafka import TIMESTAMP_CREATE_TIME, KafkaError, KafkaException

from tautolog.sim.choices import Stream
from tautolog.sim.clients.batches import Delivery, Header, Pending
from tautolog.sim.programs.confluent.client import SHORTEST_POLL_S, Client, error_of, seconds_of
from tautolog.sim.programs.confluent.message import Message, offsets_of
from tautolog.sim.programs.confluent.sending import Reports, Sending
from tautolog.sim.programs.confluent.settings import Settings, failure, of_producer
from tautolog.sim.programs.confluent.transactions import GroupMetadata, Transacting
from tautolog.sim.programs.threads import effect

Callback = Callable[[KafkaError | None, Message], object]


class _Unreported(NamedTuple):
    record: Pending
    callback: Callback | None
    since_ms: int


class Producer(Client):
    """The methods have the arguments of `cimpl.Producer`."""

    closed_text = "Producer has been closed"

    def _read(self, config: dict[str, Any]) -> Settings:
        return of_producer(config)

    def _create(self, chance: Stream) -> Sending:
        self._unreported: dict[int, _Unreported] = {}
        self._queued_bytes = 0
        return (Transacting if self.settings["transactional.id"] else Sending)(self.settings, chance)

    def __len__(self) -> int:
        return 0 if self._background is None else len(self._unreported) + len(self.node.events)

    def __bool__(self) -> bool:
        return True

    def __exit__(self, *_: object) -> None:
        self.close()

    def produce(
        self,
        topic: str,
        value: str | bytes | None = None,
        key: str | bytes | None = None,
        partition: int = -1,
        callback: Callback | None = None,
        on_delivery: Callback | None = None,
        timestamp: int = 0,
        headers: Any = None,
    ) -> None:
        """Queue a record."""
        if not isinstance(topic, str):
            raise TypeError(f"argument 1 must be str, not {type(topic).__name__}")
        data, settings = _bytes(value), self.settings
        content = topic, operator.index(partition), _bytes(key), data, _headers(headers), operator.index(timestamp)
        has_no_space = self._queued_bytes + len(data or b"") > 1024 * settings["queue.buffering.max.kbytes"]
        if has_no_space or 0 < settings["queue.buffering.max.messages"] <= len(self._unreported):
            raise BufferError("Local: Queue full")

        def queue() -> None:
            record = self.node.produce(*content)
            chosen = callback or on_delivery or settings["on_delivery"]
            self._unreported[record.ticket] = _Unreported(record, chosen, self.node.now.monotonic_ms)
            self._queued_bytes += len(data or b"")

        self.background.run(queue)
        self._poll_s = SHORTEST_POLL_S

    def produce_batch(
        self,
        topic: str,
        messages: list[dict[str, Any]],
        partition: int = -1,
        callback: Callback | None = None,
        on_delivery: Callback | None = None,
    ) -> int:
        """Queue records, and return how many were taken. Each of the others gets the item `_error`."""
        taken = 0
        for one in messages:
            chosen = one.get("callback") or callback or on_delivery
            try:
                self.produce(topic, one.get("value"), one.get("key"), one.get("partition", partition), chosen)
                taken += 1
            except BufferError:
                one["_error"] = KafkaError(KafkaError._QUEUE_FULL)
            except KafkaException as error:
                one["_error"] = error.args[0]
        return taken

    def poll(self, timeout: float = -1) -> int:
        """Wait for events, run their callbacks, and return their number."""
        self._await_event(seconds_of(timeout))
        served = 0
        for _ in range(len(self.node.events)):
            if not self.node.events:  # a callback or another thread has polled
                break
            event = self.node.events.popleft()
            served += 1
            if isinstance(event, Reports):
                self._serve_reports(event)
            else:
                self._serve_error(event)
        return served

    def _serve_reports(self, reports: Reports) -> None:
        """Run all callbacks of a batch, also after one has raised."""
        raised = None
        for delivery in reports.deliveries:
            try:
                self._serve_report(delivery, reports.at_ms)
            except Exception as error:  # noqa: BLE001  # raised below
                raised = raised or error
        self.background.run(lambda: None)  # another thread may wait in `flush`
        if raised is not None:
            raise raised

    def _serve_report(self, delivery: Delivery, at_ms: int) -> None:
        record, callback, since_ms = self._unreported[delivery.ticket]
        error = error_of(delivery.error)
        place = delivery.topic, delivery.partition, delivery.offset
        timestamp, latency = (TIMESTAMP_CREATE_TIME, record.timestamp_ms), (at_ms - since_ms) / 1000
        try:
            if callback is not None and (error or not self.settings["delivery.report.only.error"]):
                callback(error, Message(*place, record.key, record.value, None, timestamp, error, latency))
        finally:
            del self._unreported[delivery.ticket]
            self._queued_bytes -= len(record.value or b"")

    def flush(self, timeout: float = -1) -> int:
        """Poll until each record has its delivery report. Return how many have none."""
        deadline, node, background = self._now() + seconds_of(timeout), self.node, self.background
        background.run(lambda: node.count_flush(1))
        try:
            while len(self):
                background.wait(lambda: node.events or not self._unreported, deadline - self._now())
                if len(self):
                    self.poll(0)
                if self._now() >= deadline:
                    break
        finally:
            background.run(lambda: node.count_flush(-1))
        return len(self)

    def purge(self, in_queue: bool = True, in_flight: bool = True, blocking: bool = True) -> None:  # noqa: ARG002, FBT001, FBT002  # it takes no time
        """End the records that have no result yet. Their reports have an error."""
        self.background.run(lambda: self.node.purge(in_queue=in_queue, in_flight=in_flight))

    def close(self) -> bool:
        """Abort the open transaction, flush, and end the client."""
        if self._background is not None:
            if isinstance(self.node, Transacting) and self.node.state in {"InTransaction", "AbortableError"}:
                with suppress(KafkaException):
                    self.abort_transaction(self.settings["transaction.timeout.ms"] / 1000)
            self.flush()
            self._stop()
        return True

    # transactions

    def init_transactions(self, timeout: float = -1) -> None:
        """Get a producer id, and fence earlier producers."""
        seconds = seconds_of(timeout)
        self._perform("init_transactions", self.settings["transaction.timeout.ms"] / 500 if timeout < 0 else seconds)

    def begin_transaction(self) -> None:
        """Begin a transaction."""
        self.background.run(self._transactions("begin_transaction").begin_transaction)

    def send_offsets_to_transaction(self, positions: list[Any], group_metadata: bytes, timeout: float = -1) -> None:
        """Commit these offsets with the transaction."""
        offsets = {partition: offset for partition, offset in offsets_of(positions).items() if offset >= 0}
        member = GroupMetadata(*json.loads(group_metadata))
        if offsets:
            self._perform("send_offsets_to_transaction", seconds_of(timeout), offsets, member)

    def commit_transaction(self, timeout: float = -1) -> None:
        """Flush, and commit the transaction."""
        effect("before a commit of a Kafka transaction")
        self._perform("commit_transaction", seconds_of(timeout))
        effect("after a commit of a Kafka transaction")

    def abort_transaction(self, timeout: float = -1) -> None:
        """Abort the transaction. Records that were not sent yet get an error."""
        self._perform("abort_transaction", seconds_of(timeout))

    def _transactions(self, operation: str) -> Transacting:
        node = self.node
        if not isinstance(node, Transacting):
            raise failure(
                KafkaError._NOT_CONFIGURED, "The Transactional API requires transactional.id to be configured"
            )
        if node.operation not in {None, operation} and not node.fatal and not node.abortable:
            reason = f"Conflicting {node.operation} API call is already in progress"
            raise failure(KafkaError._CONFLICT, reason, retriable=True)
        return node

    def _perform(self, operation: str, seconds: float, *arguments: Any) -> None:
        """Begin an operation, unless an earlier call has begun it, and wait for its end."""
        node, deadline = self._transactions(operation), self._now() + seconds

        def begin() -> None:
            getattr(node, operation)(*arguments)
            node.operation, node.is_done = operation, False

        if node.operation != operation:
            self.background.run(begin)
        if node.state in {"BeginCommit", "BeginAbort"}:
            self.flush(-1 if seconds == math.inf else seconds)
            if not self._unreported:
                self.background.run(node.finish_transaction)
        if not self.background.wait(lambda: node.is_done or node.fatal or node.abortable, deadline - self._now()):
            raise failure(KafkaError._TIMED_OUT, "Timed out waiting for operation to finish", retriable=True)
        node.operation = None
        if node.fatal or node.abortable:
            raise KafkaException(node.fatal or node.abortable)


def _bytes(data: Any) -> bytes | None:
    if data is None or isinstance(data, bytes):
        return data
    if isinstance(data, str):
        return data.encode()
    raise TypeError(f"a bytes-like object is required, not {type(data).__name__!r}")


def _headers(headers: Any) -> list[Header]:
    if headers is not None and not isinstance(headers, (dict, list)):
        raise TypeError(f"expected headers to be dict or list of (key, value) tuples, not {type(headers).__name__}")
    found = []
    for header in headers.items() if isinstance(headers, dict) else headers or ():
        if not isinstance(header, tuple) or len(header) != 2:
            raise TypeError("Headers are expected to be a list of (key, value) tuples")
        name, value = header
        if value is not None and not isinstance(value, (str, bytes)):
            raise TypeError(f"expected header value to be None, binary, or unicode string, not {type(value).__name__}")
        found.append((name.decode() if isinstance(name, bytes) else str(name), _bytes(value)))
    return found
