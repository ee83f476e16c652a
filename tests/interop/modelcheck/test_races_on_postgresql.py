"""Planted races and their corrections, through psycopg, psycopg2, asyncpg and SQLAlchemy."""

import asyncio
import threading
from contextlib import closing

import asyncpg
import psycopg
import psycopg2
import pytest
import sqlalchemy
from psycopg_pool import ConnectionPool
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from support.racing import queue_state, race, verdict
from support.sizes import size
from tautolog_modelcheck.drive import gate, may_abort, may_miss
from tautolog_spec.language import LanguageError

INSERT = "INSERT INTO seats SELECT %s, %s WHERE NOT EXISTS (SELECT 1 FROM seats)"
READY = "SELECT job FROM jobs WHERE status = 'ready' LIMIT 1"


class Site:
    """What the systems of a test share."""

    url = admin = pool = None


@pytest.fixture(scope="module")
def database(postgresql):
    postgresql.ask("CREATE DATABASE races")
    url = postgresql.url.removesuffix("postgres") + "races"
    with psycopg.connect(url, autocommit=True) as Site.admin:
        Site.admin.execute(
            "CREATE TABLE seats (seat text, buyer text); CREATE TABLE results (job text);"
            "CREATE TABLE jobs (job text PRIMARY KEY, status text, worker text)"
        )
        yield url


@pytest.fixture
def db(database):
    with gate(database) as opened, ConnectionPool(opened.url, min_size=2, kwargs={"autocommit": True}) as Site.pool:
        Site.url = opened.url
        Site.pool.wait()
        yield opened


def sql(text, *values):
    with Site.pool.connection() as connection:
        return connection.execute(text, values or None).rowcount


class Seats:
    """One statement is not atomic."""

    def __init__(self):
        Site.admin.execute("DELETE FROM seats")

    def state(self):
        return {"holds": Site.admin.execute("SELECT * FROM seats").fetchall()}

    def reserve(self, seat, buyer):
        return sql(INSERT, seat, buyer) == 1

    def cancel(self, seat, buyer):
        return sql("DELETE FROM seats WHERE buyer = %s", buyer) == 1


class Text(Seats):
    before = "SET LOCAL lock_timeout = 0"

    def reserve(self, seat, buyer):
        sql(f"{self.before}; {INSERT % (repr(seat), repr(buyer))}")


class TextWithLock(Text):
    before = "SELECT pg_advisory_xact_lock(1)"


class TextThatUnlocksEarly(Text):
    before = "BEGIN; SELECT pg_advisory_xact_lock(1); COMMIT"


class InPython(Seats):
    lock = threading.Lock()

    def reserve(self, seat, buyer):
        with self.lock:
            return super().reserve(seat, buyer)


class Serializable(Seats):
    def reserve(self, seat, buyer):
        with Site.pool.connection() as connection, connection.transaction():
            connection.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
            return connection.execute(INSERT, [seat, buyer]).rowcount == 1


class SerializableThatMayAbort(Serializable):
    @may_abort
    def reserve(self, seat, buyer):
        return super().reserve(seat, buyer)


class PollingForALock(Seats):
    def reserve(self, seat, buyer):
        with Site.pool.connection() as connection:
            while not connection.execute("SELECT pg_try_advisory_lock(1)").fetchone()[0]:
                pass
            try:
                return connection.execute(INSERT, [seat, buyer]).rowcount == 1
            finally:
                connection.execute("SELECT pg_advisory_unlock(1)")


class Pipelined(Seats):
    def reserve(self, seat, buyer):
        with Site.pool.connection() as connection:
            connection.cursor().executemany(INSERT, [[seat, buyer]] * 2)


class Copying(Seats):
    def reserve(self, seat, buyer):
        with Site.pool.connection() as connection, connection.transaction():
            connection.execute("LOCK TABLE seats")
            if not connection.execute("SELECT 1 FROM seats").fetchall():
                with connection.cursor().copy("COPY seats FROM STDIN") as copy:
                    copy.write_row([seat, buyer])


class ProcedureThatCommits(Seats):
    def cancel(self, seat, buyer):
        sql(f"DO $$ BEGIN DELETE FROM seats WHERE buyer = '{buyer}'; COMMIT; END $$")

    reserve = TextWithLock.reserve
    before = TextWithLock.before


class Queue:
    lock = ""

    def __init__(self):
        Site.admin.execute("DELETE FROM jobs; DELETE FROM results; INSERT INTO jobs VALUES ('job0', 'ready')")

    def state(self):
        return queue_state(*(Site.admin.execute(f"SELECT * FROM {table}").fetchall() for table in ("jobs", "results")))

    def claim(self, worker):
        with Site.pool.connection() as connection, connection.transaction():
            if row := connection.execute(f"{READY} {self.lock}").fetchone():
                connection.execute("UPDATE jobs SET status = 'running', worker = %s", [worker])
            return bool(row)

    def finish(self, job, worker):
        ended = "UPDATE jobs SET status = 'done' WHERE status = 'running' AND worker = %s RETURNING job"
        return sql(f"WITH ended AS ({ended}) INSERT INTO results SELECT job FROM ended", worker) == 1


