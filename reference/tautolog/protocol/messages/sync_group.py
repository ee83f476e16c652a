"""SyncGroup: generated from `protocol/schemas/sync_group.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Buffer, Message


class SyncGroupRequestAssignment(Message):
    """Part of SyncGroupRequest."""

    member_id: str = ""
    assignment: Buffer = b""


class SyncGroupRequest(Message):
    """Key 14, versions 0-5."""

    group_id: str = ""
    generation_id: int = 0
    member_id: str = ""
    group_instance_id: str | None = None
    protocol_type: str | None = None
    protocol_name: str | None = None
    assignments: list[SyncGroupRequestAssignment] = NEW


class SyncGroupResponse(Message):
    """Key 14, versions 0-5."""

    throttle_time_ms: int = 0
    error_code: int = 0
    protocol_type: str | None = None
    protocol_name: str | None = None
    assignment: Buffer = b""
