"""OffsetDelete: generated from `protocol/schemas/offset_delete.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class OffsetDeleteRequestPartition(Message):
    """Part of OffsetDeleteRequest."""

    partition_index: int = 0


class OffsetDeleteRequestTopic(Message):
    """Part of OffsetDeleteRequest."""

    name: str = ""
    partitions: list[OffsetDeleteRequestPartition] = NEW


class OffsetDeleteRequest(Message):
    """Key 47, versions 0-0."""

    group_id: str = ""
    topics: list[OffsetDeleteRequestTopic] = NEW


class OffsetDeleteResponsePartition(Message):
    """Part of OffsetDeleteResponse."""

    partition_index: int = 0
    error_code: int = 0


class OffsetDeleteResponseTopic(Message):
    """Part of OffsetDeleteResponse."""

    name: str = ""
    partitions: list[OffsetDeleteResponsePartition] = NEW


class OffsetDeleteResponse(Message):
    """Key 47, versions 0-0."""

    error_code: int = 0
    throttle_time_ms: int = 0
    topics: list[OffsetDeleteResponseTopic] = NEW
