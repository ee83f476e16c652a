"""`confluent_kafka.Producer` as the application sees it. Only `poll`, `flush` and the end of a transaction run callbacks."""

from __future__ import annotations

import json
import math
import operator
import warnings
from collections.abc import Callable
from typing import Any, Final

from confluent_kafka import TIMESTAMP_CREATE_TIME, KafkaError, KafkaException, Message

from tautolog.sim.choices import Stream
from tautolog.sim.clients.batches import Delivery, Header
from tautolog.testing.simulation.runtime.confluent import library
from tautolog.testing.simulation.runtime.confluent.calls import Call, before_effect
from tautolog.testing.simulation.runtime.confluent.client import SHORTEST_POLL_S, Client, error_of, seconds_of
from tautolog.testing.simulation.runtime.confluent.message import new_message, offsets_of
from tautolog.testing.simulation.runtime.confluent.sending import Reports, Sending
from tautolog.testing.simulation.runtime.confluent.settings import failure
from tautolog.testing.simulation.runtime.confluent.transactions import GroupMetadata, Transacting
from tautolog.testing.simulation.runtime.threads import effect

Callback = Callable[[KafkaError | None, Message], object]

_NOT_GIVEN: Final[Any] = object()
"""The library ignores `on_delivery` if `callback` is given, even as None."""
_NO_TRANSACTION: Final = (KafkaError._STATE, KafkaError._NOT_CONFIGURED)


