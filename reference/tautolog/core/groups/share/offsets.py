"""The start offsets of share groups: describe, change and delete them.

A share group has no committed offsets. Instead, the share coordinator stores for each share-partition from where on records are not
finished. Administrators can change this only while the group has no members.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from collections.abc import Set as AbstractSet
from functools import partial
from typing import Final, NamedTuple, TypeAlias, cast

from tautolog.core.channel import BrokerChannel
from tautolog.core.coordinator.journal import Journal
from tautolog.core.groups.epoch_member import by_topic
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.share.heartbeats import ShareHeartbeats
from tautolog.core.groups.share.states import Errors, ShareStates, Summaries
from tautolog.core.groups.table import Groups
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.runtime.node import Answer, Outcome
from tautolog.core.runtime.reloading import Part
from tautolog.core.share.batches import NO_OFFSET
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

LIST_OFFSETS: Final = api_keys.LIST_OFFSETS, (11, 11)
CHANNEL: Final = "end-offsets"
TIMEOUT_MS: Final = 5000
_END, _LOG_START = -1, -2


class Start(NamedTuple):
    """The start offset of a share-partition, or -1 if it has none. `lag` is the number of records after it that are not finished."""

    offset: int = NO_OFFSET
    leader_epoch: int = 0
    lag: int = -1
    error: ErrorCode = ErrorCode.NONE


Starts: TypeAlias = dict[TopicIdPartition, Start]
Found: TypeAlias = dict[TopicIdPartition, int | ErrorCode]


class ShareOffsets:
    """The start offsets of the share groups of this broker. `groups` is the coordinator's table."""

    def __init__(
        self,
        metadata: Metadata,
        groups: Groups,
        journal: Journal,
        heartbeats: ShareHeartbeats,
        states: ShareStates,
        channel: BrokerChannel,
    ) -> None:
        self._metadata = metadata
        self._groups = groups
        self._journal = journal
        self._heartbeats = heartbeats
        self._states = states
        self._channel = channel

    # -- describe

    def describe(self, group_id: str, partitions: Collection[TopicIdPartition], then: Callable[[Starts], None]) -> None:
        """Find the start offsets of share-partitions, and their lags. Partitions that do not exist cost no request."""
        by_id = self._metadata.image.by_id
        existing = [
            partition
            for partition in partitions
            if partition[0] in by_id and 0 <= partition[1] < len(by_id[partition[0]].partitions)
        ]

        def read(summaries: Summaries) -> None:
            starts = dict.fromkeys(partitions, Start(error=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION))
            finished: dict[TopicIdPartition, int] = {}
            for partition, summary in summaries.items():
                if isinstance(summary, ErrorCode):
                    starts[partition] = Start(error=summary)
                    continue
                starts[partition] = Start(summary.start_offset, summary.leader_epoch)
                if NO_OFFSET not in {summary.start_offset, summary.delivery_complete_count}:
                    finished[partition] = summary.start_offset + summary.delivery_complete_count

            def found(firsts: Found, ends: Found) -> None:
                for partition, end in ends.items():
                    first = firsts[partition]
                    if isinstance(end, ErrorCode):
                        starts[partition] = Start(error=end)
                    elif isinstance(first, ErrorCode):
                        starts[partition] = Start(error=first)
                    else:
                        lag = end - max(finished[partition], first)
                        starts[partition] = starts[partition]._replace(lag=lag)
                then(starts)

            # The stored start offset passes deleted records only with the next acknowledgement, which may never come.
            wanted = list(finished)
            self.find_starts(wanted, lambda firsts: self.find_ends(wanted, partial(found, firsts)))

        self._states.read(group_id, existing, read)

    def find_starts(self, partitions: list[TopicIdPartition], then: Callable[[Found], None]) -> None:
        """Ask the leaders for the first offsets of partitions."""
        self._find(partitions, _LOG_START, then)

    def find_ends(self, partitions: list[TopicIdPartition], then: Callable[[Found], None]) -> None:
        """Ask the leaders for the ends of partitions."""
        self._find(partitions, _END, then)

    def _find(self, partitions: list[TopicIdPartition], timestamp: int, then: Callable[[Found], None]) -> None:
        ends: Found = dict.fromkeys(partitions, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        known = self._metadata.image.by_id
        names = {topic_id: known[topic_id].name for topic_id, _ in partitions if topic_id in known}
        ids = {name: topic_id for topic_id, name in names.items()}
        by_leader: dict[int, list[TopicIdPartition]] = {}
        for topic_id, index in partitions:
            if topic_id in names and index < len(known[topic_id].partitions):  # new partitions may be unknown here
                by_leader.setdefault(known[topic_id].partitions[index].leader, []).append((topic_id, index))
        if not by_leader:
            then(ends)
        waiting = set(by_leader)

        def answered(leader: int, outcome: Outcome) -> None:
            waiting.remove(leader)
            ends.update(dict.fromkeys(by_leader[leader], ErrorCode.NOT_LEADER_OR_FOLLOWER))
            if isinstance(outcome, Answer):
                for topic in cast("ListOffsetsResponse", outcome.message).topics:
                    for part in topic.partitions:
                        end = ErrorCode(part.error_code) if part.error_code else part.offset
                        ends[ids[topic.name], part.partition_index] = end
            if not waiting:
                then(ends)

        for leader, led in by_leader.items():
            topics = [
                ListOffsetsTopic(names[topic_id], [ListOffsetsPartition(index, -1, timestamp) for index in indexes])
                for topic_id, indexes in by_topic(led).items()
            ]
            body = ListOffsetsRequest(-1, 0, topics, TIMEOUT_MS)
            self._channel.send(leader, CHANNEL, *LIST_OFFSETS, body, partial(answered, leader), timeout_ms=TIMEOUT_MS)

    # -- change

    def find_empty(self, group_id: str) -> ShareGroup | ErrorCode:
        """Return a share group that has no members, or an error."""
        error = self._journal.check(group_id) if group_id else ErrorCode.INVALID_GROUP_ID
        if error:
            return error
        group = self._groups.of_type(ShareGroup, group_id)
        if group is None:
            return ErrorCode.GROUP_ID_NOT_FOUND
        return group if group.is_empty() else ErrorCode.NON_EMPTY_GROUP

    def alter(
        self, group_id: str, starts: Mapping[TopicIdPartition, int], then: Callable[[Errors], None], *, has_topics: bool
    ) -> ErrorCode:
        """Set start offsets. The group is created if it does not exist, unless none of the request's topics exists."""
        group = self.find_empty(group_id)
        if group is ErrorCode.GROUP_ID_NOT_FOUND:
            group = self._heartbeats.new_group(group_id) or group
        if not isinstance(group, ShareGroup):
            return group
        if not has_topics:
            then({})
            return ErrorCode.NONE
        if self._states.deletes(group_id):
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
        return self._heartbeats.initialize(group, starts, then)

    def delete(
        self, group: ShareGroup, topics: AbstractSet[bytes], then: Callable[[dict[bytes, ErrorCode]], None]
    ) -> ErrorCode:
        """Delete the states of all partitions of these topics. If this fails, the topics stay in `deleting`."""
        if self._states.initializes(group.group_id):
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
        by_id = self._metadata.image.by_id
        known = group.partitions
        existing = topics & by_id.keys()
        partitions = {partition for partition in known.initialized | known.initializing if partition[0] in existing}
        for topic_id in known.deleting & existing:
            partitions |= {(topic_id, index) for index in range(len(by_id[topic_id].partitions))}

        def deleted(errors: Errors) -> None:
            results = dict.fromkeys(sorted(topics), ErrorCode.NONE)
            results |= {topic_id: error for (topic_id, _), error in errors.items() if error}
            done = {topic_id for topic_id, error in results.items() if not error}
            if self._groups.get(group.group_id) is group:
                self._heartbeats.set_partitions(group, group.partitions.deleted(done))
            then(results)

        error = self._heartbeats.set_partitions(group, known.delete(topics))
        if not error:
            self._states.delete(group.group_id, sorted(partitions), deleted)
        return error

    def delete_all(self, group_ids: Collection[str], then: Callable[[dict[str, ErrorCode]], None]) -> None:
        """Delete the states of the share groups among these groups, if they have no members. `then` gets the errors."""
        found = [group for group_id in group_ids if isinstance(group := self.find_empty(group_id), ShareGroup)]
        errors: dict[str, ErrorCode] = {}
        waiting = {group.group_id for group in found if group.partitions.names}
        if not waiting:
            then(errors)

        def deleted(group_id: str, results: dict[bytes, ErrorCode]) -> None:
            errors[group_id] = next((error for error in results.values() if error), ErrorCode.NONE)
            waiting.remove(group_id)
            if not waiting:
                then(errors)

        for group in found:
            if group.partitions.names:
                error = self.delete(group, frozenset(group.partitions.names), partial(deleted, group.group_id))
                if error:
                    deleted(group.group_id, {b"": error})
