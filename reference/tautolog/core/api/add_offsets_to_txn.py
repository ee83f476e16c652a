"""AddOffsetsToTxn, versions 0-4: add the committed offsets of a consumer group to a transaction.

The offsets are records in one partition of `__consumer_offsets`, so this partition takes part in the transaction.
It waits for the markers of the last commit as AddPartitionsToTxn does.
"""

from __future__ import annotations

from functools import partial
from typing import cast

from tautolog.core.api.add_partitions_to_txn import FENCED_SINCE
from tautolog.core.coordinator.journal import partition_of
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest, AddOffsetsToTxnResponse


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Add the partition of the group. The first group creates `__consumer_offsets`."""
    broker.topic_creation.create([OFFSETS_TOPIC], lambda _: _attempt(broker, peer, request))


def _attempt(broker: Services, peer: Peer, request: Request) -> None:
    body = cast("AddOffsetsToTxnRequest", request.body)

    def reply(error: ErrorCode) -> None:
        if error is ErrorCode.PRODUCER_FENCED and request.version < FENCED_SINCE:
            error = ErrorCode.INVALID_PRODUCER_EPOCH
        answer = AddOffsetsToTxnResponse(0, error)
        broker.transactions.journal.reply([body.transactional_id], request.token, answer)

    error = _add(broker, body)
    if error is ErrorCode.CONCURRENT_TRANSACTIONS:
        identity, again = (body.producer_id, body.producer_epoch), partial(_attempt, broker, peer, request)
        broker.transactions.too_early(body.transactional_id, identity, peer.connection, again, partial(reply, error))
    else:
        reply(error)


def _add(broker: Services, body: AddOffsetsToTxnRequest) -> ErrorCode:
    topic = broker.image.topics.get(OFFSETS_TOPIC)
    if topic is None:
        return ErrorCode.COORDINATOR_NOT_AVAILABLE
    found = broker.transactions.check(body.transactional_id, body.producer_id, body.producer_epoch)
    if isinstance(found, ErrorCode):
        return found
    partition = OFFSETS_TOPIC, partition_of(body.group_id, len(topic.partitions))
    return broker.transactions.add(found, [partition], new_epochs=False)
