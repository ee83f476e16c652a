"""Decides the changes of tiered storage: new remote segments, start offsets, and the end of it for a topic.

The functions read the image and change nothing. A request may arrive late or twice, so each is checked against the current state.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from tautolog.core.configs.tiering import ENABLE, is_true
from tautolog.core.log.epochs import NO_OFFSET
from tautolog.core.metadata.image import Image, Topic
from tautolog.core.metadata.records import (
    ConfigRecord,
    MetadataRecord,
    PartitionChangeRecord,
    RemoteLogRecord,
    RemoteRemovalRecord,
)
from tautolog.core.remote.segments import SEGMENT, RemoteSegment
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_remote_log import AlterRemoteLogRequest
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.QUORUM


def altered(image: Image, body: AlterRemoteLogRequest) -> list[MetadataRecord] | ErrorCode:
    """Return the records for a request, or why it is refused."""
    if body.finished_removal >= 0:
        removal = image.remote_removals.get(body.topic_id)
        # The topic may have been switched off again, or deleted, since this broker has looked at its objects.
        return [removal._replace(done=True)] if removal and removal.offset == body.finished_removal else []
    topic, index = image.by_id.get(body.topic_id), body.partition_index
    if topic is None or not 0 <= index < len(topic.partitions):
        return ErrorCode.UNKNOWN_TOPIC_ID if topic is None else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    partition = topic.partitions[index]
    # A deposed leader may have records that the next one has replaced, and the next one removes the uploads of earlier epochs.
    if (partition.leader, partition.leader_epoch) != (body.broker_id, body.leader_epoch):
        return ErrorCode.FENCED_LEADER_EPOCH
    if not topic.tiered or body.start_offset < 0:
        return ErrorCode.INVALID_REQUEST
    remote = partition.remote
    start_offset = max(remote.start_offset, body.start_offset)
    if body.segment is None:
        return [RemoteLogRecord(topic.topic_id, index, start_offset, [])] if start_offset > remote.start_offset else []
    segment = _segment_of(body)
    # Only after a loss of metadata does a leader publish the upload of an earlier one. No sweep removes those.
    if segment is None or not (
        segment.leader_epoch == body.leader_epoch
        or remote.removed_below_epoch <= segment.leader_epoch < remote.unknown_below_epoch
    ):
        return ErrorCode.INVALID_REQUEST
    # This also refuses the repetition of a request, because its segment has moved the end.
    if segment.base_offset != (start_offset if remote.start_offset < 0 else remote.end_offset):
        return ErrorCode.OFFSET_OUT_OF_RANGE
    return [RemoteLogRecord(topic.topic_id, index, start_offset, [segment])]


def _segment_of(body: AlterRemoteLogRequest) -> RemoteSegment | None:
    try:
        segment = SEGMENT.decode(body.segment or b"")
    except RecordsError:
        return None
    return segment if is_valid(segment) else None


def is_valid(segment: RemoteSegment) -> bool:
    """Whether all brokers can work with a segment. It stays in the metadata for good."""
    epochs = segment.epochs
    return (
        bool(epochs)
        and segment.base_offset == epochs[0].offset <= epochs[-1].offset < segment.end_offset
        and all(earlier.offset < later.offset for earlier, later in pairwise(epochs))
        and min(segment.size_bytes, segment.parts, segment.index_bytes, segment.producers_bytes) > 0
    )


def switched_off(topic: Topic, changes: Sequence[MetadataRecord], offset: int) -> list[MetadataRecord]:
    """Return the records that give up the remote data of a topic, if these changes of its configs switch tiered storage off.

    Each partition begins a new leader epoch. Otherwise an upload that is under way could be published after the topic has switched
    tiered storage on again, although its objects are removed. `offset` is that of the batch in the metadata log.
    """
    values = [change.value for change in changes if isinstance(change, ConfigRecord) and change.name == ENABLE]
    if not topic.tiered or not values or is_true(values[0]):
        return []
    records: list[MetadataRecord] = [RemoteRemovalRecord(topic.topic_id, topic.name, offset)]
    for index, partition in enumerate(topic.partitions):
        records.append(PartitionChangeRecord(index, topic.topic_id, partition.leader))
        records.append(RemoteLogRecord(topic.topic_id, index, NO_OFFSET, [], partition.leader_epoch + 1))
    return records


def deleted(image: Image, topics: Sequence[Topic], offset: int) -> list[MetadataRecord]:
    """Return the records that let a broker remove the objects of deleted topics, also if the store is down now."""
    return [
        RemoteRemovalRecord(topic.topic_id, topic.name, offset)
        for topic in topics
        if topic.tiered or topic.topic_id in image.remote_removals
    ]
