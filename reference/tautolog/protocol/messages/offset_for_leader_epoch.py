"""OffsetForLeaderEpoch: generated from `protocol/schemas/offset_for_leader_epoch.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class OffsetForLeaderPartition(Message):
    """Part of OffsetForLeaderEpochRequest."""

    partition: int = 0
    current_leader_epoch: int = -1
    leader_epoch: int = 0


class OffsetForLeaderTopic(Message):
    """Part of OffsetForLeaderEpochRequest."""

    topic: str = ""
    partitions: list[OffsetForLeaderPartition] = NEW


class OffsetForLeaderEpochRequest(Message):
    """Key 23, versions 2-4."""

    replica_id: int = -2
    topics: list[OffsetForLeaderTopic] = NEW


class EpochEndOffset(Message):
    """Part of OffsetForLeaderEpochResponse."""

    error_code: int = 0
    partition: int = 0
    leader_epoch: int = -1
    end_offset: int = -1


class OffsetForLeaderTopicResult(Message):
    """Part of OffsetForLeaderEpochResponse."""

    topic: str = ""
    partitions: list[EpochEndOffset] = NEW


class OffsetForLeaderEpochResponse(Message):
    """Key 23, versions 2-4."""

    throttle_time_ms: int = 0
    topics: list[OffsetForLeaderTopicResult] = NEW