class ForUpdate(Queue):
    lock = "FOR UPDATE"


class Deadlocking(Queue):
    lock = "FOR SHARE"


class NowaitWithThreeTries(Queue):
    lock = "FOR UPDATE NOWAIT"

    def claim(self, worker):
        for _ in range(2):
            try:
                return super().claim(worker)
            except psycopg.errors.LockNotAvailable:
                pass
        return super().claim(worker)


class SkipLocked(Queue):
    lock = "FOR UPDATE SKIP LOCKED"

    def finish(self, job, worker):
        with Site.pool.connection() as connection, connection.transaction():
            connection.execute("SELECT 1 FROM jobs FOR UPDATE")
        return super().finish(job, worker)


class SkipLockedThatMayMiss(SkipLocked):
    @may_miss
    def claim(self, worker):
        return super().claim(worker)


class Psycopg2(ForUpdate):
    commits_early = False

    def finish(self, job, worker):
        with closing(psycopg2.connect(Site.url)) as connection, connection, connection.cursor() as cursor:
            cursor.execute("UPDATE jobs SET status = 'done' WHERE status = 'running' AND worker = %s", [worker])
            if cursor.rowcount:
                if self.commits_early:
                    connection.commit()
                cursor.execute("INSERT INTO results VALUES (%s)", [job])


class Psycopg2WithTwoCommits(Psycopg2):
    commits_early = True


class Asyncpg(Queue):
    size = 2

    async def __aenter__(self):
        self.pool = await asyncpg.create_pool(Site.url, min_size=1, max_size=self.size, statement_cache_size=0)
        return self

    async def __aexit__(self, *_):
        await self.pool.close()

    async def claim(self, worker):
        async with self.pool.acquire() as connection, connection.transaction():
            if job := await connection.fetchval(f"{READY} {self.lock}"):
                await asyncio.sleep(0.005)
                await connection.execute("UPDATE jobs SET status = 'running', worker = $1", worker)
            return bool(job)

    async def state(self):
        return queue_state(*await asyncio.gather(*(self.pool.fetch(f"SELECT * FROM {t}") for t in ("jobs", "results"))))


class AsyncpgForUpdate(Asyncpg):
    lock = "FOR UPDATE"


class AsyncpgPoolOfOne(Asyncpg):
    size = 1


class AsyncpgGather(AsyncpgForUpdate):
    async def claim(self, worker):
        job, _ = await asyncio.gather(self.pool.fetchval(READY), self.pool.fetch("SELECT * FROM results"))
        return bool(job) and bool(await self.pool.execute("UPDATE jobs SET status = 'running', worker = $1", worker))


class Row(orm.declarative_base()):
    __tablename__ = "jobs"
    job = sqlalchemy.Column(sqlalchemy.Text, primary_key=True)
    status = sqlalchemy.Column(sqlalchemy.Text)
    worker = sqlalchemy.Column(sqlalchemy.Text)


class Sqlalchemy(Queue):
    query = sqlalchemy.select(Row).filter_by(status="ready")

    async def __aenter__(self):
        self.engine = create_async_engine(Site.url.replace("postgresql", "postgresql+asyncpg"))
        return self

    async def __aexit__(self, *_):
        await self.engine.dispose()

    async def claim(self, worker):
        async with AsyncSession(self.engine) as session, session.begin():
            if row := await session.scalar(self.query):
                row.status = "running"
                row.worker = worker
            return bool(row)


class SqlalchemyForUpdate(Sqlalchemy):
    query = Sqlalchemy.query.with_for_update()


@pytest.mark.parametrize(
    ("system", "expected"),
    [
        (Seats, "reserve || reserve"),
        (Text, "reserve || reserve"),
        (TextWithLock, "right"),
        (TextThatUnlocksEarly, "reserve || reserve"),
        (InPython, "right"),
        (Serializable, "reserve || reserve"),
        (SerializableThatMayAbort, "right"),
        (PollingForALock, "right"),
        (Pipelined, "reserve || reserve"),
        (Copying, "right"),
        (ProcedureThatCommits, "right"),
        (Queue, "claim || claim"),
        (ForUpdate, "right"),
        (Deadlocking, "claim || claim"),
        (NowaitWithThreeTries, "right"),
        (SkipLocked, "claim || finish"),
        (SkipLockedThatMayMiss, "right"),
        (Psycopg2, "right"),
        (Psycopg2WithTwoCommits, "finish || crash"),
        (Asyncpg, "claim || claim"),
        (AsyncpgForUpdate, "right"),
        (AsyncpgPoolOfOne, "right"),
        (AsyncpgGather, "claim || claim"),
        (Sqlalchemy, "claim || claim"),
        (SqlalchemyForUpdate, "right"),
    ],
)
def test_verdict(db, system, expected):
    has_new_pool_in_each_run = issubclass(system, Asyncpg | Sqlalchemy)
    is_costly = has_new_pool_in_each_run or expected == "right"  # a race ends the search early
    assert verdict(system, db, preemptions=size(1, 2) if is_costly else 2) == expected


