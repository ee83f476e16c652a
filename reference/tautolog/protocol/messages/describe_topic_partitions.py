"""DescribeTopicPartitions: generated from `protocol/schemas/describe_topic_partitions.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class TopicRequest(Message):
    """Part of DescribeTopicPartitionsRequest."""

    name: str = ""


class DescribeTopicPartitionsRequestCursor(Message):
    """Part of DescribeTopicPartitionsRequest."""

    topic_name: str = ""
    partition_index: int = 0


class DescribeTopicPartitionsRequest(Message):
    """Key 75, versions 0-0."""

    topics: list[TopicRequest] = NEW
    response_partition_limit: int = 2000
    cursor: DescribeTopicPartitionsRequestCursor | None = None


class DescribeTopicPartitionsResponsePartition(Message):
    """Part of DescribeTopicPartitionsResponse."""

    error_code: int = 0
    partition_index: int = 0
    leader_id: int = 0
    leader_epoch: int = -1
    replica_nodes: list[int] = NEW
    isr_nodes: list[int] = NEW
    eligible_leader_replicas: list[int] | None = None
    last_known_elr: list[int] | None = None
    offline_replicas: list[int] = NEW


class DescribeTopicPartitionsResponseTopic(Message):
    """Part of DescribeTopicPartitionsResponse."""

    error_code: int = 0
    name: str | None = ""
    topic_id: bytes = ZERO_UUID
    is_internal: bool = False
    partitions: list[DescribeTopicPartitionsResponsePartition] = NEW
    topic_authorized_operations: int = -2147483648


class DescribeTopicPartitionsResponseCursor(Message):
    """Part of DescribeTopicPartitionsResponse."""

    topic_name: str = ""
    partition_index: int = 0


class DescribeTopicPartitionsResponse(Message):
    """Key 75, versions 0-0."""

    throttle_time_ms: int = 0
    topics: list[DescribeTopicPartitionsResponseTopic] = NEW
    next_cursor: DescribeTopicPartitionsResponseCursor | None = None
