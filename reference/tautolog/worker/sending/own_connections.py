"""The connections and sessions of an application behind one interface, for `worker.send(…, transaction=…)` and `once`.

No library is imported here: an object of a library exists only if the application has done so.
"""

from __future__ import annotations

import contextlib
import itertools
import logging
import re
import sqlite3
import sys
from collections.abc import Callable, Generator, Sequence
from typing import Any, NamedTuple, TypeVar

from tautolog.worker.errors import SendError

log = logging.getLogger("tautolog.worker")

Result = TypeVar("Result")
Rows = Sequence[Sequence[Any]]
Steps = Generator[tuple[str, Sequence[object]], Rows, Result]
"""Yields statements with `?` for their values, and gets their rows. So plain and async libraries share the code."""


class Link(NamedTuple):
    """One connection of the application.

    Attributes:
        kind: "postgresql", "sqlite", or the name of another database.
        driver: The object of the database's driver.
        ask: Runs a statement with its values, and returns its rows.
        is_async: The result of `ask` must be awaited.

    """

    kind: str
    driver: Any
    ask: Callable[[str, Sequence[object]], Any]
    is_async: bool = False

    def run(self, steps: Steps[Result]) -> Result:
        try:
            step = next(steps)
            while True:
                step = steps.send(self.ask(*step))
        except StopIteration as stop:
            return stop.value  # type: ignore[no-any-return]  # it has no type

    async def run_async(self, steps: Steps[Result]) -> Result:
        """`run` for an async library."""
        try:
            step = next(steps)
            while True:
                step = steps.send(await self.ask(*step))
        except StopIteration as stop:
            return stop.value  # type: ignore[no-any-return]  # it has no type


def link_of(given: Any) -> Link:
    """Raises `TypeError`."""
    if isinstance(given, sqlite3.Connection):
        return Link("sqlite", given, _asking(lambda: _plain_cursor(given), "?"))
    if is_instance(given, "psycopg", "Connection"):  # its own cursor may be a raw one, or return dictionaries
        psycopg = sys.modules["psycopg"]
        return Link("postgresql", given, _asking(lambda: psycopg.Cursor(given, row_factory=psycopg.rows.tuple_row)))
    if is_instance(given, "psycopg", "AsyncConnection"):
        return Link("postgresql", given, lambda *step: _ask_psycopg(given, *step), is_async=True)
    if is_instance(given, "psycopg2.extensions", "connection"):
        plain = sys.modules["psycopg2.extensions"].cursor
        return Link("postgresql", given, _asking(lambda: given.cursor(cursor_factory=plain)))
    if is_instance(given, "asyncpg", "Connection"):
        return Link("postgresql", given, lambda text, values: given.fetch(_numbered(text, "$"), *values), is_async=True)
    if is_instance(given, "sqlalchemy", "Connection"):
        return Link(given.dialect.name, given.connection.driver_connection, lambda *step: _ask_sqlalchemy(given, *step))
    if database := django_database(given):
        database.ensure_connection()
        return Link(database.vendor, database.connection, _asking(database.cursor))
    raise TypeError(
        f"transaction= got a {type(given).__name__}: give a connection of psycopg, psycopg2, asyncpg, sqlite3, SQLAlchemy "
        "or Django, or a session of SQLAlchemy"
    )


def engines_of(session: Any) -> list[Any]:
    """The engines or connections to which a session of SQLAlchemy may write. SQLAlchemy 2.0 does not show its `binds`."""
    sqlalchemy, found = sys.modules["sqlalchemy"], []
    # A session that routes knows a write by its class, and the one in SQLAlchemy's manual does not list `Insert`.
    with contextlib.suppress(sqlalchemy.exc.UnboundExecutionError, AssertionError, TypeError):  # it may need a mapper
        found.append(session.get_bind(clause=sqlalchemy.update(sqlalchemy.table("tautolog_outbox"))))
    return list(dict.fromkeys([*found, *getattr(session, "binds", {}).values()]))


