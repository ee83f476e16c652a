"""TxnOffsetCommit: generated from `protocol/schemas/txn_offset_commit.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class TxnOffsetCommitRequestPartition(Message):
    """Part of TxnOffsetCommitRequest."""

    partition_index: int = 0
    committed_offset: int = 0
    committed_leader_epoch: int = -1
    committed_metadata: str | None = ""


class TxnOffsetCommitRequestTopic(Message):
    """Part of TxnOffsetCommitRequest."""

    name: str = ""
    topic_id: bytes = ZERO_UUID
    partitions: list[TxnOffsetCommitRequestPartition] = NEW


class TxnOffsetCommitRequest(Message):
    """Key 28, versions 0-6."""

    transactional_id: str = ""
    group_id: str = ""
    producer_id: int = 0
    producer_epoch: int = 0
    generation_id_or_member_epoch: int = -1
    member_id: str = ""
    group_instance_id: str | None = None
    topics: list[TxnOffsetCommitRequestTopic] = NEW


class TxnOffsetCommitResponsePartition(Message):
    """Part of TxnOffsetCommitResponse."""

    partition_index: int = 0
    error_code: int = 0


class TxnOffsetCommitResponseTopic(Message):
    """Part of TxnOffsetCommitResponse."""

    name: str = ""
    topic_id: bytes = ZERO_UUID
    partitions: list[TxnOffsetCommitResponsePartition] = NEW


class TxnOffsetCommitResponse(Message):
    """Key 28, versions 0-6."""

    throttle_time_ms: int = 0
    topics: list[TxnOffsetCommitResponseTopic] = NEW
