"""A deterministic producer with transactions (KIP-98, KIP-890).

The application calls `begin`, `send`, perhaps `send_offsets`, and then `end`. `take_ended` returns the result: `ok` if the transaction
was committed, `fail` if it was not, and `info` if that is unknown. If a record or an offset cannot be written, the producer
aborts the transaction, whatever the application has asked for.

With `version` 1, the producer announces each partition before its first record there, and keeps its epoch after a transaction. It asks
for a new epoch only if a sequence number may be missing, or if a late request could still arrive. With version 2 it gets a new epoch
after each transaction. A producer that was replaced takes its transactional id back in its next
transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, ClassVar, Final, NamedTuple, TypeAlias

import attrs

from tautolog.core.runtime.ports import Chance, Instant
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from tautolog.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic,
)
from tautolog.protocol.messages.api_keys import (
    ADD_OFFSETS_TO_TXN,
    ADD_PARTITIONS_TO_TXN,
    END_TXN,
    INIT_PRODUCER_ID,
    TXN_OFFSET_COMMIT,
)
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
)
from tautolog.protocol.topic_partition import TopicPartition, by_topic_name
from tautolog.sim.clients.batches import Batch, Lane
from tautolog.sim.clients.cluster import coordinator_in
from tautolog.sim.clients.errors import COORDINATOR_LOST, INDEFINITE, RETRIABLE, name_of_code
from tautolog.sim.clients.link import Destination, Failure, Outcome
from tautolog.sim.clients.producer import Producer

_GROUP, _TRANSACTION = 0, 1
"""The types of coordinators."""
NO_IDENTITY: Final = -1, -1


class _Result(NamedTuple):
    """The final answer of a coordinator. `perhaps_done` says whether an earlier attempt was perhaps executed."""

    message: Any
    error: int
    perhaps_done: bool


Finish: TypeAlias = Callable[[_Result], None]


class Ended(NamedTuple):
    """The end of a transaction: `ok`, `fail` or `info`. `reason` describes a failure."""

    outcome: str
    reason: str


@attrs.define(eq=False)
class Question:
    """A request to a coordinator. It is repeated until its answer is final."""

    coordinator: tuple[int, str]
    key: int
    body: Message
    highest: int
    finish: Finish
    attempts: int = 0
    perhaps_done: bool = False


class GroupOffsets(NamedTuple):
    """Offsets that a transaction commits for a member of a group."""

    group_id: str
    offsets: Mapping[TopicPartition, int]
    generation: int
    member_id: str


class TransactionalProducer(Producer):
    """One producer with a transactional id. The other options are those of `Producer`."""

    lane: ClassVar = "transactions"

    def __init__(
        self,
        chance: Chance,
        *,
        transactional_id: str,
        transaction_timeout_ms: int = 60_000,
        version: int = 2,
        **options: Any,
    ) -> None:
        super().__init__(chance, **options)
        self.transactional_id = transactional_id
        self.transaction_timeout_ms = transaction_timeout_ms
        self.version = version
        self.highest_produce = 13 if version > 1 else 11
        self._known_as = NO_IDENTITY
        """The id and epoch with which the producer asks for its next epoch."""
        self._wants_id = False
        self._open = False
        self._commits: bool | None = None
        """Whether the application commits or aborts the transaction, or None if it has not ended the transaction yet."""
        self._failure = ""
        """Why the transaction can only be aborted."""
        self._partitions: dict[TopicPartition, bool] = {}
        """The partitions with records of the transaction, and whether the coordinator knows them."""
        self._offsets: GroupOffsets | None = None
        self._perhaps_late = False
        """Whether a request had no answer. It may still arrive, and version 1 takes it for one of the next transaction."""
        self._busy = False
        self._coordinators: dict[tuple[int, str], Destination] = {}
        self._ended: list[Ended] = []

    # for the application

    def initialise(self, now: Instant) -> None:
        """Get a producer id now. This aborts the open transaction of an earlier producer with the same transactional id."""
        self.now = now
        self._wants_id = True
        self._advance()

    def begin(self, now: Instant) -> None:
        """Begin a transaction. The one before must have ended."""
        assert not self._open
        self.now = now
        self._open = self._wants_id = True
        self._commits, self._failure, self._perhaps_late = None, "", False
        self._advance()

    def send_offsets(
        self, now: Instant, group_id: str, offsets: Mapping[TopicPartition, int], generation: int, member_id: str
    ) -> None:
        """Commit the offsets of a member with the transaction. Call this at most once in a transaction."""
        self.now = now
        self._offsets = GroupOffsets(group_id, offsets, generation, member_id)
        self._advance()

    def end(self, now: Instant, *, commit: bool) -> None:
        """Commit or abort the transaction, when all its records are written."""
        self.now = now
        self._commits = commit
        for lane in self.lanes:
            lane.seal()
        self._advance()

    def abort_unsent(self, now: Instant, partition: TopicPartition) -> None:
        """Abort a transaction whose only record has not left the producer.

        With version 2 the Java producer sends EndTxn all the same, because it does not track whether a record has left.
        """
        if self.version > 1:
            self._partitions[partition] = True
        self.end(now, commit=False)

    def take_ended(self) -> list[Ended]:
        """Return the ends of transactions since the last call."""
        ended, self._ended = self._ended, []
        return ended

    # records

    def _have_id(self) -> bool:
        return self._open and self.producer_id >= 0

    def _next_batch(self, lane: Lane) -> Batch | None:
        batch = super()._next_batch(lane)
        if batch is None or self._partitions.setdefault((lane.topic, lane.partition), self.version > 1):
            return batch
        return None  # the coordinator must know the partition first

    def _may_number(self, lane: Lane) -> bool:
        return not self._failure and super()._may_number(lane)

    def _forgotten(self, lane: Lane, batch: Batch, error: int) -> None:
        self._give_up(lane, batch, error, name_of_code(error))

    def _settle(self, lane: Lane, batch: Batch, outcome: str, error: int, reason: str, base_offset: int = -1) -> None:
        super()._settle(lane, batch, outcome, error, reason, base_offset)
        self._perhaps_late = self._perhaps_late or batch.attempts > 1
        if outcome != "ok":
            self._failure = self._failure or reason

    def _discard(self) -> None:
        """End the records that are not sent yet, because the transaction is aborted."""
        for lane in self.lanes:
            lane.seal()
            while lane.queue:
                self._give_up(lane, lane.queue.popleft(), 0, "the transaction is aborted")

    # the coordinators

    def _advance(self) -> None:
        super()._advance()
        if self._busy:
            return
        if self.producer_id < 0:
            if self._wants_id:
                self._identify()
        elif self._open:
            self._continue()

    def _identify(self) -> None:
        known_as = self._known_as
        body = InitProducerIdRequest(self.transactional_id, self.transaction_timeout_ms, *known_as)

        def identified(result: _Result) -> None:
            if result.error and known_as == NO_IDENTITY:  # the same request would get the same error at once
                self._busy = True
                self.after(self.backoff_ms(0), self._identify_again)
            elif result.error:
                self._known_as = NO_IDENTITY
            else:
                self.producer_id, self.epoch = result.message.producer_id, result.message.producer_epoch

        self._ask((_TRANSACTION, self._name), INIT_PRODUCER_ID, body, 5, identified)

    def _identify_again(self) -> None:
        self._busy = False

    @property
    def _name(self) -> str:
        assert self.transactional_id is not None
        return self.transactional_id

    def _continue(self) -> None:
        """Take the next step of the open transaction."""
        aborts = bool(self._failure) or self._commits is False
        new = [partition for partition, known in self._partitions.items() if not known]
        if aborts and self._commits is not None:
            self._discard()
            self._offsets = None
        elif new and not aborts:
            self._announce(new)
            return
        if self._commits is None:
            return
        if self._offsets is not None:
            self._commit_offsets(self._offsets)
        elif all(lane.idle() for lane in self.lanes):
            self._end_transaction(commit=not aborts)

    def _announce(self, partitions: list[TopicPartition]) -> None:
        """Add partitions to the transaction. Only version 1 needs this."""
        topics = [AddPartitionsToTxnTopic(*topic) for topic in by_topic_name(partitions).items()]
        body = AddPartitionsToTxnRequest([], self._name, self.producer_id, self.epoch, topics)

        def added(result: _Result) -> None:
            self._note(result.error)
            self._partitions.update(dict.fromkeys(partitions, True))

        self._ask((_TRANSACTION, self._name), ADD_PARTITIONS_TO_TXN, body, 3, added)

    def _commit_offsets(self, commit: GroupOffsets) -> None:
        group_id, offsets, generation, member_id = commit
        topics = [
            TxnOffsetCommitRequestTopic(
                topic, partitions=[TxnOffsetCommitRequestPartition(index, offsets[topic, index]) for index in indexes]
            )
            for topic, indexes in by_topic_name(offsets).items()
        ]
        identity = self.producer_id, self.epoch
        body = TxnOffsetCommitRequest(self._name, group_id, *identity, generation, member_id, None, topics)

        def committed(result: _Result) -> None:
            self._note(result.error)
            self._offsets = None

        def send() -> None:
            highest = 5 if self.version > 1 else 4
            self._ask((_GROUP, group_id), TXN_OFFSET_COMMIT, body, highest, committed)

        def added(result: _Result) -> None:
            if result.error:
                committed(result)
            else:
                send()

        self._partitions[group_id, -1] = True
        if self.version > 1:
            send()
        else:
            add = AddOffsetsToTxnRequest(self._name, *identity, group_id)
            self._ask((_TRANSACTION, self._name), ADD_OFFSETS_TO_TXN, add, 3, added)

    def _end_transaction(self, *, commit: bool) -> None:
        if not self._partitions:
            self._close("ok" if commit else "fail", self._failure)
            return
        body = EndTxnRequest(self._name, self.producer_id, self.epoch, commit)

        def ended(result: _Result) -> None:
            if result.error:
                self._known_as, self.producer_id, self.epoch = NO_IDENTITY, -1, -1
                self._close(
                    "info" if commit and result.perhaps_done else "fail", self._failure or name_of_code(result.error)
                )
                return
            before = self.producer_id, self.epoch
            if self.version > 1 and result.message.producer_id >= 0:
                self.producer_id, self.epoch = result.message.producer_id, result.message.producer_epoch
            if self._needs_new_epoch() and before == (self.producer_id, self.epoch):
                self._known_as, self.producer_id, self.epoch = before, -1, -1
            self._close("ok" if commit else "fail", self._failure)

        self._ask((_TRANSACTION, self._name), END_TXN, body, 5 if self.version > 1 else 4, ended)

    def _needs_new_epoch(self) -> bool:
        return bool(self._failure) or (self.version == 1 and self._perhaps_late)

    def _close(self, outcome: str, reason: str) -> None:
        self._open = self._wants_id = False
        self._partitions.clear()
        for lane in self.lanes:
            lane.unresolved = lane.restart = False
        self._ended.append(Ended(outcome, reason))

    def _note(self, error: int) -> None:
        if error:
            self._failure = self._failure or name_of_code(error)

    def _ask(self, coordinator: tuple[int, str], key: int, body: Message, highest: int, finish: Finish) -> None:
        """Send a request, and call `finish` with its final answer. There is one such request at a time."""
        self._busy = True
        self._send_question(Question(coordinator, key, body, highest, finish))

    def _send_question(self, question: Question) -> None:
        address = self._coordinators.get(question.coordinator)
        if address is None:
            self.ask_for_coordinator(*question.coordinator, lambda outcome: self._found(question, outcome))
        else:
            self.call(
                address,
                question.key,
                lambda _: question.body,
                lambda outcome: self._question_answered(question, outcome),
                highest=question.highest,
            )

    def _found(self, question: Question, outcome: Outcome) -> None:
        if (found := coordinator_in(outcome)) is not None:
            self._coordinators[question.coordinator] = Destination(found.host, found.port, self.lane)
            self._send_question(question)
        else:
            self._turn += 1
            self._ask_again(question)

    def _question_answered(self, question: Question, outcome: Outcome) -> None:
        error = 0 if isinstance(outcome, Failure) else _error(outcome)
        # The coordinator may have written the decision before it lost its role.
        if error == ErrorCode.NOT_COORDINATOR or error in INDEFINITE:
            question.perhaps_done = True
        if isinstance(outcome, Failure):
            question.perhaps_done = question.perhaps_done or outcome.sent
            self._perhaps_late = self._perhaps_late or outcome.sent
        if error in COORDINATOR_LOST or isinstance(outcome, Failure):
            self._coordinators.pop(question.coordinator, None)
        if self._retries_after(question, error) or isinstance(outcome, Failure):
            self._ask_again(question)
        else:
            self._busy = False
            question.finish(_Result(outcome, error, question.perhaps_done))

    def _retries_after(self, _question: Question, error: int, /) -> bool:
        return error in RETRIABLE

    def _ask_again(self, question: Question) -> None:
        self.after(self.backoff_ms(question.attempts, base=20), lambda: self._send_question(question))
        question.attempts += 1


def _error(answer: Any) -> int:
    """The error that decides what follows. OPERATION_NOT_ATTEMPTED only accompanies the error of another partition."""
    if isinstance(answer, AddPartitionsToTxnResponse):
        codes = [
            result.partition_error_code
            for topic in answer.results_by_topic_v3_and_below
            for result in topic.results_by_partition
        ]
    elif isinstance(answer, TxnOffsetCommitResponse):
        codes = [partition.error_code for topic in answer.topics for partition in topic.partitions]
    else:
        codes = [answer.error_code]
    return min(
        filter(None, codes), key=lambda code: (code == ErrorCode.OPERATION_NOT_ATTEMPTED, code in RETRIABLE), default=0
    )
