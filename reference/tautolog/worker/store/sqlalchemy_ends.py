"""Tells an attempt why SQLAlchemy ends a transaction, because only a rollback or an exception undoes its records (`outbox.Journal`).

The driver gets the same `rollback()` from `session.rollback()`, from `session.close()` and from the pool, and no event of SQLAlchemy
tells them apart. So importing this module wraps the public methods that know the reason. The wrappers only note it. They work
for any engine whose connections come from `borrow`, also for one that the application has created itself.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Awaitable, Callable, Iterator
from contextvars import ContextVar
from typing import Any

from sqlalchemy import Pool, RootTransaction, event

from tautolog.worker.store.postgresql_connection import AsyncConnection, Connection, End, closing

_REASON: ContextVar[End | None] = ContextVar("tautolog.worker.end", default=None)


def reason() -> End:
    """Why SQLAlchemy is ending a transaction now."""
    return _REASON.get() or closing()


@contextlib.contextmanager
def _because(end: End) -> Iterator[None]:
    token = _REASON.set(end)
    try:
        yield
    finally:
        _REASON.reset(token)


def _explicit(rollback: Callable[[Any], None]) -> Callable[[Any], None]:
    @functools.wraps(rollback)
    def noting(self: Any) -> None:
        with _because(End(explicit=True)):
            rollback(self)

    return noting


def _with_exception(close: Callable[..., Awaitable[None]]) -> Callable[..., Awaitable[None]]:
    """The async classes close in another task and in a greenlet, which do not see the caller's exception."""

    @functools.wraps(close)
    async def noting(*arguments: Any) -> None:
        with _because(reason()):
            await close(*arguments)

    return noting


@event.listens_for(Pool, "connect")
def _connected(connection: Any, _record: object) -> None:
    if isinstance(lent := getattr(connection, "driver_connection", connection), Connection | AsyncConnection):
        lent.reason_of_rollback = reason


RootTransaction.rollback = _explicit(RootTransaction.rollback)  # type: ignore[method-assign, assignment]  # see above
with contextlib.suppress(ImportError):  # without greenlet, nobody can use these classes
    from sqlalchemy.ext import asyncio

    for _kind in (asyncio.AsyncSession, asyncio.AsyncConnection):
        for _name in ("close", "__aexit__"):
            setattr(_kind, _name, _with_exception(getattr(_kind, _name)))
