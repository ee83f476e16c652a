"""ShareFetch: generated from `protocol/schemas/share_fetch.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Buffer, Message


class AcknowledgementBatch(Message):
    """Part of ShareFetchRequest."""

    first_offset: int = 0
    last_offset: int = 0
    acknowledge_types: list[int] = NEW


class FetchPartition(Message):
    """Part of ShareFetchRequest."""

    partition_index: int = 0
    partition_max_bytes: int = 0
    acknowledgement_batches: list[AcknowledgementBatch] = NEW


class FetchTopic(Message):
    """Part of ShareFetchRequest."""

    topic_id: bytes = ZERO_UUID
    partitions: list[FetchPartition] = NEW


class ForgottenTopic(Message):
    """Part of ShareFetchRequest."""

    topic_id: bytes = ZERO_UUID
    partitions: list[int] = NEW


class ShareFetchRequest(Message):
    """Key 78, versions 1-2."""

    group_id: str | None = None
    member_id: str | None = ""
    share_session_epoch: int = 0
    max_wait_ms: int = 0
    min_bytes: int = 0
    max_bytes: int = 2147483647
    max_records: int = 0
    batch_size: int = 0
    share_acquire_mode: int = 0
    is_renew_ack: bool = False
    topics: list[FetchTopic] = NEW
    forgotten_topics_data: list[ForgottenTopic] = NEW


class LeaderIdAndEpoch(Message):
    """Part of ShareFetchResponse."""

    leader_id: int = 0
    leader_epoch: int = 0


class AcquiredRecords(Message):
    """Part of ShareFetchResponse."""

    first_offset: int = 0
    last_offset: int = 0
    delivery_count: int = 0


class PartitionData(Message):
    """Part of ShareFetchResponse."""

    partition_index: int = 0
    error_code: int = 0
    error_message: str | None = None
    acknowledge_error_code: int = 0
    acknowledge_error_message: str | None = None
    current_leader: LeaderIdAndEpoch = NEW
    records: Buffer | None = b""
    acquired_records: list[AcquiredRecords] = NEW


class ShareFetchableTopicResponse(Message):
    """Part of ShareFetchResponse."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionData] = NEW


class NodeEndpoint(Message):
    """Part of ShareFetchResponse."""

    node_id: int = 0
    host: str = ""
    port: int = 0
    rack: str | None = None


class ShareFetchResponse(Message):
    """Key 78, versions 1-2."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = None
    acquisition_lock_timeout_ms: int = 0
    responses: list[ShareFetchableTopicResponse] = NEW
    node_endpoints: list[NodeEndpoint] = NEW
