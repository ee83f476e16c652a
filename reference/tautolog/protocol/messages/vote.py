"""Vote: generated from `protocol/schemas/vote.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class VoteRequestPartitionData(Message):
    """Part of VoteRequest."""

    partition_index: int = 0
    replica_epoch: int = 0
    replica_id: int = 0
    replica_directory_id: bytes = ZERO_UUID
    voter_directory_id: bytes = ZERO_UUID
    last_offset_epoch: int = 0
    last_offset: int = 0
    pre_vote: bool = False


class VoteRequestTopicData(Message):
    """Part of VoteRequest."""

    topic_name: str = ""
    partitions: list[VoteRequestPartitionData] = NEW


class VoteRequest(Message):
    """Key 52, versions 0-2."""

    cluster_id: str | None = None
    voter_id: int = -1
    topics: list[VoteRequestTopicData] = NEW


class VoteResponsePartitionData(Message):
    """Part of VoteResponse."""

    partition_index: int = 0
    error_code: int = 0
    leader_id: int = 0
    leader_epoch: int = 0
    vote_granted: bool = False


class VoteResponseTopicData(Message):
    """Part of VoteResponse."""

    topic_name: str = ""
    partitions: list[VoteResponsePartitionData] = NEW


class NodeEndpoint(Message):
    """Part of VoteResponse."""

    node_id: int = 0
    host: str = ""
    port: int = 0


class VoteResponse(Message):
    """Key 52, versions 0-2."""

    error_code: int = 0
    topics: list[VoteResponseTopicData] = NEW
    node_endpoints: list[NodeEndpoint] = NEW
