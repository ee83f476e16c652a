"""ListOffsets, versions 1-11: find an offset by its time.

The answer is the first record with this timestamp or a later one. These timestamps have a special meaning:

| timestamp | offset | from version |
|---|---|---|
| -1 | the end | 1 |
| -2 | the start | 1 |
| -3 | the record with the largest timestamp | 7 |
| -4 | the start of the data on the local disk | 8 |
| -5 | the end of the data in tiered storage | 9 |
| -6 | the first record that is not yet in tiered storage | 11 |

There is no tiered storage, so -4 means the same as -2, and the answer to -5 and -6 is empty.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from tautolog.core.errors import ErrorCode
from tautolog.core.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from tautolog.core.node import Peer, Request
from tautolog.core.partition.partition import Partition
from tautolog.core.ports import StorageError
from tautolog.core.records.errors import RecordsError
from tautolog.core.services import Services
from tautolog.core.slices import ENTRY, Work
from tautolog.core.steps import Steps
from tautolog.core.topic_partition import TopicPartition

LATEST: Final = -1
EARLIEST: Final = -2
MAX_TIMESTAMP: Final = -3
EARLIEST_LOCAL: Final = -4
LATEST_TIERED: Final = -5
EARLIEST_PENDING_UPLOAD: Final = -6

_SINCE: Final = {
    LATEST: 1,
    EARLIEST: 1,
    MAX_TIMESTAMP: 7,
    EARLIEST_LOCAL: 8,
    LATEST_TIERED: 9,
    EARLIEST_PENDING_UPLOAD: 11,
}
_NOT_AVAILABLE_SINCE: Final = 5
_READ_COMMITTED: Final = 1
_ANY_REPLICA: Final = -2


def handle(broker: Services, peer: Peer, request: Request) -> ListOffsetsResponse | None:
    """Look up the offset for each requested partition. A duplicate partition gets INVALID_REQUEST."""
    response = ListOffsetsResponse()
    begin, later = partial(_answering, broker, request, response), partial(broker.reply, request.token, response)
    return response if broker.replicas.turns.now_or_later(peer, begin, later) else None


def _answering(broker: Services, request: Request, response: ListOffsetsResponse) -> Work:
    body = request.body
    assert isinstance(body, ListOffsetsRequest)
    named: dict[TopicPartition, int] = {}
    for topic in body.topics:
        for wanted in topic.partitions:
            key = topic.name, wanted.partition_index
            named[key] = named.get(key, 0) + 1
    answers: dict[str, dict[int, ListOffsetsPartitionResponse]] = {}
    for topic in body.topics:
        of_topic = answers.setdefault(topic.name, {})
        for wanted in topic.partitions:
            index = wanted.partition_index
            if named[topic.name, index] > 1:
                answer = ListOffsetsPartitionResponse(index, ErrorCode.INVALID_REQUEST)
            elif wanted.timestamp < 0 and request.version < _SINCE.get(wanted.timestamp, request.version + 1):
                answer = ListOffsetsPartitionResponse(index, ErrorCode.UNSUPPORTED_VERSION)
            else:
                answer = yield from _look_up(broker, request.version, body, topic.name, wanted)
            of_topic[index] = answer
            yield 3 * ENTRY
    response.topics = [ListOffsetsTopicResponse(name, list(found.values())) for name, found in answers.items()]


def _look_up(
    broker: Services, version: int, body: ListOffsetsRequest, topic: str, wanted: ListOffsetsPartition
) -> Steps[ListOffsetsPartitionResponse]:
    """Return the offset for a timestamp or a special timestamp.

    The leader answers with offsets that consumers may read. With the replica id -2, any replica answers for its whole log.
    """
    index, timestamp = wanted.partition_index, wanted.timestamp
    tool = body.replica_id == _ANY_REPLICA
    partition: Partition | ErrorCode | None
    if tool:
        partition = broker.replicas.get(topic, index) or broker.replicas.missing(topic, index)
    else:
        partition = broker.replicas.leader(topic, index, wanted.current_leader_epoch)
    if isinstance(partition, ErrorCode):
        return ListOffsetsPartitionResponse(index, partition)
    log, epoch = partition.log, partition.leader_epoch
    end = partition.last_stable_offset if body.isolation_level == _READ_COMMITTED else partition.high_watermark
    if tool:
        end = log.end_offset
    unknown = ErrorCode.NONE
    if not tool and not partition.knows_committed:
        unknown = ErrorCode.OFFSET_NOT_AVAILABLE if version >= _NOT_AVAILABLE_SINCE else ErrorCode.LEADER_NOT_AVAILABLE
    if timestamp == LATEST and unknown:
        return ListOffsetsPartitionResponse(index, unknown)
    if timestamp == LATEST:
        return ListOffsetsPartitionResponse(index, 0, -1, end, partition.leader_epoch)
    if timestamp in {EARLIEST, EARLIEST_LOCAL}:
        return ListOffsetsPartitionResponse(index, 0, -1, log.start_offset, log.epochs.epoch_at(log.start_offset))
    if timestamp in {LATEST_TIERED, EARLIEST_PENDING_UPLOAD}:
        return ListOffsetsPartitionResponse(index)
    try:
        found = yield from log.searching(None if timestamp == MAX_TIMESTAMP else timestamp)
    except StorageError:
        return ListOffsetsPartitionResponse(index, ErrorCode.KAFKA_STORAGE_ERROR)
    except RecordsError:  # a client can store records that nobody can read, see `partition.validation`
        return ListOffsetsPartitionResponse(index, ErrorCode.CORRUPT_MESSAGE)
    if (
        partition.log is not log
        or partition.leader_epoch != epoch
        or broker.replicas.get(topic, index) is not partition
    ):
        return ListOffsetsPartitionResponse(index, ErrorCode.NOT_LEADER_OR_FOLLOWER)  # it has changed during the search
    if found is None or found.offset >= end:
        return ListOffsetsPartitionResponse(index, unknown)
    return ListOffsetsPartitionResponse(index, 0, found.timestamp, found.offset, found.leader_epoch)
