"""The PostgreSQL connection as one attempt of a handler gets it: it works during this attempt, and never afterwards.

Each attempt gets a new connection object of psycopg around the store's connection of libpq. So libraries accept it, and its settings
end with the attempt. psycopg sends every statement through `wait`, also those of cursors, so this method checks that the attempt still exists.

Only the worker commits. For the handler, `commit` sets a savepoint and `rollback` returns to it, so code that has its own
transactions, such as an ORM, can run. Two of its transactions cannot overlap, because the rollback of one would undo the writes of
both. So a pool gets a second object from `borrow`, and only this one works until it is closed.

The setting `tautolog.sent` has the number for the `Journal` of the attempt, because a rollback restores a setting, too.
Within `pipeline()`, a `ROLLBACK TO` in SQL undoes no records, so a handler must use `transaction()` there.
"""

from __future__ import annotations

import contextlib
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from functools import cache
from typing import Any, NamedTuple, Self, TypeVar

import psycopg
from psycopg import pq, sql
from psycopg.abc import AdaptContext
from psycopg.adapt import AdaptersMap
from psycopg.pq.abc import PGconn, PGresult
from psycopg.rows import tuple_row

from tautolog.worker.attempt import REVOKED, RUNNING, Journal, Revocable, follows
from tautolog.worker.errors import StoreError
from tautolog.worker.store.base import OF_ANOTHER_ATTEMPT
from tautolog.worker.store.postgresql.pool import PooledConnection, checked
from tautolog.worker.store.postgresql.settings import EarlierSettings

ENDED = "the handler has ended the worker's transaction with SQL: call rollback(), or raise an exception"
BORROWED = (
    "the connection of this attempt is borrowed, for example by an open Session of SQLAlchemy, and an attempt has only one transaction: "
    "use that session, or commit or close it first"
)
ISOLATION_LEVELS = ("read uncommitted", "read committed", "repeatable read", "serializable")
WAS_RESET = (
    "the handler has sent RESET ALL after a record, so the worker cannot know whether a rollback has undone this record: "
    "use SET LOCAL, or reset each setting by its name"
)
FIRST_STAMP = "set_config('tautolog.sent', '0', true)"
"""A transaction begins with this, so only a reset makes the setting empty."""
_WRITES = """
SELECT count(*) || ' ' || sum(
    pg_stat_get_xact_tuples_inserted(relation) + pg_stat_get_xact_tuples_updated(relation)
    + pg_stat_get_xact_tuples_deleted(relation)
) FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation'
    AND mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
    AND NOT EXISTS (SELECT FROM pg_class WHERE oid = relation AND relkind = 'S')"""
"""The numbers of write locks and of written rows, or NULL without such a lock. Only a change of them means anything,
because they include what the worker has written, and what the handler has committed."""
NOTE_WRITES = f"""
SELECT set_config('tautolog.writes', ({_WRITES}), true) WHERE pg_current_xact_id_if_assigned() IS NOT NULL"""
HAS_CHANGES = f"""
SELECT CASE WHEN pg_current_xact_id_if_assigned() IS NOT NULL THEN (
    SELECT count(*) > {{savepoints:d}} FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'transactionid'
) AND ({_WRITES}) <> coalesce(current_setting('tautolog.writes', true), '') END"""  # noqa: S608  # constants
"""Whether a close discards changes: the work since `NOTE_WRITES` has a transaction id of its own, and has written.
The id alone proves nothing, because `SELECT … FOR UPDATE` gets one, and so does each 33rd `nextval`."""
SESSION_TIMED_OUT = ("25P03", "25P04")
"""The SQLSTATEs of `idle_in_transaction_session_timeout` and `transaction_timeout`."""
STAMP_SECONDS = 60.0
INTRANS, INERROR = pq.TransactionStatus.INTRANS, pq.TransactionStatus.INERROR

Lent = TypeVar("Lent", bound="_OfAttempt")


class End(NamedTuple):
    """Why the writes of a transaction are undone: by an `explicit` rollback, or by a close, whose cause may be an `error`."""

    explicit: bool = False
    error: BaseException | None = None


