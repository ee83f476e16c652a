"""Asks the transaction coordinator whether records belong to an ongoing transaction (KIP-890).

The leader of a partition asks before the first record of each transaction. Without this question, a record that arrives after the end of
its transaction would open a new one that never ends. Clients with transaction version 2 do not announce their partitions. For them, the
question also adds the partition to the transaction.

While a producer waits for the answer, its later requests wait, too.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias, cast

import attrs

from tautolog.core.channel import BrokerChannel
from tautolog.core.coordinator.journal import coordinator_of
from tautolog.core.metadata.names import TRANSACTIONS_TOPIC
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.replicas import Replicas
from tautolog.core.runtime.node import Answer, Outcome
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
)
from tautolog.protocol.topic_partition import TopicPartition

RELOAD_AFTER_EXCEPTION = Part.TRANSACTIONS

ADD_PARTITIONS: Final = api_keys.ADD_PARTITIONS_TO_TXN, (4, 5)
CHANNEL: Final = "transactions"
TIMEOUT_MS: Final = 1000
RETRY_MS: Final = 5
PATIENCE_MS: Final = 100
"""How long the leader asks again while the coordinator is not ready, before the client must try again."""

_NOT_READY: Final = {
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.OPERATION_NOT_ATTEMPTED,
}
"""The last two come from a coordinator that does not know a new topic yet."""

Errors: TypeAlias = dict[TopicPartition, ErrorCode]
"""The partitions that do not take part in the transaction, and why."""


@attrs.define(eq=False)
class Question:
    """One question to the coordinator. With `adds`, it adds the partitions to the transaction."""

    transactional_id: str
    producer_id: int
    epoch: int
    partitions: Sequence[TopicPartition]
    adds: bool
    deadline_ms: int = 0
    leader_epochs: Sequence[int] = ()


class Verification:
    """The questions of one broker."""

    def __init__(self, runtime: Runtime, metadata: Metadata, replicas: Replicas, channel: BrokerChannel) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._replicas = replicas
        self._channel = channel
        self._waiting: dict[int, list[Action]] = {}
        self._outdated: set[int] = set()

    def waits(self, producer_id: int, again: Action) -> bool:
        """Return whether a producer waits for an answer. Then `again` is called after it."""
        waiting = self._waiting.get(producer_id)
        if waiting is None:
            return False
        waiting.append(again)
        return True

    def ask(self, question: Question, then: Callable[[Errors], None]) -> None:
        """Ask the coordinator, and pass the errors to `then`.

        The producer must not be waiting already.
        """
        question.deadline_ms = self._runtime.now.monotonic_ms + PATIENCE_MS
        self.hold(question.producer_id)
        self._guarded(self._send, question, then)

    def _guarded(self, step: Callable[..., None], question: Question, *arguments: object) -> None:
        """After an exception no answer comes, and all later requests of the producer would wait for it."""
        waiting = self._waiting[question.producer_id]
        try:
            step(question, *arguments)
        except Exception:
            if self._waiting.get(question.producer_id) is waiting:
                self.release(question.producer_id, lambda: None)
            raise

    def marker_written(self, producer_id: int) -> None:
        """A transaction of this producer has ended here. An answer that is under way may be older (KAFKA-14884)."""
        if producer_id in self._waiting:
            self._outdated.add(producer_id)

    def _send(self, question: Question, then: Callable[[Errors], None]) -> None:
        self._outdated.discard(question.producer_id)
        question.leader_epochs = self._leader_epochs(question)
        topics: dict[str, list[int]] = {}
        for topic, index in question.partitions:
            topics.setdefault(topic, []).append(index)
        leader = coordinator_of(self._metadata.image, TRANSACTIONS_TOPIC, question.transactional_id)
        body = AddPartitionsToTxnRequest(
            [
                AddPartitionsToTxnTransaction(
                    question.transactional_id,
                    question.producer_id,
                    question.epoch,
                    not question.adds,
                    [AddPartitionsToTxnTopic(*topic) for topic in topics.items()],
                )
            ]
        )
        self._channel.send_repeatable(
            leader,
            CHANNEL,
            *ADD_PARTITIONS,
            body,
            partial(self._guarded, self._answered, question, then),
            usual_ms=TIMEOUT_MS,
        )

    def _leader_epochs(self, question: Question) -> list[int]:
        partitions = (self._replicas.get(*topic_partition) for topic_partition in question.partitions)
        return [-1 if partition is None else partition.leader_epoch for partition in partitions]

    def _answered(self, question: Question, then: Callable[[Errors], None], outcome: Outcome) -> None:
        errors = _errors(question, outcome)
        outdated = question.producer_id in self._outdated or self._leader_epochs(question) != question.leader_epochs
        if outdated or not _NOT_READY.isdisjoint(errors.values()):
            if self._runtime.now.monotonic_ms < question.deadline_ms:
                self._runtime.after(RETRY_MS, partial(self._guarded, self._send, question, then))
                return
            # Every client tries again after this error.
            errors = dict.fromkeys(question.partitions, ErrorCode.NOT_ENOUGH_REPLICAS)
        self.release(question.producer_id, partial(then, errors))

    def hold(self, producer_id: int) -> None:
        """Let the later requests of a producer wait until `release`, because an earlier one takes several steps."""
        self._waiting[producer_id] = []

    def has_ended(self, producer_id: int) -> bool:
        """Whether a transaction of a producer has ended here since `hold`."""
        return producer_id in self._outdated

    def release(self, producer_id: int, first: Action) -> None:
        """Call `first`, and then continue the requests of the producer that wait."""
        self._outdated.discard(producer_id)
        waiting = self._waiting.pop(producer_id)
        first()
        for again in waiting:
            again()


def _errors(question: Question, outcome: Outcome) -> Errors:
    """Return the errors in the coordinator's answer."""
    if not isinstance(outcome, Answer):
        return dict.fromkeys(question.partitions, ErrorCode.COORDINATOR_NOT_AVAILABLE)
    answer = cast("AddPartitionsToTxnResponse", outcome.message)
    if answer.error_code:
        return dict.fromkeys(question.partitions, ErrorCode(answer.error_code))
    return {
        (topic.name, result.partition_index): ErrorCode(result.partition_error_code)
        for transaction in answer.results_by_transaction
        for topic in transaction.topic_results
        for result in topic.results_by_partition
        if result.partition_error_code
    }
