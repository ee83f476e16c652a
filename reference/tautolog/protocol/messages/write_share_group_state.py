"""WriteShareGroupState: generated from `protocol/schemas/write_share_group_state.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class StateBatch(Message):
    """Part of WriteShareGroupStateRequest."""

    first_offset: int = 0
    last_offset: int = 0
    delivery_state: int = 0
    delivery_count: int = 0


class PartitionData(Message):
    """Part of WriteShareGroupStateRequest."""

    partition: int = 0
    state_epoch: int = 0
    leader_epoch: int = 0
    start_offset: int = 0
    delivery_complete_count: int = -1
    state_batches: list[StateBatch] = NEW


class WriteStateData(Message):
    """Part of WriteShareGroupStateRequest."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionData] = NEW


class WriteShareGroupStateRequest(Message):
    """Key 85, versions 0-1."""

    group_id: str = ""
    topics: list[WriteStateData] = NEW


class PartitionResult(Message):
    """Part of WriteShareGroupStateResponse."""

    partition: int = 0
    error_code: int = 0
    error_message: str | None = None


class WriteStateResult(Message):
    """Part of WriteShareGroupStateResponse."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionResult] = NEW


class WriteShareGroupStateResponse(Message):
    """Key 85, versions 0-1."""

    results: list[WriteStateResult] = NEW
