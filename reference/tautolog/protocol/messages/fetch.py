"""Fetch: generated from `protocol/schemas/fetch.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Buffer, Message


class ReplicaState(Message):
    """Part of FetchRequest."""

    replica_id: int = -1
    replica_epoch: int = -1


class FetchPartition(Message):
    """Part of FetchRequest."""

    partition: int = 0
    current_leader_epoch: int = -1
    fetch_offset: int = 0
    last_fetched_epoch: int = -1
    log_start_offset: int = -1
    partition_max_bytes: int = 0
    replica_directory_id: bytes = ZERO_UUID
    high_watermark: int = 9223372036854775807


class FetchTopic(Message):
    """Part of FetchRequest."""

    topic: str = ""
    topic_id: bytes = ZERO_UUID
    partitions: list[FetchPartition] = NEW


class ForgottenTopic(Message):
    """Part of FetchRequest."""

    topic: str = ""
    topic_id: bytes = ZERO_UUID
    partitions: list[int] = NEW


class FetchRequest(Message):
    """Key 1, versions 4-18."""

    cluster_id: str | None = None
    replica_id: int = -1
    replica_state: ReplicaState = NEW
    max_wait_ms: int = 0
    min_bytes: int = 0
    max_bytes: int = 2147483647
    isolation_level: int = 0
    session_id: int = 0
    session_epoch: int = -1
    topics: list[FetchTopic] = NEW
    forgotten_topics_data: list[ForgottenTopic] = NEW
    rack_id: str = ""


class EpochEndOffset(Message):
    """Part of FetchResponse."""

    epoch: int = -1
    end_offset: int = -1


class LeaderIdAndEpoch(Message):
    """Part of FetchResponse."""

    leader_id: int = -1
    leader_epoch: int = -1


class SnapshotId(Message):
    """Part of FetchResponse."""

    end_offset: int = -1
    epoch: int = -1


class AbortedTransaction(Message):
    """Part of FetchResponse."""

    producer_id: int = 0
    first_offset: int = 0


class PartitionData(Message):
    """Part of FetchResponse."""

    partition_index: int = 0
    error_code: int = 0
    high_watermark: int = 0
    last_stable_offset: int = -1
    log_start_offset: int = -1
    diverging_epoch: EpochEndOffset = NEW
    current_leader: LeaderIdAndEpoch = NEW
    snapshot_id: SnapshotId = NEW
    aborted_transactions: list[AbortedTransaction] | None = NEW
    preferred_read_replica: int = -1
    records: Buffer | None = b""
    producer_snapshot: Buffer = b""


class FetchableTopicResponse(Message):
    """Part of FetchResponse."""

    topic: str = ""
    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionData] = NEW


class NodeEndpoint(Message):
    """Part of FetchResponse."""

    node_id: int = 0
    host: str = ""
    port: int = 0
    rack: str | None = None


class FetchResponse(Message):
    """Key 1, versions 4-18."""

    throttle_time_ms: int = 0
    error_code: int = 0
    session_id: int = 0
    responses: list[FetchableTopicResponse] = NEW
    node_endpoints: list[NodeEndpoint] = NEW
