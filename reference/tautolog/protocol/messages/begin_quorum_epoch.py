"""BeginQuorumEpoch: generated from `protocol/schemas/begin_quorum_epoch.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class BeginQuorumEpochRequestPartitionData(Message):
    """Part of BeginQuorumEpochRequest."""

    partition_index: int = 0
    voter_directory_id: bytes = ZERO_UUID
    leader_id: int = 0
    leader_epoch: int = 0


class BeginQuorumEpochRequestTopicData(Message):
    """Part of BeginQuorumEpochRequest."""

    topic_name: str = ""
    partitions: list[BeginQuorumEpochRequestPartitionData] = NEW


class LeaderEndpoint(Message):
    """Part of BeginQuorumEpochRequest."""

    name: str = ""
    host: str = ""
    port: int = 0


class BeginQuorumEpochRequest(Message):
    """Key 53, versions 0-1."""

    cluster_id: str | None = None
    voter_id: int = -1
    topics: list[BeginQuorumEpochRequestTopicData] = NEW
    leader_endpoints: list[LeaderEndpoint] = NEW


class BeginQuorumEpochResponsePartitionData(Message):
    """Part of BeginQuorumEpochResponse."""

    partition_index: int = 0
    error_code: int = 0
    leader_id: int = 0
    leader_epoch: int = 0


class BeginQuorumEpochResponseTopicData(Message):
    """Part of BeginQuorumEpochResponse."""

    topic_name: str = ""
    partitions: list[BeginQuorumEpochResponsePartitionData] = NEW


class NodeEndpoint(Message):
    """Part of BeginQuorumEpochResponse."""

    node_id: int = 0
    host: str = ""
    port: int = 0


class BeginQuorumEpochResponse(Message):
    """Key 53, versions 0-1."""

    error_code: int = 0
    topics: list[BeginQuorumEpochResponseTopicData] = NEW
    node_endpoints: list[NodeEndpoint] = NEW
