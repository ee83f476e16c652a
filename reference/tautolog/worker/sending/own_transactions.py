"""`worker.send(…, transaction=…)`: adds a record to the outbox, in a transaction that belongs to the application.

It is one INSERT through the caller's own connection. So it needs no thread and no Kafka, and the record shares the fate of the
transaction and of its savepoints. No library is imported here: an object of a library exists only if the application has done so.
"""

from __future__ import annotations

import contextlib
import sqlite3
import sys
import uuid
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from typing import Any

from tautolog.worker.errors import SendError
from tautolog.worker.handling.dead_letters import ID_HEADER, ID_TOPIC_HEADER, REDRIVEN_HEADER
from tautolog.worker.message import CURRENT_RUN, Record
from tautolog.worker.monitoring import tracing
from tautolog.worker.store.base import Revocable
from tautolog.worker.store.outbox import Entry, stored_headers
from tautolog.worker.store.postgresql_text import stored
from tautolog.worker.store.sqlite_outbox import INSERT

NO_TABLE = (
    "this database has no table tautolog_outbox: it must be the store of the worker, with its schema in the search_path; "
    "a worker creates the table when it starts, and so does `tautolog work APP --status`"
)
NOT_IN_RUN = (
    "this transaction takes records only from the worker of its handler, and within its run: "
    "start a thread with asyncio.to_thread, or with contextvars.copy_context().run"
)


def entry_of(record: Record) -> Entry:
    """A record as the stores keep it."""
    fields = record.fields
    headers = stored_headers(fields["headers"], fields.get("partition"), fields.get("timestamp_ms"))
    return Entry(record.topic, fields["key"], fields["value"], headers)


def is_of_run(transaction: Any, outgoing: object) -> bool:
    """Whether this is `message.transaction` of the caller's run. Then the record must keep its turn among the others of the run.

    Raises `SendError` for that of another run, unless it is a connection that can insert the record.
    """
    if (outbox := CURRENT_RUN.get()) is not None and outbox.is_for(outgoing):
        connection = transaction.connection if _is_django(transaction) else transaction
        run = getattr(connection, "run", connection)  # of PostgreSQL
        journal = None if getattr(run, "borrower", None) else getattr(run, "journal", None)
        if transaction is outbox or (journal and journal.entries is outbox.records):
            return True
    if isinstance(transaction, Revocable):
        raise SendError(NOT_IN_RUN)
    return False


def add(transaction: Any, group: str, record: Record) -> Coroutine[Any, Any, None] | None:
    """Insert the record. If the library is async, return the coroutine that does it. Raises `TypeError` and `SendError`."""
    database, execute, awaited = _way(transaction)
    if database not in {"postgresql", "sqlite"}:
        raise TypeError(f"transaction= is one of {database}, but an outbox is in PostgreSQL or SQLite")
    headers = record.fields["headers"]
    # Workers write these beside an id. So the id is that of a message, and a receiver would skip the record or ignore its id.
    if any(name in {ID_TOPIC_HEADER, REDRIVEN_HEADER} for name, _ in headers):
        headers[:] = [one for one in headers if one[0] not in {ID_HEADER, ID_TOPIC_HEADER, REDRIVEN_HEADER}]
    if not any(name == ID_HEADER for name, _ in headers):
        headers += [(ID_HEADER, uuid.uuid4().hex.encode()), (ID_TOPIC_HEADER, record.topic.encode())]
    if span := tracing.begin_record("create", record.topic, record.fields):
        span.end()
    values = (stored(group) if database == "postgresql" else group, *entry_of(record))
    if awaited:
        return _awaited(lambda: execute(values))
    with _explained():
        execute(values)
    return None


async def _awaited(execute: Callable[[], Awaitable[object]]) -> None:
    with _explained():
        await execute()


@contextlib.contextmanager
def _explained() -> Iterator[None]:
    """Other errors stay those of the library, because the application may repeat its transaction after them."""
    try:
        yield
    except Exception as error:
        cause = error.__cause__ or error  # Django and SQLAlchemy wrap the error of the driver
        codes = {getattr(cause, "sqlstate", None), getattr(cause, "pgcode", None)}
        if "42P01" in codes or "no such table: tautolog_outbox" in str(cause):
            raise SendError(NO_TABLE) from error
        raise


def _way(transaction: Any) -> tuple[str, Callable[[tuple[Any, ...]], Any], bool]:
    """The kind of database, a function that inserts the values, and whether its result must be awaited."""
    formatted = INSERT.replace("?", "%s")
    if _is(transaction, "sqlalchemy.orm", "scoped_session") or _is(
        transaction, "sqlalchemy.ext.asyncio", "async_scoped_session"
    ):
        transaction = transaction()
    if isinstance(transaction, sqlite3.Connection):
        return "sqlite", lambda values: transaction.execute(INSERT, values), False
    if _is(transaction, "psycopg", "Connection", "AsyncConnection"):
        awaited = _is(transaction, "psycopg", "AsyncConnection")
        cursor = getattr(sys.modules["psycopg"], "AsyncCursor" if awaited else "Cursor")  # its own may be a raw one
        return "postgresql", lambda values: cursor(transaction).execute(formatted, values), awaited
    awaited = _is(transaction, "sqlalchemy.ext.asyncio", "AsyncSession", "AsyncConnection")
    if awaited or _is(transaction, "sqlalchemy.orm", "Session") or _is(transaction, "sqlalchemy", "Connection"):
        bind = transaction.get_bind() if hasattr(transaction, "get_bind") else transaction
        statement = sys.modules["sqlalchemy"].text(INSERT.replace("?", ":{}").format(*"abcde"))
        return (
            bind.dialect.name,
            lambda values: transaction.execute(statement, dict(zip("abcde", values, strict=True))),
            awaited,
        )
    if _is_django(transaction):

        def insert(values: tuple[Any, ...]) -> None:
            with transaction.cursor() as cursor:
                cursor.execute(formatted, values)

        return transaction.vendor, insert, False
    raise TypeError(
        f"transaction= got a {type(transaction).__name__}: give a connection of psycopg, sqlite3, SQLAlchemy or Django, "
        "or a session of SQLAlchemy"
    )


def _is_django(given: object) -> bool:
    return given is getattr(sys.modules.get("django.db"), "connection", None) or _is(
        given, "django.db.backends.base.base", "BaseDatabaseWrapper"
    )


def _is(given: object, module: str, *names: str) -> bool:
    return module in sys.modules and isinstance(given, tuple(getattr(sys.modules[module], name) for name in names))
