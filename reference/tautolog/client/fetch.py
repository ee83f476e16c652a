"""One step of a fetch loop, without I/O: the request for some partitions of one broker, and what its answer says about each.

The commands, the search of the console, the fixtures and the worker all fetch with it. They differ in how they send the request, and
in what they do after an error.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, Generic, NamedTuple, TypeVar

from tautolog.client.protocol import FETCH_BY_NAME
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData

FETCH_BY_ID: Final = FETCH_BY_NAME._replace(highest=15)
"""The versions of Fetch that name a topic by its id, so that a position in a deleted topic is never used in a new topic
with the same name."""

Key = TypeVar("Key")


class FetchPosition(NamedTuple):
    """Where a partition is read. Only the first partition with records may get more than `most_bytes`, for one large batch."""

    topic: str
    partition: int
    offset: int
    most_bytes: int
    topic_id: bytes = ZERO_UUID
    leader_epoch: int = -1
    last_fetched_epoch: int = -1
    """The epoch of the record before `offset`. If the log has lost it, the response has a `diverging_epoch`."""


class FetchStep(Generic[Key]):
    """One request. `wanted` has the positions in the order of the request, by the caller's own names for the partitions.

    Attributes:
        api: The versions that the request may have.
        request: The request.

    """

    def __init__(
        self,
        wanted: Mapping[Key, FetchPosition],
        *,
        committed: bool,
        most_bytes: int,
        wait_ms: int = 0,
        least_bytes: int = 0,
        rack: str = "",
    ) -> None:
        self._wanted = wanted
        topics: dict[str, FetchTopic] = {}
        for topic, partition, offset, size, topic_id, epoch, last_epoch in wanted.values():
            if topic not in topics:
                topics[topic] = FetchTopic(topic, topic_id)
            topics[topic].partitions.append(
                FetchPartition(partition, epoch, offset, last_epoch, partition_max_bytes=size)
            )
        self.api = FETCH_BY_NAME if any(one.topic_id == ZERO_UUID for one in wanted.values()) else FETCH_BY_ID
        self.request = FetchRequest(
            max_wait_ms=wait_ms,
            min_bytes=least_bytes,
            max_bytes=most_bytes,
            isolation_level=int(committed),
            topics=list(topics.values()),
            rack_id=rack,
        )

    def results(
        self, answer: FetchResponse, version: int = FETCH_BY_NAME.highest
    ) -> Iterator[tuple[Key, PartitionData | None]]:
        """Yield each wanted partition once, with its part of an answer of this version. An error of the answer is one of each part.

        The part is None if the broker has left the partition out. Apache Kafka does this to a client above its quota.
        """
        by_id = version > FETCH_BY_NAME.highest
        left = {(one.topic_id if by_id else one.topic, one.partition): key for key, one in self._wanted.items()}
        for topic in () if answer.error_code else answer.responses:
            for data in topic.partitions:
                if (place := (topic.topic_id if by_id else topic.topic, data.partition_index)) in left:
                    yield left.pop(place), data
        for (_, index), key in left.items():
            yield key, PartitionData(index, answer.error_code) if answer.error_code else None
