"""Produce: generated from `protocol/schemas/produce.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Buffer, Message


class PartitionProduceData(Message):
    """Part of ProduceRequest."""

    index: int = 0
    records: Buffer | None = b""


class TopicProduceData(Message):
    """Part of ProduceRequest."""

    name: str = ""
    topic_id: bytes = ZERO_UUID
    partition_data: list[PartitionProduceData] = NEW


class ProduceRequest(Message):
    """Key 0, versions 3-13."""

    transactional_id: str | None = None
    acks: int = 0
    timeout_ms: int = 0
    topic_data: list[TopicProduceData] = NEW


class BatchIndexAndErrorMessage(Message):
    """Part of ProduceResponse."""

    batch_index: int = 0
    batch_index_error_message: str | None = None


class LeaderIdAndEpoch(Message):
    """Part of ProduceResponse."""

    leader_id: int = -1
    leader_epoch: int = -1


class PartitionProduceResponse(Message):
    """Part of ProduceResponse."""

    index: int = 0
    error_code: int = 0
    base_offset: int = 0
    log_append_time_ms: int = -1
    log_start_offset: int = -1
    record_errors: list[BatchIndexAndErrorMessage] = NEW
    error_message: str | None = None
    current_leader: LeaderIdAndEpoch = NEW


class TopicProduceResponse(Message):
    """Part of ProduceResponse."""

    name: str = ""
    topic_id: bytes = ZERO_UUID
    partition_responses: list[PartitionProduceResponse] = NEW


class NodeEndpoint(Message):
    """Part of ProduceResponse."""

    node_id: int = 0
    host: str = ""
    port: int = 0
    rack: str | None = None


class ProduceResponse(Message):
    """Key 0, versions 3-13."""

    responses: list[TopicProduceResponse] = NEW
    throttle_time_ms: int = 0
    node_endpoints: list[NodeEndpoint] = NEW
