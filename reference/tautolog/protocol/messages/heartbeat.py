"""Heartbeat: generated from `protocol/schemas/heartbeat.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import Message


class HeartbeatRequest(Message):
    """Key 12, versions 0-4."""

    group_id: str = ""
    generation_id: int = 0
    member_id: str = ""
    group_instance_id: str | None = None


class HeartbeatResponse(Message):
    """Key 12, versions 0-4."""

    throttle_time_ms: int = 0
    error_code: int = 0
