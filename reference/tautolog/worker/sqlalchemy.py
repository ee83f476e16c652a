"""Lets SQLAlchemy write in the transaction of a message, with the guarantee "inbox" and a store in PostgreSQL."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakKeyDictionary, WeakSet, ref

import sqlalchemy
from attrs import define

from tautolog.worker.errors import UsageError

if sqlalchemy.__version__.startswith(("0.", "1.")):
    raise UsageError(f"tautolog.worker.sqlalchemy needs SQLAlchemy 2, and this is {sqlalchemy.__version__}")

from sqlalchemy import Dialect, Engine, NullPool, event
from sqlalchemy.orm import Session, SessionTransaction, SessionTransactionOrigin

from tautolog.worker.attempt import RUNNING
from tautolog.worker.store.postgresql.connection import AsyncConnection, Attempt, Connection, End
from tautolog.worker.store.postgresql.sqlalchemy_ends import has_changes, install, reason

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncEngine

__all__ = ["create_async_engine", "create_engine", "include_name"]

Kind = TypeVar("Kind", Connection, AsyncConnection)
URL = "postgresql+psycopg://"
_DIALECTS: WeakSet[Dialect] = WeakSet()
"""The dialects of Tautolog's engines. An engine shares its dialect with its connections, and with the results of
`execution_options`."""


def create_engine(**options: Any) -> Engine:
    """An engine for plain handlers. In each attempt, its connection is `message.transaction`, so the worker commits it.

    `options` are passed to SQLAlchemy, for example `json_serializer`. Pool and connection options are not supported.
    """

    def borrow() -> Connection:
        lent = _current(Connection).borrow()
        _configure(lent, engine)
        return lent

    install()
    engine = sqlalchemy.create_engine(URL, creator=borrow, poolclass=NullPool, **_checked(options))
    _DIALECTS.add(engine.dialect)
    return engine


def create_async_engine(**options: Any) -> AsyncEngine:
    """`create_engine` for async handlers."""
    from sqlalchemy.ext import asyncio  # noqa: PLC0415  # it needs greenlet

    async def borrow() -> AsyncConnection:
        lent = await _current(AsyncConnection).borrow()
        _configure(lent, engine.sync_engine)
        return lent

    install()
    engine = asyncio.create_async_engine(URL, async_creator=borrow, poolclass=NullPool, **_checked(options))
    _DIALECTS.add(engine.dialect)
    return engine


def include_name(name: str | None, type_: str, _parents: object) -> bool:
    """For Alembic's `context.configure(include_name=…)`: hides the store's tables, so that no migration drops them."""
    return not (type_ == "table" and (name or "").startswith("tautolog_"))


def _checked(options: dict[str, Any]) -> dict[str, Any]:
    for name in options:
        if name in {"connect_args", "isolation_level"} or name.startswith("pool") or name.endswith("creator"):
            raise UsageError(f"{name}= cannot apply, because the connection is the store's: change the store's URL")
    return options


def _current(kind: type[Kind]) -> Kind:
    attempt = RUNNING.get()
    if not isinstance(attempt, Attempt):
        raise UsageError("this engine works only in a handler, with guarantee='inbox' and store='postgresql://...'")
    connection = attempt.for_message(0, awaited=kind is AsyncConnection)
    if not isinstance(connection, kind):
        raise UsageError("a plain handler needs create_engine(), and an async one create_async_engine()")
    return connection


def _configure(connection: Connection | AsyncConnection, engine: Engine) -> None:
    if context := engine.dialect.create_connect_args(engine.url)[1].get("context"):
        connection.convert_like(context)


# A session begins its transactions and savepoints only with their first statement, and keeps its writes in memory until a flush.
# So the database cannot always undo the records of a session that is rolled back.


@define
class _Section:
    """The entries of the journal from `start` on, which belong to a transaction or a savepoint of a session.

    `is_own` says that its end also ends the transaction in the database. A session that has joined that of a connection does not.
    `has_changes` says that its close would discard changes, which may be older than its first statement.
    `since_commit` has the entries between the session's last commit and this transaction, unless a block has begun it.
    """

    attempt: Attempt
    start: int
    is_own: bool
    has_changes: bool = False
    since_commit: range = range(0)

    def undo(self, end: End) -> None:
        """The transaction has ended without a commit."""
        self.attempt.undo_since(self.start, end)
        if end.explicit or end.error:
            journal = self.attempt.journal
            journal.ambiguous |= journal.after_commit.intersection(self.since_commit)


_SECTIONS: WeakKeyDictionary[SessionTransaction, _Section] = WeakKeyDictionary()
_LAST_COMMITS: WeakKeyDictionary[Session, int] = WeakKeyDictionary()
"""The number of entries at the commit of a session that has begun no transaction since."""


@event.listens_for(Session, "after_transaction_create")
def _begun(session: Session, transaction: SessionTransaction) -> None:
    if not isinstance(attempt := RUNNING.get(), Attempt):
        return
    binds = [bind for bind in (session.bind, *getattr(session, "binds", {}).values()) if bind is not None]
    if any(bind.dialect in _DIALECTS for bind in binds):
        is_own = transaction.parent is None and all(isinstance(bind, Engine) for bind in binds)
        section = _SECTIONS[transaction] = _Section(attempt, len(attempt.journal.entries), is_own)
        committed = _LAST_COMMITS.pop(session, section.start)
        if transaction.origin is SessionTransactionOrigin.AUTOBEGIN:
            section.since_commit = range(committed, section.start)
        session.expunge_all = partial(_expunge_all, ref(session))  # type: ignore[method-assign]  # see there


def _expunge_all(reference: ref[Session]) -> None:
    """`close` begins with this call, and no event comes before it. A cycle would delay the end of a forgotten session."""
    if (session := reference()) is not None:
        _note_changes(session)
        type(session).expunge_all(session)


@event.listens_for(Session, "before_flush")
def _flushing(session: Session, *_: object) -> None:
    if not session.in_nested_transaction():  # only the database knows which savepoints have survived
        _note_changes(session)


def _note_changes(session: Session) -> None:
    transaction = session.get_transaction()
    if transaction is not None and transaction in _SECTIONS and has_changes(session):
        _SECTIONS[transaction].has_changes = True


def _take_innermost(session: Session) -> _Section | None:
    transaction = session.get_nested_transaction() or session.get_transaction()
    return None if transaction is None else _SECTIONS.pop(transaction, None)


@event.listens_for(Session, "after_commit")
def _committed(session: Session) -> None:
    if (section := _take_innermost(session)) and section.is_own:
        section.attempt.kept.update(range(section.start, len(section.attempt.journal.entries)))
        if section.attempt.borrower is None:  # a session without a statement has no connection to commit
            section.attempt.note_commit()
        _LAST_COMMITS[session] = len(section.attempt.journal.entries)


@event.listens_for(Session, "after_rollback")
def _rolled_back(session: Session) -> None:
    """A failed flush comes here at once, so the `rollback()` in the application's `except` block finds nothing to undo."""
    if section := _take_innermost(session):
        section.undo(End(explicit=True))


@event.listens_for(Session, "after_transaction_end")
def _closed(_session: Session, transaction: SessionTransaction) -> None:
    if (section := _SECTIONS.pop(transaction, None)) and section.is_own:
        attempt, end = section.attempt, reason()
        section.undo(end)
        if section.has_changes and not end.error:
            attempt.undo_discarded(section.start)
