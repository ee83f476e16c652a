"""ShareGroupHeartbeat: generated from `protocol/schemas/share_group_heartbeat.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class ShareGroupHeartbeatRequest(Message):
    """Key 76, versions 1-1."""

    group_id: str = ""
    member_id: str = ""
    member_epoch: int = 0
    rack_id: str | None = None
    subscribed_topic_names: list[str] | None = None


class TopicPartitions(Message):
    """Part of ShareGroupHeartbeatResponse."""

    topic_id: bytes = ZERO_UUID
    partitions: list[int] = NEW


class Assignment(Message):
    """Part of ShareGroupHeartbeatResponse."""

    topic_partitions: list[TopicPartitions] = NEW


class ShareGroupHeartbeatResponse(Message):
    """Key 76, versions 1-1."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = None
    member_id: str | None = None
    member_epoch: int = 0
    heartbeat_interval_ms: int = 0
    assignment: Assignment | None = None
