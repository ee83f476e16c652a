"""AlterPartition: generated from `protocol/schemas/alter_partition.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class BrokerState(Message):
    """Part of AlterPartitionRequest."""

    broker_id: int = 0
    broker_epoch: int = -1


class AlterPartitionRequestPartitionData(Message):
    """Part of AlterPartitionRequest."""

    partition_index: int = 0
    leader_epoch: int = 0
    new_isr: list[int] = NEW
    new_isr_with_epochs: list[BrokerState] = NEW
    leader_recovery_state: int = 0
    partition_epoch: int = 0


class AlterPartitionRequestTopicData(Message):
    """Part of AlterPartitionRequest."""

    topic_id: bytes = ZERO_UUID
    partitions: list[AlterPartitionRequestPartitionData] = NEW


class AlterPartitionRequest(Message):
    """Key 56, versions 2-3."""

    broker_id: int = 0
    broker_epoch: int = -1
    topics: list[AlterPartitionRequestTopicData] = NEW


class AlterPartitionResponsePartitionData(Message):
    """Part of AlterPartitionResponse."""

    partition_index: int = 0
    error_code: int = 0
    leader_id: int = 0
    leader_epoch: int = 0
    isr: list[int] = NEW
    leader_recovery_state: int = 0
    partition_epoch: int = 0


class AlterPartitionResponseTopicData(Message):
    """Part of AlterPartitionResponse."""

    topic_id: bytes = ZERO_UUID
    partitions: list[AlterPartitionResponsePartitionData] = NEW


class AlterPartitionResponse(Message):
    """Key 56, versions 2-3."""

    throttle_time_ms: int = 0
    error_code: int = 0
    topics: list[AlterPartitionResponseTopicData] = NEW
