"""Produce, versions 0-13: append records to partitions.

The broker advertises versions 0-2, because old clients look for them, but closes the connection when a client uses one. Version 13 names
topics by id.

With `acks=1` the answer comes when the leader has stored the records. With `acks=all` it comes when all in-sync replicas have them and there
are at least `min.insync.replicas` of them.

Transactional records are appended when the transaction coordinator has confirmed their transaction (see `_verified`). Without a
transactional id they are refused with TRANSACTIONAL_ID_AUTHORIZATION_FAILED.

The max timestamp in the header of a batch is corrected. Compressed records that the broker has to read may expand to 32 MiB, or to
`max.message.bytes` if that is more; above it they get MESSAGE_TOO_LARGE. A request may name partitions again 128 times.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final, TypeAlias

from tautolog.core.api._checked import Results, checking_all, is_small
from tautolog.core.api._pending import Pending
from tautolog.core.api._verified import copy_records, not_in_transaction, verified
from tautolog.core.errors import ErrorCode
from tautolog.core.messages.produce import (
    BatchIndexAndErrorMessage,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)
from tautolog.core.metadata.names import INTERNAL
from tautolog.core.node import CONTROLLERS, Disconnect, Peer, Request
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.results import Appended
from tautolog.core.partition.validation import Checked, marked_transactional, marked_zstd
from tautolog.core.quotas import PRODUCED
from tautolog.core.services import Services
from tautolog.core.slices import BUDGET, FILE, Work
from tautolog.core.timers import Action
from tautolog.core.transactions.verification import Errors

ADVERTISED_SINCE = 0

ADMIN_CLIENT_ID: Final = "__admin_client"
"""The client id with which Kafka lets a client write to internal topics."""

_ZSTD_SINCE: Final = 7
_LEADER_SINCE: Final = 10
_IDS_SINCE: Final = 13
_WIDE: Final = 512
"""A request with more batches is appended in slices, `_AT_ONCE` at a time."""
_AT_ONCE: Final = 32
ALL: Final = -1
_NO_LEADER: Final = LeaderIdAndEpoch()


def handle(broker: Services, peer: Peer, request: Request) -> ProduceResponse | None:
    """Append the records of each partition, or answer with an error for it. The error does not affect other partitions."""
    body = request.body
    assert isinstance(body, ProduceRequest)
    results: Results | None
    turns = broker.replicas.turns
    if is_small(body) and not (turns.waiting and peer.connection in turns.waiting):
        results = None
    else:
        results = []
        begin = partial(checking_all, broker, body, results)
        later: Action | None = partial(_verify, broker, peer, request, results)
        if body.transactional_id is None and sum(len(topic.partition_data) for topic in body.topic_data) > _WIDE:
            begin, later = partial(_appending, broker, peer, request, results), None
        if not turns.now_or_later(peer, begin, later):
            copy_records(body)
            return None
    if body.transactional_id is None:
        return _append(broker, peer, request, {}, results)
    _verify(broker, peer, request, results)
    return None


def _verify(broker: Services, peer: Peer, request: Request, results: Results | None) -> None:
    """Append the records and answer, when their transaction is confirmed if they have one."""

    def confirmed(errors: Errors) -> None:
        answer = _append(broker, peer, request, errors, results)
        if answer is not None:
            broker.reply(request.token, answer)

    assert isinstance(request.body, ProduceRequest)
    if request.body.transactional_id is None:
        confirmed({})
    else:
        verified(broker, request, confirmed)


def _append(
    broker: Services, peer: Peer, request: Request, outside: Errors, results: Results | None
) -> ProduceResponse | None:
    """Append the records, except those outside of their transaction. Return the answer, unless it has to wait."""
    body = request.body
    assert isinstance(body, ProduceRequest)
    checks = None if results is None else iter(results)
    topics, late, touched, refused = _store(broker, request, body.topic_data, _refusal_of_all(body), outside, checks)
    response = _conclude(broker, peer, request, topics, late, refused=refused)
    for partition in touched:
        partition.announce()
    return response


def _appending(broker: Services, peer: Peer, request: Request, results: Results) -> Work:
    """Check, append and answer a request with very many batches and without a transaction."""
    body = request.body
    assert isinstance(body, ProduceRequest)
    yield from checking_all(broker, body, results)
    yield BUDGET + 1  # `Turns` does not begin the work again after this, and earlier requests append first
    whole, checks, refused = _refusal_of_all(body), iter(results), False
    topics: list[TopicProduceResponse] = []
    waiting: list[tuple[_Late, int]] = []
    for topic in body.topic_data:
        topics.append(TopicProduceResponse(topic.name, topic.topic_id, []))
        for first in range(0, len(topic.partition_data), _AT_ONCE):
            part = TopicProduceData(topic.name, topic.topic_id, topic.partition_data[first : first + _AT_ONCE])
            (answers,), late, touched, any_refused = _store(broker, request, [part], whole, {}, checks)
            topics[-1].partition_responses += answers.partition_responses
            waiting += [(one, one[0].leader_epoch) for one in late]
            refused |= any_refused
            for partition in touched:
                partition.announce()
            yield len(part.partition_data) * FILE // 2
    late = []
    for (partition, end_offset, answer), leader_epoch in waiting:
        if partition.leads and partition.leader_epoch == leader_epoch:
            late.append((partition, end_offset, answer))
        else:  # other records may have these offsets now
            _refuse(answer, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    response = _conclude(broker, peer, request, topics, late, refused=refused)
    if response is not None:
        broker.reply(request.token, response)


def _store(
    broker: Services,
    request: Request,
    topic_data: list[TopicProduceData],
    whole: ErrorCode,
    outside: Errors,
    checks: Iterator[Checked | None] | None,
) -> tuple[list[TopicProduceResponse], list[_Late], list[Partition], bool]:
    """Append some batches. Return their answers, those that must wait, the changed partitions, and whether any was refused."""
    body = request.body
    assert isinstance(body, ProduceRequest)
    wary = bool(whole) or request.version < _ZSTD_SINCE or not -1 <= body.acks <= 1
    partitions, earlier, now = broker.replicas.partitions, broker.refused_batches, broker.now
    all_replicas = body.acks == ALL
    touched: list[Partition] = []
    uncommitted: list[tuple[Partition, int, int]] = []
    late: list[_Late] = []
    topics = []
    refused = False
    for topic in topic_data:
        name, unknown = (topic.name, ErrorCode.NONE) if request.version < _IDS_SINCE else _name_of(broker, topic)
        internal = name[:2] == "__" and name in INTERNAL
        answers: list[PartitionProduceResponse] = []
        for data in topic.partition_data:
            checked = None if checks is None else next(checks)
            partition = partitions.get((name, data.index)) or broker.replicas.open_now(name, data.index)
            if partition is None:
                appended = Appended(whole or unknown or broker.replicas.missing(name, data.index))
            elif (wary or internal) and (error := whole or _refusal(request, body, data, internal=internal)):
                appended = Appended(error)
            elif not partition.leads or (checks and checked is None):  # it did not lead during the checks
                appended = Appended(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            elif outside and (name, data.index) in outside:
                appended = not_in_transaction(outside[name, data.index])
            elif all_replicas and not partition.has_quorum():
                appended = Appended(ErrorCode.NOT_ENOUGH_REPLICAS, log_start_offset=partition.log.start_offset)
            elif earlier.first and not earlier.admit(topic, data, partition, now.monotonic_ms):
                appended = Appended(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, log_start_offset=partition.log.start_offset)
            else:
                appended = partition.append(data.records, now, checked)
                touched.append(partition)
                if broker.traffic is not None and not appended.error:
                    traffic = broker.traffic[partition.topic_id]
                    traffic.bytes_in += len(data.records or b"")
                    traffic.messages_in += appended.end_offset - appended.base_offset
                if (all_replicas and appended.end_offset > partition.high_watermark) or (
                    partition.flushes is not None and body.acks and appended.end_offset > partition.flushed_offset
                ):
                    uncommitted.append((partition, appended.end_offset, len(answers)))
            if appended.error:
                refused = True
                earlier.add(topic, data, appended.error, now.monotonic_ms)
                if body.transactional_id is not None:  # `verified` checks only the first batch for a partition
                    outside.setdefault((name, data.index), ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
            answers.append(_answer(data.index, appended))
        topics.append(TopicProduceResponse(topic.name, topic.topic_id, answers))
        late += [
            (partition, end_offset, answers[topic_partition]) for partition, end_offset, topic_partition in uncommitted
        ]
        uncommitted.clear()
    return topics, late, touched, refused


def _conclude(
    broker: Services,
    peer: Peer,
    request: Request,
    topics: list[TopicProduceResponse],
    late: list[_Late],
    *,
    refused: bool,
) -> ProduceResponse | None:
    """Return the answer, unless it has to wait or the client wants none."""
    body = request.body
    assert isinstance(body, ProduceRequest)
    response = ProduceResponse(topics, _throttle_ms(broker, peer, request, body), [])
    if late:
        _wait(broker, request, response, late)
    if refused and request.version >= _LEADER_SINCE:
        _name_leaders(broker, peer, response)
    if not body.acks:
        _end_without_answer(broker, peer, request, refused=refused)
    return response if body.acks and not late else None


def _end_without_answer(broker: Services, peer: Peer, request: Request, *, refused: bool) -> None:
    broker.reply(request.token, None)
    if refused:  # the client notices the error only if the connection ends
        broker.outbox.append(Disconnect(peer, "records sent with acks=0 were refused"))


def _name_of(broker: Services, topic: TopicProduceData) -> tuple[str, ErrorCode]:
    """Return the name of a topic that the request names by its id, or an error."""
    known = broker.image.by_id.get(topic.topic_id)
    return (topic.name, ErrorCode.UNKNOWN_TOPIC_ID) if known is None else (known.name, ErrorCode.NONE)


def _throttle_ms(broker: Services, peer: Peer, request: Request, body: ProduceRequest) -> int:
    """Count the records for the quota of the client. Return how long it has to wait."""
    if not broker.image.quotas or peer.listener == CONTROLLERS:  # other brokers send dead letters
        return 0
    size = sum(len(data.records or b"") for topic in body.topic_data for data in topic.partition_data)
    return broker.quotas.count(PRODUCED, peer, request.client_id, size)


_Late: TypeAlias = tuple[Partition, int, PartitionProduceResponse]
"""A partition, the offset after the appended records, and its part of the answer."""


def _wait(broker: Services, request: Request, response: ProduceResponse, late: list[_Late]) -> None:
    """Send the answer when the records of some partitions are committed, or with `acks=1` are synced as `flush.messages` demands."""
    body = request.body
    assert isinstance(body, ProduceRequest)

    def committed(partition: Partition, answer: PartitionProduceResponse, error: ErrorCode) -> None:
        if not error and body.acks == ALL and not partition.has_quorum():
            error = ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
        if error:
            _refuse(answer, error)
        pending.done(answer)

    def timed_out(answer: PartitionProduceResponse) -> None:
        _refuse(answer, ErrorCode.REQUEST_TIMED_OUT)

    parts = [answer for _, _, answer in late]
    pending = Pending(broker, request, response, parts, timeout_ms=body.timeout_ms, late=timed_out)
    for partition, end_offset, answer in late:
        when = partition.when_committed if body.acks == ALL else partition.when_flushed
        when(end_offset, partial(committed, partition, answer))


def _refuse(answer: PartitionProduceResponse, error: ErrorCode) -> None:
    answer.error_code = error
    answer.base_offset = answer.log_start_offset = -1


def _name_leaders(broker: Services, peer: Peer, response: ProduceResponse) -> None:
    """Add the current leaders to the answer for partitions that this broker does not lead (KIP-951)."""
    image = broker.image
    endpoints: dict[int, NodeEndpoint] = {}
    for topic in response.responses:
        known = image.by_id.get(topic.topic_id) or image.topics.get(topic.name)
        for answer in topic.partition_responses:
            if known is not None and answer.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
                state = known.partitions[answer.index]
                answer.current_leader = LeaderIdAndEpoch(state.leader, state.leader_epoch)
                leader = image.brokers.get(state.leader)
                address = None if leader is None else leader.endpoint(peer.listener)
                if leader is not None and address is not None:
                    endpoints[state.leader] = NodeEndpoint(state.leader, *address, leader.rack)
    response.node_endpoints = list(endpoints.values())


def _refusal_of_all(body: ProduceRequest) -> ErrorCode:
    """Return an error for the whole request if it has transactional records and no transactional id."""
    if body.transactional_id is None:
        for topic in body.topic_data:
            for data in topic.partition_data:
                if marked_transactional(data.records):
                    return ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    return ErrorCode.NONE


def _refusal(request: Request, body: ProduceRequest, data: PartitionProduceData, *, internal: bool) -> ErrorCode:
    """Return the error for the records of an existing partition, from the request and without reading the records."""
    if request.version < _ZSTD_SINCE and marked_zstd(data.records):
        return ErrorCode.UNSUPPORTED_COMPRESSION_TYPE
    if not -1 <= body.acks <= 1:
        return ErrorCode.INVALID_REQUIRED_ACKS
    if internal and request.client_id != ADMIN_CLIENT_ID:
        return ErrorCode.INVALID_TOPIC_EXCEPTION
    return ErrorCode.NONE


def _answer(index: int, appended: Appended) -> PartitionProduceResponse:
    errors = appended.record_errors
    return PartitionProduceResponse(
        index,
        appended.error,
        appended.base_offset,
        appended.log_append_time_ms,
        appended.log_start_offset,
        [BatchIndexAndErrorMessage(*error) for error in errors] if errors else [],
        appended.message,
        _NO_LEADER,
    )
