"""Tells an attempt where SQLAlchemy begins a transaction and why it ends one, because both decide on records (`outbox.Journal`).

The driver gets the same `rollback()` from `session.rollback()`, from `session.close()` and from the pool, and no event of SQLAlchemy
tells them apart. So `install` wraps the public methods that know the reason. The wrappers only note it.

Importing this module only watches the pools. `install` runs when SQLAlchemy first uses the connection of an attempt, so it also works
for an engine that the application has built on `borrow`, and it leaves a process alone that uses SQLAlchemy for something else.
"""

from __future__ import annotations

import contextlib
import functools
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextvars import ContextVar
from typing import Any
from weakref import ref

import sqlalchemy
from sqlalchemy import Engine, Pool, Result, RootTransaction, event
from sqlalchemy.orm import ORMExecuteState, Query, Session, SessionTransaction, SessionTransactionOrigin

from tautolog.worker.attempt import RUNNING
from tautolog.worker.store.postgresql.connection import AsyncConnection, Attempt, Connection, End, closing

_REASON: ContextVar[End | None] = ContextVar("tautolog.worker.end", default=None)
_IS_LOOKUP: ContextVar[bool] = ContextVar("tautolog.worker.lookup", default=False)
"""True within `get`, which loads an expired row with the same event as the read of an attribute does."""
_INSTALLING = threading.Lock()


def reason() -> End:
    """Why SQLAlchemy is ending a transaction now."""
    return _REASON.get() or closing()


def has_changes(session: Session) -> bool:
    """Whether the session has changes that it has not flushed."""
    return bool(session.new or session.deleted or any(map(session.is_modified, session.dirty)))


def install() -> None:
    """Wrap the methods, and listen to the events. A second call does nothing."""
    with _INSTALLING:
        if event.contains(Session, "do_orm_execute", _executing):
            return
        RootTransaction.rollback = _explicit(RootTransaction.rollback)  # type: ignore[method-assign, assignment]  # see above
        RootTransaction.__enter__ = _block(RootTransaction.__enter__)  # type: ignore[method-assign]  # see above
        Session.get, Query.get = _lookup(Session.get), _lookup(Query.get)  # type: ignore[method-assign]  # see above
        with contextlib.suppress(ImportError):  # without greenlet, nobody can use these classes
            from sqlalchemy.ext import asyncio  # noqa: PLC0415  # same

            for kind in (asyncio.AsyncSession, asyncio.AsyncConnection):
                kind.close = _CloseWithException(kind.close)  # type: ignore[method-assign, assignment]  # see above
        event.listen(Engine, "begin", _connection_begins)
        event.listen(Session, "after_transaction_create", _session_begins)
        event.listen(Session, "before_attach", _changing)
        event.listen(Session, "before_flush", _changing)
        event.listen(Session, "do_orm_execute", _executing)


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


def _block(enter: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(enter)
    def noting(self: RootTransaction) -> Any:
        if attempt := _attempt_of(self.connection):
            attempt.note_outermost_block()
        return enter(self)

    return noting


def _lookup(get: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(get)
    def noting(*args: Any, **kwargs: Any) -> Any:
        token = _IS_LOOKUP.set(True)
        try:
            return get(*args, **kwargs)
        finally:
            _IS_LOOKUP.reset(token)

    return noting


class _CloseWithException:
    """The async classes close in another task and in a greenlet, which do not see the caller's exception.

    So the reason is read when the caller looks the method up. A wrapper of `__aexit__` would miss the block that causes `install`.
    """

    def __init__(self, close: Callable[[Any], Awaitable[None]]) -> None:
        self._close = close

    def __get__(self, instance: object, _kind: object = None) -> Callable[..., Awaitable[None]]:
        if instance is None:
            return self._close
        early = reason()

        async def close() -> None:
            with _because(early if early.error else reason()):
                await self._close(instance)

        return close


def _attempt_of(connection: sqlalchemy.Connection) -> Attempt | None:
    """The caller's attempt, if this is its connection."""
    if not isinstance(attempt := RUNNING.get(), Attempt):
        return None
    driver = connection.connection.driver_connection
    return attempt if isinstance(driver, Connection | AsyncConnection) and driver.attempt is attempt else None


def _connection_begins(connection: sqlalchemy.Connection) -> None:
    if attempt := _attempt_of(connection):
        attempt.note_work()


def _session_begins(_session: Session, transaction: SessionTransaction) -> None:
    """A session also begins a transaction to load an attribute. That one counts only when it has a change."""
    if not isinstance(attempt := RUNNING.get(), Attempt) or attempt.since_commit is None:
        return
    attempt.journal.note_next_work()
    is_block = transaction.origin is not SessionTransactionOrigin.AUTOBEGIN
    reference = ref(transaction)  # a forgotten session must be able to end

    def has_begun() -> bool:
        found = reference()
        return found is not None and found.is_active and (is_block or has_changes(found.session))

    attempt.since_commit.append(has_begun)


def _changing(session: Session, *_: object) -> None:
    """The session gets a new object, or flushes. A change that it has already may be from an earlier iteration."""
    if isinstance(attempt := RUNNING.get(), Attempt) and attempt.journal.before_next_work:
        attempt.journal.note_next_work(began_earlier=has_changes(session))


def _executing(state: ORMExecuteState) -> Result[Any] | None:
    """`order.id` after a commit loads the row again, and `order.customer` another one. The handler sees no statement in that."""
    if not isinstance(attempt := RUNNING.get(), Attempt) or attempt.since_commit is None:
        return None
    if not (state.is_column_load or state.is_relationship_load) or has_changes(state.session):
        return None
    if _IS_LOOKUP.get() or getattr(state.statement, "_for_update_arg", None) is not None:
        return None  # the handler itself asks for a row, or for its lock
    with attempt.no_work():
        return state.invoke_statement()


@event.listens_for(Pool, "connect")
def _connected(connection: Any, _record: object) -> None:
    if isinstance(lent := getattr(connection, "driver_connection", connection), Connection | AsyncConnection):
        install()
        lent.reason_of_rollback = reason
