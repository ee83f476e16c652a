"""Transactions that the PostgreSQL store has begun before an attempt needs them.

While messages wait, a commit also begins the next transaction, which saves one of the three round trips of an attempt. Its `now()` and its
snapshot are those of that commit, so it only fits an attempt that could have begun then: an earlier message with its key must be in them.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import NamedTuple

import psycopg

from tautolog.worker.store.postgresql.pool import ConnectionPool, PooledConnection

KEEP_SECONDS = 0.005
"""A transaction that no attempt takes within this time is rolled back."""
CHAIN_SECONDS = 0.1
"""After this time, a connection ends its chain of transactions, because PgBouncer can only share a connection without a
transaction."""


class Spare(NamedTuple):
    """An open transaction without an attempt. `statements` have begun it, not before the `time.monotonic()` in `sent`."""

    link: PooledConnection
    ticket: int
    statements: str
    sent: float


class Spares:
    """The spare transactions on the connections of `pool`. A rollback gets `seconds` for its answer."""

    def __init__(self, pool: ConnectionPool, seconds: float) -> None:
        self._pool = pool
        self._seconds = seconds
        self._spares: list[Spare] = []
        self._ending: dict[asyncio.Task[None], PooledConnection] = {}
        self._timer: asyncio.TimerHandle | None = None

    def allowed(self, link: PooledConnection) -> bool:
        """Whether this connection may stay out of the pool for a further transaction."""
        if link.last_used is None or self._pool.wanted:
            return False
        return asyncio.get_running_loop().time() < link.last_used + CHAIN_SECONDS

    def keep(self, spare: Spare) -> None:
        """Keep a transaction for the next attempt."""
        self._spares.append(spare)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(KEEP_SECONDS, self._expire)

    async def take(self) -> Spare | None:
        """Return the newest transaction. With None, all connections without an attempt are in the pool, so it opens none too many."""
        while self._ending and not self._spares:
            await asyncio.wait(self._ending)
        return self._spares.pop() if self._spares else None

    def close(self) -> None:
        """Close the connections, which ends their transactions."""
        if self._timer is not None:
            self._timer.cancel()
        for task in self._ending:
            task.cancel()
        while self._spares:
            self._pool.give_back(self._spares.pop().link)

    def _expire(self) -> None:
        self._timer = None
        while self._spares:
            link = self._spares.pop().link
            task = asyncio.create_task(self._roll_back(link))
            self._ending[task] = link
            task.add_done_callback(lambda done: self._pool.give_back(self._ending.pop(done)))

    async def _roll_back(self, link: PooledConnection) -> None:
        with contextlib.suppress(psycopg.Error):
            await link.ask("ROLLBACK", self._seconds)
