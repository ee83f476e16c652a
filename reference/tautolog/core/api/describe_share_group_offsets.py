"""DescribeShareGroupOffsets, versions 0-1: show from where on share groups have unfinished records (KIP-932).

Without topics, the answer has all partitions that the group has read. A partition without a start offset has -1. Version 1 also shows the
number of unfinished records.
"""

from __future__ import annotations

from functools import partial
from typing import Final, cast

from tautolog.common.steps import RECORD
from tautolog.core.api._lists import too_often
from tautolog.core.api._sliced import now_or_in_slices
from tautolog.core.groups.epoch_member import by_topic
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.share.offsets import Start, Starts
from tautolog.core.metadata import features
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.slices import Work
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.describe_share_group_offsets import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
)
from tautolog.protocol.topic_partition import TopicIdPartition

_A_REQUEST: Final = 10 * RECORD
"""The cost of a partition, whose state the broker reads with a request of its own."""


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Describe all groups, and then answer."""
    now_or_in_slices(broker, peer, request, _describing(broker, request))


def _describing(broker: Services, request: Request) -> Work:
    body = cast("DescribeShareGroupOffsetsRequest", request.body)
    refused = too_often(group.group_id for group in body.groups)
    answers = [DescribeShareGroupOffsetsResponseGroup(group.group_id) for group in body.groups]
    waiting = set(range(len(answers)))

    def finish(number: int) -> None:
        waiting.discard(number)
        if not waiting:
            broker.reply(request.token, DescribeShareGroupOffsetsResponse(groups=answers))

    def found(number: int, topics: dict[str, list[int]], starts: Starts) -> None:
        answers[number].topics = _described(broker, topics, starts)
        finish(number)

    if not answers:
        broker.reply(request.token, DescribeShareGroupOffsetsResponse())
    for number, group in enumerate(body.groups):
        error = broker.groups.journal.check(group.group_id) if group.group_id else ErrorCode.INVALID_GROUP_ID
        if features.switched_off(broker.image, "share.version"):
            error = ErrorCode.UNSUPPORTED_VERSION
        elif refused[number]:
            error = ErrorCode.INVALID_REQUEST
        if error:
            answers[number].error_code = error
            finish(number)
            continue
        topics = _topics(broker, group)
        ids = {name: topic.topic_id for name in topics if (topic := broker.image.topics.get(name)) is not None}
        partitions = [(topic_id, index) for name, topic_id in ids.items() for index in topics[name]]
        broker.groups.share_offsets.describe(group.group_id, partitions, partial(found, number, topics))
        yield _A_REQUEST * len(partitions)


def _topics(broker: Services, wanted: DescribeShareGroupOffsetsRequestGroup) -> dict[str, list[int]]:
    """Return the partitions to describe, by topic."""
    if wanted.topics is not None:
        return {topic.topic_name: topic.partitions for topic in wanted.topics}
    group = broker.groups.groups.of_type(ShareGroup, wanted.group_id)
    if group is None:
        return {}
    known = group.partitions
    return {known.names[topic_id]: indexes for topic_id, indexes in by_topic(known.initialized).items()}


def _described(
    broker: Services, topics: dict[str, list[int]], starts: Starts
) -> list[DescribeShareGroupOffsetsResponseTopic]:
    answers = []
    for name, indexes in topics.items():
        topic = broker.image.topics.get(name)
        topic_id = ZERO_UUID if topic is None else topic.topic_id
        parts = [_partition((topic_id, index), starts) for index in indexes]
        answers.append(DescribeShareGroupOffsetsResponseTopic(name, topic_id, parts))
    return answers


def _partition(partition: TopicIdPartition, starts: Starts) -> DescribeShareGroupOffsetsResponsePartition:
    start = starts.get(partition, Start())
    return DescribeShareGroupOffsetsResponsePartition(
        partition[1], start.offset, start.leader_epoch, start.lag, start.error
    )
