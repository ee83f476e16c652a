"""DeleteTopics, versions 1-6: delete topics, their records and their committed offsets.

From version 6 a request can name topics by id (KIP-516). All topics of a request are deleted together. With `delete.topic.enable=false` the
request is refused.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from tautolog.core.controller.creation import DUPLICATE_NAME, THROTTLED, Refusal
from tautolog.core.metadata.image import Topic
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.delete_topics import (
    DeletableTopicResult,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
)

_NAMED_BY_BOTH: Final = "The provided topic name maps to an ID that was already supplied."


def handle(broker: Services, peer: Peer, request: Request) -> DeleteTopicsResponse | None:
    """Delete each topic, or answer with an error for it. A duplicate topic gets an error and is not deleted."""
    body = request.body
    assert isinstance(body, DeleteTopicsRequest)
    asked = body.topics if request.version >= 6 else [DeleteTopicState(name) for name in body.topic_names]
    if not broker.config.get_bool("delete.topic.enable"):
        error = ErrorCode.TOPIC_DELETION_DISABLED if request.version >= 3 else ErrorCode.INVALID_REQUEST
        return DeleteTopicsResponse(0, [DeletableTopicResult(topic.name, topic.topic_id, error) for topic in asked])
    chosen, results = _sort_out(broker, asked)
    waits: dict[str, int] = {}
    if broker.quotas.limits_mutations(peer):
        waits = {topic.name: broker.quotas.count_mutations(peer, len(topic.partitions)) for topic in chosen}
        results += (DeletableTopicResult(one.name, one.topic_id, *THROTTLED) for one in chosen if waits[one.name])
        chosen = [topic for topic in chosen if not waits[topic.name]]
    refusal = broker.controller.delete_topics(chosen)
    error, text = refusal or (ErrorCode.NONE, None)
    results += (DeletableTopicResult(topic.name, topic.topic_id, error, text) for topic in chosen)
    broker.controller.answer(request.token, DeleteTopicsResponse(max(waits.values(), default=0), results))
    return None


def _sort_out(broker: Services, asked: list[DeleteTopicState]) -> tuple[list[Topic], list[DeletableTopicResult]]:
    """Return the topics that the request names exactly once, and the errors for its other entries."""
    errors: list[DeletableTopicResult] = []
    chosen: list[Topic] = []
    counts = Counter((topic.name, topic.topic_id) for topic in asked)
    for (name, topic_id), count in counts.items():
        topic = _topic(broker, name, topic_id)
        if name is not None and topic is not None and (None, topic.topic_id) in counts:
            errors.append(DeletableTopicResult(name, topic.topic_id, ErrorCode.INVALID_REQUEST, _NAMED_BY_BOTH))
        elif name is None and topic is not None and (topic.name, ZERO_UUID) in counts:
            continue  # the entry with the name gets the error
        else:
            outcome = _chosen(topic, name, topic_id, count)
            if isinstance(outcome, Refusal):
                errors.append(DeletableTopicResult(name, topic_id, outcome.error, outcome.message))
            else:
                chosen.append(outcome)
    return chosen, errors


def _topic(broker: Services, name: str | None, topic_id: bytes) -> Topic | None:
    image = broker.controller.image
    return image.by_id.get(topic_id) if name is None else image.topics.get(name)


def _chosen(topic: Topic | None, name: str | None, topic_id: bytes, count: int) -> Topic | Refusal:
    """Return the topic of an entry in the request, or the error for this entry."""
    bad = ErrorCode.INVALID_REQUEST
    if name is None and topic_id == ZERO_UUID:
        return Refusal(bad, "Neither topic name nor id were specified.")
    if name is not None and topic_id != ZERO_UUID:
        return Refusal(bad, "You may not specify both topic name and topic id.")
    if count > 1:
        return DUPLICATE_NAME if name is not None else Refusal(bad, "Duplicate topic id.")
    if topic is not None:
        return topic
    if name is None:
        return Refusal(ErrorCode.UNKNOWN_TOPIC_ID, "This server does not host this topic ID.")
    return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "This server does not host this topic-partition.")
