"""OffsetFetch, versions 1-10: read the committed offsets of consumer groups.

From version 8 a request can name several groups, and version 10 names topics by id. Without a list of topics, the answer has all committed
offsets of the group. With `require_stable`, an offset that an open transaction has committed gives UNSTABLE_OFFSET_COMMIT (KIP-447).

Many offsets are read in slices. Then each offset is one that the group had at some time between the request and the answer.

After a power cut, an offset may be lower than its commit (`tautolog.core.groups.offset_limits`). Consumers name their partitions, so only
such a request gets COORDINATOR_LOAD_IN_PROGRESS while the limit is unknown. All consumers try again after this error.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from typing import cast

from tautolog.common.steps import RECORD, Steps, restarting
from tautolog.core.api._lists import too_often
from tautolog.core.api._sliced import now_or_in_slices
from tautolog.core.groups.offset_limits import OffsetCheck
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
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
)

NOTHING = -1
_AT_ONCE = 100
_GROUPS_SINCE = 8


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Answer with the committed offsets of each group, or with an error for it. -1 means no committed offset."""
    now_or_in_slices(broker, peer, request, _answering(broker, request))


def _answering(broker: Services, request: Request) -> Work:
    body = cast("OffsetFetchRequest", request.body)
    journal, version = broker.groups.journal, request.version

    def state(name: str) -> tuple[ErrorCode, Partition | None, int]:
        partition = journal.partition(name)
        return journal.check(name), partition, -1 if partition is None else partition.leader_epoch

    groups = body.groups if version >= _GROUPS_SINCE else [_as_group(body)]
    names = [group.group_id for group in groups]
    answers, states, checks = [], [], []
    for group, refused in zip(groups, too_often(names), strict=True):
        yield RECORD
        if refused:
            answers.append(OffsetFetchResponseGroup(group.group_id, error_code=ErrorCode.INVALID_REQUEST))
        else:
            # A group that moves or is loaded again lacks offsets, which would look as if they had never been committed. So the work
            # restarts.
            reading = _Reading(broker, version, group, stable=body.require_stable)
            answers.append((yield from restarting(reading.group, partial(state, group.group_id))))
            checks += reading.checks
        states.append(state(group.group_id))

    def reply(waiting: Collection[str]) -> None:
        for number, name in enumerate(names):
            if answers[number].error_code:
                continue
            if state(name) != states[number]:  # what was read may never be committed
                answers[number] = OffsetFetchResponseGroup(name, error_code=ErrorCode.NOT_COORDINATOR)
            elif name in waiting:
                answers[number] = OffsetFetchResponseGroup(name, error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        if version >= _GROUPS_SINCE:
            journal.reply(names, request.token, OffsetFetchResponse(groups=answers))
        else:
            journal.reply(names, request.token, _one_group(version, body, answers[0]))

    if checks:
        broker.groups.limits.ask(checks, reply)
    else:
        reply(())


def _as_group(body: OffsetFetchRequest) -> OffsetFetchRequestGroup:
    """Return the only group of a request before version 8."""
    topics = [
        OffsetFetchRequestTopics(topic.name, partition_indexes=topic.partition_indexes) for topic in body.topics or ()
    ]
    group = OffsetFetchRequestGroup(body.group_id, None, -1)
    group.topics = None if body.topics is None else topics
    return group


def _one_group(version: int, body: OffsetFetchRequest, answer: OffsetFetchResponseGroup) -> OffsetFetchResponse:
    """Unlike in Kafka, an error of the group is always in each named partition too.

    aiokafka reads only these errors. It takes an answer without partitions for "no committed offset", and resets its position.
    """
    error = answer.error_code
    response = OffsetFetchResponse(error_code=error if version >= 2 else ErrorCode.NONE)
    if error:
        for asked in body.topics or ():
            parts = [
                OffsetFetchResponsePartition(index, NOTHING, error_code=error) for index in asked.partition_indexes
            ]
            response.topics.append(OffsetFetchResponseTopic(asked.name, parts))
    for topic in answer.topics:
        parts = [
            OffsetFetchResponsePartition(
                part.partition_index, part.committed_offset, part.committed_leader_epoch, part.metadata, part.error_code
            )
            for part in topic.partitions
        ]
        response.topics.append(OffsetFetchResponseTopic(topic.name, parts))
    return response


class _Reading:
    """Reads the offsets of one group. `checks` then has those that other brokers may still lower."""

    def __init__(self, broker: Services, version: int, wanted: OffsetFetchRequestGroup, *, stable: bool) -> None:
        self._broker = broker
        self._version = version
        self._wanted = wanted
        self._stable = stable
        self.checks: list[OffsetCheck] = []

    def group(self) -> Steps[OffsetFetchResponseGroup]:
        broker, version, wanted = self._broker, self._version, self._wanted
        self.checks.clear()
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
                    answer.topics.append((yield from self._topic(name, topic_id, indexes)))
            return answer
        for topic in wanted.topics:
            indexes = topic.partition_indexes
            if version < 10:
                answer.topics.append((yield from self._topic(topic.name, _id_of(broker, topic.name), indexes)))
            elif (known := broker.image.by_id.get(topic.topic_id)) is not None:
                answer.topics.append((yield from self._topic(known.name, topic.topic_id, indexes)))
            else:
                unknown = [
                    OffsetFetchResponsePartitions(index, NOTHING, error_code=ErrorCode.UNKNOWN_TOPIC_ID)
                    for index in indexes
                ]
                answer.topics.append(OffsetFetchResponseTopics(topic_id=topic.topic_id, partitions=unknown))
        return answer

    def _topic(self, name: str, topic_id: bytes, indexes: list[int]) -> Steps[OffsetFetchResponseTopics]:
        parts = []
        for first in range(0, len(indexes), _AT_ONCE):
            some = indexes[first : first + _AT_ONCE]
            yield len(some) * RECORD // 2
            parts += [self._partition(name, topic_id, index) for index in some]
        return OffsetFetchResponseTopics(name, topic_id, parts)

    def _partition(self, name: str, topic_id: bytes, index: int) -> OffsetFetchResponsePartitions:
        groups, group_id = self._broker.groups, self._wanted.group_id
        if self._stable and OffsetKey(group_id, name, index) in groups.offsets.open:
            return OffsetFetchResponsePartitions(index, NOTHING, error_code=ErrorCode.UNSTABLE_OFFSET_COMMIT)
        committed = groups.offsets.fetch(group_id, name, topic_id, index)
        if committed is None:
            return OffsetFetchResponsePartitions(index, NOTHING)
        result = OffsetFetchResponsePartitions(index, committed.offset, committed.leader_epoch, committed.metadata)
        resumes = self._wanted.topics is not None
        self.checks += groups.limits.limit(group_id, name, committed, result, resumes=resumes)
        return result


def _id_of(broker: Services, name: str) -> bytes:
    topic = broker.image.topics.get(name)
    return ZERO_UUID if topic is None else topic.topic_id
