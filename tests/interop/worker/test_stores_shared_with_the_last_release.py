"""Workers of the last release and those of today share a store."""

from __future__ import annotations

import ast
import asyncio
import contextlib
import os
import signal
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest
from tools.releases import COMMITS

from support.released import released_code
from support.sizes import sweep
from support.workers import QUICK, Environment, running, until
from tautolog.local.process import ChildProcess
from tautolog.worker import Retry
from tautolog.worker.message import DeadLetter
from tautolog.worker.store import Known, Note, Partition, Progress, WorkerStatus, open_store
from tautolog.worker.store.postgresql.store import SCHEMA

KINDS = ["sqlite", "redis", "postgresql"]
ORDERS = Partition("orders", 0)
LETTER = DeadLetter("dead", 1, "why")
SHELL = """
import asyncio, sys
from tautolog.worker.store import DeadLetter, Note, Partition, Progress, WorkerStatus, open_store

async def main(ORDERS=Partition("orders", 0)):
    async with open_store(sys.argv[1], sys.argv[2]) as store:
        for line in sys.stdin:
            loaded = await eval(line)
            if isinstance(loaded, list):
                loaded = [(report.ends, report.waiting, report.waits) for report in loaded]
            elif loaded:
                (known,) = loaded.values()
                finished = [(part.start, part.stop) for part in known.finished]
                loaded = finished, known.attempts, [*known.dead], known.epoch
            print(loaded, flush=True)

asyncio.run(main())
"""
APP = """
import os
from tautolog.worker import Retry, Worker
worker = Worker({group!r}, bootstrap={bootstrap!r}, store={store!r}, guarantee="inbox", kafka={kafka!r})

@worker.on({topic!r}, retries=1000, first_delay=3, longest_delay=3)
def book(payment):
    if payment.offset % 2 == 0 and os.environ["AGE"] == "new":
        raise Retry()
    if {store!r}.startswith("redis"):
        payment.transaction.rpush("booked", payment.offset)
    else:
        payment.transaction.execute(f"INSERT INTO booked VALUES ({{payment.offset}})")
"""


@pytest.fixture(scope="module")
def variables():
    return released_code(COMMITS[-1])


@pytest.fixture
def server(kind, request):
    if kind == "postgresql":
        return request.getfixturevalue("postgresql").schema()
    return request.getfixturevalue("empty_redis") if kind == "redis" else None


@pytest.fixture
def url(server, tmp_path):
    return server.url if server else f"sqlite:///{tmp_path}/db"


@contextlib.contextmanager
def released_store(variables, url, group="shop"):
    """Yield a function that lets the release await an expression. Of states and reports, it returns the main parts."""
    command = [sys.executable, "-c", SHELL, url, group]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, env=os.environ | variables, **pipes) as release:

        def call(expression):
            print(expression, file=release.stdin, flush=True)
            return ast.literal_eval(release.stdout.readline())

        yield call


def odd(count):
    return [range(offset, offset + 1) for offset in range(1, 2 * count, 2)]


@pytest.mark.parametrize("kind", KINDS)
def test_each_release_reads_what_the_other_has_saved(url, variables, run):
    async def scenario(release):
        entries = "{ORDERS: {0: 0, 2: 3}}, {ORDERS: {4: DeadLetter('dead', 1, 'why')}}, {ORDERS: {2: Note(9.5)}}"
        release(f"store.save(Progress({{ORDERS: {odd(150)}}}, [], {entries}, epochs={{ORDERS: 2}}))")
        async with open_store(url, "shop") as store:

            async def load():
                return (await store.load([ORDERS]))[ORDERS]

            assert await load() == Known(odd(150), {0: 0, 2: 3}, {4: LETTER}, {2: Note(9.5)}, epoch=2)

            failures = {"attempts": {ORDERS: {6: 2}}, "notes": {ORDERS: {6: Note(7.5)}}}
            await store.save(Progress(dead={ORDERS: {10: LETTER}}, epochs={ORDERS: 2}, **failures))
            async with store.transaction(Progress({ORDERS: [range(301, 302)]}, epochs={ORDERS: 2}), {}):
                pass
            finished = [(part.start, part.stop) for part in odd(151)]
            ranges, attempts, dead, epoch = release("store.load([ORDERS])")
            assert (ranges, attempts, sorted(dead), epoch) == (finished, {0: 0, 2: 3, 6: 2}, [4, 10], 2)

            changes = "{ORDERS: [range(2, 3)]}, attempts={ORDERS: {6: 3}}, notes={ORDERS: {6: Note(8.5)}}"
            release(f"store.save(Progress({changes}))")
            known = await load()
            assert (known.attempts, known.notes) == ({0: 0, 6: 3}, {6: Note(8.5)})
            assert known.finished == [range(1, 4), *odd(151)[2:]]

            release("store.forget(ORDERS)")
            assert await load() == Known()

    with released_store(variables, url) as release:
        run(scenario(release))


