"""CreateTopics: generated from `protocol/schemas/create_topics.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class CreatableReplicaAssignment(Message):
    """Part of CreateTopicsRequest."""

    partition_index: int = 0
    broker_ids: list[int] = NEW


class CreatableTopicConfig(Message):
    """Part of CreateTopicsRequest."""

    name: str = ""
    value: str | None = ""


class CreatableTopic(Message):
    """Part of CreateTopicsRequest."""

    name: str = ""
    num_partitions: int = 0
    replication_factor: int = 0
    assignments: list[CreatableReplicaAssignment] = NEW
    configs: list[CreatableTopicConfig] = NEW


class CreateTopicsRequest(Message):
    """Key 19, versions 2-7."""

    topics: list[CreatableTopic] = NEW
    timeout_ms: int = 60000
    validate_only: bool = False


class CreatableTopicConfigs(Message):
    """Part of CreateTopicsResponse."""

    name: str = ""
    value: str | None = ""
    read_only: bool = False
    config_source: int = -1
    is_sensitive: bool = False


class CreatableTopicResult(Message):
    """Part of CreateTopicsResponse."""

    name: str = ""
    topic_id: bytes = ZERO_UUID
    error_code: int = 0
    error_message: str | None = ""
    topic_config_error_code: int = 0
    num_partitions: int = -1
    replication_factor: int = -1
    configs: list[CreatableTopicConfigs] | None = NEW


class CreateTopicsResponse(Message):
    """Key 19, versions 2-7."""

    throttle_time_ms: int = 0
    topics: list[CreatableTopicResult] = NEW
