"""AlterShareGroupOffsets, version 0: change the start offsets of a share group without members (KIP-932).

A group that does not exist is created, if the request names a topic that exists.
"""

from __future__ import annotations

from typing import cast

from tautolog.core.groups.share.states import Errors
from tautolog.core.metadata import features
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.alter_share_group_offsets import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
)
from tautolog.protocol.topic_partition import TopicIdPartition


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Answer when the share coordinators have stored the offsets."""
    body = cast("AlterShareGroupOffsetsRequest", request.body)
    if text := features.switched_off(broker.image, "share.version"):
        broker.reply(request.token, AlterShareGroupOffsetsResponse(0, ErrorCode.UNSUPPORTED_VERSION, text))
        return
    responses = []
    starts: dict[TopicIdPartition, int] = {}
    results: dict[TopicIdPartition, AlterShareGroupOffsetsResponsePartition] = {}
    for topic in body.topics:
        known = broker.image.topics.get(topic.topic_name)
        answer = AlterShareGroupOffsetsResponseTopic(topic.topic_name, ZERO_UUID if known is None else known.topic_id)
        responses.append(answer)
        for part in topic.partitions:
            result = AlterShareGroupOffsetsResponsePartition(part.partition_index)
            answer.partitions.append(result)
            if known is None or not 0 <= part.partition_index < len(known.partitions):
                result.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                result.error_message = "This server does not host this topic-partition."
            else:
                partition = known.topic_id, part.partition_index
                starts[partition], results[partition] = part.start_offset, result

    def altered(errors: Errors) -> None:
        for partition, error in errors.items():
            results[partition].error_code = error
            results[partition].error_message = "The start offset cannot be stored." if error else None
        response = AlterShareGroupOffsetsResponse(responses=responses)
        broker.groups.journal.reply([body.group_id], request.token, response)

    has_topics = any(topic.topic_name in broker.image.topics for topic in body.topics)
    error = broker.groups.share_offsets.alter(body.group_id, starts, altered, has_topics=has_topics)
    if error:
        text = "The offsets of this group cannot be changed. It must be a share group without members."
        broker.reply(request.token, AlterShareGroupOffsetsResponse(error_code=error, error_message=text))
