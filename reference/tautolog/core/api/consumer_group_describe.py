"""ConsumerGroupDescribe, versions 0-1: show the epochs, the members and the assignments of consumer groups (KIP-848).

A group that does not exist or uses the classic protocol gives GROUP_ID_NOT_FOUND. From version 1 the answer says which protocol a member uses.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any

from tautolog.core.api._described import answer_groups
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.epoch_member import by_topic
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.consumer_group_describe import (
    Assignment,
    ConsumerGroupDescribeResponse,
    DescribedGroup,
    Member,
    TopicPartitions,
)
from tautolog.protocol.topic_partition import TopicIdPartition

_OF_CLASSIC_PROTOCOL = 0
_OF_CONSUMER_PROTOCOL = 1


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Describe each group, or answer with an error for it."""

    def details(group: ConsumerGroup) -> dict[str, Any]:
        members = [_member(broker, group, member_id) for member_id in group.members]
        return {"assignor_name": broker.groups.heartbeats.assignor(group), "members": members}

    answer_groups(
        broker,
        request,
        partial(broker.groups.groups.of_type, ConsumerGroup),
        DescribedGroup,
        ConsumerGroupDescribeResponse,
        details,
        kind="consumer",
        feature="group.version",
    )


def _member(broker: Services, group: ConsumerGroup, member_id: str) -> Member:
    member, current = group.members[member_id], group.assignments[member_id]
    return Member(
        member_id,
        member.instance_id,
        member.rack_id,
        current.epoch,
        member.client_id,
        member.client_host,
        list(member.topics),
        member.pattern,
        _assignment(broker, (*current.assigned, *current.revoking)),
        _assignment(broker, group.targets.get(member_id, ())),
        _OF_CONSUMER_PROTOCOL if member.classic is None else _OF_CLASSIC_PROTOCOL,
    )


def _assignment(broker: Services, partitions: Iterable[TopicIdPartition]) -> Assignment:
    """Return partitions by topic, without deleted topics."""
    topics, by_id = by_topic(partitions).items(), broker.image.by_id
    return Assignment([TopicPartitions(key, by_id[key].name, parts) for key, parts in topics if key in by_id])
