"""DescribeTransactions, version 0: the state of transactions, by their transactional ids."""

from __future__ import annotations

from itertools import groupby
from operator import itemgetter
from typing import cast

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_transactions import (
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    TopicData,
    TransactionState,
)


def handle(broker: Services, peer: Peer, request: Request) -> DescribeTransactionsResponse:  # noqa: ARG001  # every handler is called alike
    """Describe the transactions that this broker coordinates."""
    body = cast("DescribeTransactionsRequest", request.body)
    return DescribeTransactionsResponse(0, [_describe(broker, name) for name in body.transactional_ids])


def _describe(broker: Services, name: str) -> TransactionState:
    error = ErrorCode.INVALID_REQUEST if not name else broker.transactions.journal.check(name)
    found = broker.transactions.transactions.get(name)
    if error or found is None:
        return TransactionState(error or ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, name)
    return TransactionState(
        ErrorCode.NONE,
        name,
        found.state.title,
        found.timeout_ms,
        found.started_ms,
        found.producer_id,
        found.epoch,
        [
            TopicData(topic, [index for _, index in partitions])
            for topic, partitions in groupby(sorted(found.partitions), itemgetter(0))
        ],
    )
