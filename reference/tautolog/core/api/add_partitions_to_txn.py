"""AddPartitionsToTxn, versions 0-5: add partitions to a transaction, before its first record there.

Clients use versions 0-3. Brokers use the later ones: for a client with transaction version 2, and with `verify_only` to ask whether the
partitions take part in the transaction (see `transactions.verification`). If one partition does not exist, none is added.

Right after its commit, a client waits up to 100 ms for the markers, where Kafka answers CONCURRENT_TRANSACTIONS at once.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from tautolog.core.coordinator.journal import FINAL
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
)
from tautolog.protocol.topic_partition import TopicPartition

FENCED_SINCE: Final = 2
"""Older versions have only INVALID_PRODUCER_EPOCH for PRODUCER_FENCED."""
_BY_BROKERS: Final = 4


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Add the partitions, or answer with an error for each of them."""
    body = request.body
    assert isinstance(body, AddPartitionsToTxnRequest)
    if request.version >= _BY_BROKERS:
        results = [AddPartitionsToTxnResult(asked.transactional_id, _add(broker, asked)) for asked in body.transactions]
        names = [asked.transactional_id for asked in body.transactions]
        _reply(broker, request, names, AddPartitionsToTxnResponse(results_by_transaction=results))
        return
    name, identity = (
        body.v3_and_below_transactional_id,
        (body.v3_and_below_producer_id, body.v3_and_below_producer_epoch),
    )
    asked = AddPartitionsToTxnTransaction(name, *identity, topics=body.v3_and_below_topics)
    topics = _add(broker, asked, request.version)
    reply = partial(_reply, broker, request, [name], AddPartitionsToTxnResponse(results_by_topic_v3_and_below=topics))
    errors = (result.partition_error_code for topic in topics for result in topic.results_by_partition)
    if ErrorCode.CONCURRENT_TRANSACTIONS in errors:
        broker.transactions.too_early(name, identity, peer.connection, partial(handle, broker, peer, request), reply)
    else:
        reply()


def _reply(broker: Services, request: Request, names: list[str], answer: AddPartitionsToTxnResponse) -> None:
    topics = answer.results_by_topic_v3_and_below + [
        one for of in answer.results_by_transaction for one in of.topic_results
    ]
    final = any(part.partition_error_code in FINAL for topic in topics for part in topic.results_by_partition)
    broker.transactions.journal.reply(names, request.token, answer, final=final)


def _add(
    broker: Services, asked: AddPartitionsToTxnTransaction, version: int = _BY_BROKERS
) -> list[AddPartitionsToTxnTopicResult]:
    partitions = [(topic.name, index) for topic in asked.topics for index in topic.partitions]
    unknown = {partition for partition in partitions if broker.image.partition(*partition) is None}
    if unknown:
        errors = {
            partition: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            if partition in unknown
            else ErrorCode.OPERATION_NOT_ATTEMPTED
            for partition in partitions
        }
    else:
        errors = _errors(broker, asked, partitions, version)
    return _results(asked.topics, errors)


def _errors(
    broker: Services, asked: AddPartitionsToTxnTransaction, partitions: Sequence[TopicPartition], version: int
) -> dict[TopicPartition, ErrorCode]:
    transactions = broker.transactions
    found = transactions.check(asked.transactional_id, asked.producer_id, asked.producer_epoch)
    if isinstance(found, ErrorCode):
        if found is ErrorCode.PRODUCER_FENCED and version < FENCED_SINCE:
            found = ErrorCode.INVALID_PRODUCER_EPOCH
        return dict.fromkeys(partitions, found)
    if asked.verify_only:
        known = found.open_in
        return {
            partition: ErrorCode.NONE if partition in known else ErrorCode.TRANSACTION_ABORTABLE
            for partition in partitions
        }
    return dict.fromkeys(partitions, transactions.add(found, partitions, new_epochs=version >= _BY_BROKERS))


def _results(
    topics: Sequence[AddPartitionsToTxnTopic], errors: dict[TopicPartition, ErrorCode]
) -> list[AddPartitionsToTxnTopicResult]:
    return [
        AddPartitionsToTxnTopicResult(
            topic.name,
            [AddPartitionsToTxnPartitionResult(index, errors[topic.name, index]) for index in topic.partitions],
        )
        for topic in topics
    ]
