"""TxnOffsetCommit, versions 0-6: commit offsets of a consumer group as part of a transaction.

They become the committed offsets of the group when the transaction is committed. From version 5 no AddOffsetsToTxn is necessary before
(KIP-890). From version 3 the request names the member and its generation, so a removed member cannot commit (KIP-447).
Version 6 names topics by id, and has the same errors as OffsetCommit (KIP-1319).
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final, cast

from tautolog.core.coordinator.journal import FINAL
from tautolog.core.groups.group import CommittedOffset
from tautolog.core.groups.offsets import OF_TRANSACTION, SENDS_EPOCHS
from tautolog.core.groups.records import OffsetKey, too_long
from tautolog.core.metadata.image import Topic
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.core.transactions.verification import Errors, Question
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
)
from tautolog.protocol.topic_partition import TopicIdPartition, TopicPartition

_ABORTABLE_SINCE: Final = 4
_ADDS_SINCE: Final = 5
_IDS_SINCE: Final = 6
_ANY_GENERATION: Final = -1


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Commit the offsets when the coordinator has confirmed the transaction."""
    body = cast("TxnOffsetCommitRequest", request.body)
    error = ErrorCode.INVALID_GROUP_ID if too_long(body.group_id) else broker.groups.journal.check(body.group_id)
    partition = None if error else broker.groups.journal.partition(body.group_id)
    if partition is None or not any(_positions(broker, body)):  # without a known partition, no transaction begins
        broker.reply(request.token, _answer(broker, request, error))
        return
    known = partition.log.producers.producers.get(body.producer_id)
    if known is not None and body.producer_epoch < known.epoch:
        broker.reply(request.token, _answer(broker, request, ErrorCode.INVALID_PRODUCER_EPOCH))
        return
    if broker.verification.waits(body.producer_id, partial(handle, broker, peer, request)):
        return
    topic_partition = partition.topic, partition.index

    def verified(errors: Errors) -> None:
        error = (
            _for_client(errors[topic_partition], request.version)
            if topic_partition in errors
            else _refusal(broker, body, request.version)
        )
        if not error:
            _commit(broker, request)
            return
        final = error in FINAL and topic_partition not in errors  # the transaction coordinator has confirmed its own
        broker.groups.journal.reply([body.group_id], request.token, _answer(broker, request, error), final=final)

    if partition.log.producers.in_transaction(body.producer_id, body.producer_epoch):
        verified({})
    else:
        adds = request.version >= _ADDS_SINCE
        question = Question(body.transactional_id, body.producer_id, body.producer_epoch, [topic_partition], adds)
        broker.verification.ask(question, verified)


def _commit(broker: Services, request: Request) -> None:
    """Write the offsets, unless this is the retry of a request that has written them, and respond when they are committed."""
    body, journal, offsets = cast("TxnOffsetCommitRequest", request.body), broker.groups.journal, broker.groups.offsets
    partition = journal.partition(body.group_id)
    assert partition is not None, "this broker is the coordinator"
    response, commits, results = _validate(broker, request, ErrorCode.NONE)
    timeless = {key: committed._replace(timestamp_ms=0) for key, committed in commits.items()}
    content = body.producer_epoch, body.group_id, timeless
    write = partition.unconfirmed.find(body.producer_id, content)
    keys = (OffsetKey(body.group_id, *topic_partition) for topic_partition in commits)
    if write is None or not all(offsets.open.is_latest(key, partition.index, body.producer_id) for key in keys):
        refused = offsets.commit(body.group_id, commits, (body.producer_id, body.producer_epoch))
        if refused or not commits:
            for result in results:
                result.error_code = refused
            journal.reply([body.group_id], request.token, response)
            return
        write = partition.unconfirmed.add(body.producer_id, content, partition.log_end_offset)
    journal.reply_after(partition, write, request.token, response)


def _find(broker: Services, topic: TxnOffsetCommitRequestTopic) -> Topic | None:
    return broker.image.topics.get(topic.name) or broker.image.by_id.get(topic.topic_id)


