"""Stores of other versions, workers that are too old for their store, and stores that lack tables or rights."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sqlite3
import sys
from pathlib import Path

import psycopg
import pytest
from tools.releases import COMMITS

from support.released import released_code
from support.sizes import size
from support.workers import QUICK, Environment, running, until
from tautolog.local.process import ChildProcess
from tautolog.worker import TestClient, Worker
from tautolog.worker.store import StoreError, WorkerStatus, open_store
from tautolog.worker.store.postgresql.store import SCHEMA

ROOT = Path(__file__).parents[3]
FIRST_TABLES = (ROOT / "tests/fixtures/postgresql-1/postgresql.sql").read_text(encoding="utf-8")
"""The file of release c6bed733."""
RELEASED_WORKER = """
import os, time
from tautolog.worker import Worker
worker = Worker({group!r}, bootstrap={bootstrap!r}, store={store!r}, guarantee="inbox", kafka={kafka!r})

@worker.on({topic!r}, id=lambda payment: payment.value.decode())
def book(payment):
    payment.transaction.execute(f"INSERT INTO booked VALUES ('{{payment.value.decode()}}', 'release')")
"""


@pytest.fixture
def schema(postgresql):
    return postgresql.schema()


async def opened(url):
    async with open_store(url, "shop") as store:
        return store


@contextlib.contextmanager
def released_worker(commit, folder, env, store):
    """Run a worker with the code of a release."""
    (folder / "app.py").write_text(RELEASED_WORKER.format(store=store, kafka=QUICK, **vars(env)))
    path = released_code(commit)
    command = [sys.executable, "-m", "tautolog", "work", "app:worker"]
    program = ChildProcess("release", command, folder / "release.log", environment=path, folder=folder)
    try:
        yield program
    finally:
        program.end(signal.SIGKILL)


@pytest.mark.parametrize("kind", ["sqlite", "redis", "postgresql"])
def test_store_has_a_version_and_a_later_one_is_refused(kind, tmp_path, request, run):
    server = None if kind == "sqlite" else request.getfixturevalue("schema" if kind == "postgresql" else "empty_redis")
    url = server.url if server else f"sqlite:///{tmp_path}/db"
    run(opened(url))
    if kind == "sqlite":
        with contextlib.closing(sqlite3.connect(tmp_path / "db")) as database:
            database.executescript("UPDATE tautolog_version SET version = version + 1")
    elif kind == "redis":
        assert server.ask("INCR", "tautolog:{shop}:version") == 2
    else:
        server.ask("CREATE OR REPLACE FUNCTION tautolog_version() RETURNS integer LANGUAGE sql AS 'SELECT 2'")
    with pytest.raises(StoreError, match="version 2, and this worker knows 1"):
        run(opened(url))


def test_dropped_tables_are_created_again_where_they_were(schema, postgresql, run, caplog):
    run(opened(schema.url))
    select = "SELECT tablename FROM pg_tables WHERE schemaname = current_schema() ORDER BY 1"
    tables = schema.ask(select)
    schema.ask("DROP TABLE " + ", ".join(name for (name,) in tables))
    worker, seen = Worker("shop", guarantee="inbox"), []
    worker.on("orders")(seen.append)
    with TestClient(worker, store=schema.url.replace("%3D", f"%3D{postgresql.schema().name},")) as client:
        client.send("orders", 1, headers={"tautolog.id": "1"})
    assert (len(seen), schema.ask(select)) == (1, tables)
    assert "had lost its tables" in caplog.text


@pytest.mark.parametrize("table", ["tautolog_partitions", "tautolog_commits", "tautolog_ids", "tautolog_outbox"])
def test_store_that_has_lost_a_part_of_its_state_is_refused_until_an_operator_accepts_that(schema, run, table):
    run(opened(schema.url))
    schema.ask(f"DROP TABLE {table} CASCADE")
    for _ in range(2):
        with pytest.raises(StoreError, match=f"has lost {table}.*accept the loss"):
            run(opened(schema.url))
    schema.ask(SCHEMA.read_text(encoding="utf-8"))
    run(opened(schema.url))


def test_workers_see_each_other_through_a_link_to_their_file(tmp_path, run):
    """Or else the newcomer would seem to have a copy."""

    async def scenario():
        async with open_store(f"sqlite:///{tmp_path}/db", "shop") as store:
            await store.report(WorkerStatus("senior"))
        (tmp_path / "link").symlink_to("db")
        async with open_store(f"sqlite:///{tmp_path}/link", "shop") as store:
            return await store.workers()

    assert run(scenario()) == [WorkerStatus("senior")]


def url_of_user(schema):
    """That of a user who may use the tables that exist now, but may change none."""
    user = f"user_{schema.name}"
    schema.ask(f"""
        CREATE ROLE {user} LOGIN PASSWORD 'secret'; GRANT USAGE ON SCHEMA {schema.name} TO {user};
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema.name} TO {user};
        GRANT EXECUTE ON ALL ROUTINES IN SCHEMA {schema.name} TO {user}
    """)
    return schema.url.replace("postgres@", f"{user}:secret@")


def test_user_who_may_not_migrate_is_refused_until_an_administrator_has(broker, schema, run):
    schema.ask(FIRST_TABLES)
    url = url_of_user(schema)
    with pytest.raises(
        StoreError, match=f"lacks tables of this release.*permission denied.*administrator run {SCHEMA}"
    ):
        run(opened(url))
    schema.ask(SCHEMA.read_text(encoding="utf-8"))

    env = Environment(broker.bootstrap)
    worker = env.worker(store=url, guarantee="inbox")
    worker.on(env.topic, id=lambda order: order.value)(lambda order: worker.send(f"{env.topic}-out", order.value))
    with psycopg.connect(url) as connection:
        worker.send(f"{env.topic}-out", b"1", transaction=connection)

    async def forward():
        await env.create()
        await env.send((b"k", b"2"), (b"k", b"2"), (b"k", b"3"))
        async with running(worker):
            return [record.value for record in await env.read(f"{env.topic}-out", 3)]

    assert asyncio.run(forward()) == [b"1", b"2", b"3"]


@pytest.mark.parametrize(
    ("right", "words"),
    [
        ("DELETE ON tautolog_attempts", "grant it SELECT, INSERT, UPDATE and DELETE on tautolog_attempts$"),
        ("INSERT ON tautolog_outbox", "grant it SELECT, INSERT, UPDATE and DELETE on tautolog_outbox$"),
        ("EXECUTE ON FUNCTION tautolog_drop_attempts", f"tautolog_drop_attempts: let an administrator run {SCHEMA}"),
    ],
    ids=["attempts", "outbox", "function"],
)
def test_missing_right_stops_the_worker_at_its_start(schema, run, right, words):
    run(opened(schema.url))
    url = url_of_user(schema)
    schema.ask(f"REVOKE {right} FROM PUBLIC, user_{schema.name}")
    with pytest.raises(StoreError, match=words):
        run(opened(url))


def test_file_lets_each_user_of_the_store_call_its_new_function(schema, run):
    run(opened(schema.url))
    url = url_of_user(schema)
    schema.ask(f"REVOKE EXECUTE ON ALL ROUTINES IN SCHEMA {schema.name} FROM PUBLIC")
    schema.ask(f"REVOKE EXECUTE ON FUNCTION tautolog_drop_attempts FROM user_{schema.name}")  # as 0.12 has left it
    schema.ask(SCHEMA.read_text(encoding="utf-8"))
    assert run(opened(url)).outbox.writable


@pytest.mark.parametrize("commit", size([COMMITS[10]], COMMITS[2:11]))
def test_postgresql_refuses_a_worker_before_0_12_with_the_way_out(commit, broker, schema, tmp_path, run):
    schema.ask("CREATE TABLE booked (id text, by text)")
    run(opened(schema.url))
    env = Environment(broker.bootstrap)

    async def scenario():
        await env.create()
        await env.send((b"k", b"first"))
        with released_worker(commit, tmp_path, env, schema.url):
            way_out = "stop all workers, install the new release, and start them"
            await until(lambda: way_out in (tmp_path / "release.log").read_text())

    asyncio.run(scenario())
    assert schema.ask("SELECT * FROM booked") == []


def test_ids_of_the_first_workers_count_after_the_upgrade(broker, tmp_path):
    env, url = Environment(broker.bootstrap), f"sqlite:///{tmp_path}/shop.db"
    worker = env.worker(store=url, guarantee="inbox")

    @worker.on(env.topic, id=lambda payment: payment.value.decode())
    def book(payment):
        sqlite3.Cursor(payment.transaction).execute("INSERT INTO booked VALUES (?, 'today')", [payment.value.decode()])

    async def scenario(database):
        await env.create()
        await env.send((b"k", b"p1"))
        with released_worker("7f0d521", tmp_path, env, url) as program:
            await until(lambda: database.execute("SELECT * FROM booked").fetchall())
            await asyncio.to_thread(program.end)
        await env.send((b"k", b"p1"), (b"k", b"p2"))
        async with running(worker):
            await until(lambda: database.execute("SELECT * FROM booked WHERE id = 'p2'").fetchall())

    with contextlib.closing(sqlite3.connect(tmp_path / "shop.db")) as database:
        database.execute("CREATE TABLE booked (id, by)")
        asyncio.run(scenario(database))
        assert database.execute("SELECT * FROM booked").fetchall() == [("p1", "release"), ("p2", "today")]
