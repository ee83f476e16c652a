"""KAFKA-17754: version 1 of the transaction protocol cannot tell the transactions of one producer apart.

A producer repeats a request that got no response, and goes on with the same epoch. If the first attempt arrives later, the broker
takes it for a request of the transaction that is open then. So a late EndTxn commits records that the application aborts, or aborts
the first half of what it commits. No broker can prevent that.

A request arrives at most once. So each request without a response excuses one later transaction of its own epoch, and only for what
this kind of request can do. The simulator also requires that a broker has handled such a request during that transaction.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from tautolog.protocol.messages.api_keys import END_TXN, TXN_OFFSET_COMMIT
from tautolog.testing.stateful.model.transactions import Transaction
from tautolog.testing.stateful.model.violations import RequestKind, Suspicion, Violation

FLAW_NAME: Final = "KAFKA-17754"
FLAW: Final = (
    f"{FLAW_NAME}, a known flaw of the protocol: with version 1 of transactions, a request that arrives late "
    "takes effect in a later transaction"
)
API_OF: Final[dict[RequestKind, int]] = {"commit": END_TXN, "abort": END_TXN, "offsets": TXN_OFFSET_COMMIT}


class Blame(NamedTuple):
    """The violations of the brokers, those of the protocol, and the topics of the transactions that late requests have touched."""

    of_brokers: list[Violation]
    of_protocol: list[Violation]
    topics: set[str]


def blame(violations: Iterable[Violation], transactions: Sequence[Transaction]) -> Blame:
    """Divide the violations of a run between the brokers and the protocol."""
    in_flight = [(sender, kind) for sender in transactions if sender.epoch for kind in sender.unanswered]
    arrived: set[Suspicion] = set()
    found = Blame([], [], set())

    def may_have_arrived(number: int, kind: RequestKind) -> bool:
        touched = transactions[number]
        if touched.strays is not None and touched.strays[API_OF[kind]] <= 0:
            return False
        for sender, sent in reversed(in_flight):  # the older requests can explain more, so they are kept
            if (sender.epoch, sent) == (touched.epoch, kind) and sender.number < number:
                in_flight.remove((sender, sent))
                arrived.add((number, kind))
                found.topics.update(touched.topics, sender.topics if kind == "offsets" else ())
                return True
        return False

    for violation in violations:
        suspicions = violation.suspicions
        is_excused = not arrived.isdisjoint(suspicions) or any(may_have_arrived(*what) for what in suspicions)
        (found.of_protocol if is_excused else found.of_brokers).append(violation)
    return found
