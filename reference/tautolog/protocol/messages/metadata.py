"""Metadata: generated from `protocol/schemas/metadata.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class MetadataRequestTopic(Message):
    """Part of MetadataRequest."""

    topic_id: bytes = ZERO_UUID
    name: str | None = ""


class MetadataRequest(Message):
    """Key 3, versions 0-13."""

    topics: list[MetadataRequestTopic] | None = NEW
    allow_auto_topic_creation: bool = True
    include_cluster_authorized_operations: bool = False
    include_topic_authorized_operations: bool = False


class MetadataResponseBroker(Message):
    """Part of MetadataResponse."""

    node_id: int = 0
    host: str = ""
    port: int = 0
    rack: str | None = None


class MetadataResponsePartition(Message):
    """Part of MetadataResponse."""

    error_code: int = 0
    partition_index: int = 0
    leader_id: int = 0
    leader_epoch: int = -1
    replica_nodes: list[int] = NEW
    isr_nodes: list[int] = NEW
    offline_replicas: list[int] = NEW


class MetadataResponseTopic(Message):
    """Part of MetadataResponse."""

    error_code: int = 0
    name: str | None = ""
    topic_id: bytes = ZERO_UUID
    is_internal: bool = False
    partitions: list[MetadataResponsePartition] = NEW
    topic_authorized_operations: int = -2147483648


class MetadataResponse(Message):
    """Key 3, versions 0-13."""

    throttle_time_ms: int = 0
    brokers: list[MetadataResponseBroker] = NEW
    cluster_id: str | None = None
    controller_id: int = -1
    topics: list[MetadataResponseTopic] = NEW
    cluster_authorized_operations: int = -2147483648
    error_code: int = 0
