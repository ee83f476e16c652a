"""AlterReplicaLogDirs: generated from `protocol/schemas/alter_replica_log_dirs.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class AlterReplicaLogDirTopic(Message):
    """Part of AlterReplicaLogDirsRequest."""

    name: str = ""
    partitions: list[int] = NEW


class AlterReplicaLogDir(Message):
    """Part of AlterReplicaLogDirsRequest."""

    path: str = ""
    topics: list[AlterReplicaLogDirTopic] = NEW


class AlterReplicaLogDirsRequest(Message):
    """Key 34, versions 1-2."""

    dirs: list[AlterReplicaLogDir] = NEW


class AlterReplicaLogDirPartitionResult(Message):
    """Part of AlterReplicaLogDirsResponse."""

    partition_index: int = 0
    error_code: int = 0


class AlterReplicaLogDirTopicResult(Message):
    """Part of AlterReplicaLogDirsResponse."""

    topic_name: str = ""
    partitions: list[AlterReplicaLogDirPartitionResult] = NEW


class AlterReplicaLogDirsResponse(Message):
    """Key 34, versions 1-2."""

    throttle_time_ms: int = 0
    results: list[AlterReplicaLogDirTopicResult] = NEW
