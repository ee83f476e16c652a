"""ConsumerGroupDescribe: generated from `protocol/schemas/consumer_group_describe.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class ConsumerGroupDescribeRequest(Message):
    """Key 69, versions 0-1."""

    group_ids: list[str] = NEW
    include_authorized_operations: bool = False


class TopicPartitions(Message):
    """Part of ConsumerGroupDescribeResponse."""

    topic_id: bytes = ZERO_UUID
    topic_name: str = ""
    partitions: list[int] = NEW


class Assignment(Message):
    """Part of ConsumerGroupDescribeResponse."""

    topic_partitions: list[TopicPartitions] = NEW


class Member(Message):
    """Part of ConsumerGroupDescribeResponse."""

    member_id: str = ""
    instance_id: str | None = None
    rack_id: str | None = None
    member_epoch: int = 0
    client_id: str = ""
    client_host: str = ""
    subscribed_topic_names: list[str] = NEW
    subscribed_topic_regex: str | None = None
    assignment: Assignment = NEW
    target_assignment: Assignment = NEW
    member_type: int = -1


class DescribedGroup(Message):
    """Part of ConsumerGroupDescribeResponse."""

    error_code: int = 0
    error_message: str | None = None
    group_id: str = ""
    group_state: str = ""
    group_epoch: int = 0
    assignment_epoch: int = 0
    assignor_name: str = ""
    members: list[Member] = NEW
    authorized_operations: int = -2147483648


class ConsumerGroupDescribeResponse(Message):
    """Key 69, versions 0-1."""

    throttle_time_ms: int = 0
    groups: list[DescribedGroup] = NEW
