"""Reads groups of all types: their state, their members, their offsets and their lag."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

import attrs

from tautolog.client.link import Link
from tautolog.client.protocol import OFFSET_FETCH, Api
from tautolog.core.groups.classic.subscription import read_assignment
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages import describe_share_group_offsets as share
from tautolog.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from tautolog.protocol.messages.describe_groups import DescribeGroupsRequest
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest
from tautolog.protocol.messages.share_group_describe import ShareGroupDescribeRequest
from tautolog.protocol.messages.streams_group_describe import StreamsGroupDescribeRequest
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicPartition

LIST_GROUPS: Final = Api(api_keys.LIST_GROUPS, 0, 5)
SHARE_OFFSETS: Final = Api(api_keys.DESCRIBE_SHARE_GROUP_OFFSETS, 0, 1)
DESCRIBE: Final[dict[str, Any]] = {
    "classic": (Api(api_keys.DESCRIBE_GROUPS, 0, 5), DescribeGroupsRequest),
    "consumer": (Api(api_keys.CONSUMER_GROUP_DESCRIBE, 0, 1), ConsumerGroupDescribeRequest),
    "share": (Api(api_keys.SHARE_GROUP_DESCRIBE, 1, 1), ShareGroupDescribeRequest),
    "streams": (Api(api_keys.STREAMS_GROUP_DESCRIBE, 0, 1), StreamsGroupDescribeRequest),
}
"""The API and the request for each type of group."""


@attrs.define
class Group:
    """One group. `error` is the reason why its members or offsets are missing.

    A share group commits no offsets. Its `offsets` are its start offsets, and its coordinator computes the `share_lags`.
    Records after a start offset may be finished too, even all of them, because the stored start offset advances late.
    """

    name: str
    coordinator: int
    type: str
    state: str
    protocol: str | None = None
    members: list[dict[str, Any]] = attrs.Factory(list)
    offsets: dict[TopicPartition, int] = attrs.Factory(dict)
    metadata: dict[TopicPartition, str] = attrs.Factory(dict)
    share_lags: dict[TopicPartition, int] = attrs.Factory(dict)
    unread: set[TopicPartition] = attrs.Factory(set)
    """The partitions for which the coordinator could not tell the offset."""
    of_its_topics: set[TopicPartition] = attrs.Factory(set)
    """All partitions of the topics in which it has an offset (`learn_partitions`)."""
    error: int = 0

    def learn_partitions(self, by_topic: Mapping[str, Iterable[int]]) -> None:
        """Records also wait in a partition without a commit, and a group without members does not name it."""
        topics = {topic for topic, _ in self.offsets}
        self.of_its_topics = {(topic, index) for topic in topics for index in by_topic.get(topic, ())}

    def partitions(self) -> list[TopicPartition]:
        """The partitions that the group reads. A member that is stuck at its first record has committed nothing."""
        known = {*self.offsets, *self.unread, *self.of_its_topics}
        if self.type != "share":  # its coordinator chooses the start offset at the first fetch
            for member in self.members:
                places = (place.rpartition(":") for place in member["partitions"])
                known.update((topic, int(index)) for topic, _, index in places)
        return sorted(known)

    def lag(self, partition: TopicPartition, start: int | None, end: int | None) -> int | None:
        """The number of offsets that the log still has, and that the group has not committed."""
        if partition in self.share_lags:
            return self.share_lags[partition]
        if start is None or end is None or self.error or partition in self.unread:
            return None
        return max(0, end - max(start, self.offsets.get(partition, start)))

    def document(self, starts: dict[TopicPartition, int], ends: dict[TopicPartition, int]) -> dict[str, Any]:
        """Describe the group. Read the `ends` of the partitions after the group, so that no lag is too small."""
        owners = {partition: member["member"] for member in self.members for partition in member["partitions"]}
        partitions = [
            {
                "topic": partition[0],
                "partition": partition[1],
                "committed": self.offsets.get(partition),
                "end": ends.get(partition),
                "lag": self.lag(partition, starts.get(partition), ends.get(partition)),
                "member": owners.get(f"{partition[0]}:{partition[1]}"),
            }
            for partition in self.partitions()
        ]
        about = {"group": self.name, "state": self.state, "type": self.type, "protocol": self.protocol}
        return about | {"members": self.members, "partitions": partitions}


def listed(link: Link, nodes: Iterable[int]) -> tuple[list[Group], int]:
    """The groups of these brokers, without members and offsets, and an error code if some may be missing."""
    found, error = {}, 0
    for node_id in nodes:
        answer = link.maybe(node_id, LIST_GROUPS, ListGroupsRequest())
        error = error or _error(answer)
        for one in answer.groups if answer else ():
            found[one.group_id] = Group(one.group_id, node_id, one.group_type.lower() or "classic", one.group_state)
    return [found[name] for name in sorted(found)], error


def lacks_coordinator(leaders: Mapping[TopicPartition, int], nodes: Collection[int]) -> bool:
    """Whether some groups have no coordinator among these brokers. Their lists then omit them in silence."""
    return any(topic == OFFSETS_TOPIC and leader not in nodes for (topic, _), leader in leaders.items())


def read(link: Link, group: Group) -> Group:
    """Add the members and the offsets to a listed group."""
    if group.type in DESCRIBE:
        api, request = DESCRIBE[group.type]
        answer = link.maybe(group.coordinator, api, request([group.name]))
        if _usable(group, found := answer and answer.groups[0]):
            group.state = found.group_state
            group.protocol = getattr(found, "protocol_data", None) or getattr(found, "assignor_name", None)
            group.members = [_member(group.type, found, member) for member in found.members]
    if group.type == "share":
        _read_share_offsets(link, group)
    elif _usable(group, found := link.maybe(group.coordinator, OFFSET_FETCH, OffsetFetchRequest(group.name, None))):
        commits = {
            (topic.name, part.partition_index): part
            for topic in found.topics
            for part in topic.partitions
            if part.committed_offset >= 0
        }
        group.offsets = {partition: commit.committed_offset for partition, commit in commits.items()}
        group.metadata = {partition: commit.metadata or "" for partition, commit in commits.items()}
    return group


def _error(answer: Any) -> int:
    return ErrorCode.COORDINATOR_NOT_AVAILABLE if answer is None else int(answer.error_code)


def _usable(group: Group, answer: Any) -> bool:
    error = _error(answer)
    group.error = group.error or error
    return not error


def _read_share_offsets(link: Link, group: Group) -> None:
    body = share.DescribeShareGroupOffsetsRequest([share.DescribeShareGroupOffsetsRequestGroup(group.name, None)])
    answer = link.maybe(group.coordinator, SHARE_OFFSETS, body)
    if _usable(group, found := answer and answer.groups[0]):
        for topic in found.topics:
            for part in topic.partitions:
                if part.error_code:
                    group.unread.add((topic.topic_name, part.partition_index))
                elif part.start_offset >= 0:
                    group.offsets[topic.topic_name, part.partition_index] = part.start_offset
                    if part.lag >= 0:
                        group.share_lags[topic.topic_name, part.partition_index] = part.lag


def _member(kind: str, group: Any, member: Any) -> dict[str, Any]:
    return {
        "member": member.member_id,
        "instance": getattr(member, "group_instance_id", None) or getattr(member, "instance_id", None),
        "client": member.client_id,
        "host": member.client_host,
        "partitions": [f"{topic}:{index}" for topic, index in _assigned(kind, group, member)],
    }


def _assigned(kind: str, group: Any, member: Any) -> list[TopicPartition]:
    if kind == "classic":
        try:
            return read_assignment(member.member_assignment) if group.protocol_type == "consumer" else []
        except RecordsError:  # the leader of a classic group can send any bytes
            return []
    if kind == "streams":
        sources = {
            part.subtopology_id: [*part.source_topics, *(topic.name for topic in part.repartition_source_topics)]
            for part in (group.topology and group.topology.subtopologies) or ()
        }
        tasks = member.assignment.active_tasks
        return [(name, i) for task in tasks for name in sources.get(task.subtopology_id, ()) for i in task.partitions]
    return [(topic.topic_name, index) for topic in member.assignment.topic_partitions for index in topic.partitions]