class OnePsycopgConnection(ForUpdate):
    def __enter__(self):
        self.connection = psycopg.connect(Site.url, autocommit=True)
        return self

    def __exit__(self, *_):
        self.connection.close()

    def claim(self, worker):
        update = "UPDATE jobs SET status = 'running', worker = %s WHERE status = 'ready'"
        return self.connection.execute(update, [worker]).rowcount == 1


class OnePsycopg2Connection(OnePsycopgConnection):
    def __enter__(self):
        self.connection = psycopg2.connect(Site.url)
        return self

    def claim(self, worker):
        with self.connection, self.connection.cursor() as cursor:
            cursor.execute("UPDATE jobs SET status = 'running', worker = %s WHERE status = 'ready'", [worker])


class OneAsyncpgConnection(ForUpdate):
    async def __aenter__(self):
        self.connection = await asyncpg.connect(Site.url)
        return self

    async def __aexit__(self, *_):
        await self.connection.close()

    async def claim(self, worker):
        await self.connection.execute("UPDATE jobs SET status = 'running', worker = $1 WHERE status = 'ready'", worker)


@pytest.mark.parametrize("system", [OnePsycopgConnection, OnePsycopg2Connection, OneAsyncpgConnection])
def test_shared_connection_is_an_error_of_the_setup(db, system):
    with pytest.raises(LanguageError, match="share a connection"):
        race(system, db)


def test_uncommitted_write_fails_and_an_open_read_does_not(db):
    class NeverCommitting(OnePsycopgConnection):
        def __enter__(self):
            self.connection = psycopg.connect(Site.url)
            return self

        def finish(self, job, worker):
            self.connection.execute("UPDATE jobs SET status = 'done' WHERE false")
            return False

    with pytest.raises(AssertionError, match=r"1  claim.*\nThe call leaves a write uncommitted"):
        race(NeverCommitting, db)


def test_failure_shows_the_values_and_the_lines(db):
    with pytest.raises(AssertionError) as raised:
        race(Asyncpg, db)
    lines = [
        line.partition("  (tests/interop/modelcheck/test_races_on_postgresql.py:")
        for line in str(raised.value).splitlines()
    ]
    assert [request for request, has_line, _ in lines if has_line][:3] == [
        f"  A  BEGIN; {READY}  -> 1 row",
        f"  B  BEGIN; {READY}  -> 1 row",
        "  B  UPDATE jobs SET status = 'running', worker = $1 [worker1]  -> 1 row",
    ]


@pytest.mark.parametrize("first", [None, "SELECT set_config('application_name', 'shop', true)"])
def test_snapshot_is_taken_in_the_turn_of_its_call(db, first):
    class Flickering(Seats):
        """The seat is free for a moment while a wrong buyer cancels. asyncpg prepares a statement before it runs it."""

        lock = threading.Lock()

        async def __aenter__(self):
            self.connection = await asyncpg.connect(Site.url, statement_cache_size=0)
            self.connection_lock = asyncio.Lock()
            return self

        async def __aexit__(self, *_):
            await self.connection.close()

        async def reserve(self, seat, buyer):
            async with self.connection_lock, self.connection.transaction(isolation="repeatable_read"):
                if first:
                    await self.connection.execute(first)
                return await self.connection.execute(INSERT % ("$1", "$2"), seat, buyer) == "INSERT 0 1"

        def cancel(self, seat, buyer):
            with self.lock, Site.pool.connection() as connection:
                rows = connection.execute("DELETE FROM seats RETURNING buyer").fetchall()
                if rows and rows != [(buyer,)]:
                    connection.execute("INSERT INTO seats VALUES (%s, %s)", [seat, rows[0][0]])
                return rows == [(buyer,)]

    with pytest.raises(
        AssertionError, match=r"buyer='buyer.'\) returns True(?s:.*)INSERT INTO seats SELECT .* \[seat0, "
    ):
        race(Flickering, db, crashes=False)


def test_gate_works_for_a_user_with_a_password(postgresql, database):
    postgresql.ask("CREATE ROLE racer LOGIN PASSWORD 'p@ss' IN ROLE pg_read_all_data, pg_write_all_data")
    url = database.replace("postgresql://postgres@", "postgresql+psycopg://racer:p%40ss@")
    with (
        gate(url) as db,
        ConnectionPool(db.url.replace("+psycopg", ""), min_size=2, kwargs={"autocommit": True}) as Site.pool,
    ):
        assert verdict(ForUpdate, db) == "right"
