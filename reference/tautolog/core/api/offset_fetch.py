"""OffsetFetch, versions 1-10: read the committed offsets of consumer groups.

From version 8 a request can name several groups, and version 10 names topics by id. Without a list of topics, the answer has all committed
offsets of the group. With `require_stable`, an offset that an open transaction has committed gives UNSTABLE_OFFSET_COMMIT (KIP-447).

Many offsets are read in slices. Then each offset is one that the group had at some time between the request and the answer.
"""

from __future__ import annotations

from functools import partial
from typing import cast

from tautolog.common.steps import RECORD, Steps, restarting
from tautolog.core.api._lists import too_often
from tautolog.core.api._sliced import now_or_in_slices
from tautolog.core.groups.records import OffsetKey
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.slices import Work
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
)

NOTHING = -1
_AT_ONCE = 100


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Answer with the committed offsets of each group, or with an error for it. -1 means no committed offset."""
    now_or_in_slices(broker, peer, request, _answering(broker, request))


def _answering(broker: Services, request: Request) -> Work:
    body = cast("OffsetFetchRequest", request.body)
    journal, version = broker.groups.journal, request.version

    def state(name: str) -> tuple[ErrorCode, Partition | None, int]:
        partition = journal.partition(name)
        return journal.check(name), partition, -1 if partition is None else partition.leader_epoch

    # A group that moves or is loaded again lacks offsets, which would look as if they had never been committed. So the work restarts.
    if version < 8:
        old = yield from restarting(partial(_one_group, broker, version, body), partial(state, body.group_id))
        journal.reply([body.group_id], request.token, old)
        return
    names = [group.group_id for group in body.groups]
    answers, states = [], []
    for group, refused in zip(body.groups, too_often(names), strict=True):
        yield RECORD
        if refused:
            answers.append(OffsetFetchResponseGroup(group.group_id, error_code=ErrorCode.INVALID_REQUEST))
        else:
            reading = partial(_group, broker, version, group, stable=body.require_stable)
            answers.append((yield from restarting(reading, partial(state, group.group_id))))
        states.append(state(group.group_id))
    for number, name in enumerate(names[:-1]):
        if not answers[number].error_code and state(name) != states[number]:  # what was read may never be committed
            answers[number] = OffsetFetchResponseGroup(name, error_code=ErrorCode.NOT_COORDINATOR)
    journal.reply(names, request.token, OffsetFetchResponse(groups=answers))


def _one_group(broker: Services, version: int, body: OffsetFetchRequest) -> Steps[OffsetFetchResponse]:
    """Unlike in Kafka, an error of the group is always in each named partition too.

    aiokafka reads only these errors. It takes an answer without partitions for "no committed offset", and resets its position.
    """
    error = broker.groups.journal.check(body.group_id)
    if body.topics is None:
        asked = [] if error else list(broker.groups.offsets.positions(body.group_id))
    else:
        asked = [(topic.name, topic.partition_indexes) for topic in body.topics]
    response = OffsetFetchResponse(error_code=error if version >= 2 else ErrorCode.NONE)
    for name, indexes in asked:
        if error:
            parts = [OffsetFetchResponsePartitions(index, NOTHING, error_code=error) for index in indexes]
        else:
            found = yield from _topic(
                broker, body.group_id, name, _id_of(broker, name), indexes, stable=body.require_stable
            )
            parts = found.partitions
        response.topics.append(
            OffsetFetchResponseTopic(
                name,
                [
                    OffsetFetchResponsePartition(
                        part.partition_index,
                        part.committed_offset,
                        part.committed_leader_epoch,
                        part.metadata,
                        part.error_code,
                    )
                    for part in parts
                ],
            )
        )
    return response


def _group(
    broker: Services, version: int, wanted: OffsetFetchRequestGroup, *, stable: bool
) -> Steps[OffsetFetchResponseGroup]:
    error = broker.groups.journal.check(wanted.group_id) or broker.groups.offsets.check_fetch(
        wanted.group_id, wanted.member_id, wanted.member_epoch
    )
    answer = OffsetFetchResponseGroup(wanted.group_id, error_code=error)
    if answer.error_code:
        return answer
    if wanted.topics is None:
        for name, indexes in broker.groups.offsets.positions(wanted.group_id):
            topic_id = _id_of(broker, name)
            if version < 10 or topic_id != ZERO_UUID:
                answer.topics.append(
                    (yield from _topic(broker, wanted.group_id, name, topic_id, indexes, stable=stable))
                )
        return answer
    for topic in wanted.topics:
        if version < 10:
            topic_id = _id_of(broker, topic.name)
            answer.topics.append(
                (
                    yield from _topic(
                        broker, wanted.group_id, topic.name, topic_id, topic.partition_indexes, stable=stable
                    )
                )
            )
            continue
        known = broker.image.by_id.get(topic.topic_id)
        if known is not None:
            answer.topics.append(
                (
                    yield from _topic(
                        broker, wanted.group_id, known.name, topic.topic_id, topic.partition_indexes, stable=stable
                    )
                )
            )
            continue
        unknown = [
            OffsetFetchResponsePartitions(index, NOTHING, error_code=ErrorCode.UNKNOWN_TOPIC_ID)
            for index in topic.partition_indexes
        ]
        answer.topics.append(OffsetFetchResponseTopics(topic_id=topic.topic_id, partitions=unknown))
    return answer


def _topic(
    broker: Services, group_id: str, name: str, topic_id: bytes, indexes: list[int], *, stable: bool
) -> Steps[OffsetFetchResponseTopics]:
    parts = []
    for first in range(0, len(indexes), _AT_ONCE):
        some = indexes[first : first + _AT_ONCE]
        yield len(some) * RECORD // 2
        parts += [_partition(broker, group_id, name, topic_id, index, stable=stable) for index in some]
    return OffsetFetchResponseTopics(name, topic_id, parts)


def _partition(
    broker: Services, group_id: str, name: str, topic_id: bytes, index: int, *, stable: bool
) -> OffsetFetchResponsePartitions:
    if stable and OffsetKey(group_id, name, index) in broker.groups.offsets.open:
        return OffsetFetchResponsePartitions(index, NOTHING, error_code=ErrorCode.UNSTABLE_OFFSET_COMMIT)
    committed = broker.groups.offsets.fetch(group_id, name, topic_id, index)
    if committed is None:
        return OffsetFetchResponsePartitions(index, NOTHING)
    return OffsetFetchResponsePartitions(index, committed.offset, committed.leader_epoch, committed.metadata)


def _id_of(broker: Services, name: str) -> bytes:
    topic = broker.image.topics.get(name)
    return ZERO_UUID if topic is None else topic.topic_id
