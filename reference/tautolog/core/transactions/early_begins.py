"""Remembers the producers that have tried to begin a transaction while the markers of their last commit were on their way.

Before transaction version 2, all transactions of a producer have the same epoch. If such a producer gives up the transaction that it
could not begin, its abort looks like one of the committed transaction, and INVALID_TXN_STATE would be fatal for it. But a client that
adds a partition behind its commit, on the same connection, knows of the commit. On another connection, the request may be a late copy.

This is only in memory: a new coordinator refuses the abort, as Apache Kafka always does.
"""

from __future__ import annotations

from tautolog.core.runtime.reloading import Part

CHANGES = Part.TRANSACTIONS


class EarlyBegins:
    """The transactional ids whose last transaction is committed. The coordinator calls `forget` when that changes."""

    def __init__(self) -> None:
        self._committed_on: dict[str, int] = {}
        self._begun: set[str] = set()

    def __contains__(self, name: str) -> bool:
        return name in self._begun

    def committed(self, name: str, connection: int) -> None:
        """A request on this connection has decided the commit."""
        self._committed_on[name] = connection

    def refused(self, name: str, connection: int) -> None:
        """A request on this connection could not begin a transaction, because markers are missing."""
        if self._committed_on.get(name) == connection:
            self._begun.add(name)

    def forget(self, name: str) -> None:
        """An abort can no longer be meant for the transaction that could not begin."""
        self._committed_on.pop(name, None)
        self._begun.discard(name)
