"""The producers of a `Cluster`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import attrs

from tautolog.core.runtime.node import Request
from tautolog.core.runtime.ports import Instant
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.ordinary import OrdinaryProducer
from tautolog.sim.clients.producer import Producer
from tautolog.testing.stateful.brokers.simulator import SimulatorTransport
from tautolog.testing.stateful.checks.history import Operation
from tautolog.testing.stateful.clients.base import (
    REQUEST_MS,
    RETRY_MS,
    TRANSACTION_MS,
    RecordedClient,
    SendCall,
    Surroundings,
)
from tautolog.testing.stateful.clients.consumers import Polled, RecordedConsumer
from tautolog.testing.stateful.clients.error_log import BrokerError
from tautolog.testing.stateful.contents import Content, content_of
from tautolog.testing.stateful.model.groups import Commit
from tautolog.testing.stateful.model.records import SentRecord
from tautolog.testing.stateful.model.transactions import Ownership, Transaction
from tautolog.testing.stateful.results import STATUS_OF, CallResult, NumberedRecord, error_name


class RecordedProducer(RecordedClient):
    """A producer without transactions. Without idempotence it never retries, so that it writes no duplicates.

    With `accept_loss`, the model and the history take each acknowledgement for an unknown result.
    """

    def __init__(
        self,
        around: Surroundings,
        name: str,
        kind: Callable[..., Producer] = Producer,
        *,
        accept_loss: bool = False,
        **options: Any,
    ) -> None:
        self.started = CallResult("ok")
        self.in_flight = 0
        """How many sends have no result."""
        self.clock_ahead_ms: Callable[[], int] = lambda: 0
        """Gives what it adds to the timestamp of its next record."""
        self._accept_loss = accept_loss
        self._identity = around.model.moment()
        self._sends: dict[int, tuple[SentRecord, CallResult, Operation | None]] = {}
        if not options.get("idempotent", True):
            options |= {"retries": 0, "max_in_flight": 1}
        options = {"linger_ms": 0, "delivery_timeout_ms": RETRY_MS, "allow_auto_create": False} | options
        super().__init__(around, name, kind, **options)

    @property
    def is_idle(self) -> bool:
        """Whether each call has ended."""
        return not self.in_flight

    def send(self, place: TopicPartition, content: Content) -> CallResult:
        result = CallResult(value=content.record(place))
        operation = self._history.begin(self.name, "send", [(place, result)])
        self._history.sends[result.value.number] = operation
        self._send(result, content, None, operation)
        return result

    def _send(
        self, result: CallResult, content: Content, transaction: Transaction | None, operation: Operation | None
    ) -> None:
        record: NumberedRecord = result.value
        sent = self._model.records.send(record, content, self._identity, transaction)
        self._around.sends[record.number] = SendCall(self._around.transport.now_ns() // 10**6, self.name, sent, result)

        def send(now: Instant) -> None:
            now = now._replace(wall_ms=now.wall_ms + self.clock_ahead_ms())
            self._model.records.stamped(sent, now.wall_ms)
            options = {"key": content.key, "partition": record.partition, "headers": content.headers}
            ticket = self._node.send(now, self.prefix + record.topic, content.value, **options)
            self._sends[ticket] = sent, result, operation

        self.in_flight += 1
        self._act(send)

    def _look(self) -> None:
        for delivery in self._node.take():
            sent, result, operation = self._sends.pop(delivery.ticket)
            self.in_flight -= 1
            result.status = STATUS_OF[delivery.outcome]
            result.error = "" if result.ok else error_name(delivery.error) or self._explain(delivery.reason)
            self._around.counts["sends"] += result.ok
            outcome = delivery.outcome
            if result.ok and self._accept_loss and operation is not None:
                outcome, operation.parts = "info", [(sent.place, attrs.evolve(result))]
            if delivery.offset >= 0:
                result.value = sent.content.record(sent.place, delivery.offset)
                if self._accept_loss:
                    self._model.records.acknowledged_provisionally(sent, delivery.offset)
            with self._seen_in("Produce"):
                self._model.records.sent(sent, STATUS_OF[outcome], result.value.offset)
            if operation is not None:
                self._history.end(operation, outcome)


@attrs.define
class _OpenTransaction:
    """`ending` has the decision of the application, and the result that waits for the outcome."""

    model: Transaction
    operation: Operation
    consumers: list[RecordedConsumer] = attrs.field(factory=list)
    offsets: list[tuple[Operation, list[Commit]]] = attrs.field(factory=list)
    ending: tuple[bool, CallResult] | None = None


class RecordedTransactions(RecordedProducer):
    """A producer whose first send begins a transaction."""

    def __init__(self, around: Surroundings, name: str, transactional_id: str, **options: Any) -> None:
        self.transactional_id = transactional_id
        self.groups: dict[str, None] = {}
        """The groups whose offsets it has sent."""
        self.last_error = ""
        """The error of its last transaction. The result of an abort has none, because the records are void in any case."""
        self._predecessors = around.model.transactions.ownerships(transactional_id)
        self._ownership: Ownership | None = None
        self._open: _OpenTransaction | None = None
        self._sent_offsets: list[tuple[CallResult, list[Commit]]] = []
        options.setdefault("transaction_timeout_ms", TRANSACTION_MS * around.transport.time_scale)
        real_id = around.transport.prefix + transactional_id
        super().__init__(around, name, OrdinaryProducer, transactional_id=real_id, **options)
        self.started = CallResult()
        self._act(self._node.initialise)

    @property
    def is_idle(self) -> bool:
        """Whether the producer has started, and has no transaction."""
        return (self.started.ok or self.is_replaced) and self._open is None

    @property
    def is_ending(self) -> bool:
        """Whether it waits for the outcome of a commit or an abort."""
        return self._open is not None and self._open.ending is not None

    @property
    def transaction(self) -> Transaction | None:
        """The transaction that has no outcome yet."""
        return self._open.model if self._open else None

    @property
    def is_replaced(self) -> bool:
        """Whether the test has started a later producer with its transactional id. Then it stays fenced."""
        return bool(self._node.is_replaced)

    def replace(self) -> None:
        self._node.is_replaced = True

    def kill(self) -> None:
        super().kill()
        for consumer in self._open.consumers if self._open else ():
            consumer.transaction_ended("unknown")
        self._open = None

    def _refused(self, error: BrokerError) -> None:
        shorter_ms = self._node.transaction_timeout_ms // 2
        if (
            error.code == ErrorCode.INVALID_TRANSACTION_TIMEOUT
            and shorter_ms >= REQUEST_MS * self._around.transport.time_scale
        ):
            self._around.refusals.skip("long transactions", error)
            self._node.transaction_timeout_ms = shorter_ms
        else:
            super()._refused(error)

    def _begin(self, consumer: RecordedConsumer | None = None) -> _OpenTransaction:
        """The open transaction, or a new one."""
        if self._open is None:
            is_simulated = isinstance(self._around.transport, SimulatorTransport)
            transaction = self._model.transactions.begin(self.transactional_id, self.name, sees_arrivals=is_simulated)
            self._open = _OpenTransaction(transaction, self._history.begin(self.name, "txn"))
            self._count_strays(transaction)
            self._note_ownership()
            self._act(self._node.begin)
        if consumer is not None and consumer not in self._open.consumers:
            consumer.in_transaction = True
            self._open.consumers.append(consumer)
        return self._open

    def send(self, place: TopicPartition, content: Content) -> CallResult:
        """Send a record in the open transaction, or in a new one."""
        result = CallResult(value=content.record(place))
        if self.is_ending:
            return CallResult("refused", result.value, "the last transaction has not ended yet")
        opened = self._begin()
        opened.operation.parts.append((place, result))
        self._history.sends[result.value.number] = opened.operation
        self._send(result, content, opened.model, None)
        return result

    def send_output(
        self, consumer: RecordedConsumer, record: NumberedRecord, place: TopicPartition, number: int
    ) -> CallResult:
        """Send the output for a record that the consumer has polled. Its key and its value name that input."""
        self._model.processing.transformed(str(consumer.group), record.number, number, self._begin(consumer).model)
        return self.send(place, content_of(number, record.key, value=str(record.number)))

    def send_offsets(self, consumer: RecordedConsumer, polled: Polled) -> CallResult:
        """Commit the offsets of a member with the open transaction, or with a new one."""
        opened, group = self._begin(consumer), str(consumer.group)
        result = CallResult(value={owner.place: offset for owner, offset in polled.offsets.items()})
        commits = [self._model.groups.commit(owner, offset, opened.model) for owner, offset in polled.offsets.items()]
        opened.offsets.append((self._history.begin(self.name, "commit", result.value.items(), group=group), commits))
        offsets = {(self.prefix + topic, index): offset for (topic, index), offset in result.value.items()}
        self.groups[group] = None

        def send(now: Instant) -> None:
            self._node.send_offsets(now, self.prefix + group, offsets, polled.generation, polled.member_id)
            self._sent_offsets.append((result, commits))

        self._act(send)
        return result

    def end(self, *, commit: bool) -> CallResult:
        """Commit or abort the open transaction."""
        if self._open is None or self.is_ending:
            return CallResult("refused", error="no transaction is open")
        result = CallResult()
        self._open.ending = commit, result
        self._model.transactions.end(self._open.model, commit=commit)
        self._act(lambda now: self._node.end(now, commit=commit))
        return result

    def _look(self) -> None:
        super()._look()
        self._note_ownership()
        if not self.started.ok and self._node.producer_id >= 0:
            self.started.status = "ok"
            self._model.transactions.fenced(self._predecessors)
        while self._sent_offsets and (error := self._node.offsets_result) is not None:
            result, commits = self._sent_offsets.pop()
            result.status, result.error = "refused" if error else "ok", error
            for commit in () if error else commits:
                self._model.groups.added_to_transaction(commit)
        while self._node.unanswered:
            match self._node.unanswered.pop():
                case EndTxnRequest(committed=committed) if self._open:
                    self._model.transactions.got_no_response(self._open.model, "commit" if committed else "abort")
                case TxnOffsetCommitRequest() if self._open:
                    self._model.transactions.got_no_response(self._open.model, "offsets")
        for ended in self._node.take_ended():
            with self._seen_in("EndTxn" if ended[0] == "ok" else ""):  # other requests can abort it, too
                self._ended(*ended)

    def _ended(self, outcome: str, reason: str) -> None:
        opened, self._open, status = self._open, None, STATUS_OF[outcome]
        assert opened is not None
        assert opened.ending is not None
        self._model.transactions.ended(opened.model, status)
        self._history.end(opened.operation, outcome)
        for operation, commits in opened.offsets:
            self._history.end(operation, outcome)
            for offset in commits:
                self._model.groups.committed(offset, status)
        for consumer in opened.consumers:
            consumer.transaction_ended(status)
        if status == "ok":
            self._around.counts.update(transactions=1, commits=len(opened.offsets))
        (commit, result), self.last_error = opened.ending, reason
        result.status = status if commit else "ok"
        result.error = "" if result.ok else self._explain(reason or "no response")

    def _count_strays(self, transaction: Transaction) -> None:
        """See `Transaction.strays`. It goes on after a kill, because the brokers still have the transaction then."""
        earlier = self._node.last_correlation_id

        def arrived(request: Request, correlation_id: int) -> None:
            if isinstance(body := request.body, EndTxnRequest | TxnOffsetCommitRequest) and correlation_id <= earlier:
                self._model.transactions.stray_arrived(
                    transaction, request.key, (body.producer_id, body.producer_epoch)
                )

        if isinstance(transport := self._around.transport, SimulatorTransport):
            transport.on_request[self.name][self._identity] = arrived

    def _note_ownership(self) -> None:
        if self._node.producer_id < 0:
            self._ownership = None
            return
        self._ownership = self._ownership or self._model.transactions.initialised(self.transactional_id)
        if self._open is not None:
            self._model.transactions.belongs_to(self._open.model, self._ownership)
            if self._node.version == 1:
                self._model.transactions.shares_epoch(self._open.model, (self._node.producer_id, self._node.epoch))
