"""StreamsGroupDescribe, versions 0-1: show the topology, the members and the tasks of streams groups (KIP-1071).

A group that does not exist or has another type gives GROUP_ID_NOT_FOUND. From version 1 the answer names the assignor, and can have the
processors of the topology (KIP-1331).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import partial
from typing import Any, cast

from tautolog.core.api._described import answer_groups
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.groups.streams.tasks import ACTIVE, STANDBY, by_subtopology
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages import streams_group_heartbeat as sent
from tautolog.protocol.messages.streams_group_describe import (
    Assignment,
    DescribedGroup,
    Endpoint,
    KeyValue,
    Member,
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse,
    Subtopology,
    TaskIds,
    TaskOffset,
    TopicInfo,
    Topology,
)
from tautolog.protocol.topic_partition import TopicIdPartition

_NOT_STORED = 1
_AVAILABLE = 3


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Describe each group, or answer with an error for it."""
    body = cast("StreamsGroupDescribeRequest", request.body)

    def details(group: StreamsGroup) -> dict[str, Any]:
        parts = [_subtopology(group, part) for part in group.topology.subtopologies]
        found: dict[str, Any] = {
            "topology": Topology(group.topology.epoch, parts),
            "members": [_member(group, member_id) for member_id in group.members],
            "assignor_name": broker.groups.streams_heartbeats.assignor(group),
        }
        if body.include_topology_description:
            found["topology_description"] = group.description  # the structures of both APIs have the same fields
            found["topology_description_status"] = _NOT_STORED if group.description is None else _AVAILABLE
        return found

    answer_groups(
        broker,
        request,
        partial(broker.groups.groups.of_type, StreamsGroup),
        DescribedGroup,
        StreamsGroupDescribeResponse,
        details,
        kind="streams",
        feature="streams.version",
    )


def _subtopology(group: StreamsGroup, part: sent.Subtopology) -> Subtopology:
    def internal(topics: list[sent.TopicInfo]) -> list[TopicInfo]:
        return [
            TopicInfo(
                topic.name,
                group.configured.sizes.get(topic.name, topic.partitions),
                topic.replication_factor,
                [KeyValue(config.key, config.value) for config in topic.topic_configs],
            )
            for topic in sorted(topics, key=lambda topic: topic.name)
        ]

    return Subtopology(
        part.subtopology_id,
        sorted(part.source_topics),
        sorted(part.repartition_sink_topics),
        internal(part.state_changelog_topics),
        internal(part.repartition_source_topics),
    )


def _member(group: StreamsGroup, member_id: str) -> Member:
    member, current = group.members[member_id], group.assignments[member_id]
    process = member.process
    return Member(
        member_id,
        current.epoch,
        member.instance_id,
        member.rack_id,
        member.client_id,
        member.client_host,
        process.topology_epoch,
        process.process_id,
        None if process.endpoint is None else Endpoint(*process.endpoint),
        [KeyValue(*tag) for tag in process.tags],
        _offsets(group.task_offsets.get(member_id, ())),
        _offsets(group.task_end_offsets.get(member_id, ())),
        _assignment(current.assigned),
        _assignment(group.targets.get(member_id, ())),
    )


def _offsets(offsets: Iterable[sent.TaskOffset]) -> list[TaskOffset]:
    return [TaskOffset(*row) for row in sorted((one.subtopology_id, one.partition, one.offset) for one in offsets)]


def _assignment(tasks: Collection[TopicIdPartition]) -> Assignment:
    return Assignment(*([TaskIds(*ids) for ids in by_subtopology(tasks, role)] for role in (ACTIVE, STANDBY)))
