"""The producers that begin a transaction while the markers of their last commit are on their way, before transaction version 2.

A client that adds a partition behind its commit, on the same connection, knows of the commit. On another connection, the request may be
a late copy, and is only refused.

A busy producer does this in each transaction, and librdkafka sleeps for 20 ms after CONCURRENT_TRANSACTIONS. So the request waits for the
markers. It is handled in the step that completes the commit, or else refused after `WAIT_MS`: no later request overtakes it with an effect.

All transactions of such a producer have the same epoch. If it gives up the transaction that it could not begin, its abort looks like one
of the committed transaction, and INVALID_TXN_STATE would be fatal for it. So the coordinator remembers the attempt. This is only in
memory: a new coordinator refuses the abort, as Apache Kafka always does.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action, Timer

RELOAD_AFTER_EXCEPTION = Part.TRANSACTIONS

WAIT_MS: Final = 100
"""As long as Apache Kafka lets the first batch of a transaction wait for the same reason, with transaction version 2."""


class EarlyBegins:
    """The transactional ids whose last transaction is committed. The coordinator calls `forget` when that changes."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._waiting: dict[str, list[tuple[Action, Timer]]] = {}
        self._committed_on: dict[str, int] = {}
        self._begun: set[str] = set()

    def __contains__(self, name: str) -> bool:
        return name in self._begun

    def committed(self, name: str, connection: int) -> None:
        """A request on this connection has decided the commit."""
        self._committed_on[name] = connection

    def wait(self, name: str, connection: int, again: Action, refuse: Action) -> None:
        """A request on this connection cannot begin a transaction, because markers are missing. Call one of the two actions."""
        if self._committed_on.get(name) != connection:
            refuse()
            return
        self._begun.add(name)
        waiting = self._waiting.setdefault(name, [])

        def time_out() -> None:
            waiting.remove(request)
            refuse()

        request = again, self._runtime.after(WAIT_MS, time_out)
        waiting.append(request)

    def completed(self, name: str) -> None:
        """The markers are written: handle the requests that wait."""
        for again, timer in self._waiting.pop(name, ()):
            again()
            timer.cancel()  # last, so that a request is refused if its handler fails

    def forget(self, name: str) -> None:
        """An abort can no longer be meant for the transaction that could not begin. Requests that still wait will be refused."""
        self._waiting.pop(name, None)
        self._committed_on.pop(name, None)
        self._begun.discard(name)
