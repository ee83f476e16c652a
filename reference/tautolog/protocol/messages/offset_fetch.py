"""OffsetFetch: generated from `protocol/schemas/offset_fetch.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class OffsetFetchRequestTopic(Message):
    """Part of OffsetFetchRequest."""

    name: str = ""
    partition_indexes: list[int] = NEW


class OffsetFetchRequestTopics(Message):
    """Part of OffsetFetchRequest."""

    name: str = ""
    topic_id: bytes = ZERO_UUID
    partition_indexes: list[int] = NEW


class OffsetFetchRequestGroup(Message):
    """Part of OffsetFetchRequest."""

    group_id: str = ""
    member_id: str | None = None
    member_epoch: int = -1
    topics: list[OffsetFetchRequestTopics] | None = NEW


class OffsetFetchRequest(Message):
    """Key 9, versions 1-10."""

    group_id: str = ""
    topics: list[OffsetFetchRequestTopic] | None = NEW
    groups: list[OffsetFetchRequestGroup] = NEW
    require_stable: bool = False


class OffsetFetchResponsePartition(Message):
    """Part of OffsetFetchResponse."""

    partition_index: int = 0
    committed_offset: int = 0
    committed_leader_epoch: int = -1
    metadata: str | None = ""
    error_code: int = 0


class OffsetFetchResponseTopic(Message):
    """Part of OffsetFetchResponse."""

    name: str = ""
    partitions: list[OffsetFetchResponsePartition] = NEW


class OffsetFetchResponsePartitions(Message):
    """Part of OffsetFetchResponse."""

    partition_index: int = 0
    committed_offset: int = 0
    committed_leader_epoch: int = -1
    metadata: str | None = ""
    error_code: int = 0


class OffsetFetchResponseTopics(Message):
    """Part of OffsetFetchResponse."""

    name: str = ""
    topic_id: bytes = ZERO_UUID
    partitions: list[OffsetFetchResponsePartitions] = NEW


class OffsetFetchResponseGroup(Message):
    """Part of OffsetFetchResponse."""

    group_id: str = ""
    topics: list[OffsetFetchResponseTopics] = NEW
    error_code: int = 0


class OffsetFetchResponse(Message):
    """Key 9, versions 1-10."""

    throttle_time_ms: int = 0
    topics: list[OffsetFetchResponseTopic] = NEW
    error_code: int = 0
    groups: list[OffsetFetchResponseGroup] = NEW
