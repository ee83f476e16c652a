"""CreatePartitions: generated from `protocol/schemas/create_partitions.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class CreatePartitionsAssignment(Message):
    """Part of CreatePartitionsRequest."""

    broker_ids: list[int] = NEW


class CreatePartitionsTopic(Message):
    """Part of CreatePartitionsRequest."""

    name: str = ""
    count: int = 0
    assignments: list[CreatePartitionsAssignment] | None = NEW


class CreatePartitionsRequest(Message):
    """Key 37, versions 0-3."""

    topics: list[CreatePartitionsTopic] = NEW
    timeout_ms: int = 0
    validate_only: bool = False


class CreatePartitionsTopicResult(Message):
    """Part of CreatePartitionsResponse."""

    name: str = ""
    error_code: int = 0
    error_message: str | None = None


class CreatePartitionsResponse(Message):
    """Key 37, versions 0-3."""

    throttle_time_ms: int = 0
    results: list[CreatePartitionsTopicResult] = NEW