class Producer(Client):
    """The methods have the arguments of `cimpl.Producer`."""

    closed_text = "Producer has been closed"
    node: Sending

    def _create(self, chance: Stream) -> Sending:
        return (Transacting if self.settings["transactional.id"] else Sending)(self.settings, chance)

    def __len__(self) -> int:
        return 0 if self._background is None else len(self.node.unreported) + len(self.node.events)

    def __bool__(self) -> bool:
        return True

    def __exit__(self, *_: object) -> None:
        self._close()

    def produce(
        self,
        topic: str,
        value: str | bytes | None = None,
        key: str | bytes | None = None,
        partition: int = -1,
        callback: Callback | None = _NOT_GIVEN,
        on_delivery: Callback | None = None,
        timestamp: int = 0,
        headers: Any = None,
    ) -> None:
        if not isinstance(topic, str):
            raise TypeError(f"argument 1 must be str, not {type(topic).__name__}")
        content = topic, operator.index(partition), _bytes(key), _bytes(value), _headers(headers)
        chosen = on_delivery if callback is _NOT_GIVEN else callback
        chosen = self.settings["on_delivery"] if chosen is None else chosen
        self.background.run(lambda: self.node.produce(*content, operator.index(timestamp), chosen))
        self._poll_s = SHORTEST_POLL_S

    def produce_batch(
        self,
        topic: str,
        messages: list[dict[str, Any]],
        partition: int = -1,
        callback: Callback | None = _NOT_GIVEN,
        on_delivery: Callback | None = None,
    ) -> int:
        """Queue records, and return how many were taken. Each of the others gets the item `_error`."""
        taken = 0
        for one in messages:
            chosen = one.get("callback") or (on_delivery if callback is _NOT_GIVEN else callback)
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
        with Call(self.background, seconds_of(timeout), in_chunks=library.POLLS_IN_CHUNKS) as call:
            self._await_event(call)
            return self._serve_queue(call)[0]

    def _serve(self, call: Call, event: Any) -> bool:
        if not isinstance(event, Reports):
            return super()._serve(call, event)
        goes_on = True
        while event.deliveries and goes_on:
            goes_on = self._serve_report(call, event.deliveries.popleft(), event.at_ms)
        if event.deliveries:
            self.node.events.appendleft(event)
        call.background.run(lambda: None)  # another thread may wait in `flush`
        return goes_on

    def _serve_report(self, call: Call, delivery: Delivery, at_ms: int) -> bool:
        record, callback, since_ms = self.node.unreported[delivery.ticket]
        error, goes_on = error_of(delivery.error), True
        if callback is not None and (error or not self.settings["delivery.report.only.error"]):
            content = delivery.topic, delivery.partition, delivery.offset, record.key, record.value
            timestamp, latency = (TIMESTAMP_CREATE_TIME, record.timestamp_ms), (at_ms - since_ms) / 1000
            goes_on = call.run(
                callback, error, new_message(*content, error=error, timestamp=timestamp, latency=latency)
            )
        self.node.reported(delivery.ticket)
        return goes_on

    def flush(self, timeout: float = -1) -> int:
        """Poll until each record has its delivery report. Return how many have none."""
        with Call(self.background, seconds_of(timeout), in_chunks=library.POLLS_IN_CHUNKS) as call:
            self._flush(call)
        return len(self)

    def _flush(self, call: Call) -> None:
        node = self.node
        call.background.run(lambda: node.count_flush(1))
        try:
            while len(self):
                if not call.wait(lambda: node.events or not node.unreported) and not call.seconds_left:
                    self._await_event(call)  # a loop around `flush(0)` must let time pass
                goes_on = self._serve_queue(call)[1]
                if not call.seconds_left or (len(self) and not goes_on and not call.next_chunk()):
                    break
        finally:
            call.background.run(lambda: node.count_flush(-1))

    def purge(self, in_queue: bool = True, in_flight: bool = True, blocking: bool = True) -> None:  # noqa: ARG002, FBT001, FBT002  # it takes no time
        """End the records that have no result yet. Their reports have an error."""
        self.background.run(lambda: self.node.purge(in_queue=in_queue, in_flight=in_flight))

    def close(self) -> bool:
        """Abort the open transaction, flush, and end the client."""
        self._close()
        return True

    def _close(self) -> None:
        if self._background is None:
            return
        reason = None
        with Call(self.background, self.settings["transaction.timeout.ms"] / 1000) as aborting:
            try:
                self._perform(aborting, "abort_transaction")
            except KafkaException as error:
                if error.args[0].code() not in _NO_TRANSACTION:
                    reason = error.args[0].str()
            with Call(self.background, math.inf) as flushing:
                self._flush(flushing)
                self._stop()
        if reason is not None and library.WARNS_OF_FAILED_ABORT:
            text = f"Producer abort_transaction failed during close: {reason}"
            warnings.warn(text, RuntimeWarning, stacklevel=4)  # the application, which calls through `installation`

    # transactions

    def init_transactions(self, timeout: float = -1, /) -> None:
        """Get a producer id, and fence earlier producers."""
        seconds = self.settings["transaction.timeout.ms"] / 500 if seconds_of(timeout) == math.inf else timeout
        self._perform(Call(self.background, seconds), "init_transactions")

    def begin_transaction(self) -> None:
        self.background.run(self._transactions("begin_transaction").begin_transaction)

    def send_offsets_to_transaction(self, positions: list[Any], group_metadata: bytes, timeout: float = -1, /) -> None:
        """Commit these offsets with the transaction."""
        call = Call(self.background, seconds_of(timeout))
        offsets = {partition: one for partition, one in offsets_of(positions).items() if one.offset >= 0}
        member = GroupMetadata(*json.loads(group_metadata))
        self._transactions("send_offsets_to_transaction")
        if offsets:
            self._perform(call, "send_offsets_to_transaction", offsets, member)

    def commit_transaction(self, timeout: float = -1, /) -> None:
        """Flush, and commit the transaction."""
        before_effect("a commit of a Kafka transaction")
        with Call(self.background, seconds_of(timeout)) as call:
            self._perform(call, "commit_transaction")
            effect("after a commit of a Kafka transaction")

    def abort_transaction(self, timeout: float = -1, /) -> None:
        """Abort the transaction. Records that were not sent yet get an error."""
        with Call(self.background, seconds_of(timeout)) as call:
            self._perform(call, "abort_transaction")

    def _transactions(self, operation: str) -> Transacting:
        node = self.background.node
        if not isinstance(node, Transacting):
            raise failure(
                KafkaError._NOT_CONFIGURED, "The Transactional API requires transactional.id to be configured"
            )
        if node.operation not in {None, operation} and not node.fatal and not node.abortable:
            reason = f"Conflicting {node.operation} API call is already in progress"
            raise failure(KafkaError._CONFLICT, reason, retriable=True)
        return node

    def _perform(self, call: Call, operation: str, *arguments: Any) -> None:
        """Begin an operation, unless an earlier call has begun it, and wait for its end."""
        node = self._transactions(operation)

        def begin() -> None:
            getattr(node, operation)(*arguments)
            node.operation, node.is_done = operation, False

        if node.operation != operation:
            self.background.run(begin)
        if node.state in {"BeginCommit", "BeginAbort"}:
            self._flush(call)
            if node.unreported and not node.fatal and not node.abortable:
                raise failure(KafkaError._TIMED_OUT, "Failed to flush all outstanding messages", retriable=True)
            self.background.run(node.finish_transaction)
        if not call.wait(lambda: node.is_done or node.fatal or node.abortable):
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
