"""The state of one transactional id, as the coordinator keeps it.

EMPTY             the producer has an id and an epoch, and has not begun a transaction
ONGOING           at least one partition takes part
PREPARE_COMMIT    the decision is in the log; the markers are being written
PREPARE_ABORT     the same for an abort
COMPLETE_COMMIT   all partitions have their markers; the next transaction may begin
COMPLETE_ABORT    the same after an abort
"""

from __future__ import annotations

from enum import IntEnum
from functools import cached_property
from typing import Final

import attrs

from tautolog.core.errors import IllegalChange
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.topic_partition import TopicPartition

RELOAD_AFTER_EXCEPTION = Part.TRANSACTIONS


NO_ID: Final = -1
NO_EPOCH: Final = -1


class State(IntEnum):
    """The states, with Kafka's numbers."""

    EMPTY = 0
    ONGOING = 1
    PREPARE_COMMIT = 2
    PREPARE_ABORT = 3
    COMPLETE_COMMIT = 4
    COMPLETE_ABORT = 5

    @property
    def title(self) -> str:
        """The name that Kafka's tools show."""
        return self.name.title().replace("_", "")


DECIDED: Final = (State.PREPARE_COMMIT, State.PREPARE_ABORT)
COMMITTED: Final = (State.PREPARE_COMMIT, State.COMPLETE_COMMIT)

_AFTER_AN_END: Final = (State.EMPTY, State.ONGOING, State.PREPARE_ABORT)
_NEXT: Final = {
    None: (State.EMPTY,),
    State.EMPTY: _AFTER_AN_END,
    State.ONGOING: (State.ONGOING, *DECIDED),
    State.PREPARE_COMMIT: (State.COMPLETE_COMMIT,),
    State.PREPARE_ABORT: (State.COMPLETE_ABORT,),
    State.COMPLETE_COMMIT: _AFTER_AN_END,
    State.COMPLETE_ABORT: _AFTER_AN_END,
}
"""The states that may follow each state. A producer may abort a transaction that the coordinator does not know."""


@attrs.frozen
class Transaction:
    """One transactional id. It never changes: each change is a new object, which is first written to the log.

    With `new_epochs`, each transaction has an epoch of its own (transaction version 2, KIP-890). `last_epoch` is the epoch that the current
    producer had before it asked for a new one. It is kept because the answer may be lost, and the producer must not be fenced when it
    asks again. `next_producer_id` replaces the producer id after the transaction, because its epochs are used up.
    """

    transactional_id: str
    producer_id: int
    epoch: int
    timeout_ms: int
    updated_ms: int
    state: State = State.EMPTY
    partitions: tuple[TopicPartition, ...] = ()
    started_ms: int = -1
    new_epochs: bool = False
    last_epoch: int = -1
    previous_producer_id: int = -1
    next_producer_id: int = -1

    @property
    def identity(self) -> tuple[int, int]:
        """The producer id and the epoch."""
        return self.producer_id, self.epoch

    def is_exhausted(self, highest_epoch: int) -> bool:
        """Whether the producer needs a new id, because it has used all epochs of this one."""
        return self.epoch >= highest_epoch

    @cached_property
    def open_in(self) -> frozenset[TopicPartition]:
        """The partitions of the ongoing transaction."""
        return frozenset(self.partitions if self.state is State.ONGOING else ())

    def raised(self, highest_epoch: int) -> Transaction:
        """Return the state with the next epoch. The largest one stays, because only a forged record has it in an open transaction."""
        return attrs.evolve(self, epoch=min(self.epoch, highest_epoch) + 1, last_epoch=self.epoch)

    def with_id(self, producer_id: int) -> Transaction:
        """Return the state with a new producer id."""
        return attrs.evolve(
            self,
            producer_id=producer_id,
            epoch=0,
            last_epoch=-1,
            previous_producer_id=self.producer_id,
            next_producer_id=-1,
        )

    def completed(self, *, now_ms: int) -> Transaction:
        """Return the state after the last marker."""
        state = State.COMPLETE_COMMIT if self.state is State.PREPARE_COMMIT else State.COMPLETE_ABORT
        ended = attrs.evolve(self, state=state, partitions=(), updated_ms=now_ms)
        return ended if self.next_producer_id < 0 else ended.with_id(self.next_producer_id)

    def repeats(self, producer_id: int, epoch: int, highest_epoch: int) -> bool:
        """Whether a request has the epoch of the transaction that ended last, because its answer was lost."""
        if producer_id == self.producer_id:
            return epoch == self.epoch - 1
        return producer_id == self.previous_producer_id and epoch >= highest_epoch and self.epoch == 0


def check_change(old: Transaction | None, new: Transaction) -> None:
    """Raise `IllegalChange` unless `new` may follow `old`, which can have any values that a stored record can have."""
    name = new.transactional_id
    if new.state not in _NEXT[None if old is None else old.state]:
        text = f"transaction {name} goes from {old and old.state.title} to {new.state.title}"
        raise IllegalChange(text, "a transaction has one decision, and is complete only after it")
    if old is None:
        return
    if 0 < new.epoch < old.epoch:
        text = f"transaction {name} goes to {new.state.title} with epoch {new.epoch}, after epoch {old.epoch}"
        raise IllegalChange(text, "the epoch of a producer only rises, until a new producer id begins with 0")
    if old.state is State.ONGOING and new.partitions[: len(old.partitions)] != old.partitions:
        text = f"transaction {name} loses some of its partitions {old.partitions}"
        raise IllegalChange(text, "a transaction keeps its partitions until they have their markers")
