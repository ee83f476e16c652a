"""SQLAlchemy on the connection of a run. Its sessions expect a transaction each, but a run has only one."""

from __future__ import annotations

import asyncio
import contextlib
import json
import subprocess
import sys
import threading
from contextvars import ContextVar
from functools import partial

import psycopg
import pytest
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from sqlalchemy import JSON, Delete, Engine, MetaData, NullPool, Update, create_engine, exc, select, text
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from support.postgresql_shop import INSERT, Shop
from support.sizes import sweep
from tautolog.worker import AsyncTestClient, Reject, SendError, TestClient, UsageError, Worker
from tautolog.worker import sqlalchemy as helper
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


class Base(DeclarativeBase):
    pass


class Entry(Base):
    __tablename__ = "entries"
    name: Mapped[str] = mapped_column(primary_key=True)
    data = mapped_column(JSON)


@pytest.fixture
def schema(postgresql):
    schema = postgresql.schema()
    schema.ask("CREATE TABLE entries (name text PRIMARY KEY, data json)")
    return schema


def own_url(schema):
    return schema.url.replace("postgresql:", "postgresql+psycopg:")


def names(schema):
    return [name for (name,) in schema.ask("SELECT name FROM entries ORDER BY name")]


def values(client):
    return [one.value.decode() for one in client.sent]


@pytest.mark.parametrize("headers", [{}, {"tautolog.id": "1"}])
def test_records_share_the_fate_of_the_rows_of_their_session(schema, headers):
    worker = Worker("shop", guarantee="inbox")
    engine = helper.create_engine(json_serializer=lambda value: json.dumps(value, default=sorted))

    @worker.on("orders", retries=0)
    def handler(_):
        with Session(engine) as session:
            session.scalars(select(Entry)).all()
            worker.send("out", "only read")
        with Session(engine) as session:
            session.add(entry := Entry(name="a", data={2, 1}))
            session.commit()
            worker.send("out", entry.name)  # this reads the row again, in a transaction that is never committed
        with Session(engine) as session:
            session.add(Entry(name="not committed"))
            session.flush()
            worker.send("out", "not committed")
            session.rollback()
        with Session(engine) as session:
            session.add(Entry(name="not even flushed"))
            worker.send("out", "not even flushed")
            session.rollback()
        with Session(engine) as session, session.begin():
            session.add(Entry(name="b"))
            worker.send("out", "b")
            with contextlib.suppress(KeyError), session.begin_nested():
                worker.send("out", "savepoint")
                raise KeyError

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1, headers=headers)
    assert (client.errors, values(client), names(schema)) == ([], ["only read", "a", "b"], ["a", "b"])
    assert schema.ask("SELECT data FROM entries WHERE name = 'a'") == [([1, 2],)]


def test_async_engine_of_handlers_and_async_session_of_an_application(schema, run):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_async_engine()

    @worker.on("orders", retries=0)
    async def handler(message):
        async with AsyncSession(engine) as session:
            session.add(Entry(name=message.value.decode()))
            await session.commit()
            await session.execute(READ)
            await worker.send("out", message.value)
        if message.value == b"rejected":
            raise Reject

    async def scenario():
        own = create_async_engine(own_url(schema), poolclass=NullPool)
        async with AsyncTestClient(worker, store=schema.url) as client, AsyncSession(own) as session:
            await worker.send("orders", "undone", transaction=session)
            await session.rollback()
            for value in ("rejected", "a", "b"):
                await worker.send("orders", value, transaction=session)
            await session.commit()
            await client.advance(0)
        return client

    assert (sorted(values(run(scenario()))), names(schema)) == (["a", "a", "b", "b", "rejected"], ["a", "b"])


@pytest.mark.parametrize("kind", ["postgresql", "sqlite"])
def test_session_and_connection_of_an_application(schema, tmp_path, kind):
    url = schema.url if kind == "postgresql" else f"sqlite:///{tmp_path}/shop.db"
    worker, own = Worker("shop"), create_engine(url.replace("postgresql:", "postgresql+psycopg:"), poolclass=NullPool)
    worker.on("orders")(print)
    with TestClient(worker, store=url) as client:
        with Session(own) as session:
            worker.send("out", "not committed", transaction=session)
        with Session(own) as session, session.begin():
            worker.send("out", "a", transaction=session)
        with own.begin() as connection:
            worker.send("out", "b", key="k", transaction=connection)
        client.advance(0)
    assert values(client) == ["a", "b"]


