"""The PostgreSQL connection as one run of a handler gets it: it works during this run, and never afterwards.

Each run gets a new connection object of psycopg around the store's connection of libpq. So libraries accept it, and its settings
end with the run. psycopg sends every statement through `wait`, also those of cursors, so this method checks that the run still exists.

Only the worker commits. For the handler, `commit` sets a savepoint and `rollback` returns to it, so code that has its own
transactions, such as an ORM, runs unchanged. Two of its transactions cannot overlap, because the rollback of one would undo the writes of
both. So a pool gets a second object from `borrow`, and only this one works until it is closed.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import Any, Self, TypeVar

import psycopg
from psycopg import pq
from psycopg.abc import AdaptContext
from psycopg.adapt import AdaptersMap
from psycopg.rows import tuple_row

from tautolog.worker.store.base import REVOKED, Revocable, StoreError
from tautolog.worker.store.postgresql_pool import Link

ENDED = "the handler has ended the worker's transaction with SQL: call rollback(), or raise an exception"
BORROWED = (
    "the connection of this run is borrowed, for example by an open Session of SQLAlchemy, and a run has only one transaction: "
    "use that session, or commit or close it first"
)
CLOSED = pq.PGconn.connect_start(b"=")  # libpq refuses these settings before it opens a socket
CLOSED.finish()

Lent = TypeVar("Lent", bound="_OfRun")


class Run(Revocable):
    """The right of one run to use a connection. `begin` has the statements that make a new transaction the worker's.

    Attributes:
        error: The last error that the handler got from PostgreSQL.
        revoked: Nothing may be committed.
        borrower: The result of `borrow`, until it is closed.

    """

    def __init__(self, link: Link, begin: list[str], on_revoke: Callable[[Run], None]) -> None:
        self.link = link
        self.error: psycopg.Error | None = None
        self.revoked = False
        self.open = True
        self.borrower: _OfRun | None = None
        self._begin = begin
        self._on_revoke = on_revoke
        self._connection: Connection | AsyncConnection | None = None
        self._lock = threading.Lock()
        self._calls = 0
        self._abandoned = False
        self._changed = False
        self._has_savepoint = False
        self._listeners: tuple[Any, Any] = (None, None)

    def for_message(self, index: int, *, awaited: bool = False) -> Connection | AsyncConnection:  # noqa: ARG002  # one for the batch
        """Return the connection."""
        if self._connection is None:
            self._connection = AsyncConnection(self) if awaited else Connection(self)
        return self._connection

    def seal(self) -> None:
        """Refuse all further calls. Without the real connection, a late `cancel` cannot reach the statement of another run."""
        with self._lock:
            self.open = False
        for connection in (self._connection, self.borrower):
            if connection is not None:
                connection.pgconn = CLOSED
        self._connection = self.borrower = None

    def lend(self, kind: type[Lent]) -> Lent:
        """Return a second object for the connection. It is the only one that works until `take_back`."""
        with self._lock:
            if not self.open:
                raise StoreError(REVOKED)
            if self.borrower is not None or self._calls:
                raise StoreError(BORROWED)
            self._listeners = self.link.pgconn.notice_handler, self.link.pgconn.notify_handler  # psycopg replaces them
            self.borrower = lent = kind(self)
            return lent

    def take_back(self, connection: _OfRun) -> None:
        """Close this object, if it is the borrowed one."""
        with self._lock:
            if self.open and connection is self.borrower:
                connection.pgconn, self.borrower = CLOSED, None
                self.link.pgconn.notice_handler, self.link.pgconn.notify_handler = self._listeners

    def used_by(self, connection: _OfRun) -> Self:
        """Raise `StoreError` if another object has borrowed the connection."""
        if self.borrower is not None and self.borrower is not connection:
            raise StoreError(BORROWED)
        return self

    def revoke(self) -> None:
        """Also end the transaction, because its locks may keep the next owner waiting."""
        self.seal()
        if not self.revoked:
            self.revoked = True
            self._on_revoke(self)

    @property
    def busy(self) -> bool:
        """Whether the handler is in the middle of a statement, a `COPY` or a pipeline."""
        pgconn = self.link.pgconn
        return bool(self._calls or pgconn.transaction_status == pq.TransactionStatus.ACTIVE or pgconn.pipeline_status)

    def abandon(self) -> None:
        """Close the connection of a sealed run: now, or when the handler's call has noticed the end of the session."""
        with self._lock:
            self._abandoned = True
            if self._calls:
                self.link.cut()
            else:
                self.link.close()

    def __enter__(self) -> None:
        """Begin a call of the handler."""
        with self._lock:
            if not self.open:
                raise StoreError(REVOKED)
            pgconn = self.link.pgconn
            if pgconn.transaction_status == pq.TransactionStatus.IDLE and not pgconn.pipeline_status:
                raise StoreError(ENDED)
            self._calls += 1
            self._changed = True

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        with self._lock:
            self._calls -= 1
            if self._abandoned and not self._calls:
                self.link.close()
        if isinstance(error, psycopg.Error) and not isinstance(error, psycopg.errors.InFailedSqlTransaction):
            self.error = error

    def statements(self, *, commit: bool) -> list[str]:
        """The statements for the handler's `commit` or `rollback`. Call `settled` after them."""
        if not self.open:
            raise StoreError(REVOKED)
        if not self._changed:
            return []
        if commit:
            return [*(["RELEASE tautolog"] if self._has_savepoint else []), "SAVEPOINT tautolog"]
        # A savepoint at the beginning would cost each message a second transaction id.
        return ["ROLLBACK TO tautolog"] if self._has_savepoint else ["ROLLBACK AND CHAIN", *self._begin]

    def settled(self, *, commit: bool) -> None:
        """Record that the handler's `commit` or `rollback` has succeeded."""
        self._has_savepoint |= commit and self._changed
        self._changed = False


