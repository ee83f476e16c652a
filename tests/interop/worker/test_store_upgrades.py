"""Stores of other versions, workers of a release beside those of today, and stores that have lost their tables."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
import sqlite3
import subprocess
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
from tautolog.worker.handling.ids import key_of
from tautolog.worker.store import DeadLetter, IdsTaken, Known, Partition, Progress, StoreError, open_store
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
    if payment.value == b"slow":
        open("begun", "w").close()
        while not os.path.exists("continue"):
            time.sleep(0.05)
"""
RELEASED_WRITER = """
import asyncio, sys
from tautolog.worker.store import DeadLetter, Partition, Progress, open_store

async def main(orders=Partition("orders", 0)):
    for url in sys.argv[1:]:
        async with open_store(url, "shop") as store:
            dead = {orders: {8: DeadLetter("dead", 1, "why")}}
            await store.save(Progress({orders: [range(2), range(9, 10)]}, ["id"], {orders: {7: 2}}, dead))
            input("saved\\n")
            await store.save(Progress({orders: [range(2, 4)]}))
            input("filled a gap\\n")
            await store.forget(orders)
            await store.save(Progress({orders: [range(4), range(9, 10)]}))
            input("repeated\\n")

asyncio.run(main())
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
    path = released_code(commit, folder)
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


@pytest.mark.parametrize("commit", size([COMMITS[2], "9ee32c31"], COMMITS[1:7]))  # the workers without leader epochs
def test_store_of_a_release_opens_whole_and_its_progress_has_no_epoch(commit, tmp_path, empty_redis, schema, run):
    orders = Partition("orders", 0)
    urls = [f"sqlite:///{tmp_path}/db", empty_redis.url, *[schema.url] * (commit in COMMITS[2:])]
    unfinished = {7: 2}, {8: DeadLetter("dead", 1, "why")}
    expected = {
        "saved": Known([range(2), range(9, 10)], *unfinished),
        "filled a gap": Known([range(4), range(9, 10)], *unfinished),
        "repeated": Known([range(4), range(9, 10)]),
    }

    async def take_over(url, known):
        async with open_store(url, "shop") as store:
            assert (await store.load([orders]), await store.seen(["id"])) == ({orders: known}, {"id"})
            await store.save(Progress(open={orders: False}))  # this must not bring the epoch back
            assert (await store.load([orders]))[orders].epoch == -1
            await store.save(Progress(epochs={orders: 3}))
            assert (await store.load([orders]))[orders].epoch == 3

    command, variables = [sys.executable, "-c", RELEASED_WRITER, *urls], os.environ | released_code(commit, tmp_path)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=variables) as release:
        for url in urls:
            for step, known in expected.items():
                assert release.stdout.readline() == f"{step}\n"
                run(take_over(url, known))
                print(file=release.stdin, flush=True)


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


def test_user_who_may_not_migrate_works_on_until_an_administrator_has(broker, schema, caplog):
    user, env = f"user_{schema.name}", Environment(broker.bootstrap)
    schema.ask(FIRST_TABLES)
    schema.ask(f"""
        CREATE ROLE {user} LOGIN PASSWORD 'secret'; GRANT USAGE ON SCHEMA {schema.name} TO {user};
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema.name} TO {user}
    """)
    url = schema.url.replace("postgres@", f"{user}:secret@")
    worker = env.worker(store=url, guarantee="inbox")
    worker.on(env.topic, id=lambda order: order.value)(lambda order: worker.send(f"{env.topic}-out", order.value))

    async def forward(value, count):
        caplog.clear()
        await env.send((b"k", value), (b"k", value))
        async with running(worker):
            await until(lambda: all_committed(2 * count))
        return [one.value for one in await env.read(f"{env.topic}-out", count)], "has no outbox" in caplog.text

    async def all_committed(offset):
        return await env.committed() == {0: offset}

    caplog.set_level(logging.WARNING)
    asyncio.run(env.create())
    assert asyncio.run(forward(b"1", 1)) == ([b"1"], True)
    assert "may skip new messages" in caplog.text
    schema.ask(SCHEMA.read_text(encoding="utf-8"))
    with psycopg.connect(url) as connection:
        worker.send(f"{env.topic}-out", b"2", transaction=connection)
    assert asyncio.run(forward(b"2", 2)) == ([b"1", b"2"], False)


def test_tables_migrate_under_a_running_release_and_no_id_has_two_effects(broker, schema, tmp_path):
    schema.ask("CREATE TABLE booked (id text, by text)")
    env = Environment(broker.bootstrap)

    def booked():
        return sorted(schema.ask("SELECT * FROM booked"))

    async def scenario():
        await env.create()
        await env.send((b"k", b"first"), (b"k", b"slow"), (b"k", b"last"))
        with released_worker("c6bed733", tmp_path, env, schema.url):
            await until((tmp_path / "begun").exists)
            assert schema.ask("SELECT to_regclass('tautolog_outbox')") == [(None,)]
            ((topic_id,),) = schema.ask(
                "SELECT split_part(name, ':', 1) FROM tautolog_leases WHERE name NOT LIKE 'id:%'"
            )
            async with open_store(schema.url, env.group) as store:  # a copy of each message is in another partition
                assert store.outbox is not None
                for text in ("first", "slow"):
                    with contextlib.suppress(IdsTaken):
                        async with store.transaction(
                            Progress({Partition(topic_id, 1): [range(1)]}, [key_of(topic_id, text)]), {}
                        ) as run:
                            run.for_message(0).execute("INSERT INTO booked VALUES (%s, 'today')", [text])
            (tmp_path / "continue").touch()
            await until(lambda: ("last", "release") in booked())
        with released_worker("c6bed733", tmp_path, env, schema.url):  # and it can start again
            await env.send((b"k", b"slow"), (b"k", b"again"))
            await until(lambda: ("again", "release") in booked())

    asyncio.run(scenario())
    assert booked() == [("again", "release"), ("first", "release"), ("last", "release"), ("slow", "today")]


def test_ids_of_the_first_workers_count_after_the_upgrade_of_the_guide(broker, tmp_path):
    """Those workers cannot read the ids of later ones. So the guide says to stop them first."""
    guide = (ROOT / "docs/upgrading/0.2-to-0.3.md").read_text(encoding="utf-8")
    assert "does not know the message ids" in guide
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
