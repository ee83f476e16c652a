"""AlterPartitionReassignments: generated from `protocol/schemas/alter_partition_reassignments.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class ReassignablePartition(Message):
    """Part of AlterPartitionReassignmentsRequest."""

    partition_index: int = 0
    replicas: list[int] | None = None


class ReassignableTopic(Message):
    """Part of AlterPartitionReassignmentsRequest."""

    name: str = ""
    partitions: list[ReassignablePartition] = NEW


class AlterPartitionReassignmentsRequest(Message):
    """Key 45, versions 0-1."""

    timeout_ms: int = 60000
    allow_replication_factor_change: bool = True
    topics: list[ReassignableTopic] = NEW


class ReassignablePartitionResponse(Message):
    """Part of AlterPartitionReassignmentsResponse."""

    partition_index: int = 0
    error_code: int = 0
    error_message: str | None = ""


class ReassignableTopicResponse(Message):
    """Part of AlterPartitionReassignmentsResponse."""

    name: str = ""
    partitions: list[ReassignablePartitionResponse] = NEW


class AlterPartitionReassignmentsResponse(Message):
    """Key 45, versions 0-1."""

    throttle_time_ms: int = 0
    allow_replication_factor_change: bool = True
    error_code: int = 0
    error_message: str | None = ""
    responses: list[ReassignableTopicResponse] = NEW