def django_database(given: Any) -> Any:
    """The `DatabaseWrapper` that this is or stands for, or None."""
    if (db := sys.modules.get("django.db")) and given is getattr(db, "connection", db):
        return db.connections[db.DEFAULT_DB_ALIAS]
    return given if is_instance(given, "django.db.backends.base.base", "BaseDatabaseWrapper") else None


def check_django(database: Any) -> None:
    """Raise `SendError` if the record would be committed at once, although the caller is in the transaction of another alias."""
    if not database.in_atomic_block and database.get_autocommit():
        for other in sys.modules["django.db"].connections.all(initialized_only=True):
            if other.in_atomic_block:
                raise SendError(
                    f"the open transaction is that of the database {other.alias!r}, so a rollback would not undo a record "
                    f"in {database.alias!r}: pass connections[{other.alias!r}], or open atomic(using={database.alias!r})"
                )
    if database.vendor != "sqlite" or not hasattr(database, "transaction_mode"):  # Django has it since 5.1
        return
    if write_first(database.settings_dict):
        log.warning(
            "the transactions of Django's database %s begin as IMMEDIATE from now on, or else the relay would make some fail: "
            'add "tautolog.worker.django" to INSTALLED_APPS, which does so from the start',
            database.alias,
        )
    if not database.transaction_mode:  # it has connected before
        database.transaction_mode = database.settings_dict["OPTIONS"]["transaction_mode"]


def write_first(settings: dict[str, Any]) -> bool:
    """Let Django's transactions in SQLite take the lock at their beginning, unless the user has chosen. Return whether that is new.

    SQLite refuses the first write of a transaction at once if anybody has committed since its first read, as the relay does.
    """
    is_new = "transaction_mode" not in settings["OPTIONS"]
    settings["OPTIONS"].setdefault("transaction_mode", "IMMEDIATE")
    return is_new


def sqlstate_of(error: BaseException) -> str | None:
    """The error code of PostgreSQL in an error of any library."""
    cause = error.__cause__ or error  # Django and SQLAlchemy wrap the error of the driver
    return getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None)


def is_instance(given: object, module: str, *names: str) -> bool:
    """`isinstance` for the classes of a module that may not be imported."""
    return module in sys.modules and isinstance(given, tuple(getattr(sys.modules[module], name) for name in names))


def _plain_cursor(connection: sqlite3.Connection) -> sqlite3.Cursor:
    cursor = connection.cursor()
    cursor.row_factory = None
    return cursor


def _asking(new_cursor: Callable[[], Any], placeholder: str = "%s") -> Callable[[str, Sequence[object]], Rows]:
    def ask(statement: str, values: Sequence[object]) -> Rows:
        with contextlib.closing(new_cursor()) as cursor:
            cursor.execute(statement.replace("?", placeholder), values)
            return cursor.fetchall() if _has_rows(statement) else []

    return ask


async def _ask_psycopg(connection: Any, statement: str, values: Sequence[object]) -> Rows:
    psycopg = sys.modules["psycopg"]
    cursor = psycopg.AsyncCursor(connection, row_factory=psycopg.rows.tuple_row)
    await cursor.execute(statement.replace("?", "%s"), values)
    return await cursor.fetchall() if _has_rows(statement) else []


def _ask_sqlalchemy(connection: Any, statement: str, values: Sequence[object]) -> Rows:
    named = {f"v{number}": value for number, value in enumerate(values, 1)}
    result = connection.execute(sys.modules["sqlalchemy"].text(_numbered(statement, ":v")), named)
    return result.fetchall() if _has_rows(statement) else []


def _has_rows(statement: str) -> bool:
    """To ask the cursor would end a pipeline's batch."""
    return statement.startswith(("SELECT", "PRAGMA", "WITH"))


def _numbered(statement: str, prefix: str) -> str:
    numbers = itertools.count(1)
    return re.sub(r"\?", lambda _: f"{prefix}{next(numbers)}", statement)
