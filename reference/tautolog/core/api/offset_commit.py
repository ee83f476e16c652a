"""OffsetCommit, versions 2-10: store the position of a consumer group.

Version 10 names topics by id. If a topic or partition does not exist, only this partition gets an error. So does one that a member of a
consumer or streams group has lost, unless its position is unchanged. All others are stored together, or none of them.
"""

from __future__ import annotations

from typing import cast

from tautolog.core.coordinator.journal import FINAL
from tautolog.core.groups.group import CommittedOffset
from tautolog.core.metadata.image import Topic
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from tautolog.protocol.topic_partition import TopicPartition

_Asked = tuple[OffsetCommitResponseTopic, Topic, list[OffsetCommitRequestPartition]]


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Commit the offsets. Partitions that do not exist get an error."""
    body = cast("OffsetCommitRequest", request.body)
    answer = _answer(broker, request)
    if answer is not None:
        final = not FINAL.isdisjoint([part.error_code for topic in answer.topics for part in topic.partitions])
        broker.groups.journal.reply([body.group_id], request.token, answer, final=final)


def _answer(broker: Services, request: Request) -> OffsetCommitResponse:
    body = cast("OffsetCommitRequest", request.body)
    response = OffsetCommitResponse()
    asked: list[_Asked] = []
    for wanted in body.topics:
        answer = OffsetCommitResponseTopic(wanted.name, wanted.topic_id)
        response.topics.append(answer)
        topic, error = _find(broker, request.version, wanted)
        here: list[OffsetCommitRequestPartition] = []
        for part in wanted.partitions:
            if topic is not None and 0 <= part.partition_index < len(topic.partitions):
                here.append(part)
            else:
                answer.partitions.append(OffsetCommitResponsePartition(part.partition_index, error))
        if topic is not None and here:
            asked.append((answer, topic, here))
    if asked:
        _commit(broker, request.version, body, asked)
    return response


def _find(broker: Services, version: int, wanted: OffsetCommitRequestTopic) -> tuple[Topic | None, ErrorCode]:
    if version >= 10:
        topic = broker.image.by_id.get(wanted.topic_id)
        return topic, ErrorCode.UNKNOWN_TOPIC_ID if topic is None else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    return broker.image.topics.get(wanted.name), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def _commit(broker: Services, version: int, body: OffsetCommitRequest, asked: list[_Asked]) -> None:
    offsets = broker.groups.offsets
    now_ms = broker.now.wall_ms
    expires_ms = None
    if version <= 4 and body.retention_time_ms != -1:
        expires_ms = min(max(now_ms + body.retention_time_ms, 0), 2**63 - 1)
    member = body.group_id, body.generation_id_or_member_epoch, body.member_id
    positions = [(topic, part.partition_index, part.committed_offset) for _, topic, parts in asked for part in parts]
    unchanged = offsets.unchanged(*member, positions)
    partitions = [(topic.topic_id, index) for topic, index, _ in positions if (topic.topic_id, index) not in unchanged]
    refused = offsets.check_commit(version, *member, body.group_instance_id, partitions)
    # Many programs keep their positions in a map, never remove one, and commit the whole map. They must not lose all their commits.
    owned = offsets.still_owned(*member, partitions) if refused else {}
    if refused and (owned or unchanged) and offsets.check_commit(version, *member, body.group_instance_id, owned):
        owned, unchanged = {}, set()
    commits: dict[TopicPartition, CommittedOffset] = {}
    results: list[OffsetCommitResponsePartition] = []
    notes = {part.committed_metadata or "" for _, _, parts in asked for part in parts}  # usually all are the same
    too_large = {note for note in notes if not offsets.metadata_fits(note, with_expiry=expires_ms is not None)}
    for answer, topic, parts in asked:
        for part in parts:
            result = OffsetCommitResponsePartition(part.partition_index)
            answer.partitions.append(result)
            metadata = part.committed_metadata or ""
            is_unchanged = unchanged and (topic.topic_id, part.partition_index) in unchanged
            if refused and not is_unchanged and (topic.topic_id, part.partition_index) not in owned:
                result.error_code = refused
            elif metadata in too_large:
                result.error_code = ErrorCode.OFFSET_METADATA_TOO_LARGE
            elif is_unchanged:
                results.append(result)
            else:
                results.append(result)
                commits[topic.name, part.partition_index] = CommittedOffset(
                    part.committed_offset, part.committed_leader_epoch, metadata, now_ms, expires_ms, topic.topic_id
                )
    error = offsets.commit(body.group_id, commits)
    for result in results:
        result.error_code = error
