"""DescribeQuorum: generated from `protocol/schemas/describe_quorum.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class DescribeQuorumRequestPartitionData(Message):
    """Part of DescribeQuorumRequest."""

    partition_index: int = 0


class DescribeQuorumRequestTopicData(Message):
    """Part of DescribeQuorumRequest."""

    topic_name: str = ""
    partitions: list[DescribeQuorumRequestPartitionData] = NEW


class DescribeQuorumRequest(Message):
    """Key 55, versions 0-2."""

    topics: list[DescribeQuorumRequestTopicData] = NEW


class ReplicaState(Message):
    """Part of DescribeQuorumResponse."""

    replica_id: int = 0
    replica_directory_id: bytes = ZERO_UUID
    log_end_offset: int = 0
    last_fetch_timestamp: int = -1
    last_caught_up_timestamp: int = -1


class DescribeQuorumResponsePartitionData(Message):
    """Part of DescribeQuorumResponse."""

    partition_index: int = 0
    error_code: int = 0
    error_message: str | None = ""
    leader_id: int = 0
    leader_epoch: int = 0
    high_watermark: int = 0
    current_voters: list[ReplicaState] = NEW
    observers: list[ReplicaState] = NEW


class DescribeQuorumResponseTopicData(Message):
    """Part of DescribeQuorumResponse."""

    topic_name: str = ""
    partitions: list[DescribeQuorumResponsePartitionData] = NEW


class Listener(Message):
    """Part of DescribeQuorumResponse."""

    name: str = ""
    host: str = ""
    port: int = 0


class Node(Message):
    """Part of DescribeQuorumResponse."""

    node_id: int = 0
    listeners: list[Listener] = NEW


class DescribeQuorumResponse(Message):
    """Key 55, versions 0-2."""

    error_code: int = 0
    error_message: str | None = ""
    topics: list[DescribeQuorumResponseTopicData] = NEW
    nodes: list[Node] = NEW
