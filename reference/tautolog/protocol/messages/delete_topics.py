"""DeleteTopics: generated from `protocol/schemas/delete_topics.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, ZERO_UUID, Message


class DeleteTopicState(Message):
    """Part of DeleteTopicsRequest."""

    name: str | None = None
    topic_id: bytes = ZERO_UUID


class DeleteTopicsRequest(Message):
    """Key 20, versions 1-6."""

    topics: list[DeleteTopicState] = NEW
    topic_names: list[str] = NEW
    timeout_ms: int = 0


class DeletableTopicResult(Message):
    """Part of DeleteTopicsResponse."""

    name: str | None = ""
    topic_id: bytes = ZERO_UUID
    error_code: int = 0
    error_message: str | None = None


class DeleteTopicsResponse(Message):
    """Key 20, versions 1-6."""

    throttle_time_ms: int = 0
    responses: list[DeletableTopicResult] = NEW
