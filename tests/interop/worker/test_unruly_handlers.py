"""Handlers and messages that do not behave: nothing is lost, nothing happens twice, and the worker continues."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
import random
import re
import sqlite3
import sys
import threading

import pytest
import redis
from aiokafka.admin import NewTopic

from support.served import TIMEOUT_S
from support.wire.admin import Admin
from support.workers import Environment, running, until
from tautolog.worker import Reject, Retry, UsageError, Worker
from tautolog.worker.running import run as worker_running
from tautolog.worker.store import Partition, Progress, StoreError, WorkerStatus, open_store

DONE = Progress({Partition("t1", 0): [range(1)]})


def play(broker, messages, handler, letters=0, settings=None, **options):
    """Run a worker until it has committed all messages. Return the dead letters."""
    env = Environment(broker.bootstrap)

    async def committed():
        return await env.committed() == {0: len(messages)}

    async def scenario():
        await env.create()
        await env.send(*messages)
        worker = env.worker(**settings or {})
        worker.on(env.topic, first_delay=0.01, **options)(handler)
        async with running(worker):
            await until(committed)
        return await env.read(f"{env.topic}.dead", letters) if letters else []

    return asyncio.run(scenario())


def generator(_):
    yield


@pytest.mark.parametrize("handler", [generator, lambda: None, lambda one, two: None, dict, 5])
def test_handler_that_cannot_run_is_refused(handler):
    with pytest.raises(UsageError, match="the handler of topic orders"):
        Worker("shop").on("orders")(handler)


def test_missing_id_and_id_of_another_topic_skip_nothing(broker):
    seen, copied = [], [("tautolog.id", b"7"), ("tautolog.id.topic", b"other")]
    play(broker, [(b"k", b"same", copied)] * 3, seen.append, id=lambda _: None)
    assert len(seen) == 3


def test_two_topics_may_have_the_same_id(broker):
    orders, refunds, seen = Environment(broker.bootstrap), Environment(broker.bootstrap), []
    refunds.group = orders.group
    worker = orders.worker()

    async def committed():
        return await orders.committed() == await refunds.committed() == {0: 2}

    async def scenario():
        for env in (orders, refunds):
            await env.create()
            await env.send((None, b"1"), (None, b"1"))
            worker.on(env.topic, id=lambda message: message.value)(lambda message: seen.append(message.topic))
        async with running(worker):
            await until(committed)

    asyncio.run(scenario())
    assert sorted(seen) == [orders.topic, refunds.topic]


async def create_small(bootstrap, topic):
    async with Admin(bootstrap) as admin:
        await admin.create_topics([NewTopic(topic, 1, 1, topic_configs={"max.message.bytes": "2000"})])


@pytest.mark.parametrize("guarantee", ["at-least-once", "transactional"])
def test_too_large_dead_letter_gets_a_smaller_form(broker, monkeypatch, guarantee):
    monkeypatch.setattr(worker_running, "REJOIN_SECONDS", 0)
    topic, large = f"small-{guarantee}", random.Random(0).randbytes(5000)  # no codec makes it smaller
    asyncio.run(create_small(broker.bootstrap, topic))

    def reject(_):
        raise Reject("no")

    messages = [(b"a", large), (b"b", b"1", [("trace", large)]), (b"c", b"1")]
    play(broker, messages, reject, settings={"guarantee": guarantee}, dead_letter=topic)
    letters = asyncio.run(Environment(broker.bootstrap).read(topic, 3, isolation_level="read_committed"))
    letters.sort(key=lambda letter: dict(letter.headers)["__dlq.errors.offset"])
    first, second, third = (dict(letter.headers) for letter in letters)
    assert (letters[0].key, first["tautolog.omitted"], first["tautolog.original"][-4:]) == (b"a", b"value", b":0:0")
    assert (second["tautolog.omitted"], second["tautolog.original"][-4:]) == (b"key,value,headers", b":0:1")
    assert (letters[2].key, letters[2].value, third.get("tautolog.omitted")) == (b"c", b"1", None)


def test_transaction_succeeds_if_only_its_records_together_are_too_large(broker, monkeypatch):
    monkeypatch.setattr(worker_running, "REJOIN_SECONDS", 0)
    asyncio.run(create_small(broker.bootstrap, "small-invoices"))
    values = [b"%d" % number * 1000 for number in range(8)]

    async def invoice(order):
        for value in values:
            order.transaction.send("small-invoices", value)

    play(broker, [(b"k", b"1")], invoice, settings={"guarantee": "transactional"})
    records = asyncio.run(Environment(broker.bootstrap).read("small-invoices", 8, isolation_level="read_committed"))
    assert [record.value for record in records] == values


def test_thread_that_outlives_its_worker_cannot_write(broker, tmp_path):
    env, path = Environment(broker.bootstrap), tmp_path / "shop.db"
    runs, errors, wake = [], [], threading.Event()

    def book(payment):
        runs.append(payment.offset)
        if len(runs) == 1:
            wake.wait(TIMEOUT_S)
        try:
            payment.transaction.execute("INSERT INTO booked VALUES (?)", (payment.json(),))
        except StoreError as error:
            errors.append(str(error))

    async def scenario():
        first, second = (env.worker(guarantee="inbox", store=f"sqlite:///{path}", stop_seconds=0.5) for _ in range(2))
        for worker in (first, second):
            worker.on(env.topic)(book)
        await env.create()
        await env.send((b"k", b"100"))
        async with running(first):
            await until(lambda: runs)
        async with running(second):
            await until(lambda: database.execute("SELECT * FROM booked").fetchall())
            wake.set()
            await until(lambda: errors)

    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.execute("CREATE TABLE booked (amount)")
        asyncio.run(scenario())
        assert database.execute("SELECT * FROM booked").fetchall() == [(100,)]
    assert "revoked" in errors[0]


def test_worker_is_healthy_while_a_handler_holds_the_database(broker, tmp_path, caplog):
    caplog.set_level(logging.INFO, "tautolog.worker")
    env, begun, release = Environment(broker.bootstrap), [], asyncio.Event()

    async def book(payment):
        begun.append(payment.offset)
        await release.wait()

    async def get(path):
        port = re.search(r"metrics at http://127.0.0.1:(\d+)", caplog.text)[1]
        reader, writer = await asyncio.open_connection("127.0.0.1", int(port))
        with contextlib.closing(writer):
            writer.write(f"GET {path} HTTP/1.0\r\n\r\n".encode())
            return (await reader.read()).decode()

    async def reports_the_lag():
        return re.search(r"^tautolog_worker_lag\S* 3.0$", await get("/metrics"), re.MULTILINE)

    async def scenario():
        worker = env.worker(guarantee="inbox", store=f"sqlite:///{tmp_path}/shop.db", metrics="127.0.0.1:0")
        worker.on(env.topic)(book)
        await env.create()
        await env.send((b"a", b""))
        async with running(worker):
            await until(lambda: begun)
            await env.send((b"b", b""), (b"c", b""))
            await until(reports_the_lag)  # this report was written and read during the transaction
            health = await get("/health")
            release.set()
        return health

    assert asyncio.run(scenario()).split()[1] == "200"


def test_copies_of_a_redriven_message_run_once_with_transactions(broker):
    seen = []
    play(broker, [(b"k", b"1", [("tautolog.id", b"7")])] * 2, seen.append, settings={"guarantee": "transactional"})
    assert len(seen) == 1


@pytest.mark.parametrize("error", [SystemExit(0), asyncio.CancelledError(), StopIteration(), Reject("\ud83c\0")])
def test_any_exception_ends_in_a_dead_letter(broker, error):
    def fail(message):
        message.value = {"changed": True}
        raise error

    (letter,) = play(broker, [(b"k", b"1")], fail, letters=1, retries=0)
    assert letter.value == b"1"
    assert dict(letter.headers)["__dlq.errors.message"].startswith(type(error).__name__.encode())


def test_split_batch_keeps_the_order_of_a_key(broker):
    done, failures = [], [OSError()]

    async def store(messages):
        values = [message.json() for message in messages]
        if failures:
            raise failures.pop()
        done.extend(values)

    play(broker, [(b"x", b"no JSON"), (b"a", b"1"), (b"a", b"2"), (b"a", b"3")], store, batch=10)
    assert done == [1, 2, 3]


def test_each_run_has_its_own_context(broker):
    tenant, seen = contextvars.ContextVar("tenant", default=None), []

    async def handle(message):
        seen.append(tenant.get())
        tenant.set(message.offset)

    play(broker, [(b"k", b"")] * 3, handle, settings={"concurrency": 1})
    assert seen == [None] * 3


def test_batch_does_not_run_again_after_redis_has_refused_a_command(broker, empty_redis):
    async def book(payments):
        for payment in payments:
            payment.transaction.hincrby("balance", payment.key, payment.json())

    settings = {"guarantee": "inbox", "store": empty_redis.url}
    (letter,) = play(broker, [(b"a", b"1"), (b"b", b"0.5"), (b"c", b"1")], book, 1, settings, batch=10)
    assert letter.key == b"b"
    with redis.Redis(port=empty_redis.port) as client:
        assert client.hgetall("balance") == {b"a": b"1", b"c": b"1"}


def test_sqlite_cursor_is_revoked_and_reports_do_not_wait(tmp_path):
    async def scenario():
        async with asyncio.timeout(20), open_store(f"sqlite:///{tmp_path}/shop.db", "shop") as store:
            async with store.transaction(DONE, {}) as connection:
                assert isinstance(connection, sqlite3.Connection)
                cursor = connection.execute("CREATE TABLE stock (amount)")
                await store.report(WorkerStatus("one"))
                assert await store.workers() == [WorkerStatus("one")]
            for late in (connection, cursor):
                with pytest.raises(StoreError, match="revoked"):
                    late.execute("INSERT INTO stock VALUES (1)")

    asyncio.run(scenario())


def test_time_of_a_retry_survives_a_restart(broker, tmp_path):
    env, runs = Environment(broker.bootstrap), []

    async def remind(message):
        runs.append(message.offset)
        if message.offset == 0:
            raise Retry(after=3600)

    async def scenario():
        await env.create()
        for offset in range(2):
            await env.send((b"%d" % offset, b""))
            worker = env.worker(store=f"sqlite:///{tmp_path}/state.db")
            worker.on(env.topic)(remind)
            async with running(worker):
                await until(lambda offset=offset: offset in runs)

    asyncio.run(scenario())
    assert runs == [0, 1]


APP = """
import asyncio, os
from tautolog.worker import Worker
worker = Worker("shop", kafka={"session_timeout_ms": 1000, "heartbeat_interval_ms": 200})

@worker.on("orders", retries=0)
async def process(order):
    await asyncio.sleep(0.05 if order.key == b"poison" else 0.1)
    if order.key == b"poison":
        os._exit(9)
"""


def test_only_the_message_that_ends_the_process_is_a_dead_letter(serve, tmp_path):
    broker = serve(settings={"group.initial.rebalance.delay.ms": "0", "group.min.session.timeout.ms": "1000"})
    env = Environment(broker.bootstrap)
    env.topic, env.group = "orders", "shop"
    (tmp_path / "app.py").write_text(APP)
    command = [sys.executable, "-m", "tautolog", "work", "app:worker", "--bootstrap", env.bootstrap]

    async def scenario():
        await env.create()
        await env.send((b"a", b""), (b"poison", b""), (b"b", b""))
        for _ in range(4):
            process = await asyncio.create_subprocess_exec(*command, cwd=tmp_path)

            async def over(process=process):
                return process.returncode is not None or await env.committed() == {0: 3}

            try:
                await until(over)
            finally:
                if process.returncode is None:
                    process.kill()
                await process.wait()
        assert await env.committed() == {0: 3}
        return await env.read("orders.dead", 1)

    assert [letter.key for letter in asyncio.run(scenario())] == [b"poison"]