def test_engine_says_where_it_works(schema):
    with pytest.raises(UsageError, match="only in a handler"):
        helper.create_engine().connect()
    with pytest.raises(UsageError, match="pool_size="):
        helper.create_engine(pool_size=5)
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()

    @worker.on("orders", retries=0)
    async def handler(_):
        engine.connect()

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert "create_async_engine" in str(client.errors[0])


def test_pool_cannot_give_the_connection_of_one_run_to_another(schema):
    current, worker = ContextVar("connection"), Worker("shop", guarantee="inbox")
    engine = create_engine("postgresql+psycopg://", creator=lambda: current.get().borrow())
    ended = {"bad": threading.Event(), "good": threading.Event()}

    @worker.on("payments", retries=0)
    def book(message):
        name = message.value.decode()
        current.set(message.transaction)
        if name == "good":
            ended["bad"].wait(60)
        try:
            with Session(engine) as session, session.begin():
                session.add(Entry(name=name))
        finally:
            ended[name].set()
        if name == "bad":
            ended["good"].wait(60)
            raise Reject

    with TestClient(worker, store=schema.url) as client:
        client.send_batch("payments", ["bad", "good"])
    assert (names(schema), len(client.dead_letters)) == ([], 2)
    assert any("another message" in str(error) for error in client.errors)


def test_alembic_does_not_propose_to_drop_the_tables_of_the_store(shop):
    with create_engine(own_url(shop.schema), poolclass=NullPool).connect() as connection:
        context = MigrationContext.configure(connection, opts={"include_name": helper.include_name})
        assert [(kind, table.name) for kind, table in compare_metadata(context, MetaData())] == [
            ("remove_table", "effects")
        ]


@pytest.mark.parametrize("write", ["add", "change", "delete", "add and flush later"])
def test_session_that_is_closed_without_its_changes_discards_its_records(schema, write):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()

    @worker.on("orders", retries=0)
    def handler(_):
        with Session(engine) as session, session.begin():
            session.add(Entry(name="a"))
            worker.send("out", "a")
        with Session(engine) as session:
            if write == "change":
                session.scalars(select(Entry)).one().name = "b"
            elif write == "delete":
                session.delete(session.scalars(select(Entry)).one())
            else:
                session.add(Entry(name="b"))
            worker.send("out", "closed")
            if write.endswith("later"):
                session.flush()

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client), names(schema)) == ([], ["a"], ["a"])


def test_close_that_discards_changes_spares_earlier_records_and_the_report_of_a_failure(taken):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()

    @worker.on("orders", retries=0)
    def handler(_):
        worker.send("out", "before")
        with Session(engine) as session:
            session.execute(text("UPDATE entries SET data = '1'"))
            worker.send("out", "updated")
            try:
                with session.begin_nested():
                    session.add(Entry(name="taken"))
            except exc.IntegrityError:
                worker.send("out", "exists")
        worker.send("out", "after")

    with TestClient(worker, store=taken.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client)) == ([], ["before", "exists", "after"])


@pytest.mark.parametrize("bound", ["by class", "to a connection", "with options"])
def test_rollback_undoes_the_records_however_the_session_is_bound(schema, bound):
    if bound == "by class" and not hasattr(Session(), "binds"):
        pytest.skip("SQLAlchemy 2.0 does not show these engines")
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()

    @worker.on("orders", retries=0)
    def handler(_):
        with contextlib.ExitStack() as stack:
            if bound == "by class":
                session = Session(binds={Entry: engine})
            elif bound == "to a connection":
                session = Session(stack.enter_context(engine.connect()))
            else:
                session = Session(engine.execution_options(logging_token="shop"))  # no secret
            with session:
                session.add(Entry(name="undone"))
                worker.send("out", "undone")
                session.rollback()

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client), names(schema)) == ([], [], [])


def test_session_does_not_undo_the_records_of_rows_that_others_commit(schema):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()

    @worker.on("orders", retries=0)
    def handler(_):
        with Session(engine) as outer:
            outer.add(Entry(name="undone"))
            worker.send("out", "undone")
            with Session(engine) as inner, inner.begin():
                inner.add(Entry(name="a"))
                worker.send("out", "a")
            outer.rollback()
        with engine.begin() as connection, Session(connection) as joined:  # its end leaves the transaction open
            joined.add(Entry(name="b"))
            joined.flush()
            worker.send("out", "b")

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client), names(schema)) == ([], ["a", "b"], ["a", "b"])


def drawn(database, send):
    """PostgreSQL gives a transaction id to the first `nextval`, and to a row lock."""
    database.execute(text("SELECT nextval('numbers') FROM entries FOR UPDATE"))
    send("drawn")


