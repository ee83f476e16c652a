"""DescribeLogDirs: generated from `protocol/schemas/describe_log_dirs.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class DescribableLogDirTopic(Message):
    """Part of DescribeLogDirsRequest."""

    topic: str = ""
    partitions: list[int] = NEW


class DescribeLogDirsRequest(Message):
    """Key 35, versions 1-5."""

    topics: list[DescribableLogDirTopic] | None = NEW


class DescribeLogDirsPartition(Message):
    """Part of DescribeLogDirsResponse."""

    partition_index: int = 0
    partition_size: int = 0
    offset_lag: int = 0
    is_future_key: bool = False


class DescribeLogDirsTopic(Message):
    """Part of DescribeLogDirsResponse."""

    name: str = ""
    partitions: list[DescribeLogDirsPartition] = NEW


class DescribeLogDirsResult(Message):
    """Part of DescribeLogDirsResponse."""

    error_code: int = 0
    log_dir: str = ""
    topics: list[DescribeLogDirsTopic] = NEW
    total_bytes: int = -1
    usable_bytes: int = -1
    is_cordoned: bool = False


class DescribeLogDirsResponse(Message):
    """Key 35, versions 1-5."""

    throttle_time_ms: int = 0
    error_code: int = 0
    results: list[DescribeLogDirsResult] = NEW
