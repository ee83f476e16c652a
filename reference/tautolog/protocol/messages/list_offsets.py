"""ListOffsets: generated from `protocol/schemas/list_offsets.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class ListOffsetsPartition(Message):
    """Part of ListOffsetsRequest."""

    partition_index: int = 0
    current_leader_epoch: int = -1
    timestamp: int = 0


class ListOffsetsTopic(Message):
    """Part of ListOffsetsRequest."""

    name: str = ""
    partitions: list[ListOffsetsPartition] = NEW


class ListOffsetsRequest(Message):
    """Key 2, versions 1-11."""

    replica_id: int = 0
    isolation_level: int = 0
    topics: list[ListOffsetsTopic] = NEW
    timeout_ms: int = 0


class ListOffsetsPartitionResponse(Message):
    """Part of ListOffsetsResponse."""

    partition_index: int = 0
    error_code: int = 0
    timestamp: int = -1
    offset: int = -1
    leader_epoch: int = -1


class ListOffsetsTopicResponse(Message):
    """Part of ListOffsetsResponse."""

    name: str = ""
    partitions: list[ListOffsetsPartitionResponse] = NEW


class ListOffsetsResponse(Message):
    """Key 2, versions 1-11."""

    throttle_time_ms: int = 0
    topics: list[ListOffsetsTopicResponse] = NEW
