"""LeaveGroup: generated from `protocol/schemas/leave_group.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class MemberIdentity(Message):
    """Part of LeaveGroupRequest."""

    member_id: str = ""
    group_instance_id: str | None = None
    reason: str | None = None


class LeaveGroupRequest(Message):
    """Key 13, versions 0-5."""

    group_id: str = ""
    member_id: str = ""
    members: list[MemberIdentity] = NEW


class MemberResponse(Message):
    """Part of LeaveGroupResponse."""

    member_id: str = ""
    group_instance_id: str | None = ""
    error_code: int = 0


class LeaveGroupResponse(Message):
    """Key 13, versions 0-5."""

    throttle_time_ms: int = 0
    error_code: int = 0
    members: list[MemberResponse] = NEW
