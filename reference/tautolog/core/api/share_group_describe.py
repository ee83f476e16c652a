"""ShareGroupDescribe, version 1: show the epochs, the members and the assignments of share groups (KIP-932).

A group that does not exist or has another type gives GROUP_ID_NOT_FOUND.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from tautolog.core.api._described import answer_groups
from tautolog.core.groups.epoch_member import by_topic
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.share_group_describe import (
    Assignment,
    DescribedGroup,
    Member,
    ShareGroupDescribeResponse,
    TopicPartitions,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Describe each group, or answer with an error for it."""

    def details(group: ShareGroup) -> dict[str, Any]:
        members = [_member(broker, group, member_id) for member_id in group.members]
        return {"assignor_name": "simple", "members": members}

    answer_groups(
        broker,
        request,
        partial(broker.groups.groups.of_type, ShareGroup),
        DescribedGroup,
        ShareGroupDescribeResponse,
        details,
        kind="share",
        feature="share.version",
    )


def _member(broker: Services, group: ShareGroup, member_id: str) -> Member:
    member, current = group.members[member_id], group.assignments[member_id]
    topics, by_id = by_topic(current.assigned).items(), broker.image.by_id
    return Member(
        member_id,
        member.rack_id,
        current.epoch,
        member.client_id,
        member.client_host,
        list(member.topics),
        Assignment([TopicPartitions(key, by_id[key].name, parts) for key, parts in topics if key in by_id]),
    )
