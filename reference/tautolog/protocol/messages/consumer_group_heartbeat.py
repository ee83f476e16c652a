"""ConsumerGroupHeartbeat: generated from `protocol/schemas/consumer_group_heartbeat.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class ConsumerGroupHeartbeatRequestTopicPartitions(Message):
    """Part of ConsumerGroupHeartbeatRequest."""

    topic_id: bytes = ZERO_UUID
    partitions: list[int] = NEW


class ConsumerGroupHeartbeatRequest(Message):
    """Key 68, versions 0-1."""

    group_id: str = ""
    member_id: str = ""
    member_epoch: int = 0
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int = -1
    subscribed_topic_names: list[str] | None = None
    subscribed_topic_regex: str | None = None
    server_assignor: str | None = None
    topic_partitions: list[ConsumerGroupHeartbeatRequestTopicPartitions] | None = None


class ConsumerGroupHeartbeatResponseTopicPartitions(Message):
    """Part of ConsumerGroupHeartbeatResponse."""

    topic_id: bytes = ZERO_UUID
    partitions: list[int] = NEW


class Assignment(Message):
    """Part of ConsumerGroupHeartbeatResponse."""

    topic_partitions: list[ConsumerGroupHeartbeatResponseTopicPartitions] = NEW


class ConsumerGroupHeartbeatResponse(Message):
    """Key 68, versions 0-1."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = None
    member_id: str | None = None
    member_epoch: int = 0
    heartbeat_interval_ms: int = 0
    assignment: Assignment | None = None