def rolled_back(database, send):
    database.execute(READ)
    send("undone")
    database.rollback()


def failed(database, send, *, rollback=False):
    database.execute(READ)
    send("undone")
    try:
        database.execute(text("INSERT INTO entries VALUES ('taken')"))
    except exc.IntegrityError:
        send("failed")
        if rollback:
            database.rollback()


def left_by_an_exception(database, send):
    database.execute(READ)
    send("undone")
    raise KeyError


def with_savepoint(database, send):
    database.execute(READ)
    send("outside")
    with contextlib.suppress(KeyError), database.begin_nested():
        left_by_an_exception(database, send)


BLOCKS = [drawn, rolled_back, failed, partial(failed, rollback=True), left_by_an_exception, with_savepoint]
SENT = ["drawn", "failed", "failed", "outside"]


@pytest.fixture
def taken(schema):
    schema.ask("CREATE SEQUENCE numbers; INSERT INTO entries VALUES ('taken')")
    return schema


@pytest.mark.parametrize("own_engine", [False, True])
@pytest.mark.parametrize("opened", [Session, Engine.connect])
def test_only_a_rollback_or_an_exception_undoes_records(taken, own_engine, opened, caplog):
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders", retries=0)
    def handler(message):
        engine = engine_of(message.transaction) if own_engine else helper.create_engine()
        for block in BLOCKS:
            with contextlib.suppress(KeyError), opened(engine) as database:
                block(database, partial(worker.send, "out"))
        try:
            with contextlib.closing(opened(engine)) as database:
                left_by_an_exception(database, partial(worker.send, "out"))
        except KeyError:
            with opened(engine) as database:  # the exception is not the cause of this close
                drawn(database, partial(worker.send, "out"))

    with TestClient(worker, store=taken.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client)) == ([], [*SENT, "drawn"])
    assert "has undone 6 of its records" in caplog.text


@pytest.mark.parametrize("opened", [AsyncSession, AsyncEngine.connect])
def test_async_sessions_have_the_same_rule(taken, opened):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_async_engine()

    @worker.on("orders", retries=0)
    async def handler(_):
        for block in BLOCKS:
            with contextlib.suppress(KeyError):
                async with opened(engine) as database:
                    await database.run_sync(block, partial(worker.send, "out"))

    with TestClient(worker, store=taken.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client)) == ([], SENT)


@pytest.mark.parametrize("rollback", [False, True])
def test_failed_flush_undoes_the_records_before_it_but_not_its_report(taken, rollback):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()

    @worker.on("orders", retries=0)
    def handler(_):
        with Session(engine) as session:
            session.add(Entry(name="taken"))
            worker.send("out", "created")
            try:
                session.commit()
            except exc.IntegrityError:
                worker.send("out", "exists")
                if rollback:
                    session.rollback()

    with TestClient(worker, store=taken.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client)) == ([], ["exists"])


NAMES = ["a", "b", "taken", "c"]


@pytest.mark.parametrize(
    ("own_engine", "after_commit"), [(False, "nothing"), (False, "attribute"), (False, "refresh"), (True, "refresh")]
)
@pytest.mark.parametrize("sends", ["after the commit", "before the commit"])
def test_each_committed_row_of_a_loop_has_its_record(taken, own_engine, after_commit, sends):
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders", retries=0)
    def handler(message):
        with Session(engine_of(message.transaction) if own_engine else helper.create_engine()) as session:
            for name in NAMES:
                try:
                    session.add(entry := Entry(name=name))
                    if sends == "before the commit":
                        worker.send("out", name)
                    session.commit()
                    if after_commit == "refresh":
                        session.refresh(entry)
                    loaded = entry.name if after_commit == "attribute" else name
                    if sends == "after the commit":
                        worker.send("out", loaded)
                except exc.IntegrityError:
                    session.rollback()

    with TestClient(worker, store=taken.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client), names(taken)) == ([], ["a", "b", "c"], ["a", "b", "c", "taken"])


@pytest.mark.parametrize("loads", [False, True])
def test_record_of_a_committed_row_is_sent_if_the_last_row_fails(taken, loads):
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders")
    def handler(_):
        with Session(helper.create_engine()) as session:
            for name in ["a", "taken"]:
                try:
                    session.add(entry := Entry(name=name))
                    session.commit()
                    worker.send("out", entry.name if loads else name)
                except exc.IntegrityError:
                    session.rollback()

    with TestClient(worker, store=taken.url) as client:
        client.send("orders", 1)
    assert (values(client), names(taken)) == (["a"], ["a", "taken"])


