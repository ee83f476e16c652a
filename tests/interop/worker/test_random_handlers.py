"""Random "inbox" handlers, for each store and ORM: exactly the records of committed work leave, in the order of the calls.

A handler is a list of steps. A step is a record, a row, or a transaction with steps of its own, which is a savepoint if it is nested.
"""

from __future__ import annotations

import contextlib
import itertools
from functools import partial
from typing import NamedTuple

import pytest
import sqlalchemy
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import Session

from support.django_process import django_process
from support.sizes import size
from tautolog.worker import TestClient, Worker
from tautolog.worker import sqlalchemy as engines


class Transaction(NamedTuple):
    steps: list
    end: str


class AbortError(Exception):
    pass


def transactions(steps):
    return st.builds(Transaction, st.lists(steps, max_size=4), st.sampled_from(["commit", "commit", "raise", "fail"]))


INNER = st.recursive(st.sampled_from(["send", "send named", "write"]), transactions, max_leaves=6)
HANDLERS = st.lists(st.just("send") | transactions(INNER), max_size=5)


class Library(NamedTuple):
    """`begin` gets the depth, and returns a block. Redis has none, so its transactions all commit. `named` is for `transaction=`."""

    begin: object
    execute: object
    named: object


def perform(steps, library, send, numbers, depth=0):
    """Run the steps, and return the records and the rows that must remain."""
    records, rows = [], []
    for step in steps:
        number = next(numbers)
        if step == "write":
            library.execute(f"INSERT INTO effects VALUES ({number})")
            rows.append(number)
        elif isinstance(step, str):
            send(number, transaction=library.named if step == "send named" else None)
            records.append(number)
        else:
            with contextlib.suppress(AbortError):
                with library.begin(depth) if library.begin else contextlib.nullcontext():
                    inner_records, inner_rows = perform(step.steps, library, send, numbers, depth + 1)
                    if library.begin and step.end != "commit":
                        if step.end == "fail":
                            with pytest.raises(Exception, match="missing"):
                                library.execute("SELECT * FROM missing")
                        raise AbortError
                records += inner_records
                rows += inner_rows
    return records, rows


def with_redis(message, run):
    run(Library(None, partial(message.transaction.rpush, "effects"), message.transaction))


def with_sql(message, run):
    execute = message.transaction.execute

    @contextlib.contextmanager
    def savepoint(_depth):
        execute("SAVEPOINT step")
        try:
            yield
        except AbortError:
            execute("ROLLBACK TO step")
            raise
        finally:
            execute("RELEASE step")

    run(Library(savepoint, execute, message.transaction))


def with_psycopg(message, run):
    connection = message.transaction
    run(Library(lambda _: connection.transaction(), connection.execute, connection))


def of_sqlalchemy(database):
    return Library(
        lambda depth: database.begin_nested() if depth else database.begin(),
        lambda statement: database.execute(sqlalchemy.text(statement)),
        database,
    )


ENGINE, ASYNC_ENGINE = engines.create_engine(), engines.create_async_engine()


def with_session(_message, run):
    with Session(ENGINE) as session:
        run(of_sqlalchemy(session))


def with_core(_message, run):
    with ENGINE.connect() as connection:
        run(of_sqlalchemy(connection))


async def with_async_session(_message, run):
    async with AsyncSession(ASYNC_ENGINE) as session:
        await session.run_sync(lambda plain: run(of_sqlalchemy(plain)))


def with_django(message, run, *, after_block):
    from django.db import connection, transaction

    from tautolog.worker.django import atomic

    if after_block:
        with atomic(message, after="transaction"):
            pass

    def begin(depth):
        return transaction.atomic() if depth or after_block else atomic(message)

    run(Library(begin, lambda statement: connection.cursor().execute(statement), connection))


def check(url, handler):
    worker, numbers, current = Worker("shop", guarantee="inbox"), itertools.count(), {}

    def run(library):
        current["expected"] = perform(current["steps"], library, partial(worker.send, "out", key="k"), numbers)

    worker.on("orders", retries=0)(partial(handler, run=run))

    @worker.on("rows", retries=0)
    def take_rows(message):
        message.transaction.execute("CREATE TABLE IF NOT EXISTS effects (number integer)")
        rows = message.transaction.execute("DELETE FROM effects RETURNING number").fetchall()
        current["rows"] = sorted(number for (number,) in rows)

    @settings(max_examples=size(25, 1500), deadline=None, database=None, suppress_health_check=list(HealthCheck))
    @given(HANDLERS)
    @example(["send", Transaction(["write", "send named"], "commit"), "send"])
    @example(["send", Transaction([], "raise")])
    def records_match(steps):
        current["steps"] = steps
        client.sent.clear()
        client.errors.clear()
        client.send("orders", 1)
        assert client.errors == []
        records, rows = current["expected"]
        if handler is not with_redis:
            client.send("rows", 1)
            assert current["rows"] == rows
        assert [record.data for record in client.sent] == records

    with TestClient(worker, store=url) as client:
        if handler is not with_redis:
            client.send("rows", 1)
        records_match()


@pytest.mark.parametrize("handler", [with_sql, with_psycopg, with_session, with_core, with_async_session])
def test_postgresql(postgresql, handler):
    check(postgresql.schema().url, handler)


def test_sqlite(tmp_path):
    check(f"sqlite:///{tmp_path}/shop.db", with_sql)


def test_redis(empty_redis):
    check(f"redis://127.0.0.1:{empty_redis.port}", with_redis)


def check_django(url, after_block):
    check(url, partial(with_django, after_block=after_block))


def test_django(postgresql):
    url = postgresql.schema().url
    with django_process(url) as call:
        for after_block in (False, True):
            call(check_django, url, after_block)
