"""Handlers and messages that do not behave: nothing is lost, nothing happens twice, and the worker continues."""

from __future__ import annotations

import asyncio
import contextvars
import sqlite3
import sys

import pytest
import redis

from support.workers import Environment, running, until
from tautolog.worker import Reject, Retry, UsageError, Worker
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