@pytest.mark.parametrize("loads", [False, True])
def test_row_that_the_next_iteration_flushes_keeps_its_record_from_being_sent(taken, loads):
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders")
    def handler(_):
        with Session(helper.create_engine()) as session, contextlib.suppress(exc.IntegrityError):
            session.add(first := Entry(name="first"))
            for name in NAMES:
                session.commit()
                worker.send("out", name, key=first.name if loads else None)
                session.add(Entry(name=name))

    with TestClient(worker, store=taken.url) as client:
        client.send("orders", 1)
    assert (values(client), names(taken)) == ([], ["taken"])
    assert "may belong to either" in client.dead_letters[0].reason


@pytest.mark.parametrize("opened", [Session, Engine.connect])
def test_record_between_a_commit_and_a_failed_row_is_refused(taken, opened):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()

    @worker.on("orders")
    def handler(_):
        with opened(engine) as database:
            for name in NAMES:
                try:
                    worker.send("out", name)
                    database.execute(Entry.__table__.insert().values(name=name))
                    database.commit()
                except exc.IntegrityError:
                    database.rollback()

    with TestClient(worker, store=taken.url) as client:
        client.send("orders", 1)
    (letter,) = client.dead_letters
    assert "may belong to either" in letter.reason
    assert (values(client), names(taken)) == ([], ["taken"])


@pytest.mark.parametrize("opened", [Session, Engine.connect, AsyncSession])
def test_statement_or_block_after_a_commit_begins_a_transaction_with_records(schema, opened):
    worker = Worker("shop", guarantee="inbox")

    def steps(database):
        for begin in (database.begin, database.begin_nested, lambda: database.execute(READ)):
            database.execute(READ)
            database.commit()
            begin()
            worker.send("out", "undone")
            database.execute(READ)
            database.rollback()
        database.execute(READ)
        database.commit()
        worker.send("out", "committed")
        with contextlib.suppress(KeyError), database.begin():
            database.execute(READ)
            raise KeyError

    def plain(_):
        with opened(helper.create_engine()) as database:
            steps(database)

    async def awaited(_):
        async with opened(helper.create_async_engine()) as session:
            await session.run_sync(steps)

    worker.on("orders", retries=0)(awaited if opened is AsyncSession else plain)
    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client)) == ([], ["committed"])


@sweep(each=["statement", "opened"])
@pytest.mark.parametrize("opened", [Session, Engine.connect])
@pytest.mark.parametrize("headers", [{}, {"tautolog.id": "1"}])
@pytest.mark.parametrize(
    ("statement", "sent"),
    [
        ("UPDATE entries SET data = '1'", []),
        ("WITH changed AS (UPDATE entries SET data = '1' RETURNING name) SELECT * FROM changed", []),
        ("SELECT * FROM entries", ["sent"]),
        ("UPDATE entries SET data = '1' WHERE false", ["sent"]),
    ],
)
def test_close_discards_the_record_only_with_a_write(taken, opened, headers, statement, sent):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()

    @worker.on("orders", retries=0)
    def handler(_):
        with opened(engine) as database:
            database.execute(text(statement))
            worker.send("out", "sent")

    with TestClient(worker, store=taken.url) as client:
        client.send("orders", 1, headers=headers)
    assert (client.errors, values(client)) == ([], sent)


@pytest.mark.parametrize("earlier", ["id", "session", "connection", "rollback"])
def test_close_tells_locks_and_sequences_from_writes_also_after_an_earlier_write(taken, earlier):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()
    write = "UPDATE entries SET data = '1'"

    @worker.on("orders", retries=0)
    def handler(order):
        with Session(engine) as session:
            if earlier == "connection":
                order.transaction.execute(write)
                order.transaction.commit()
            elif earlier != "id":
                session.execute(text(write))
                session.commit()
            if earlier == "rollback":
                session.execute(text(write))
                session.rollback()
            session.execute(text(order.value.decode()))
            worker.send("out", order.value)

    reads = ["SELECT * FROM entries FOR UPDATE", "SELECT nextval('numbers')", "SELECT pg_current_xact_id()"]
    writes = [
        write,
        "DELETE FROM entries",
        "INSERT INTO entries VALUES ('new')",
        "TRUNCATE entries",
        "DROP TABLE entries",
    ]
    with TestClient(worker, store=taken.url) as client:
        for statement in reads + writes:
            client.send("orders", statement, headers={"tautolog.id": statement} if earlier == "id" else {})
    assert (client.errors, values(client)) == ([], reads)