@pytest.mark.parametrize("kind", ["sqlite"])
def test_each_release_reads_the_reports_of_the_other(url, variables, run):
    fields = {"ends": {"orders-0": 9}, "waiting": {"orders": 5}, "waits": {"orders-0": "a lease"}}

    async def scenario(release):
        release(f"store.report(WorkerStatus('release', **{fields}), 600)")
        async with open_store(url, "shop") as store:
            await store.report(WorkerStatus("today", **fields), 600)
            assert await store.workers() == [WorkerStatus(name, **fields) for name in ("release", "today")]
        assert release("store.workers()") == [tuple(fields.values())] * 2

    with released_store(variables, url) as release:
        run(scenario(release))


def test_next_owner_keeps_the_inline_attempts_of_0_13_and_moves_them(broker, tmp_path):
    env, url, runs = Environment(broker.bootstrap), f"sqlite:///{tmp_path}/db", []
    worker = env.worker(store=url, guarantee="inbox")

    @worker.on(env.topic, first_delay=600, longest_delay=600)
    async def book(order):
        runs.append((order.offset, order.attempt))
        if order.offset:
            raise Retry

    async def work_until(count):
        async with running(worker):
            await until(lambda: len(runs) == count)

    async def scenario(release):
        await env.create()
        await env.send((None, b""))
        await work_until(1)
        with contextlib.closing(sqlite3.connect(tmp_path / "db")) as database:
            ((topic_id,),) = database.execute("SELECT topic_id FROM tautolog_notes")
        log = Partition(topic_id, 0)
        changes = {"attempts": {log: {1: 2, 2: 1}}, "notes": {log: {2: Note(4e9, 0, 0)}}, "inline": {log: [1, 2]}}
        release(f"store.save(Progress(**{changes}))")
        await env.send(*[(None, b"")] * 3)
        await work_until(3)
        async with open_store(url, env.group) as store:
            known = (await store.load([log]))[log]
        assert (known.attempts, known.notes[2], known.inline) == ({1: 3, 2: 1, 3: 1}, Note(4e9), set())

    with released_store(released_code("f9755ddc"), url, env.group) as release:
        asyncio.run(scenario(release))
    assert sorted(runs) == [(0, 1), (1, 3), (3, 1)]  # messages without a key run in any order


@sweep(each=["kind"])
@pytest.mark.parametrize("kind", KINDS)
def test_release_takes_over_from_a_killed_worker_and_books_each_payment_once(broker, tmp_path, variables, server, url):
    env, count = Environment(broker.bootstrap), 260  # more gaps than PostgreSQL keeps in the row of the partition
    settings = QUICK | {"group_instance_id": "ledger"}  # so the second worker need not wait for the session's end
    (tmp_path / "app.py").write_text(APP.format(store=url, kafka=settings, **vars(env)))

    def ask(statement):
        if server:
            return server.ask(statement)
        with contextlib.closing(sqlite3.connect(tmp_path / "db", timeout=60)) as database:
            return database.execute(statement).fetchall()

    def booked():
        if url.startswith("redis"):
            return sorted(map(int, server.ask("LRANGE", "booked", 0, -1)))
        return sorted(offset for (offset,) in ask("SELECT * FROM booked"))

    async def is_committed():
        return await env.committed() == {0: count}

    async def work_until(condition, environment):
        command = [sys.executable, "-m", "tautolog", "work", "app:worker", "--log-level", "error"]
        log = tmp_path / f"{environment['AGE']}.log"
        program = ChildProcess("worker", command, log, environment=environment, folder=tmp_path)
        try:
            await until(condition)
        finally:
            program.end(signal.SIGKILL)

    async def scenario():
        await env.create()
        await env.send(*[(None, b"")] * count)
        await work_until(lambda: len(booked()) >= count // 2 - 10, {"AGE": "new"})
        await work_until(is_committed, variables | {"AGE": "old"})

    if not url.startswith("redis"):
        ask("CREATE TABLE booked (number integer)")
    asyncio.run(scenario())
    assert booked() == list(range(count))


@pytest.mark.parametrize("kind", ["postgresql"])
def test_user_who_may_not_change_tables_works_with_those_of_the_release(server, variables, run):
    user = f"user_{server.name}"
    code = Path(next(path for path in variables["PYTHONPATH"].split(os.pathsep) if path.endswith("reference")))
    server.ask((code / "tautolog/worker/store/postgresql.sql").read_text(encoding="utf-8"))
    server.ask(f"""
        CREATE ROLE {user} LOGIN PASSWORD 'secret'; GRANT USAGE ON SCHEMA {server.name} TO {user};
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {server.name} TO {user}
    """)

    async def fail(offset):
        async with open_store(server.url.replace("postgres@", f"{user}:secret@"), "shop") as store:
            await store.save(Progress(attempts={ORDERS: {offset: 1}}))
            return (await store.load([ORDERS]))[ORDERS].attempts

    assert run(fail(1)) == {1: 1}
    server.ask(SCHEMA.read_text(encoding="utf-8"))
    assert run(fail(2)) == {1: 1, 2: 1}
