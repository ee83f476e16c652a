"""ReadShareGroupState: generated from `protocol/schemas/read_share_group_state.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class PartitionData(Message):
    """Part of ReadShareGroupStateRequest."""

    partition: int = 0
    leader_epoch: int = 0


class ReadStateData(Message):
    """Part of ReadShareGroupStateRequest."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionData] = NEW


class ReadShareGroupStateRequest(Message):
    """Key 84, versions 0-0."""

    group_id: str = ""
    topics: list[ReadStateData] = NEW


class StateBatch(Message):
    """Part of ReadShareGroupStateResponse."""

    first_offset: int = 0
    last_offset: int = 0
    delivery_state: int = 0
    delivery_count: int = 0


class PartitionResult(Message):
    """Part of ReadShareGroupStateResponse."""

    partition: int = 0
    error_code: int = 0
    error_message: str | None = None
    state_epoch: int = 0
    start_offset: int = 0
    state_batches: list[StateBatch] = NEW


class ReadStateResult(Message):
    """Part of ReadShareGroupStateResponse."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionResult] = NEW


class ReadShareGroupStateResponse(Message):
    """Key 84, versions 0-0."""

    results: list[ReadStateResult] = NEW
