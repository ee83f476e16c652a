"""Makes the library's own messages and partitions for the application, and reads those that it passes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

import confluent_kafka
from confluent_kafka import OFFSET_INVALID, TIMESTAMP_NOT_AVAILABLE, KafkaError, TopicPartition

from tautolog.testing.simulation.runtime.confluent import library, old_message

new_message: Final[Any] = confluent_kafka.Message if library.CREATES_MESSAGES else old_message.Message


class Offset(NamedTuple):
    """An offset, with the application's text for it, and the leader epoch of the record before it."""

    offset: int = OFFSET_INVALID
    metadata: str | None = None
    leader_epoch: int = -1


NO_OFFSET: Final = Offset()


def error_message(code: int, reason: str, topic: str | None = None, partition: int = 0, offset: int = -1) -> Any:
    """An error that a consumer's `poll` returns."""
    error, timestamp = KafkaError(int(code), reason), (TIMESTAMP_NOT_AVAILABLE, -1)
    return new_message(topic, partition, offset, value=reason.encode(), error=error, timestamp=timestamp)


class _FailedPartition(TopicPartition):
    """The attribute `error` of the compiled class cannot be set. And that class refuses to compare itself with a subclass."""

    error: Any = None
    __hash__ = TopicPartition.__hash__

    def __eq__(self, other: object) -> bool:
        return isinstance(other, TopicPartition) and (self.topic, self.partition) == (other.topic, other.partition)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __lt__(self, other: Any) -> bool:
        return (self.topic, self.partition) < (other.topic, other.partition)

    def __gt__(self, other: Any) -> bool:
        return (self.topic, self.partition) > (other.topic, other.partition)

    def __repr__(self) -> str:
        return f"{super().__repr__().removesuffix('None}')}{self.error}}}"


def topic_partition(partition: tuple[str, int], offset: Offset = NO_OFFSET, error: int = 0) -> TopicPartition:
    """A partition with an offset, for the application."""
    more: dict[str, Any] = {} if offset.metadata is None else {"metadata": offset.metadata}
    if offset.leader_epoch >= 0:
        more["leader_epoch"] = offset.leader_epoch
    made = (_FailedPartition if error else TopicPartition)(*partition, offset.offset, **more)
    if error:
        made.error = KafkaError(int(error))
    return made


def offsets_of(partitions: Iterable[TopicPartition]) -> dict[tuple[str, int], Offset]:
    """Read a list of the application."""
    if not isinstance(partitions, list) or not all(isinstance(one, TopicPartition) for one in partitions):
        raise TypeError("requires list of TopicPartition")
    return {
        (one.topic, one.partition): Offset(one.offset, one.metadata, epoch_of(one.leader_epoch)) for one in partitions
    }


def epoch_of(leader_epoch: int | None) -> int:
    """Read a leader epoch that may be unknown."""
    return -1 if leader_epoch is None else leader_epoch
