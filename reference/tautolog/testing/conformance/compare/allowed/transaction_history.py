"""What the earlier exchanges of an example say about a transactional id."""

from __future__ import annotations

from itertools import takewhile
from typing import Final

from tautolog.testing.conformance.compare.allowed.alternatives import probe
from tautolog.testing.conformance.compare.allowed.entries import Case
from tautolog.testing.conformance.compare.requests import Values
from tautolog.testing.conformance.compare.script import ScriptedExchange, outcome_of

FENCED: Final = frozenset(["PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH"])


def open_transaction(case: Case, producer_id: str) -> Values:
    """The reference's description of the transaction that a producer had open before the request. Empty if none."""
    names = {
        exchange.request.values["transactional_id"]
        for exchange in case.earlier("init_producer_id")
        if (exchange.expected or {}).get("producer_id") == producer_id
    } - {None}
    if not names:
        return {}
    description = probe("describe_transactions", 0, transactional_ids=sorted(names))
    state: Values = case.response_to(description)["transaction_states"][0]
    return state if state["transaction_state"] == "Ongoing" else {}


def is_retry(exchange: ScriptedExchange, case: Case) -> bool:
    """Whether an earlier InitProducerId or EndTxn has returned the same producer id and epoch."""
    earlier = takewhile(lambda other: other is not exchange, case.earlier("end_txn", "init_producer_id"))
    return "producer_epoch" in (exchange.expected or {}) and any(
        other.expected == exchange.expected for other in earlier
    )


def ends_transaction(exchange: ScriptedExchange, case: Case) -> bool:
    """Whether the transactional id of this exchange has no open transaction after it."""
    is_end = exchange.request.api in {"end_txn", "init_producer_id"}
    return is_end and outcome_of(exchange.expected) == "ok" and not is_retry(exchange, case)
