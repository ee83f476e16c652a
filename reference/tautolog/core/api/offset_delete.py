"""OffsetDelete, version 0: delete committed offsets of topics that the group does not read any more (KIP-496)."""

from __future__ import annotations

from typing import cast

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.offset_delete import (
    OffsetDeleteRequest,
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Delete the committed offsets. Missing partitions and topics that the group still reads get an error."""
    body = cast("OffsetDeleteRequest", request.body)
    answer = _answer(broker, request)
    if answer is not None:
        broker.groups.journal.reply([body.group_id], request.token, answer)


def _answer(broker: Services, request: Request) -> OffsetDeleteResponse:
    body = cast("OffsetDeleteRequest", request.body)
    offsets = broker.groups.offsets
    error = offsets.check_delete(body.group_id)
    if error:
        return OffsetDeleteResponse(error_code=error)
    group = broker.groups.groups[body.group_id]
    response = OffsetDeleteResponse()
    results: list[tuple[str, OffsetDeleteResponsePartition]] = []
    for wanted in body.topics:
        topic = broker.image.topics.get(wanted.name)
        answer = OffsetDeleteResponseTopic(wanted.name)
        response.topics.append(answer)
        for part in wanted.partitions:
            result = OffsetDeleteResponsePartition(part.partition_index)
            answer.partitions.append(result)
            if topic is None or not 0 <= part.partition_index < len(topic.partitions):
                result.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            elif group.is_subscribed(wanted.name):
                result.error_code = ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
            else:
                results.append((wanted.name, result))
    error = offsets.delete(body.group_id, [(name, result.partition_index) for name, result in results])
    for _, result in results:
        result.error_code = error
    return response
