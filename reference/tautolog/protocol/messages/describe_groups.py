"""DescribeGroups: generated from `protocol/schemas/describe_groups.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Buffer, Message


class DescribeGroupsRequest(Message):
    """Key 15, versions 0-6."""

    groups: list[str] = NEW
    include_authorized_operations: bool = False


class DescribedGroupMember(Message):
    """Part of DescribeGroupsResponse."""

    member_id: str = ""
    group_instance_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    member_metadata: Buffer = b""
    member_assignment: Buffer = b""


class DescribedGroup(Message):
    """Part of DescribeGroupsResponse."""

    error_code: int = 0
    error_message: str | None = None
    group_id: str = ""
    group_state: str = ""
    protocol_type: str = ""
    protocol_data: str = ""
    members: list[DescribedGroupMember] = NEW
    authorized_operations: int = -2147483648


class DescribeGroupsResponse(Message):
    """Key 15, versions 0-6."""

    throttle_time_ms: int = 0
    groups: list[DescribedGroup] = NEW
