"""DescribeGroups, versions 0-6: show the state, the protocol and the members of classic groups.

A group that does not exist has the state Dead; from version 6 the answer is GROUP_ID_NOT_FOUND.
"""

from __future__ import annotations

from typing import cast

from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.members import ClassicGroupMember
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_groups import (
    DescribedGroup,
    DescribedGroupMember,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
)

ALL_OPERATIONS = sum(1 << operation for operation in (3, 6, 8, 10, 11))
"""Read, Delete, Describe, DescribeConfigs and AlterConfigs, as bits at the numbers of their ACL operations."""


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Describe each group, or answer with an error for it. A duplicate group gets one answer."""
    body = cast("DescribeGroupsRequest", request.body)
    answer = _answer(broker, request)
    if answer is not None:
        broker.groups.journal.reply(body.groups, request.token, answer)


def _answer(broker: Services, request: Request) -> DescribeGroupsResponse:
    body = cast("DescribeGroupsRequest", request.body)
    answers = [_describe(broker, request.version, group_id) for group_id in body.groups]
    for answer in answers:
        if body.include_authorized_operations and not answer.error_code:
            answer.authorized_operations = ALL_OPERATIONS
    return DescribeGroupsResponse(groups=answers)


def _describe(broker: Services, version: int, group_id: str) -> DescribedGroup:
    error = broker.groups.journal.check(group_id)
    if error:
        return DescribedGroup(error, group_id=group_id)
    group = broker.groups.groups.of_type(ClassicGroup, group_id)
    if group is None:
        absent = DescribedGroup(group_id=group_id, group_state=GroupState.DEAD.value)
        if version >= 6:
            absent.error_code = ErrorCode.GROUP_ID_NOT_FOUND
            absent.error_message = f"Group {group_id} not found."
        return absent
    stable = group.state is GroupState.STABLE
    return DescribedGroup(
        group_id=group_id,
        group_state=group.state.value,
        protocol_type=group.protocol_type or "",
        protocol_data=group.protocol_name or "" if stable else "",
        members=[_member(group, member) for member in group.members.values()],
    )


def _member(group: ClassicGroup, member: ClassicGroupMember) -> DescribedGroupMember:
    """Describe a member. During a rebalance it has no metadata, and its last assignment."""
    metadata = member.metadata(group.protocol_name) if group.state is GroupState.STABLE else b""
    return DescribedGroupMember(
        member.member_id, member.instance_id, member.client_id, member.client_host, metadata, member.assignment
    )
