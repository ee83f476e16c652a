"""Keeps the order of the first batches of an idempotent producer (KAFKA-15591).

A log accepts any sequence number from a producer that it does not know, because the state of the producer may have expired. Suppose that
the broker refuses the first batch with a temporary error, and accepts the second one. Then the producer can never retry the first one.
librdkafka even reports it as delivered. So the broker remembers a refused batch, and refuses the later ones until it comes again.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final, TypeAlias

from tautolog.core.metadata.names import MAX_LENGTH
from tautolog.core.partition.partition import Partition
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.produce import PartitionProduceData, TopicProduceData
from tautolog.protocol.records.batch import MAX_SEQUENCE, parse
from tautolog.protocol.records.errors import RecordsError

MOST_BATCHES: Final = 10_000
KEEP_MS: Final = 60_000
"""A batch may never come again, because the producer has sent it to another leader."""

_TEMPORARY: Final = {
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
}

_Key: TypeAlias = tuple[int, int, str | bytes, int]
"""A producer id, its epoch, the name or the id of a topic, and a partition."""


class RefusedBatches:
    """The batches that this broker has refused.

    `first` has the earliest sequence number and its time, the oldest first.
    """

    def __init__(self) -> None:
        self.first: OrderedDict[_Key, tuple[int, int]] = OrderedDict()

    def add(self, topic: TopicProduceData, data: PartitionProduceData, error: ErrorCode, now_ms: int) -> None:
        """Remember a refused batch if its producer will retry it."""
        found = _identify(topic, data) if error in _TEMPORARY else None
        if found is None:
            return
        key, sequence = found
        self._expire(now_ms)
        if key not in self.first or not _follows(sequence, self.first[key][0]):
            self.first[key] = sequence, now_ms
            self.first.move_to_end(key)

    def admit(self, topic: TopicProduceData, data: PartitionProduceData, partition: Partition, now_ms: int) -> bool:
        """Return False if an earlier batch must come first. The log itself checks the producers that it knows."""
        self._expire(now_ms)
        found = _identify(topic, data)
        if found is None or found[0] not in self.first:
            return True
        key, sequence = found
        if _follows(sequence, self.first[key][0]) and not partition.log.local.producers.knows_sequence(key[0]):
            return False
        del self.first[key]
        return True

    def _expire(self, now_ms: int) -> None:
        first = self.first
        while len(first) > MOST_BATCHES or (first and next(iter(first.values()))[1] + KEEP_MS < now_ms):
            first.popitem(last=False)


def _follows(sequence: int, other: int) -> bool:
    """Whether a sequence number is later than another one. After `MAX_SEQUENCE` comes 0."""
    return 0 < (sequence - other) & MAX_SEQUENCE <= MAX_SEQUENCE // 2


def _identify(topic: TopicProduceData, data: PartitionProduceData) -> tuple[_Key, int] | None:
    """The key and the first sequence number of a batch. None if it is not from an idempotent producer."""
    try:
        batch = parse(data.records or b"")
    except RecordsError:
        return None
    key = batch.producer_id, batch.producer_epoch, topic.name[:MAX_LENGTH] or topic.topic_id, data.index
    return None if batch.producer_id < 0 else (key, batch.base_sequence)
