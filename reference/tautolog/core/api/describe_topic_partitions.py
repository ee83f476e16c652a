"""DescribeTopicPartitions, version 0: list the partitions of topics in several answers (KIP-966).

An answer has at most `response_partition_limit` partitions, and never more than `max.request.partition.size.limit`. Its cursor says where the
next request continues.
"""

from __future__ import annotations

from tautolog.core.api._nodes import offline
from tautolog.core.api.metadata import NOT_ASKED, TOPIC_OPERATIONS
from tautolog.core.metadata import names
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.describe_topic_partitions import (
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsRequestCursor,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponseCursor,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
)


def handle(broker: Services, peer: Peer, request: Request) -> DescribeTopicPartitionsResponse:  # noqa: ARG001  # every handler is called alike
    """Describe the requested topics, or all, starting at the cursor."""
    body = request.body
    assert isinstance(body, DescribeTopicPartitionsRequest)
    cursor = body.cursor
    asked = [topic.name for topic in body.topics]
    begin = "" if cursor is None else cursor.topic_name
    wanted = sorted({name: None for name in asked or broker.image.topics if name >= begin})
    if cursor is not None and (cursor.partition_index < 0 or (asked and begin not in wanted)):
        error = ErrorCode.INVALID_REQUEST
        refused = [_unknown(name, error, NOT_ASKED) for name in dict.fromkeys(asked)]
        return DescribeTopicPartitionsResponse(0, refused)
    limit = broker.config.get_int("max.request.partition.size.limit")
    room = max(1, min(body.response_partition_limit, limit))
    topics: list[DescribeTopicPartitionsResponseTopic] = []
    for name in wanted if request.may_use is None else filter(request.may_use, wanted):
        first = _first(cursor, name)
        if room == 0:
            return DescribeTopicPartitionsResponse(0, topics, DescribeTopicPartitionsResponseCursor(name, first))
        topic = broker.image.topics.get(name)
        if topic is None:
            bad = names.problem(name) is not None
            error = ErrorCode.INVALID_TOPIC_EXCEPTION if bad else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            topics.append(_unknown(name, error, TOPIC_OPERATIONS))
            continue
        count = len(topic.partitions)
        end = min(count, first + room)
        partitions = [
            DescribeTopicPartitionsResponsePartition(
                ErrorCode.NONE,
                index,
                state.leader,
                state.leader_epoch,
                state.replicas,
                state.isr,
                state.elr,
                state.last_known_elr,
                offline(broker, state),
            )
            for index, state in enumerate(topic.partitions[first:end], first)
        ]
        topics.append(
            DescribeTopicPartitionsResponseTopic(
                ErrorCode.NONE, name, topic.topic_id, topic.internal, partitions, TOPIC_OPERATIONS
            )
        )
        room -= len(partitions)
        if end < count and first < count:
            return DescribeTopicPartitionsResponse(0, topics, DescribeTopicPartitionsResponseCursor(name, end))
    return DescribeTopicPartitionsResponse(0, topics)


def _first(cursor: DescribeTopicPartitionsRequestCursor | None, name: str) -> int:
    return cursor.partition_index if cursor is not None and cursor.topic_name == name else 0


def _unknown(name: str, error: ErrorCode, operations: int) -> DescribeTopicPartitionsResponseTopic:
    return DescribeTopicPartitionsResponseTopic(error, name, ZERO_UUID, name in names.INTERNAL, [], operations)
