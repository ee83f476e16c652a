"""The requests of a consumer about offsets: OffsetFetch, OffsetCommit and ListOffsets, in all supported versions.

Version 10 of OffsetCommit and OffsetFetch uses topic ids. The client uses version 9 while it does not know an id.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, TypeAlias

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID, Message
from tautolog.protocol.messages.api_keys import LIST_OFFSETS, OFFSET_COMMIT, OFFSET_FETCH
from tautolog.protocol.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
)
from tautolog.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopic,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
)
from tautolog.protocol.topic_partition import TopicPartition, by_topic_name
from tautolog.sim.clients.cluster import ClusterClient
from tautolog.sim.clients.link import Destination, Failure, Outcome

if TYPE_CHECKING:
    from tautolog.sim.clients.group import Membership

UNKNOWN: Final = int(ErrorCode.UNKNOWN_SERVER_ERROR)

Found: TypeAlias = Callable[[list[TopicPartition], dict[TopicPartition, int] | None], None]
Listed: TypeAlias = Callable[[list[TopicPartition], dict[TopicPartition, int]], None]
Answered: TypeAlias = Callable[[Outcome, int], None]


class OffsetCalls:
    """The requests of one client. `fetch` and `commit` need a membership.

    With `stable`, `fetch` fails while a transaction with offsets of the group is open (KIP-447).
    """

    def __init__(self, client: ClusterClient, membership: Membership | None, *, stable: bool = False) -> None:
        self._client = client
        self._membership = membership
        self._stable = stable

    def _topic_id(self, topic: str) -> bytes:
        view = self._client.topics.get(topic)
        return ZERO_UUID if view is None else view.topic_id

    def _coordinator(self) -> Destination | None:
        membership = self._membership
        assert membership is not None
        if membership.coordinator is None:
            membership.find_coordinator()
        return membership.coordinator

    def fetch(self, partitions: list[TopicPartition], found: Found) -> bool:
        """Request the group's committed offsets. Return False if the coordinator is not known yet.

        `found` gets the committed offsets, or None after an error. Partitions without a committed offset are absent.
        """
        coordinator = self._coordinator()
        if coordinator is None:
            return False
        assert self._membership is not None
        group_id = self._membership.group_id
        topics = by_topic_name(partitions)
        ids = {topic: self._topic_id(topic) for topic in topics}

        def request(version: int) -> Message:
            if version < 8:
                entries = [OffsetFetchRequestTopic(topic, numbers) for topic, numbers in topics.items()]
                return OffsetFetchRequest(group_id, entries, require_stable=self._stable and version >= 7)
            named = [
                OffsetFetchRequestTopics(topic, ids[topic] if version >= 10 else ZERO_UUID, numbers)
                for topic, numbers in topics.items()
            ]
            return OffsetFetchRequest(
                groups=[OffsetFetchRequestGroup(group_id, topics=named)], require_stable=self._stable
            )

        self._client.call(
            coordinator,
            OFFSET_FETCH,
            request,
            lambda outcome: self._fetched(partitions, ids, found, outcome),
            highest=10 if all(any(topic_id) for topic_id in ids.values()) else 9,
        )
        return True

    def _fetched(
        self, partitions: list[TopicPartition], ids: Mapping[str, bytes], found: Found, outcome: Outcome
    ) -> None:
        assert self._membership is not None
        if not isinstance(outcome, OffsetFetchResponse):
            self._membership.coordinator_lost()
            found(partitions, None)
            return
        group = outcome.groups[0] if outcome.groups else outcome
        if group.error_code != ErrorCode.NONE:
            if group.error_code in {ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE}:
                self._membership.coordinator_lost()
            found(partitions, None)
            return
        names = {topic_id: topic for topic, topic_id in ids.items() if any(topic_id)}
        offsets: dict[TopicPartition, int] = {}
        for topic in group.topics:
            name = topic.name or names.get(getattr(topic, "topic_id", ZERO_UUID), "")
            for partition in topic.partitions:
                if partition.error_code != ErrorCode.NONE:
                    self._client.refresh_soon()
                    found(partitions, None)
                    return
                if partition.committed_offset >= 0:
                    offsets[name, partition.partition_index] = partition.committed_offset
        found(partitions, offsets)

    def commit(
        self, offsets: Mapping[TopicPartition, int], generation: int, member_id: str, answered: Answered
    ) -> bool:
        """Commit offsets for the group. Return False if the coordinator is not known yet. `answered` gets the first error."""
        coordinator = self._coordinator()
        if coordinator is None:
            return False
        assert self._membership is not None
        membership = self._membership
        topics = by_topic_name(offsets)
        ids = {topic: self._topic_id(topic) for topic in topics}

        def request(version: int) -> Message:
            entries = [
                OffsetCommitRequestTopic(
                    "" if version >= 10 else topic,
                    ids[topic] if version >= 10 else ZERO_UUID,
                    [OffsetCommitRequestPartition(number, offsets[topic, number]) for number in numbers],
                )
                for topic, numbers in topics.items()
            ]
            instance = membership.joined_as if version >= 7 and member_id else None
            return OffsetCommitRequest(membership.group_id, generation, member_id, instance, topics=entries)

        self._client.call(
            coordinator,
            OFFSET_COMMIT,
            request,
            lambda outcome: answered(outcome, _worst(outcome)),
            highest=10 if all(any(topic_id) for topic_id in ids.values()) else 9,
        )
        return True

    def list_offsets(
        self, leader: Destination, partitions: list[TopicPartition], timestamp: int, listed: Listed
    ) -> None:
        """Ask a leader for the offsets at a timestamp (-1 the end, -2 the start). `listed` gets those without an error."""
        entries = [
            ListOffsetsTopic(topic, [ListOffsetsPartition(number, -1, timestamp) for number in numbers])
            for topic, numbers in by_topic_name(partitions).items()
        ]

        def finish(outcome: Outcome) -> None:
            offsets: dict[TopicPartition, int] = {}
            if isinstance(outcome, ListOffsetsResponse):
                for topic in outcome.topics:
                    for partition in topic.partitions:
                        if partition.error_code == ErrorCode.NONE:
                            offsets[topic.name, partition.partition_index] = partition.offset
            listed(partitions, offsets)

        self._client.call(leader, LIST_OFFSETS, lambda _: ListOffsetsRequest(-1, 0, entries), finish)


def _worst(outcome: Outcome) -> int:
    """Return the first error of any partition in the answer to a commit."""
    if isinstance(outcome, Failure):
        return UNKNOWN
    assert isinstance(outcome, OffsetCommitResponse)
    errors = [partition.error_code for topic in outcome.topics for partition in topic.partitions]
    return next((error for error in errors if error != ErrorCode.NONE), int(ErrorCode.NONE))
