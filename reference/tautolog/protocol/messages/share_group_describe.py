"""ShareGroupDescribe: generated from `protocol/schemas/share_group_describe.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class ShareGroupDescribeRequest(Message):
    """Key 77, versions 1-1."""

    group_ids: list[str] = NEW
    include_authorized_operations: bool = False


class TopicPartitions(Message):
    """Part of ShareGroupDescribeResponse."""

    topic_id: bytes = ZERO_UUID
    topic_name: str = ""
    partitions: list[int] = NEW


class Assignment(Message):
    """Part of ShareGroupDescribeResponse."""

    topic_partitions: list[TopicPartitions] = NEW


class Member(Message):
    """Part of ShareGroupDescribeResponse."""

    member_id: str = ""
    rack_id: str | None = None
    member_epoch: int = 0
    client_id: str = ""
    client_host: str = ""
    subscribed_topic_names: list[str] = NEW
    assignment: Assignment = NEW


class DescribedGroup(Message):
    """Part of ShareGroupDescribeResponse."""

    error_code: int = 0
    error_message: str | None = None
    group_id: str = ""
    group_state: str = ""
    group_epoch: int = 0
    assignment_epoch: int = 0
    assignor_name: str = ""
    members: list[Member] = NEW
    authorized_operations: int = -2147483648


class ShareGroupDescribeResponse(Message):
    """Key 77, versions 1-1."""

    throttle_time_ms: int = 0
    groups: list[DescribedGroup] = NEW
