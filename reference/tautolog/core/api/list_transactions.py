"""ListTransactions, versions 0-2: the transactions of this broker, filtered by state, producer id, age, or a regular expression."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import cast

from tautolog.common.steps import RECORD
from tautolog.core.api._sliced import in_slices
from tautolog.core.groups.consumer import patterns
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.slices import Work
from tautolog.core.services import Services
from tautolog.core.transactions.transaction import State, Transaction
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.list_transactions import (
    ListTransactionsRequest,
    ListTransactionsResponse,
    TransactionState,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """List the transactions that pass all filters."""

    def work() -> Work:
        answer = yield from _listing(broker, cast("ListTransactionsRequest", request.body))
        broker.reply(request.token, answer)

    in_slices(broker, peer, "ListTransactions", work())


def _listing(broker: Services, body: ListTransactionsRequest) -> Generator[int, None, ListTransactionsResponse]:
    coordinator = broker.transactions
    if coordinator.journal.unread:
        return ListTransactionsResponse(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
    known = dict(coordinator.transactions)
    names: Sequence[str] = list(known)
    if body.transactional_id_pattern:
        try:
            patterns.check(body.transactional_id_pattern)
            names = yield from patterns.searching(body.transactional_id_pattern, names)
        except patterns.BadPattern:
            return ListTransactionsResponse(error_code=ErrorCode.INVALID_REGULAR_EXPRESSION)
    titles = {state.title for state in State}
    states, producer_ids = set(body.state_filters), set(body.producer_id_filters)
    answer = ListTransactionsResponse(0, ErrorCode.NONE, [one for one in body.state_filters if one not in titles])
    for name in names:
        found = known[name]
        if (
            (not states or found.state.title in states)
            and (not producer_ids or found.producer_id in producer_ids)
            and (body.duration_filter < 0 or _age_ms(found, broker.now.wall_ms) > body.duration_filter)
            and coordinator.journal.check(name) is not ErrorCode.NOT_COORDINATOR
        ):
            answer.transaction_states.append(TransactionState(name, found.producer_id, found.state.title))
        yield RECORD
    return answer


def _age_ms(found: Transaction, now_ms: int) -> int:
    """How long a transaction has been open, or -1 if none is."""
    return now_ms - found.started_ms if found.started_ms >= 0 else -1
