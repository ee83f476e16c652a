"""ShareAcknowledge: generated from `protocol/schemas/share_acknowledge.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class AcknowledgementBatch(Message):
    """Part of ShareAcknowledgeRequest."""

    first_offset: int = 0
    last_offset: int = 0
    acknowledge_types: list[int] = NEW


class AcknowledgePartition(Message):
    """Part of ShareAcknowledgeRequest."""

    partition_index: int = 0
    acknowledgement_batches: list[AcknowledgementBatch] = NEW


class AcknowledgeTopic(Message):
    """Part of ShareAcknowledgeRequest."""

    topic_id: bytes = ZERO_UUID
    partitions: list[AcknowledgePartition] = NEW


class ShareAcknowledgeRequest(Message):
    """Key 79, versions 1-2."""

    group_id: str | None = None
    member_id: str | None = ""
    share_session_epoch: int = 0
    is_renew_ack: bool = False
    topics: list[AcknowledgeTopic] = NEW


class LeaderIdAndEpoch(Message):
    """Part of ShareAcknowledgeResponse."""

    leader_id: int = 0
    leader_epoch: int = 0


class PartitionData(Message):
    """Part of ShareAcknowledgeResponse."""

    partition_index: int = 0
    error_code: int = 0
    error_message: str | None = None
    current_leader: LeaderIdAndEpoch = NEW


class ShareAcknowledgeTopicResponse(Message):
    """Part of ShareAcknowledgeResponse."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionData] = NEW


class NodeEndpoint(Message):
    """Part of ShareAcknowledgeResponse."""

    node_id: int = 0
    host: str = ""
    port: int = 0
    rack: str | None = None


class ShareAcknowledgeResponse(Message):
    """Key 79, versions 1-2."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = None
    acquisition_lock_timeout_ms: int = 0
    responses: list[ShareAcknowledgeTopicResponse] = NEW
    node_endpoints: list[NodeEndpoint] = NEW
