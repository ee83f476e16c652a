"""OffsetCommit: generated from `protocol/schemas/offset_commit.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class OffsetCommitRequestPartition(Message):
    """Part of OffsetCommitRequest."""

    partition_index: int = 0
    committed_offset: int = 0
    committed_leader_epoch: int = -1
    committed_metadata: str | None = ""


class OffsetCommitRequestTopic(Message):
    """Part of OffsetCommitRequest."""

    name: str = ""
    topic_id: bytes = ZERO_UUID
    partitions: list[OffsetCommitRequestPartition] = NEW


class OffsetCommitRequest(Message):
    """Key 8, versions 2-10."""

    group_id: str = ""
    generation_id_or_member_epoch: int = -1
    member_id: str = ""
    group_instance_id: str | None = None
    retention_time_ms: int = -1
    topics: list[OffsetCommitRequestTopic] = NEW


class OffsetCommitResponsePartition(Message):
    """Part of OffsetCommitResponse."""

    partition_index: int = 0
    error_code: int = 0


class OffsetCommitResponseTopic(Message):
    """Part of OffsetCommitResponse."""

    name: str = ""
    topic_id: bytes = ZERO_UUID
    partitions: list[OffsetCommitResponsePartition] = NEW


class OffsetCommitResponse(Message):
    """Key 8, versions 2-10."""

    throttle_time_ms: int = 0
    topics: list[OffsetCommitResponseTopic] = NEW
