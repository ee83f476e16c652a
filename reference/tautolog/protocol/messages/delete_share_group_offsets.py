"""DeleteShareGroupOffsets: generated from `protocol/schemas/delete_share_group_offsets.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class DeleteShareGroupOffsetsRequestTopic(Message):
    """Part of DeleteShareGroupOffsetsRequest."""

    topic_name: str = ""


class DeleteShareGroupOffsetsRequest(Message):
    """Key 92, versions 0-0."""

    group_id: str = ""
    topics: list[DeleteShareGroupOffsetsRequestTopic] = NEW


class DeleteShareGroupOffsetsResponseTopic(Message):
    """Part of DeleteShareGroupOffsetsResponse."""

    topic_name: str = ""
    topic_id: bytes = ZERO_UUID
    error_code: int = 0
    error_message: str | None = None


class DeleteShareGroupOffsetsResponse(Message):
    """Key 92, versions 0-0."""

    throttle_time_ms: int = 0
    error_code: int = 0
    error_message: str | None = None
    responses: list[DeleteShareGroupOffsetsResponseTopic] = NEW