def closing() -> End:
    """The reason of a close by the caller. A generator that is closed has not failed."""
    error = sys.exception()
    return End(error=None if isinstance(error, GeneratorExit) else error)


class Attempt(Revocable):
    """The right of one attempt to use a connection. `begin` has the statements that make a new transaction the worker's.

    `has_written` says that these statements write. `on_use` is called before the handler gets an object for the connection.
    `closed` replaces the real connection in such an object when it must no longer work (`closed.py`).

    Attributes:
        error: The last error that the handler got from PostgreSQL.
        revoked: Nothing may be committed.
        restores_session: Code that takes the connection for its own has used it, so its settings and locks must end with the attempt.
        setting_names: Set before a handler that may need `restores_session`. It finds the names of settings in a statement and its values.
        earlier_settings: With `setting_names` and behind a pooler, the settings from before the handler's first statement.
        was_reset: The number for the journal is lost.
        borrower: The result of `borrow`, until it is closed.
        failed_at: The number of entries at the failure of a statement, until its rollback.
        kept: The indexes of the entries that `undo_since` spares, because a commit or a failure has decided on them.
        since_commit: None, unless the handler has run no statement and begun no block since its last `commit`. Then it has a function
            for each session of an ORM, which says whether that has begun something which the database has not seen yet.

    """

    def __init__(
        self,
        link: PooledConnection,
        begin: list[str],
        on_revoke: Callable[[Attempt], None],
        on_use: Callable[[], None],
        closed: PGconn,
        *,
        has_written: bool = False,
    ) -> None:
        self.journal = Journal()
        self.link = link
        self.error: psycopg.Error | None = None
        self.revoked = False
        self.open = True
        self.restores_session = False
        self.setting_names: Callable[[Any, Any], set[str]] | None = None
        self.earlier_settings: EarlierSettings | None = None
        self.was_reset = self._began_with_reset = False
        self.borrower: _OfAttempt | None = None
        self.failed_at: int | None = None
        self.kept: set[int] = set()
        self.since_commit: list[Callable[[], bool]] | None = None
        self._unseen = 0
        self._blocks = 0
        self._begin = begin
        self._on_revoke = on_revoke
        self._on_use = on_use
        self._closed_connection = closed
        self._connection: Connection | AsyncConnection | None = None
        self._lock = threading.Lock()
        self._calls = 0
        self._abandoned = False
        self._used = False
        self._changed = has_written
        self._has_savepoint = False
        self._writes_are_noted = True  # a new transaction has none
        self._settled = 0  # the number of entries at the last `commit` or `rollback`
        self._listeners: tuple[Any, Any] = (None, None)

    def for_message(self, index: int, *, awaited: bool = False) -> Connection | AsyncConnection:  # noqa: ARG002  # one for the batch
        """Return the connection."""
        if self._connection is None:
            self._on_use()
            self._connection = AsyncConnection(self) if awaited else Connection(self)
        return self._connection

    def seal(self) -> None:
        """Refuse all further calls. Without the real connection, a late `cancel` cannot reach the statement of another attempt."""
        with self._lock:
            self.open = False
        for connection in (self._connection, self.borrower):
            if connection is not None:
                connection.pgconn = self._closed_connection
        self._connection = self.borrower = None

    def lend(self, kind: type[Lent]) -> Lent:
        """Return a second object for the connection. It is the only one that works until `take_back`."""
        self._on_use()
        with self._lock:
            if not self.open:
                raise StoreError(REVOKED)
            if RUNNING.get() not in (None, self):
                raise StoreError(OF_ANOTHER_ATTEMPT)
            if self.borrower is not None or self._calls:
                raise StoreError(BORROWED)
            self._listeners = self.link.pgconn.notice_handler, self.link.pgconn.notify_handler  # psycopg replaces them
            self.borrower = lent = kind(self)
            self.note_work()
            return lent

    def take_back(self, connection: _OfAttempt) -> None:
        """Close this object, if it is the borrowed one."""
        with self._lock:
            if self.open and connection is self.borrower:
                connection.pgconn = self._closed_connection
                self.borrower = None
                self.link.pgconn.notice_handler, self.link.pgconn.notify_handler = self._listeners

    def used_by(self, connection: _OfAttempt) -> Self:
        """Raise `StoreError` if the caller belongs to another attempt, or another object has borrowed the connection."""
        caller = RUNNING.get()
        if caller is not None and caller is not self and self.open:
            raise StoreError(OF_ANOTHER_ATTEMPT)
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
        """Close the connection of a sealed attempt: now, or when the handler's call has noticed the end of the session."""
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
            self._changed = self._used = True
            self.note_work()

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        with self._lock:
            self._calls -= 1
            pgconn = self.link.pgconn
            if pgconn.transaction_status != INERROR and pgconn.pipeline_status != pq.PipelineStatus.ABORTED:
                self.failed_at = None
            elif self.failed_at is None:
                self.failed_at = len(self.journal.entries)
            if self._abandoned and not self._calls:
                self.link.close()
        if isinstance(error, psycopg.Error) and not isinstance(error, psycopg.errors.InFailedSqlTransaction):
            self._note_error(error)

    def _note_error(self, error: psycopg.Error) -> None:
        """After the end of the session, each further call only says that the connection is closed."""
        if self.error is None or self.error.sqlstate not in SESSION_TIMED_OUT:
            self.error = error

    def note_work(self) -> None:
        """The handler runs a statement, or begins a block."""
        if not self._unseen:
            self.since_commit = None
            if self.journal.after_last_commit:
                self.journal.note_next_work()
                self.journal.after_last_commit.clear()

    def note_outermost_block(self) -> None:
        """A `with` block begins a transaction. Its rollback must spare the entries from before it, which no statement precedes."""
        if not self._changed and not self._blocks:
            self.journal.after_failure.update(range(self._settled, len(self.journal.entries)))

    def note_commit(self) -> None:
        """The handler has committed. In a `transaction()` block, the rollback of the block could still undo that."""
        self.since_commit = None if self._blocks else []

    @contextlib.contextmanager
    def no_work(self) -> Iterator[None]:
        """The statements in this block are not the handler's: the worker sends them, or an ORM that loads an attribute."""
        self._unseen += 1
        try:
            yield
        finally:
            self._unseen -= 1

    def note_entry(self, *, explicit: bool = False) -> None:
        """Decide what the new entry belongs to."""
        journal = self.journal
        index, handled = len(journal.entries) - 1, sys.exception()
        if explicit:
            journal.explicit.add(index)
            if self.failed_at is not None:  # this transaction or savepoint cannot commit
                journal.undo(index, index + 1)
            return
        if handled is not None:
            journal.handling[index] = handled
        if self.failed_at is not None:
            self.kept.add(index)
        elif (sessions := self.since_commit) is not None and not any(has_begun() for has_begun in sessions):
            journal.note_after_commit(index)
        elif not self._changed and follows(handled, self.error):  # `except: rollback(); send()`
            journal.after_failure.add(index)

    def stamping(self) -> int | None:
        """The number that the transaction must be told before the next statement of the handler."""
        journal, pgconn = self.journal, self.link.pgconn
        if not journal.unstamped:
            return None
        if self.failed_at is not None:  # only a rollback can follow, and it undoes at least these entries
            journal.undo(max(journal.stamped, self._settled), self.failed_at)
        elif pgconn.transaction_status == INTRANS and not pgconn.pipeline_status:
            return len(journal.entries)
        return None

    def read_settings(self) -> None:
        """Do so before the first statement, because later nobody can tell the session's values from those of a `SET LOCAL`."""
        if self.setting_names is not None and self.earlier_settings is None and not self.link.is_direct:
            self.earlier_settings = EarlierSettings(self.link, self.ask)

    def note_settings(self, connection: Connection, names: Iterable[str]) -> None:
        """The next statement on this connection may change these settings."""
        with self.used_by(connection), connection.lock:
            self.read_settings()
        if self.earlier_settings is not None:
            self.earlier_settings.add(connection, names)

    def restoring(self) -> str:
        """The statement that gives the session its earlier settings after the commit."""
        if self.link.is_direct:
            return "RESET ALL"
        return self.earlier_settings.restoring() if self.earlier_settings else ""

    def stamp(self) -> None:
        """Tell the transaction about new entries of the journal."""
        if number := self.stamping():
            self.stamped(self.ask(_stamping(number)), number)

    def stamped(self, found: str | bytes | None, written: int) -> None:
        """`Journal.stamp`, with the text of the setting. A reset before the first entry has lost nothing."""
        if not found:
            self._began_with_reset |= not self.journal.stamped
            self.was_reset |= not self._began_with_reset
        self.journal.stamp(int(found or 0), written)

    def undo_since(self, start: int, end: End) -> None:
        """Undo the entries of a transaction or savepoint whose end the database may not see.

        It does see the end of each transaction that an entry has named, which may be another one than this.
        """
        if end.explicit or end.error:
            self.journal.undo(start, spared={*self.kept, *self.journal.explicit, *self._reports(end)})

    def undo_discarded(self, start: int) -> None:
        """Undo the entries of a transaction whose changes a close has discarded, except the reports of a failure."""
        self.undo_since(start, End(explicit=True, error=self.error))

    def _reports(self, end: End) -> set[int]:
        return self.journal.added_after(end.error) if end.error else set()

    @contextlib.contextmanager
    def in_savepoint(self, savepoint: psycopg.Transaction | psycopg.AsyncTransaction) -> Iterator[None]:
        """Undo the entries of a block that is rolled back within a pipeline, where `wait` can send no statement."""
        start, in_pipeline = len(self.journal.entries), self.link.pgconn.pipeline_status
        is_undone = True
        self._blocks += 1
        try:
            yield
            is_undone = savepoint.force_rollback
        finally:
            self._blocks -= 1
            if in_pipeline and is_undone:
                self.journal.undo(start, spared=self.kept)

    async def settle_journal(self) -> None:
        """Read the number that has survived. Without it, the transaction cannot commit either, and the store will say why."""
        if (number := self.journal.stamped) and not self.revoked and not self.busy:
            try:
                if self.link.pgconn.transaction_status == INTRANS:
                    self.stamped((await self.link.ask(_stamping(number), STAMP_SECONDS)).get_value(0, 0), number)
            except psycopg.Error as error:
                self._note_error(error)

    def ask(self, statements: str) -> str:
        """Within a call of a plain handler: run statements of the worker, and return the first value of the last one."""
        return (checked([self.link.pgconn.exec_(statements.encode())]).get_value(0, 0) or b"").decode()

    def isolate(self, level: str) -> bool:
        """Give the transaction at least this isolation level. Return False if it is too late, because the handler has used it."""
        used = self._used
        with self:
            if ISOLATION_LEVELS.index(self.ask("SHOW transaction_isolation")) >= ISOLATION_LEVELS.index(level):
                return True
            if not used:
                self.ask(";".join([f"ROLLBACK;BEGIN ISOLATION LEVEL {level}", *self._begin, "SELECT 1"]))
            return not used

    def needs_stamp(self, end: End | None) -> bool:
        """Whether the number must be read and written before a `commit`, for which `end` is None, or before a `rollback`.

        A rollback overwrites the number. So the entries that outlive it, as those before a `commit` do, must not include those
        of a savepoint that was rolled back before. Outside of a pipeline, `wait` reads the number if there is a new entry.
        """
        if self.failed_at is not None or len(self.journal.entries) == self._settled:
            return False
        if end is None:
            return bool(self.link.pgconn.pipeline_status) or not self.journal.unstamped
        return not end.explicit

    def statements(self, end: End | None) -> list[str]:
        """The statements for the handler's `commit` or `rollback`. Call `settled` after them."""
        journal = self.journal
        if not self.open:
            raise StoreError(REVOKED)
        if not self._changed and not journal.unstamped:
            return [] if self._writes_are_noted else self._noting_writes
        if end is None:
            statements = ["RELEASE tautolog"] if self._has_savepoint else []
            return self._joined([*statements, "SAVEPOINT tautolog", *self._noting_writes])
        if self.failed_at is not None:
            journal.undo(self._settled, self.failed_at)
        elif end.explicit or end.error:  # right after a commit, it has no row to undo
            journal.undo(self._settled, spared=self._reports(end) | journal.after_last_commit)
        for index in range(self._settled, len(journal.entries)):
            if index in journal.explicit:  # any end without a commit undoes these
                journal.undo(index, index + 1)
        # A savepoint at the beginning would cost each message a second transaction id.
        statements = ["ROLLBACK TO tautolog"] if self._has_savepoint else ["ROLLBACK AND CHAIN", *self._begin]
        if number := len(journal.entries):
            journal.stamped = number
            statements.append(f"SET LOCAL tautolog.sent = {number:d}")
        if self._may_discard(end) and not self.link.pgconn.pipeline_status:
            statements.insert(0, HAS_CHANGES.format(savepoints=self._has_savepoint))
        return self._joined([*statements, *self._noting_writes])

    def _joined(self, statements: list[str]) -> list[str]:
        """One text, so that no stamp for the record of another thread comes between them. A pipeline takes none."""
        return statements if self.link.pgconn.pipeline_status else [";".join(statements)]

    @property
    def _noting_writes(self) -> list[str]:
        """Only a borrowed connection can be closed, so no other one pays for this query."""
        return [] if self.borrower is None else [NOTE_WRITES]

    def _may_discard(self, end: End) -> bool:
        """Whether this is a close that the handler may take for a commit."""
        is_close = not end.explicit and not end.error
        return is_close and self._changed and self.failed_at is None and self.since_commit is None

    def settled(self, statements: list[str], first: PGresult | None) -> None:
        """Record that the handler's `commit` or `rollback` has succeeded. `first` is the first result of the last text."""
        if first is not None and first.ntuples and first.get_value(0, 0) == b"t":
            self.undo_discarded(self._settled)
        if statements:
            self._has_savepoint |= any("SAVEPOINT tautolog" in text for text in statements)
            self._writes_are_noted = self.borrower is not None
        self._changed = False
        self._settled = len(self.journal.entries)


