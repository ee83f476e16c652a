"""DeleteShareGroupOffsets, version 0: delete the start offsets of topics in a share group without members (KIP-932).

If the group reads a topic again, `share.auto.offset.reset` chooses new start offsets.
"""

from __future__ import annotations

from typing import cast

from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.metadata import features
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.delete_share_group_offsets import (
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Answer when the share coordinators have deleted the offsets."""
    body = cast("DeleteShareGroupOffsetsRequest", request.body)
    if text := features.switched_off(broker.image, "share.version"):
        broker.reply(request.token, DeleteShareGroupOffsetsResponse(0, ErrorCode.UNSUPPORTED_VERSION, text))
        return
    group = broker.groups.share_offsets.find_empty(body.group_id)
    if not isinstance(group, ShareGroup):
        text = "The offsets of this group cannot be deleted. It must be a share group without members."
        broker.reply(request.token, DeleteShareGroupOffsetsResponse(error_code=group, error_message=text))
        return
    known = {topic_id for topic_id, _ in group.partitions.initialized} | group.partitions.deleting
    responses = []
    found: dict[bytes, DeleteShareGroupOffsetsResponseTopic] = {}
    for name in (topic.topic_name for topic in body.topics):
        topic = broker.image.topics.get(name)
        answer = DeleteShareGroupOffsetsResponseTopic(name)
        responses.append(answer)
        if topic is None or topic.topic_id not in known:
            answer.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            answer.error_message = "The group has no start offsets of this topic."
        else:
            answer.topic_id = topic.topic_id
            found[topic.topic_id] = answer

    def deleted(errors: dict[bytes, ErrorCode]) -> None:
        for topic_id, error in errors.items():
            found[topic_id].error_code = error
            found[topic_id].error_message = "The start offsets cannot be deleted." if error else None
        response = DeleteShareGroupOffsetsResponse(responses=responses)
        broker.groups.journal.reply([body.group_id], request.token, response)

    error = broker.groups.share_offsets.delete(group, found.keys(), deleted)
    if error:
        broker.reply(request.token, DeleteShareGroupOffsetsResponse(error_code=error))
