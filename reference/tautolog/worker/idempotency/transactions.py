"""The outermost transaction of psycopg, SQLAlchemy or Django, around a `Block`. Only the application's own library is imported."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager, contextmanager
from importlib import import_module
from typing import Any

from tautolog.worker.errors import UsageError
from tautolog.worker.idempotency.block import COMMITS, ROLLED_BACK, Block, explaining_errors
from tautolog.worker.sending.own_connections import Link, django_database, engines_of, is_instance, link_of

ALREADY_OPEN = (
    "once must begin its own transaction, or the end of its block would not commit, but this connection or session is already in one: "
    "commit or roll back before the block, and do not share the connection between handlers"
)
OF_WORKER = 'this connection is the worker\'s transaction for guarantee="inbox", which needs no once: give once a connection of your own'
AUTOCOMMIT = 'once needs a transaction, but this engine or connection has isolation_level="AUTOCOMMIT"'
SEVERAL_ENGINES = "once needs a session with exactly one engine, because two databases cannot commit together"
WRONG_KIND = (
    "once got a {}: use `with` for Django's connection, psycopg's Connection, or SQLAlchemy's Session or Connection, "
    "and `async with` for an AsyncConnection or an AsyncSession"
)
_reserved: dict[object, Block] = {}


def plain(given: Any, block: Block) -> AbstractContextManager[Any]:
    """The transaction for `with`. It yields the result of `Block.begin`."""
    if is_instance(given, "psycopg", "Connection"):
        return _in_psycopg(given, block)
    if is_instance(given, "sqlalchemy.orm", "scoped_session"):
        given = given()
    if is_instance(given, "sqlalchemy.orm", "Session") or is_instance(given, "sqlalchemy", "Connection"):
        return _in_sqlalchemy(given, block)
    if database := django_database(given):
        return _in_django(database, block)
    raise TypeError(WRONG_KIND.format(type(given).__name__))


@asynccontextmanager
async def awaited(given: Any, block: Block) -> AsyncIterator[Any]:
    """The transaction for `async with`."""
    if is_instance(given, "sqlalchemy.ext.asyncio", "async_scoped_session"):
        given = given()
    if is_instance(given, "psycopg", "AsyncConnection"):
        with _reserving(given, block):
            link = _idle_link(given)
            async with given.transaction():
                with explaining_errors():
                    new = await link.run_async(block.begin(link))
                yield new
                with explaining_errors():
                    await link.run_async(block.end())
    elif is_instance(given, "sqlalchemy.ext.asyncio", "AsyncSession", "AsyncConnection"):
        stack = ExitStack()
        new = await given.run_sync(lambda inner: stack.enter_context(_in_sqlalchemy(inner, block)))
        try:
            yield new
        except BaseException:
            await given.run_sync(lambda _, failure: stack.__exit__(*failure), sys.exc_info())
            raise
        await given.run_sync(lambda _: stack.close())
    else:
        raise TypeError(WRONG_KIND.format(type(given).__name__))


@contextmanager
def _in_psycopg(connection: Any, block: Block) -> Iterator[Any]:
    with _reserving(connection, block):
        link = _idle_link(connection)
        with connection.transaction(), _claimed(link, block) as new:
            yield new


@contextmanager
def _in_django(database: Any, block: Block) -> Iterator[Any]:
    link = _own_link(database)
    if not database.get_autocommit():
        raise UsageError(ALREADY_OPEN)
    with import_module("django.db.transaction").atomic(database.alias), _claimed(link, block) as new:
        database.on_commit(block.note_commit)  # a later callback may raise an exception
        yield new
        if database.get_rollback():
            raise UsageError(ROLLED_BACK)


@contextmanager
def _in_sqlalchemy(given: Any, block: Block) -> Iterator[Any]:
    sqlalchemy, is_session = sys.modules["sqlalchemy"], is_instance(given, "sqlalchemy.orm", "Session")
    binds = engines_of(given) if is_session else [given]
    if len(binds) != 1:
        raise UsageError(SEVERAL_ENGINES)
    if given.in_transaction() or (isinstance(binds[0], sqlalchemy.Connection) and binds[0].in_transaction()):
        raise UsageError(ALREADY_OPEN)

    def refuse_commit(connection: Any) -> None:
        connection.connection.rollback()  # SQLAlchemy assumes that a failed commit has ended the transaction
        raise block.refusal(COMMITS)

    with _reserving(given, block), given.begin() as transaction:
        connection = given.connection(bind_arguments={"bind": binds[0]}) if is_session else given
        link = _own_link(connection)
        if getattr(connection.connection.dbapi_connection, "autocommit", False):
            raise UsageError(AUTOCOMMIT)
        with _claimed(link, block) as new:
            sqlalchemy.event.listen(connection, "commit", refuse_commit)
            try:
                yield new
            finally:
                sqlalchemy.event.remove(connection, "commit", refuse_commit)
            if not transaction.is_active:
                raise UsageError(ROLLED_BACK)
            if is_session:
                given.flush()  # its listeners may send records


@contextmanager
def _claimed(link: Link, block: Block) -> Iterator[Any]:
    with explaining_errors():
        new = link.run(block.begin(link))
    yield new
    with explaining_errors():
        link.run(block.end())


@contextmanager
def _reserving(connection: object, block: Block) -> Iterator[None]:
    """Two handlers can both find a shared connection idle. The second would get a savepoint, which the first may roll back."""
    if _reserved.setdefault(connection, block) is not block:
        raise UsageError(ALREADY_OPEN)
    try:
        yield
    finally:
        del _reserved[connection]


def _own_link(given: Any) -> Link:
    link = link_of(given)
    if link.kind != "postgresql":
        raise UsageError(f"once needs PostgreSQL, but this database is {link.kind}")
    if is_instance(link.driver, "tautolog.worker.store.postgresql.connection", "Connection", "AsyncConnection"):
        raise UsageError(OF_WORKER)
    return link


def _idle_link(connection: Any) -> Link:
    link = _own_link(connection)
    is_idle = connection.info.transaction_status == sys.modules["psycopg"].pq.TransactionStatus.IDLE
    if not is_idle and not connection.closed:  # psycopg has the better error for a closed one
        raise UsageError(ALREADY_OPEN)
    return link