def _stamping(number: int) -> str:
    return f"SELECT current_setting('tautolog.sent', true), set_config('tautolog.sent', '{number:d}', true)"


class _OfAttempt(psycopg.BaseConnection[Any]):
    """What both kinds of connections share. `attempt` and `reason_of_rollback` are for the helpers for Django and SQLAlchemy."""

    def __init__(self, attempt: Attempt) -> None:
        super().__init__(attempt.link.pgconn)
        self.attempt = attempt
        self.reason_of_rollback: Callable[[], End] = lambda: End(explicit=True)
        self._converting: AdaptersMap | None = None
        self._pipelines: list[Any] = []  # of the open blocks
        vars(psycopg.BaseConnection)["prepare_threshold"].fset(self, None)

    @property
    def adapters(self) -> AdaptersMap:
        """The conversions of values."""
        return self._converting or super().adapters

    def convert_like(self, context: AdaptContext) -> None:
        """Convert values as a connection does that was opened with this argument."""
        self._converting = AdaptersMap(context.adapters)

    @property
    def prepare_threshold(self) -> int | None:
        """None, because the next attempt would use the same names for its prepared statements."""
        return None

    @prepare_threshold.setter
    def prepare_threshold(self, value: int | None) -> None:
        if value is not None:
            raise StoreError("the connection of a handler cannot prepare statements: leave prepare_threshold at None")

    @contextlib.contextmanager
    def configured(self, context: AdaptContext, cursor_factory: Any) -> Iterator[None]:
        """In this block, convert values and make cursors as a connection does that was opened with these arguments."""
        mine: Any = self  # the next base class has the factories
        before = self._converting, mine.cursor_factory, mine.row_factory
        self.convert_like(context)
        mine.cursor_factory, mine.row_factory = cursor_factory, tuple_row
        try:
            yield
        finally:
            self._converting, mine.cursor_factory, mine.row_factory = before

    @contextlib.contextmanager
    def _in_pipeline(self, pipeline: object) -> Iterator[None]:
        self._pipelines.append(pipeline)
        try:
            yield
        finally:
            self._pipelines.pop()

    @property
    def _stamps_before_savepoint(self) -> bool:
        """In a pipeline `wait` stamps nothing, so a failure in the savepoint would also undo the entries before it."""
        return bool(self._pipelines and self.attempt.journal.unstamped) and self.attempt.failed_at is None

    def cursor(self, *args: Any, **kwargs: Any) -> Any:
        if not self.attempt.open:
            raise StoreError(REVOKED)
        return super().cursor(*args, **kwargs)  # type: ignore[misc]  # the next base class has it