def _positions(broker: Services, body: TxnOffsetCommitRequest) -> Iterator[tuple[Topic, int, int]]:
    """Yield the offset of each partition that exists."""
    for topic in body.topics:
        known = _find(broker, topic)
        for part in topic.partitions:
            if known is not None and 0 <= part.partition_index < len(known.partitions):
                yield known, part.partition_index, part.committed_offset


def _unchanged(broker: Services, body: TxnOffsetCommitRequest) -> set[TopicIdPartition]:
    member = body.group_id, body.generation_id_or_member_epoch, body.member_id
    return broker.groups.offsets.unchanged(*member, _positions(broker, body))


def _refusal(broker: Services, body: TxnOffsetCommitRequest, version: int) -> ErrorCode:
    """Return whether this member may commit. Old clients do not name the member."""
    if body.generation_id_or_member_epoch == _ANY_GENERATION and not body.member_id and body.group_instance_id is None:
        return broker.groups.journal.check(body.group_id)
    unchanged = _unchanged(broker, body)
    named = [(topic.topic_id, index) for topic, index, _ in _positions(broker, body)]
    partitions = [partition for partition in named if partition not in unchanged]
    like = SENDS_EPOCHS if version >= _IDS_SINCE else OF_TRANSACTION
    error = broker.groups.offsets.check_commit(
        like, body.group_id, body.generation_id_or_member_epoch, body.member_id, body.group_instance_id, partitions
    )
    # The member has the new generation, and nobody has its assignment yet. The next owners will wait for the end of
    # the transaction (KIP-447), and this error would be fatal for the Java producer.
    return ErrorCode.NONE if error is ErrorCode.REBALANCE_IN_PROGRESS else error


def _answer(broker: Services, request: Request, error: ErrorCode) -> TxnOffsetCommitResponse:
    return _validate(broker, request, error)[0]


def _validate(
    broker: Services, request: Request, error: ErrorCode
) -> tuple[TxnOffsetCommitResponse, dict[TopicPartition, CommittedOffset], list[TxnOffsetCommitResponsePartition]]:
    """Return a response with `error`, the offsets to write, and their results. Invalid partitions get an error of their own."""
    body = cast("TxnOffsetCommitRequest", request.body)
    offsets = broker.groups.offsets
    response = TxnOffsetCommitResponse()
    commits: dict[TopicPartition, CommittedOffset] = {}
    results: list[TxnOffsetCommitResponsePartition] = []
    unchanged = set() if error else _unchanged(broker, body)
    for topic in body.topics:
        answer = TxnOffsetCommitResponseTopic(topic.name, topic.topic_id)
        response.topics.append(answer)
        known = _find(broker, topic)
        for part in topic.partitions:
            result = TxnOffsetCommitResponsePartition(part.partition_index, error)
            answer.partitions.append(result)
            metadata = part.committed_metadata or ""
            if known is None and request.version >= _IDS_SINCE:
                result.error_code = ErrorCode.UNKNOWN_TOPIC_ID
            elif known is None or not 0 <= part.partition_index < len(known.partitions):
                result.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            elif not error and not offsets.metadata_fits(metadata, with_expiry=False):
                result.error_code = ErrorCode.OFFSET_METADATA_TOO_LARGE
            elif (known.topic_id, part.partition_index) in unchanged:
                results.append(result)
            else:
                results.append(result)
                commits[known.name, part.partition_index] = CommittedOffset(
                    part.committed_offset,
                    part.committed_leader_epoch,
                    metadata,
                    broker.now.wall_ms,
                    None,
                    known.topic_id,
                )
    return response, commits, results


def _for_client(error: ErrorCode, version: int) -> ErrorCode:
    """Return the error that this version of the request has."""
    if error is ErrorCode.PRODUCER_FENCED:
        return ErrorCode.INVALID_PRODUCER_EPOCH
    if error is ErrorCode.NOT_ENOUGH_REPLICAS:
        return ErrorCode.COORDINATOR_NOT_AVAILABLE
    return (
        ErrorCode.INVALID_TXN_STATE
        if error is ErrorCode.TRANSACTION_ABORTABLE and version < _ABORTABLE_SINCE
        else error
    )
