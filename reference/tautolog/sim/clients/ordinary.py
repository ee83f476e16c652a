"""A transactional producer that is no more careful than Kafka's Java client and librdkafka.

`TransactionalProducer` takes a new epoch after each request without a response, which fences the lost attempt. Real clients repeat
the request and keep their epoch, so with version 1 that attempt can still arrive in a later transaction (KAFKA-17754). They take a
new epoch only after they have given up a batch with a sequence number (KIP-360).

The two differ in an abort. Java's client repeats each batch that has a sequence number until it gets a result, and librdkafka purges
all batches that are not in flight.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Any, Final

from tautolog.core.runtime.ports import Chance, Instant
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.batches import Batch, Lane
from tautolog.sim.clients.link import Failure, Outcome
from tautolog.sim.clients.transactions import NO_IDENTITY, GroupOffsets, Question, TransactionalProducer

_ATTEMPTS_FOR_A_TOPIC: Final = 15
"""About ten seconds. Then the call of a program times out, and it aborts: the topic is deleted, and not just new."""


class OrdinaryProducer(TransactionalProducer):
    """With `purges` it aborts as librdkafka does. After a fatal error it starts anew, as its program would, unless `is_replaced`."""

    def __init__(self, chance: Chance, *, purges: bool, **options: Any) -> None:
        super().__init__(chance, **options)
        self.is_replaced = False
        self.unanswered: list[Message] = []
        """The requests to coordinators that got no response. The application takes them from here."""
        self._purges = purges
        self._unsent_offsets: deque[GroupOffsets] = deque()

    def send_offsets(
        self, now: Instant, group_id: str, offsets: Mapping[TopicPartition, int], generation: int, member_id: str
    ) -> None:
        """Send the offsets at once, so that they are pending until the transaction ends."""
        self.now = now
        self._unsent_offsets.append(GroupOffsets(group_id, offsets, generation, member_id))
        self._advance()

    @property
    def last_correlation_id(self) -> int:
        """Each later request has a higher one."""
        return self._correlation

    @property
    def offsets_result(self) -> str | None:
        """None while offsets are in flight. Then the reason why the transaction cannot commit, or an empty text."""
        return self._failure or (None if self._offsets or self._unsent_offsets else "")

    def _identify(self) -> None:
        if not self.is_replaced or self._known_as != NO_IDENTITY:
            super()._identify()
        elif self._open:
            self._failure = ErrorCode.PRODUCER_FENCED.name
            super()._discard()
            if self._commits is not None:
                self._close("fail", self._failure)

    def _continue(self) -> None:
        if self._unsent_offsets and not self._failure and self._commits is not False:
            self._offsets = self._unsent_offsets.popleft()
            self._commit_offsets(self._offsets)
        else:
            super()._continue()

    def _forgotten(self, lane: Lane, batch: Batch, error: int) -> None:
        """A batch that was in flight behind one with a retriable error is out of order, and is repeated after that one."""
        if error == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER and lane.has_earlier(batch):
            self._again(lane, batch, error, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER.name)
        else:
            super()._forgotten(lane, batch, error)

    def _discard(self) -> None:
        if self._purges or not any(lane.numbered() for lane in self.lanes):
            super()._discard()

    def _needs_new_epoch(self) -> bool:
        return any(lane.unresolved for lane in self.lanes)

    def _close(self, outcome: str, reason: str) -> None:
        self._unsent_offsets.clear()
        super()._close(outcome, reason)

    def _retries_after(self, question: Question, error: int, /) -> bool:
        gives_up = error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and question.attempts >= _ATTEMPTS_FOR_A_TOPIC
        return not gives_up and super()._retries_after(question, error)

    def _question_answered(self, question: Question, outcome: Outcome) -> None:
        if not isinstance(outcome, Failure):
            # Apache Kafka's coordinator responds with this when its followers have not confirmed a write in time.
            question.perhaps_done |= getattr(outcome, "error_code", 0) == ErrorCode.COORDINATOR_NOT_AVAILABLE
        elif outcome.sent:
            self.unanswered.append(question.body)
        super()._question_answered(question, outcome)