BESIDE = """
import contextlib, sys, types
from tautolog.worker import TestClient, Worker

url, version = sys.argv[1:]
if version == "1.4":
    sys.modules["sqlalchemy"] = types.ModuleType("sqlalchemy")
    sys.modules["sqlalchemy"].__version__ = "1.4.54"
else:
    import sqlalchemy
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
    rollback = sqlalchemy.RootTransaction.rollback
worker = Worker("shop", guarantee="inbox")

@worker.on("psycopg", retries=0)
def with_psycopg(message):
    message.transaction.execute("SELECT 1")

@worker.on("sqlalchemy", retries=0)
async def with_own_engine(message):
    engine = create_async_engine("postgresql+psycopg://", async_creator=message.transaction.borrow, poolclass=sqlalchemy.NullPool)
    with contextlib.suppress(KeyError):
        async with AsyncSession(engine) as session:
            await session.execute(sqlalchemy.text("SELECT 1"))
            await worker.send("out", "undone")
            raise KeyError

with TestClient(worker, store=url) as client:
    client.send("psycopg", 1)
    if version != "1.4":
        assert sqlalchemy.RootTransaction.rollback is rollback
        client.send("sqlalchemy", 1)
assert (client.errors, client.sent) == ([], [])
"""


@pytest.mark.parametrize("version", ["1.4", "installed"])
def test_sqlalchemy_is_left_alone_until_it_uses_a_connection_of_an_attempt(schema, version):
    subprocess.run([sys.executable, "-c", BESIDE, schema.url, version], check=True)


def test_record_of_a_session_that_does_not_commit_is_logged(schema, caplog):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()

    @worker.on("orders", retries=0)
    def handler(_):
        with Session(engine) as session:
            worker.send("out", "committed", transaction=session)
            session.commit()
            worker.send("lost", "closed", transaction=session)

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client)) == ([], ["committed"])
    assert "has undone 1 of its records, for lost" in caplog.text


def test_session_with_several_engines_sends_through_that_of_the_store(schema, postgresql):
    worker, other = Worker("shop"), postgresql.schema()
    worker.on("orders")(print)
    with TestClient(worker, store=other.url):  # it has an outbox, too
        pass
    primary, elsewhere = (create_engine(own_url(one), poolclass=NullPool) for one in (schema, other))
    replica = create_engine(f"{own_url(schema)}%20-cdefault_transaction_read_only%3Don", poolclass=NullPool)

    def routing(*writes):
        class Routing(Session):
            def get_bind(self, _mapper=None, *, clause=None, **_):
                return primary if isinstance(clause, writes) else replica

        return Routing()

    sessions = [routing(Update, Delete)]
    if hasattr(Session(), "binds"):  # SQLAlchemy 2.0 does not show these engines
        sessions += [Session(binds={Base: primary}), Session(elsewhere, binds={Base: primary})]
    with TestClient(worker, store=schema.url) as client:
        for session in sessions:
            with session, session.begin():
                worker.send("out", "sent", transaction=session)
        for session in (routing(), Session()):
            with session, pytest.raises(SendError, match="bind_arguments"):
                worker.send("out", "refused", transaction=session)
        client.advance(0)
    assert values(client) == ["sent"] * len(sessions)


@pytest.mark.parametrize("read", ["get", "get_one", "lock"])
def test_lookup_or_lock_of_an_expired_row_begins_a_transaction(schema, read):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()
    schema.ask("INSERT INTO entries VALUES ('a'), ('undone'), ('z')")

    @worker.on("orders", retries=0)
    def handler(_):
        with Session(engine) as session:
            for name, entry in session.execute(select(Entry.name, Entry).order_by(Entry.name)).all():
                session.refresh(entry, with_for_update=True) if read == "lock" else getattr(session, read)(Entry, name)
                worker.send("out", name)
                entry.data = "shipped"
                session.rollback() if name == "undone" else session.commit()

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client)) == ([], ["a", "z"])


def test_record_that_names_its_transaction_outlives_the_rollback_of_another_one(schema):
    worker, engine = Worker("shop", guarantee="inbox"), helper.create_engine()

    @worker.on("orders", retries=0)
    def handler(message):
        with Session(engine) as other:
            other.add(Entry(name="undone"))
            worker.send("out", "a", transaction=message.transaction)
            with engine.connect() as connection:
                worker.send("out", "b", transaction=connection)
                connection.commit()
            other.rollback()

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert (client.errors, values(client)) == ([], ["a", "b"])