class _OfRun(psycopg.BaseConnection[Any]):
    """What both kinds of connections share."""

    def __init__(self, run: Run) -> None:
        super().__init__(run.link.pgconn)
        self._run = run
        self._prepared.prepare_threshold = None

    @property
    def prepare_threshold(self) -> int | None:
        """None, because the next run would use the same names for its prepared statements."""
        return None

    @prepare_threshold.setter
    def prepare_threshold(self, value: int | None) -> None:
        if value is not None:
            raise StoreError("the connection of a handler cannot prepare statements")

    @contextlib.contextmanager
    def configured(self, context: AdaptContext, cursor_factory: Any) -> Iterator[None]:
        """In this block, convert values and make cursors as a connection does that was opened with these arguments."""
        mine: Any = self  # the next base class has the factories
        before = self._adapters, mine.cursor_factory, mine.row_factory
        self._adapters, mine.cursor_factory, mine.row_factory = AdaptersMap(context.adapters), cursor_factory, tuple_row
        try:
            yield
        finally:
            self._adapters, mine.cursor_factory, mine.row_factory = before

    def cursor(self, *args: Any, **kwargs: Any) -> Any:
        """Return a new cursor."""
        if not self._run.open:
            raise StoreError(REVOKED)
        return super().cursor(*args, **kwargs)  # type: ignore[misc]  # the next base class has it


class Connection(_OfRun, psycopg.Connection[Any]):
    """The `transaction` of a plain handler."""

    def wait(self, *args: Any, **kwargs: Any) -> Any:
        """Exchange data with the server."""
        with self._run.used_by(self):
            return super().wait(*args, **kwargs)

    def commit(self) -> None:
        """Protect the writes so far from `rollback`. They are committed with the message, or not at all."""
        self._settle(commit=True)

    def rollback(self) -> None:
        """Undo the writes since the last `commit`."""
        self._settle(commit=False)

    def borrow(self) -> Connection:
        """Return a connection for a pool, such as that of SQLAlchemy. Its `rollback` undoes only its own writes."""
        lent = self._run.lend(Connection)
        try:
            lent.commit()
        except BaseException:
            self._run.take_back(lent)
            raise
        return lent

    def close(self) -> None:
        """Roll a borrowed connection back, and return it. The real one stays open, because it belongs to the store."""
        if self is self._run.borrower:
            try:
                with contextlib.suppress(psycopg.Error, StoreError):  # then the run cannot commit either
                    self.rollback()
            finally:
                self._run.take_back(self)

    def _settle(self, *, commit: bool) -> None:
        for statement in self._run.used_by(self).statements(commit=commit):
            psycopg.Cursor(self).execute(statement.encode())
        self._run.settled(commit=commit)


class AsyncConnection(_OfRun, psycopg.AsyncConnection[Any]):
    """The `transaction` of an async handler."""

    async def wait(self, *args: Any, **kwargs: Any) -> Any:
        """Exchange data with the server."""
        with self._run.used_by(self):
            return await super().wait(*args, **kwargs)

    async def commit(self) -> None:
        """Protect the writes so far from `rollback`. They are committed with the message, or not at all."""
        await self._settle(commit=True)

    async def rollback(self) -> None:
        """Undo the writes since the last `commit`."""
        await self._settle(commit=False)

    async def borrow(self) -> AsyncConnection:
        """Return a connection for a pool, such as that of SQLAlchemy. Its `rollback` undoes only its own writes."""
        lent = self._run.lend(AsyncConnection)
        try:
            await lent.commit()
        except BaseException:
            self._run.take_back(lent)
            raise
        return lent

    async def close(self) -> None:
        """Roll a borrowed connection back, and return it. The real one stays open, because it belongs to the store."""
        if self is self._run.borrower:
            try:
                with contextlib.suppress(psycopg.Error, StoreError):  # then the run cannot commit either
                    await self.rollback()
            finally:
                self._run.take_back(self)

    async def _settle(self, *, commit: bool) -> None:
        for statement in self._run.used_by(self).statements(commit=commit):
            await psycopg.AsyncCursor(self).execute(statement.encode())
        self._run.settled(commit=commit)
