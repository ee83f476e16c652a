"""DeleteShareGroupState: generated from `protocol/schemas/delete_share_group_state.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class PartitionData(Message):
    """Part of DeleteShareGroupStateRequest."""

    partition: int = 0


class DeleteStateData(Message):
    """Part of DeleteShareGroupStateRequest."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionData] = NEW


class DeleteShareGroupStateRequest(Message):
    """Key 86, versions 0-0."""

    group_id: str = ""
    topics: list[DeleteStateData] = NEW


class PartitionResult(Message):
    """Part of DeleteShareGroupStateResponse."""

    partition: int = 0
    error_code: int = 0
    error_message: str | None = None


class DeleteStateResult(Message):
    """Part of DeleteShareGroupStateResponse."""

    topic_id: bytes = ZERO_UUID
    partitions: list[PartitionResult] = NEW


class DeleteShareGroupStateResponse(Message):
    """Key 86, versions 0-0."""

    results: list[DeleteStateResult] = NEW
