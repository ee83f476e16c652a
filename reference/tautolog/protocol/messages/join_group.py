"""JoinGroup: generated from `protocol/schemas/join_group.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Buffer, Message


class JoinGroupRequestProtocol(Message):
    """Part of JoinGroupRequest."""

    name: str = ""
    metadata: Buffer = b""


class JoinGroupRequest(Message):
    """Key 11, versions 0-9."""

    group_id: str = ""
    session_timeout_ms: int = 0
    rebalance_timeout_ms: int = -1
    member_id: str = ""
    group_instance_id: str | None = None
    protocol_type: str = ""
    protocols: list[JoinGroupRequestProtocol] = NEW
    reason: str | None = None


class JoinGroupResponseMember(Message):
    """Part of JoinGroupResponse."""

    member_id: str = ""
    group_instance_id: str | None = None
    metadata: Buffer = b""


class JoinGroupResponse(Message):
    """Key 11, versions 0-9."""

    throttle_time_ms: int = 0
    error_code: int = 0
    generation_id: int = -1
    protocol_type: str | None = None
    protocol_name: str | None = ""
    leader: str = ""
    skip_assignment: bool = False
    member_id: str = ""
    members: list[JoinGroupResponseMember] = NEW