class _NotingSettings(psycopg.Cursor[Any]):
    def execute(self, query: Any, params: Any = None, **options: Any) -> Self:
        self._note(query, params)
        return super().execute(query, params, **options)

    def executemany(self, query: Any, params_seq: Iterable[Any], **options: Any) -> None:
        self._note(query, params_seq)
        super().executemany(query, params_seq, **options)

    def _note(self, query: Any, values: Any) -> None:
        connection: Any = self.connection
        statement = query.as_string(self) if isinstance(query, sql.Composable) else query
        if names := connection.attempt.setting_names(statement, values):
            connection.attempt.note_settings(connection, names)


@cache
def _noting_settings(cursor_class: Any) -> Any:
    if not isinstance(cursor_class, type) or issubclass(cursor_class, _NotingSettings):
        return cursor_class
    return type(cursor_class.__name__, (_NotingSettings, cursor_class), {})


class Connection(_OfAttempt, psycopg.Connection[Any]):
    """The `transaction` of a plain handler."""

    def wait(self, *args: Any, **kwargs: Any) -> Any:
        """Exchange data with the server."""
        with self.attempt.used_by(self):
            self.attempt.read_settings()
            self.attempt.stamp()
            return super().wait(*args, **kwargs)

    @property
    def cursor_factory(self) -> Any:
        """The class of cursors."""
        return self._cursor_class if self.attempt.setting_names is None else _noting_settings(self._cursor_class)

    @cursor_factory.setter
    def cursor_factory(self, value: Any) -> None:
        self._cursor_class = value

    @contextlib.contextmanager
    def transaction(self, *args: Any, **kwargs: Any) -> Iterator[psycopg.Transaction]:
        """Set a savepoint."""
        if self._stamps_before_savepoint:
            self._sync()
            self._stamp()
        with super().transaction(*args, **kwargs) as savepoint, self.attempt.in_savepoint(savepoint):
            yield savepoint

    @contextlib.contextmanager
    def pipeline(self) -> Iterator[psycopg.Pipeline]:
        """Begin a block. Its end only waits for the results, so it is no statement."""
        self.attempt.note_work()
        with contextlib.ExitStack() as after, super().pipeline() as pipeline, self._in_pipeline(pipeline):
            yield pipeline
            after.enter_context(self.attempt.no_work())

    def __enter__(self) -> Self:
        self.attempt.note_work()
        return super().__enter__()

    def commit(self) -> None:
        """Protect the writes so far from `rollback`. They are committed with the message, or not at all."""
        self._settle(None)
        self.attempt.note_commit()

    def rollback(self) -> None:
        """Undo the writes since the last `commit`."""
        self._settle(self.reason_of_rollback())

    def borrow(self) -> Connection:
        """Return a connection for a pool, such as that of SQLAlchemy. Its `rollback` undoes only its own writes."""
        lent = self.attempt.lend(Connection)
        try:
            lent._settle(None)  # noqa: SLF001  # this class; it is no commit of the handler
        except BaseException:
            self.attempt.take_back(lent)
            raise
        return lent

    def close(self) -> None:
        """Roll a borrowed connection back, and give it back to the attempt.

        The real connection stays open, because it belongs to the store.
        """
        if self is self.attempt.borrower:
            try:
                with contextlib.suppress(psycopg.Error, StoreError):  # then the attempt cannot commit either
                    self._settle(closing())
            finally:
                self.attempt.take_back(self)

    def _settle(self, end: End | None) -> None:
        attempt, result = self.attempt.used_by(self), None
        with attempt.no_work():
            self._sync()
            if attempt.open and attempt.needs_stamp(end):
                self._stamp()
            for statement in (statements := attempt.statements(end)):
                result = psycopg.Cursor(self).execute(statement.encode()).pgresult
            self._sync()
        attempt.settled(statements, result)

    def _stamp(self) -> None:
        """`Attempt.stamp` with a statement of psycopg, so that it also works in a pipeline."""
        number = len(self.attempt.journal.entries)
        cursor = psycopg.Cursor(self, row_factory=tuple_row).execute(_stamping(number).encode())
        self.attempt.stamped(cursor.fetchall()[0][0], number)

    def _sync(self) -> None:
        """In a pipeline, wait for all results, as `commit` and `rollback` of psycopg do. Otherwise an error could come after them."""
        if self._pipelines:
            self._pipelines[-1].sync()


