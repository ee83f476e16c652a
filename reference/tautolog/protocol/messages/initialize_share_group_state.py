"""InitializeShareGroupState: generated from `protocol/schemas/initialize_share_group_state.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class PartitionData(Message):
    """Part of InitializeShareGroupStateRequest."""

    partition: int = 0
    state_epoch: int = 0
    start_offset: int = 0


class InitializeStateData(Message):
    """Part of InitializeShareGroupStateRequest."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionData] = NEW


class InitializeShareGroupStateRequest(Message):
    """Key 83, versions 0-0."""

    group_id: str = ""
    topics: list[InitializeStateData] = NEW


class PartitionResult(Message):
    """Part of InitializeShareGroupStateResponse."""

    partition: int = 0
    error_code: int = 0
    error_message: str | None = None


class InitializeStateResult(Message):
    """Part of InitializeShareGroupStateResponse."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionResult] = NEW


class InitializeShareGroupStateResponse(Message):
    """Key 83, versions 0-0."""

    results: list[InitializeStateResult] = NEW
