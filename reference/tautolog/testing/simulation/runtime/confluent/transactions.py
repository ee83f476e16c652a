"""The node of a producer with transactions, with librdkafka's states and errors. Like librdkafka, it announces each partition.

An *abortable* error ends the records that wait, and the application must abort the transaction. A *fatal* error, such as being fenced,
ends the producer for good. An operation goes on after the application's timeout, and the same call then waits for it again.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from confluent_kafka import KafkaError, KafkaException

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from tautolog.protocol.messages.api_keys import ADD_OFFSETS_TO_TXN, END_TXN, INIT_PRODUCER_ID, TXN_OFFSET_COMMIT
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from tautolog.protocol.topic_partition import TopicPartition, by_topic_name
from tautolog.sim.clients.batches import Batch, Lane, Pending
from tautolog.sim.clients.transactions import TransactionalProducer
from tautolog.testing.simulation.runtime.confluent.message import Offset
from tautolog.testing.simulation.runtime.confluent.sending import Reports, Sending
from tautolog.testing.simulation.runtime.confluent.settings import Settings, failure

GROUP, TRANSACTION = 0, 1
FENCED: Final = (ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.PRODUCER_FENCED)
FATAL: Final = (ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
NEEDS_EPOCH: Final = (
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode.UNKNOWN_PRODUCER_ID,
    ErrorCode.INVALID_PRODUCER_ID_MAPPING,
    KafkaError._TIMED_OUT,
)
"""Abortable errors after which the producer asks for its next epoch."""
NOTICED_AT_COMMIT: Final = (KafkaError._PURGE_QUEUE, KafkaError._UNKNOWN_PARTITION)
"""A record with such an error was never sent. The transaction goes on, but it cannot be committed."""


class GroupMetadata(NamedTuple):
    """The member that has read the records of a transaction."""

    group_id: str
    generation: int
    member_id: str
    instance_id: str | None


class Transacting(Sending, TransactionalProducer):
    """Of its second base, it uses how partitions are announced, and how a coordinator is asked."""

    def __init__(self, settings: Settings, chance: Any) -> None:
        name, timeout_ms = settings["transactional.id"], settings["transaction.timeout.ms"]
        super().__init__(settings, chance, transactional_id=name, transaction_timeout_ms=timeout_ms, version=1)
        self.abortable: KafkaError | None = None
        self.operation: str | None = None
        """The call of the application whose result it has not got yet."""
        self.is_done = False
        self._next: Callable[[], None] | None = None
        """The next request of the operation. It waits for the announcement of partitions."""
        self._needs_epoch = self._has_lost_records = False

    # for the application

    def require(self, *states: str) -> None:
        """Raise unless the producer is in one of these states."""
        if self.fatal or (self.abortable and "AbortableError" not in states):
            raise KafkaException(self.fatal or self.abortable)
        if self.state not in states:
            raise failure(KafkaError._STATE, f"Operation not valid in state {self.state}")

    def init_transactions(self) -> None:
        """Get a producer id. This fences the earlier producers with the same transactional id."""
        self.require("Init")
        self._ask_for_epoch()

    def begin_transaction(self) -> None:
        self.require("Ready")
        self.state, self._open = "InTransaction", True

    def send_offsets_to_transaction(self, offsets: Mapping[TopicPartition, Offset], member: GroupMetadata) -> None:
        """Add the offsets of a group to the transaction."""
        self.require("InTransaction")
        identity = self.producer_id, self.epoch
        topics = [
            TxnOffsetCommitRequestTopic(topic, partitions=[_entry(index, offsets[topic, index]) for index in indexes])
            for topic, indexes in by_topic_name(offsets).items()
        ]
        group_id, generation, member_id, instance_id = member
        commit = TxnOffsetCommitRequest(
            self._name, group_id, self.producer_id, self.epoch, generation, member_id, instance_id, topics
        )

        def added(result: Any) -> None:
            if result.error:
                finish(result)
            else:
                self._partitions[member.group_id, -1] = True
                self._ask((GROUP, member.group_id), TXN_OFFSET_COMMIT, commit, 3, finish)

        def finish(result: Any) -> None:
            self._note(result.error)
            self.is_done = True

        add = AddOffsetsToTxnRequest(self._name, *identity, member.group_id)
        self._next = lambda: self._ask_coordinator(ADD_OFFSETS_TO_TXN, add, added)

    def commit_transaction(self) -> None:
        """Take no more records. `finish_transaction` follows when the application has all delivery reports."""
        self.require("InTransaction")
        self.state = "BeginCommit"

    def abort_transaction(self) -> None:
        """Take no more records, and end those that wait. `finish_transaction` follows."""
        self.require("InTransaction", "AbortableError")
        self.state, self.abortable = "BeginAbort", None
        self._failure = self._failure or "aborted"
        self.purge()

    def finish_transaction(self) -> None:
        """Send the decision to the coordinator, unless this was done before."""
        if self.state == "BeginCommit" and self._has_lost_records:
            self._note(KafkaError._INCONSISTENT)
        if self.state in {"BeginCommit", "BeginAbort"}:
            commit = self.state == "BeginCommit"
            self.state = "CommittingTransaction" if commit else "AbortingTransaction"
            self._next = lambda: self._end_transaction(commit=commit)

    # requests

    def _takes_records(self) -> bool:
        return self.state == "InTransaction"

    def _place(self, record: Pending) -> bool:
        """The partition is announced at once, also while its batch lingers."""
        is_placed = super()._place(record)
        if record.partition is not None and (record.topic, record.partition) in self._lanes and not self._failure:
            self._partitions.setdefault((record.topic, record.partition), False)
        return is_placed

    def _continue(self) -> None:
        new = [partition for partition, is_known in self._partitions.items() if not is_known]
        if self._failure:
            self.purge()  # also a batch that has come back for a retry
        elif new:
            self._announce(new)
            return
        action, self._next = self._next, None
        if action is not None and not self.fatal and not self.abortable:
            action()

    def _ask_coordinator(self, key: int, body: Message, finish: Callable[[Any], None]) -> None:
        self._ask((TRANSACTION, self._name), key, body, 4 if key == INIT_PRODUCER_ID else 3, finish)

    def _ask_for_epoch(self) -> None:
        def finish(result: Any) -> None:
            if result.error:
                self._end_for_good(result.error)
            else:
                self.producer_id, self.epoch = result.message.producer_id, result.message.producer_epoch
                self._needs_epoch = False
                self._become_ready()

        body = InitProducerIdRequest(self._name, self.transaction_timeout_ms, self.producer_id, self.epoch)
        self._ask_coordinator(INIT_PRODUCER_ID, body, finish)

    def _end_transaction(self, *, commit: bool) -> None:
        def finish(error: int) -> None:
            if error in NEEDS_EPOCH and not commit:
                self._ask_for_epoch()
            elif error in NEEDS_EPOCH:
                self._note(error)
            elif error:
                self._end_for_good(error)
            elif self._needs_epoch:
                self._ask_for_epoch()
            else:
                self._become_ready()

        if any(self._partitions.values()):
            body = EndTxnRequest(self._name, self.producer_id, self.epoch, commit)
            self._ask_coordinator(END_TXN, body, lambda result: finish(result.error))
        else:
            finish(0)

    def _become_ready(self) -> None:
        self._close("", "")
        self.take_ended()
        self.state, self._failure, self.is_done = "Ready", "", True
        self._has_lost_records = False

    # errors

    def _forgotten(self, lane: Lane, batch: Batch, error: int) -> None:
        if error not in FENCED and any(0 <= one.sequence < batch.sequence for one in (*lane.queue, *lane.in_flight)):
            self._again(lane, batch, error, "an earlier batch is missing")
        else:
            self._note(error)
            self._give_up(lane, batch, error if error in FENCED else KafkaError._PURGE_QUEUE, "purged")

    def _give_up(self, lane: Lane, batch: Batch, error: int, reason: str) -> None:
        self._needs_epoch |= batch.sequence >= 0 and (batch.maybe_written or error == KafkaError._PURGE_QUEUE)
        before = self._failure
        super()._give_up(lane, batch, error, reason)
        if error in NOTICED_AT_COMMIT and batch.sequence < 0:  # it leaves no gap, so later records are still sent
            self._failure = before

    def _report(self, reports: Reports) -> None:
        super()._report(reports)
        error = reports.deliveries[0].error
        self._has_lost_records |= bool(error)
        if error not in NOTICED_AT_COMMIT:
            self._note(KafkaError._TIMED_OUT if error == KafkaError._MSG_TIMED_OUT else error)

    def _note(self, error: int) -> None:
        if error in FENCED or error in FATAL:
            self._end_for_good(error)
        elif error and not self.fatal:
            self._needs_epoch |= error in NEEDS_EPOCH
            if self.state not in {"AbortableError", "BeginAbort", "AbortingTransaction"}:
                self.state, self._failure = "AbortableError", "abortable"
                self.abortable = KafkaError(int(error), txn_requires_abort=True)
                self.purge()

    def _end_for_good(self, error: int) -> None:
        if not self.fatal:
            self.state, self._failure = "FatalError", "fatal"
            self.fatal = KafkaError(KafkaError._FENCED if error in FENCED else int(error), fatal=True)
            self.report(self.fatal)
            self.purge()


def _entry(index: int, offset: Offset) -> TxnOffsetCommitRequestPartition:
    return TxnOffsetCommitRequestPartition(index, offset.offset, offset.leader_epoch, offset.metadata or "")
