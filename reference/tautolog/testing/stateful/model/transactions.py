"""The outcomes of transactions, and which producer owns a transactional id."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from math import inf
from typing import Literal

import attrs

from tautolog.testing.stateful.model.violations import RequestKind, Suspicion, Violation, Violations
from tautolog.testing.stateful.results import Status


@attrs.define(eq=False)
class Ownership:
    """A producer owns its transactional id from the response to its first InitProducerId, until it starts anew."""

    transactional_id: str
    is_fenced: bool = False


@attrs.define(eq=False)
class Transaction:
    """A transaction of the model. Its state is `committing` from the call of the commit until a client sees the outcome."""

    number: int
    transactional_id: str
    state: Literal["open", "committing", "committed", "aborted"] = "open"
    status: Status = "unknown"
    """What its producer was told. `state` can also come from a consumer or from the next producer."""
    ownership: Ownership | None = None
    topics: set[str] = attrs.field(factory=set)
    """The topics of its records and its offsets."""
    epoch: tuple[int, int] | None = None
    """The producer id and the epoch, if it uses version 1 of transactions, where later transactions can have the same."""
    unanswered: list[RequestKind] = attrs.field(factory=list)
    """Its requests that got no response."""
    strays: Counter[int] | None = None
    """By API key, the requests of earlier transactions that reached a broker while it ran. Only the simulator can count them."""
    client: str = ""
    asked_to_commit: bool = False
    visible_since: float = inf
    """The moment at which a client first got one of its records or offsets."""

    def seen(self, moment: float) -> None:
        """A client has got a part of it, so all its other parts are committed, too."""
        self.state, self.visible_since = "committed", min(self.visible_since, moment)

    @property
    def may_commit(self) -> bool:
        """Whether its records and offsets may be visible."""
        return self.state in {"committing", "committed"}

    def if_visible(self) -> tuple[Suspicion, ...]:
        """What would explain that a part of it is visible without a commit."""
        return ((self.number, "commit"),)

    def if_missing(self) -> tuple[Suspicion, ...]:
        """What would explain that a part of it is missing. Unless the commit succeeded, a stray commit may have shown the other part."""
        return ((self.number, "abort"), *(() if self.status == "ok" else self.if_visible()))


class TransactionsModel:
    """All transactions of a run."""

    def __init__(self, violations: Violations) -> None:
        self.begun: list[Transaction] = []
        """By their numbers."""
        self._violations = violations
        self._ownerships: list[Ownership] = []

    def begin(self, transactional_id: str, client: str = "", *, sees_arrivals: bool = False) -> Transaction:
        """A producer begins a transaction. If the test `sees_arrivals`, it will report each `stray_arrived`."""
        strays = Counter[int]() if sees_arrivals else None
        self.begun.append(Transaction(len(self.begun), transactional_id, client=client, strays=strays))
        return self.begun[-1]

    def shares_epoch(self, transaction: Transaction, epoch: tuple[int, int]) -> None:
        """The transaction has a producer id and an epoch that later ones can have, too."""
        transaction.epoch = epoch

    def got_no_response(self, transaction: Transaction, request: RequestKind) -> None:
        """The producer has given up an attempt of a request, which may still arrive."""
        transaction.unanswered.append(request)

    def stray_arrived(self, transaction: Transaction, api: int, epoch: tuple[int, int]) -> None:
        """A request that the producer has sent before this transaction has reached a broker."""
        if transaction.strays is not None and epoch == transaction.epoch and transaction.status == "unknown":
            transaction.strays[api] += 1

    def end(self, transaction: Transaction, *, commit: bool) -> None:
        """A producer asks to commit or to abort."""
        if transaction.state == "open":
            transaction.state, transaction.asked_to_commit = "committing" if commit else "aborted", commit

    def ended(self, transaction: Transaction, status: Status) -> None:
        """The producer knows the outcome: `ok` is a commit, and `refused` an abort."""
        transaction.status = status
        if status != "unknown":
            state: Literal["committed", "aborted"] = "committed" if status == "ok" else "aborted"
            if transaction.state not in {"committing", state}:
                text = f"a transaction of {transaction.transactional_id} was {transaction.state}, and then {state}"
                suspicions = () if status == "ok" else transaction.if_visible()
                self._violations.append(Violation("torn-transaction", text, suspicions=suspicions))
            transaction.state = state

    def initialised(self, transactional_id: str) -> Ownership:
        """A producer has got its transactional id."""
        self._ownerships.append(Ownership(transactional_id))
        return self._ownerships[-1]

    def belongs_to(self, transaction: Transaction, ownership: Ownership) -> None:
        """The transaction runs under this ownership. It cannot commit if the ownership is fenced."""
        transaction.ownership = ownership
        if ownership.is_fenced:
            self.end(transaction, commit=False)

    def ownerships(self, transactional_id: str) -> list[Ownership]:
        """The ownerships that a producer which starts now must fence."""
        return [ownership for ownership in self._ownerships if ownership.transactional_id == transactional_id]

    def fenced(self, ownerships: Sequence[Ownership]) -> None:
        """A new producer has started. The earlier `ownerships` of its transactional id can commit nothing more."""
        for ownership in ownerships:
            ownership.is_fenced = True
        for transaction in self.begun:
            if transaction.ownership in ownerships:
                self.end(transaction, commit=False)