class AsyncConnection(_OfAttempt, psycopg.AsyncConnection[Any]):
    """The `transaction` of an async handler."""

    async def wait(self, *args: Any, **kwargs: Any) -> Any:
        """Exchange data with the server."""
        with self.attempt.used_by(self):
            if number := self.attempt.stamping():
                self.attempt.stamped(
                    (await self.attempt.link.ask(_stamping(number), STAMP_SECONDS)).get_value(0, 0), number
                )
            return await super().wait(*args, **kwargs)

    @contextlib.asynccontextmanager
    async def transaction(self, *args: Any, **kwargs: Any) -> AsyncIterator[psycopg.AsyncTransaction]:
        """Set a savepoint."""
        if self._stamps_before_savepoint:
            await self._sync()
            await self._stamp()
        async with super().transaction(*args, **kwargs) as savepoint:
            with self.attempt.in_savepoint(savepoint):
                yield savepoint

    @contextlib.asynccontextmanager
    async def pipeline(self) -> AsyncIterator[psycopg.AsyncPipeline]:
        """Begin a block. Its end only waits for the results, so it is no statement."""
        self.attempt.note_work()
        with contextlib.ExitStack() as after:
            async with super().pipeline() as pipeline:
                with self._in_pipeline(pipeline):
                    yield pipeline
                after.enter_context(self.attempt.no_work())

    async def __aenter__(self) -> Self:
        self.attempt.note_work()
        return await super().__aenter__()

    async def commit(self) -> None:
        """Protect the writes so far from `rollback`. They are committed with the message, or not at all."""
        await self._settle(None)
        self.attempt.note_commit()

    async def rollback(self) -> None:
        """Undo the writes since the last `commit`."""
        await self._settle(self.reason_of_rollback())

    async def borrow(self) -> AsyncConnection:
        """Return a connection for a pool, such as that of SQLAlchemy. Its `rollback` undoes only its own writes."""
        lent = self.attempt.lend(AsyncConnection)
        try:
            await lent._settle(None)  # noqa: SLF001  # this class; it is no commit of the handler
        except BaseException:
            self.attempt.take_back(lent)
            raise
        return lent

    async def close(self) -> None:
        """Roll a borrowed connection back, and give it back to the attempt.

        The real connection stays open, because it belongs to the store.
        """
        if self is self.attempt.borrower:
            try:
                with contextlib.suppress(psycopg.Error, StoreError):  # then the attempt cannot commit either
                    await self._settle(closing())
            finally:
                self.attempt.take_back(self)

    async def _settle(self, end: End | None) -> None:
        attempt, result = self.attempt.used_by(self), None
        with attempt.no_work():
            await self._sync()
            if attempt.open and attempt.needs_stamp(end):
                await self._stamp()
            for statement in (statements := attempt.statements(end)):
                result = (await psycopg.AsyncCursor(self).execute(statement.encode())).pgresult
            await self._sync()
        attempt.settled(statements, result)

    async def _stamp(self) -> None:
        number = len(self.attempt.journal.entries)
        cursor = await psycopg.AsyncCursor(self, row_factory=tuple_row).execute(_stamping(number).encode())
        self.attempt.stamped((await cursor.fetchall())[0][0], number)

    async def _sync(self) -> None:
        if self._pipelines:
            await self._pipelines[-1].sync()
