"""SQLAlchemy on the connection of a run, set up as in the guide. Its sessions expect a transaction each, but a run has only one."""

from __future__ import annotations

import asyncio
import contextlib

import psycopg
import pytest
from sqlalchemy import NullPool, create_engine, exc, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from support.postgresql_shop import INSERT, Shop
from tautolog.worker.store import StoreError

READ = text("SELECT 1")


@pytest.fixture
def shop(postgresql, run):
    with contextlib.ExitStack() as stack:
        yield Shop(postgresql.schema(), run, stack)


def insert(number):
    return text("INSERT INTO effects VALUES (:number)").bindparams(number=number)


def engine_of(connection):
    return create_engine("postgresql+psycopg://", creator=connection.borrow, poolclass=NullPool)


def test_session_undoes_only_its_own_writes(shop):
    def handler(connection):
        engine, notices = engine_of(connection), []
        connection.add_notice_handler(notices.append)
        connection.execute(INSERT, [1])
        with Session(engine) as session:
            session.execute(insert(-1))
        with Session(engine) as session:
            session.execute(insert(2))
            with pytest.raises(exc.DataError), session.begin_nested():
                session.execute(text("SELECT 1 / 0"))
            session.commit()
            connection.execute(INSERT, [3])
            session.execute(insert(-2))
        connection.execute("DO $$ BEGIN RAISE NOTICE 'heard'; END $$")
        assert len(notices) == 1

    shop.handle(handler)
    assert shop.state() == ([1, 2, 3], [0])


def test_nothing_else_gets_into_the_transaction_of_a_session(shop):
    """The end of one would undo the writes of the other, or keep those that it wants to undo."""

    def handler(connection):
        engine, cursor = engine_of(connection), connection.cursor()
        with Session(engine) as session:
            session.execute(insert(1))
            with pytest.raises(StoreError, match="borrowed"), Session(engine) as second:
                second.execute(READ)
            for other in (lambda: cursor.execute(INSERT, [-1]), connection.rollback, connection.commit):
                with pytest.raises(StoreError, match="borrowed"):
                    other()
            session.commit()

    shop.handle(handler)
    assert shop.state() == ([1], [0])


def test_borrowed_connection_ends_with_its_block_or_its_run(shop):
    kept = []

    def handler(connection):
        with connection.borrow() as first:
            first.execute(INSERT, [1])
        with contextlib.closing(connection.borrow()) as dropped:  # as a pool does after a cancelled call
            dropped.execute(INSERT, [-4])
        second = connection.borrow()
        second.execute(INSERT, [-1])
        first.close()
        with pytest.raises(psycopg.OperationalError, match="closed"):
            first.execute(INSERT, [-2])
        second.rollback()
        kept.append(second)

    shop.handle(handler)
    with pytest.raises(StoreError):
        kept[0].execute(INSERT, [-3])
    assert kept[0].closed
    assert shop.state() == ([1], [0])


def test_async_sessions_cannot_overlap_either(shop, run):
    async def write(engine, number):
        async with AsyncSession(engine) as session, session.begin():
            await session.execute(insert(number))

    async def scenario():
        async with shop.work(0, awaited=True) as connection:
            engine = create_async_engine("postgresql+psycopg://", async_creator=connection.borrow, poolclass=NullPool)
            await connection.execute(INSERT, [1])
            await write(engine, 2)
            await connection.execute(INSERT, [3])
            first, second = await asyncio.gather(write(engine, 4), write(engine, -1), return_exceptions=True)
            assert (first, type(second)) == (None, StoreError)

    run(scenario())
    assert shop.state() == ([1, 2, 3, 4], [0])
