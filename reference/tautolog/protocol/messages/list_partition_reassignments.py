"""ListPartitionReassignments: generated from `protocol/schemas/list_partition_reassignments.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class ListPartitionReassignmentsTopics(Message):
    """Part of ListPartitionReassignmentsRequest."""

    name: str = ""
    partition_indexes: list[int] = NEW


class ListPartitionReassignmentsRequest(Message):
    """Key 46, versions 0-0."""

    timeout_ms: int = 60000
    topics: list[ListPartitionReassignmentsTopics] | None = None


class OngoingPartitionReassignment(Message):
    """Part of ListPartitionReassignmentsResponse."""

    partition_index: int = 0
    replicas: list[int] = NEW
    adding_replicas: list[int] = NEW
    removing_replicas: list[int] = NEW


class OngoingTopicReassignment(Message):
    """Part of ListPartitionReassignmentsResponse."""

    name: str = ""
    partitions: list[OngoingPartitionReassignment] = NEW


class ListPartitionReassignmentsResponse(Message):
    """Key 46, versions 0-0."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = ""
    topics: list[OngoingTopicReassignment] = NEW
