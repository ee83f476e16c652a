"""DeleteRecords: generated from `protocol/schemas/delete_records.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class DeleteRecordsPartition(Message):
    """Part of DeleteRecordsRequest."""

    partition_index: int = 0
    offset: int = 0


class DeleteRecordsTopic(Message):
    """Part of DeleteRecordsRequest."""

    name: str = ""
    partitions: list[DeleteRecordsPartition] = NEW


class DeleteRecordsRequest(Message):
    """Key 21, versions 0-2."""

    topics: list[DeleteRecordsTopic] = NEW
    timeout_ms: int = 0


class DeleteRecordsPartitionResult(Message):
    """Part of DeleteRecordsResponse."""

    partition_index: int = 0
    low_watermark: int = 0
    error_code: int = 0


class DeleteRecordsTopicResult(Message):
    """Part of DeleteRecordsResponse."""

    name: str = ""
    partitions: list[DeleteRecordsPartitionResult] = NEW


class DeleteRecordsResponse(Message):
    """Key 21, versions 0-2."""

    throttle_time_ms: int = 0
    topics: list[DeleteRecordsTopicResult] = NEW
