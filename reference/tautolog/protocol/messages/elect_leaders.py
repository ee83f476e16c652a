"""ElectLeaders: generated from `protocol/schemas/elect_leaders.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class TopicPartitions(Message):
    """Part of ElectLeadersRequest."""

    topic: str = ""
    partitions: list[int] = NEW


class ElectLeadersRequest(Message):
    """Key 43, versions 0-2."""

    election_type: int = 0
    topic_partitions: list[TopicPartitions] | None = NEW
    timeout_ms: int = 60000


class PartitionResult(Message):
    """Part of ElectLeadersResponse."""

    partition_id: int = 0
    error_code: int = 0
    error_message: str | None = ""


class ReplicaElectionResult(Message):
    """Part of ElectLeadersResponse."""

    topic: str = ""
    partition_result: list[PartitionResult] = NEW


class ElectLeadersResponse(Message):
    """Key 43, versions 0-2."""

    throttle_time_ms: int = 0
    error_code: int = 0
    replica_election_results: list[ReplicaElectionResult] = NEW
