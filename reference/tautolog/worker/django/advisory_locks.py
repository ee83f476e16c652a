"""Releases the advisory locks of Django's own connection, because the handler's unlock may have gone to the message's connection.

Such a lock protects the writes of the block, so it must last until the worker's commit. By then the thread may run another handler,
which would share the lock. So a connection that holds one is taken from its thread.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any

import psycopg
from psycopg.pq import TransactionStatus

from tautolog.worker.django.session import discard, rows_of
from tautolog.worker.store.postgresql.connection import Attempt

_HELD = "SELECT 1 FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'advisory'"


def release_after(attempt: Attempt, own: Any) -> None:
    """Call this when the handler has ended."""
    if (driver := own.connection) is None:
        return
    with suppress(psycopg.Error):
        if driver.info.transaction_status == TransactionStatus.IDLE and driver.autocommit:
            if rows_of(driver, _HELD):
                own.connection = None
                own.close()  # the backend forgets that it has set its tenant
                attempt.journal.finalizers.append(partial(_release, driver, getattr(own, "pool", None)))
                if not attempt.open:  # after a timeout, for example, the worker may be past this step
                    attempt.journal.finalize()
            return
    discard(own)


def _release(driver: psycopg.Connection[Any], pool: Any) -> None:
    with suppress(psycopg.Error):  # `close` does not wait for the server, so the next message could find the lock taken
        rows_of(driver, "SELECT pg_advisory_unlock_all()")
    driver.close()
    if pool:
        pool.putconn(driver)
