"""FetchSnapshot: generated from `protocol/schemas/fetch_snapshot.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Buffer, Message


class FetchSnapshotRequestSnapshotId(Message):
    """Part of FetchSnapshotRequest."""

    end_offset: int = 0
    epoch: int = 0


class FetchSnapshotRequestPartitionSnapshot(Message):
    """Part of FetchSnapshotRequest."""

    partition: int = 0
    current_leader_epoch: int = 0
    snapshot_id: FetchSnapshotRequestSnapshotId = NEW
    position: int = 0
    replica_directory_id: bytes = ZERO_UUID


class FetchSnapshotRequestTopicSnapshot(Message):
    """Part of FetchSnapshotRequest."""

    name: str = ""
    partitions: list[FetchSnapshotRequestPartitionSnapshot] = NEW


class FetchSnapshotRequest(Message):
    """Key 59, versions 0-1."""

    cluster_id: str | None = None
    replica_id: int = -1
    max_bytes: int = 2147483647
    topics: list[FetchSnapshotRequestTopicSnapshot] = NEW


class FetchSnapshotResponseSnapshotId(Message):
    """Part of FetchSnapshotResponse."""

    end_offset: int = 0
    epoch: int = 0


class LeaderIdAndEpoch(Message):
    """Part of FetchSnapshotResponse."""

    leader_id: int = 0
    leader_epoch: int = 0


class FetchSnapshotResponsePartitionSnapshot(Message):
    """Part of FetchSnapshotResponse."""

    index: int = 0
    error_code: int = 0
    snapshot_id: FetchSnapshotResponseSnapshotId = NEW
    current_leader: LeaderIdAndEpoch = NEW
    size: int = 0
    position: int = 0
    unaligned_records: Buffer = b""


class FetchSnapshotResponseTopicSnapshot(Message):
    """Part of FetchSnapshotResponse."""

    name: str = ""
    partitions: list[FetchSnapshotResponsePartitionSnapshot] = NEW


class NodeEndpoint(Message):
    """Part of FetchSnapshotResponse."""

    node_id: int = 0
    host: str = ""
    port: int = 0


class FetchSnapshotResponse(Message):
    """Key 59, versions 0-1."""

    throttle_time_ms: int = 0
    error_code: int = 0
    topics: list[FetchSnapshotResponseTopicSnapshot] = NEW
    node_endpoints: list[NodeEndpoint] = NEW
