"""EndQuorumEpoch: generated from `protocol/schemas/end_quorum_epoch.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class ReplicaInfo(Message):
    """Part of EndQuorumEpochRequest."""

    candidate_id: int = 0
    candidate_directory_id: bytes = ZERO_UUID


class EndQuorumEpochRequestPartitionData(Message):
    """Part of EndQuorumEpochRequest."""

    partition_index: int = 0
    leader_id: int = 0
    leader_epoch: int = 0
    preferred_successors: list[int] = NEW
    preferred_candidates: list[ReplicaInfo] = NEW


class EndQuorumEpochRequestTopicData(Message):
    """Part of EndQuorumEpochRequest."""

    topic_name: str = ""
    partitions: list[EndQuorumEpochRequestPartitionData] = NEW


class LeaderEndpoint(Message):
    """Part of EndQuorumEpochRequest."""

    name: str = ""
    host: str = ""
    port: int = 0


class EndQuorumEpochRequest(Message):
    """Key 54, versions 0-1."""

    cluster_id: str | None = None
    topics: list[EndQuorumEpochRequestTopicData] = NEW
    leader_endpoints: list[LeaderEndpoint] = NEW


class EndQuorumEpochResponsePartitionData(Message):
    """Part of EndQuorumEpochResponse."""

    partition_index: int = 0
    error_code: int = 0
    leader_id: int = 0
    leader_epoch: int = 0


class EndQuorumEpochResponseTopicData(Message):
    """Part of EndQuorumEpochResponse."""

    topic_name: str = ""
    partitions: list[EndQuorumEpochResponsePartitionData] = NEW


class NodeEndpoint(Message):
    """Part of EndQuorumEpochResponse."""

    node_id: int = 0
    host: str = ""
    port: int = 0


class EndQuorumEpochResponse(Message):
    """Key 54, versions 0-1."""

    error_code: int = 0
    topics: list[EndQuorumEpochResponseTopicData] = NEW
    node_endpoints: list[NodeEndpoint] = NEW
