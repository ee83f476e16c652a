"""DescribeProducers: generated from `protocol/schemas/describe_producers.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class TopicRequest(Message):
    """Part of DescribeProducersRequest."""

    name: str = ""
    partition_indexes: list[int] = NEW


class DescribeProducersRequest(Message):
    """Key 61, versions 0-0."""

    topics: list[TopicRequest] = NEW


class ProducerState(Message):
    """Part of DescribeProducersResponse."""

    producer_id: int = 0
    producer_epoch: int = 0
    last_sequence: int = -1
    last_timestamp: int = -1
    coordinator_epoch: int = 0
    current_txn_start_offset: int = -1


class PartitionResponse(Message):
    """Part of DescribeProducersResponse."""

    partition_index: int = 0
    error_code: int = 0
    error_message: str | None = None
    active_producers: list[ProducerState] = NEW


class TopicResponse(Message):
    """Part of DescribeProducersResponse."""

    name: str = ""
    partitions: list[PartitionResponse] = NEW


class DescribeProducersResponse(Message):
    """Key 61, versions 0-0."""

    throttle_time_ms: int = 0
    topics: list[TopicResponse] = NEW
