"""ListOffsets, versions 1-11: find an offset by its time.

The answer is the first record with this timestamp or a later one. These timestamps have a special meaning:

| timestamp | offset | from version |
|---|---|---|
| -1 | the end | 1 |
| -2 | the start | 1 |
| -3 | the record with the largest timestamp | 7 |
| -4 | the start of the data on the local disk | 8 |
| -5 | the last record in tiered storage | 9 |
| -6 | the first record that is not yet in tiered storage | 11 |

Without remote segments, -4 means the same as -2, and the answer to -5 is empty. The answer to -6 is empty unless the topic is tiered.
A search that needs the object store fails with REQUEST_TIMED_OUT after the timeout of the request (from version 10), or after
`remote.list.offsets.request.timeout.ms`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from tautolog.common.steps import ENTRY, Steps
from tautolog.core.log.segments.lookup import TimestampOffset
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.tiered_epochs import epoch_at
from tautolog.core.remote import searching
from tautolog.core.remote.searching import Result, Search
from tautolog.core.remote.segments import RemoteSegment
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.slices import Work
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicPartition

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


class _Remote(NamedTuple):
    """A search that goes on in the object store. `answer` converts its result."""

    partition: Partition
    segments: list[RemoteSegment]
    timestamp: int | None
    local: TimestampOffset | None
    answer: Callable[[Result], ListOffsetsPartitionResponse]


_Later: TypeAlias = list[tuple[ListOffsetsTopicResponse, int, _Remote]]
"""Each of them with the place of its answer."""


def handle(broker: Services, peer: Peer, request: Request) -> ListOffsetsResponse | None:
    """Look up the offset for each requested partition. A duplicate partition gets INVALID_REQUEST."""
    response = ListOffsetsResponse()
    later: _Later = []
    begin = partial(_answering, broker, request, response, later)
    finish = partial(_finish, broker, request, response, later)
    if broker.replicas.long_requests.now_or_later(peer, begin, finish):
        if not later:
            return response
        finish()
    return None


def _finish(broker: Services, request: Request, response: ListOffsetsResponse, later: _Later) -> None:
    """Answer after the remote searches. They wait outside of the line of long requests, which must not depend on the store."""
    body, left = request.body, len(later)
    assert isinstance(body, ListOffsetsRequest)

    def found(topic: ListOffsetsTopicResponse, place: int, remote: _Remote, result: Result) -> None:
        nonlocal left
        topic.partitions[place], left = remote.answer(result), left - 1
        if not left:
            broker.answer(request, response)

    timeout_ms = body.timeout_ms if body.timeout_ms > 0 else broker.config.get_int(searching.TIMEOUT)
    for topic, place, remote in later:
        then = partial(found, topic, place, remote)
        search = Search(remote.partition, remote.segments, remote.timestamp, remote.local, then)
        broker.replicas.searches.add(search, timeout_ms)
    if not later:
        broker.answer(request, response)


def _answering(broker: Services, request: Request, response: ListOffsetsResponse, later: _Later) -> Work:
    body = request.body
    assert isinstance(body, ListOffsetsRequest)
    named: dict[TopicPartition, int] = {}
    for topic in body.topics:
        for wanted in topic.partitions:
            key = topic.name, wanted.partition_index
            named[key] = named.get(key, 0) + 1
    answers: dict[str, dict[int, ListOffsetsPartitionResponse | _Remote]] = {}
    for topic in body.topics:
        of_topic = answers.setdefault(topic.name, {})
        for wanted in topic.partitions:
            index = wanted.partition_index
            answer: ListOffsetsPartitionResponse | _Remote
            if named[topic.name, index] > 1:
                answer = ListOffsetsPartitionResponse(index, ErrorCode.INVALID_REQUEST)
            elif wanted.timestamp < 0 and request.version < _SINCE.get(wanted.timestamp, request.version + 1):
                answer = ListOffsetsPartitionResponse(index, ErrorCode.UNSUPPORTED_VERSION)
            else:
                answer = yield from _look_up(broker, request.version, body, topic.name, wanted)
            of_topic[index] = answer
            yield 3 * ENTRY
    response.topics = [ListOffsetsTopicResponse(name, []) for name in answers]
    for result in response.topics:
        for place, (index, answer) in enumerate(answers[result.name].items()):
            if isinstance(answer, _Remote):
                later.append((result, place, answer))
            result.partitions.append(ListOffsetsPartitionResponse(index) if isinstance(answer, _Remote) else answer)


def _look_up(
    broker: Services, version: int, body: ListOffsetsRequest, topic: str, wanted: ListOffsetsPartition
) -> Steps[ListOffsetsPartitionResponse | _Remote]:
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
    unknown = ErrorCode.NONE
    if not tool and not partition.knows_committed:
        unknown = ErrorCode.OFFSET_NOT_AVAILABLE if version >= _NOT_AVAILABLE_SINCE else ErrorCode.LEADER_NOT_AVAILABLE
    if timestamp == LATEST and unknown:
        return ListOffsetsPartitionResponse(index, unknown)
    if timestamp == LATEST:
        return ListOffsetsPartitionResponse(index, 0, -1, _end(partition, body), partition.leader_epoch)
    if timestamp in {EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD}:
        offset = _border(partition, timestamp)
        return ListOffsetsPartitionResponse(index, 0, -1, offset, epoch_at(partition, offset) if offset >= 0 else -1)

    def answer(found: Result) -> ListOffsetsPartitionResponse:
        if isinstance(found, ErrorCode):
            return ListOffsetsPartitionResponse(index, found)
        moved = partition.log is not log or partition.leader_epoch != epoch or not (tool or partition.leads)
        if moved or broker.replicas.get(topic, index) is not partition:  # it has changed during the search
            return ListOffsetsPartitionResponse(index, ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if found is None or found.offset >= _end(partition, body):  # the search has also seen later records
            return ListOffsetsPartitionResponse(index, unknown)
        return ListOffsetsPartitionResponse(index, 0, found.timestamp, found.offset, found.leader_epoch)

    time = None if timestamp == MAX_TIMESTAMP else timestamp
    try:
        local = yield from log.reader.searching(time, partition.log_start_offset)
    except StorageError:
        return answer(ErrorCode.KAFKA_STORAGE_ERROR)
    except RecordsError:  # a client can store records that nobody can read, see `partition.validation`
        return answer(ErrorCode.CORRUPT_MESSAGE)
    if segments := searching.candidates(partition, time, local):
        yield len(partition.remote.segments) // 8
        return _Remote(partition, segments, time, local, answer)
    return answer(local)


def _end(partition: Partition, body: ListOffsetsRequest) -> int:
    """Return the offset up to which this client may read now."""
    if body.replica_id == _ANY_REPLICA:
        return partition.log.end_offset
    return partition.last_stable_offset if body.isolation_level == _READ_COMMITTED else partition.high_watermark


def _border(partition: Partition, timestamp: int) -> int:
    """Return an end of the local or the remote records, or -1."""
    remote, start_offset = partition.remote, partition.log_start_offset
    if timestamp == EARLIEST:
        return start_offset
    if timestamp == EARLIEST_LOCAL:
        return max(start_offset, partition.log.start_offset)
    if timestamp == LATEST_TIERED:
        return remote.end_offset - 1 if remote.segments else -1
    return max(remote.end_offset, start_offset) if partition.log.config.remote_storage_enable else -1
