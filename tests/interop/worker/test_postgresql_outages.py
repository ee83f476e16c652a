"""The PostgreSQL store while connections break, the server stands still or is killed, and a standby takes over."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sys
import time

import psycopg
import pytest

from support.postgresql_shop import INSERT, ORDERS, Shop
from support.servers.pgbouncer import pgbouncer
from support.servers.postgresql_server import MISSING, PostgresqlServer, Schema, find
from support.sizes import size
from support.workers import Environment, until
from tautolog.local import process
from tautolog.local.ports import free_port
from tautolog.worker import TestClient, Worker
from tautolog.worker.sending.relay import Relay
from tautolog.worker.store import LeaseLost, Progress, RolledBack, StoreUnavailable, open_store
from tautolog.worker.store.postgresql import store as module

KEEPS_EACH_ERROR = psycopg.__version__ != "3.2.1"
"""The oldest version that we allow drops the errors of all hosts but the last, and the code of a session's end."""


@pytest.fixture
def stack(run):
    with contextlib.ExitStack() as stack:
        yield stack


class Proxy:
    """Breaks the client's connection at the next commit. The server gets the commit `before` or `after` that, or `never`."""

    def __init__(self, port, arrives):
        self.port = port
        self.arrives = arrives
        self.late = asyncio.Event()
        self.connections = []

    async def connect(self, reader, writer):
        self.connections.append(asyncio.current_task())
        answers, server = await asyncio.open_connection("127.0.0.1", self.port)
        copying = asyncio.create_task(self.copy(answers, writer))
        with contextlib.suppress(ConnectionError), contextlib.closing(writer), contextlib.closing(server):
            while (data := await reader.read(1 << 16)) and b"CLOSE tautolog" not in data:
                server.write(data)
            copying.cancel()
            await asyncio.wait([copying])
            if data and self.arrives == "after":
                writer.close()
                await self.late.wait()
            if data and self.arrives != "never":
                server.write(data)
                await answers.read(1 << 16)

    async def copy(self, answers, writer):
        with contextlib.suppress(ConnectionError):
            while data := await answers.read(1 << 16):
                writer.write(data)


@pytest.mark.parametrize(("arrives", "effects"), [("before", [0]), ("after", []), ("never", [])])
@pytest.mark.parametrize("chained", [False, True])
def test_commit_without_an_answer_gets_a_definite_result(
    postgresql, run, stack, monkeypatch, arrives, effects, chained
):
    monkeypatch.setattr(module.Spares, "allowed", lambda *_: chained)
    shop, proxy = Shop(postgresql.schema(), run, stack), Proxy(postgresql.port, arrives)
    listener = run(asyncio.start_server(proxy.connect, "127.0.0.1", 0))
    stack.callback(listener.close)
    direct = shop.store
    shop.use(shop.schema.url.replace(str(postgresql.port), str(listener.sockets[0].getsockname()[1])))

    async def insert():
        async with shop.work(0, awaited=True, ready=0.0) as connection:
            await connection.execute(INSERT, [0])

    with contextlib.nullcontext() if effects else pytest.raises(RolledBack):
        run(insert())
    proxy.late.set()
    run(shop.store.close())
    run(asyncio.wait(proxy.connections))
    shop.store = direct
    assert shop.state() == (effects, effects)


def test_calls_end_while_the_server_stands_still(postgresql, run, stack, monkeypatch):
    shop = Shop(postgresql.schema(), run, stack)
    shop.handle(lambda connection: connection.execute(INSERT, [0]))
    postgresql.signal(signal.SIGSTOP)
    try:
        with monkeypatch.context() as patch:
            patch.setattr(module, "ANSWER_SECONDS", 0.05)
            with pytest.raises(StoreUnavailable, match="no response in time"):
                run(shop.store.save(Progress(), shop.held))
            with pytest.raises(StoreUnavailable, match="no response in time"):
                shop.handle(pytest.fail, 1)
    finally:
        postgresql.signal(signal.SIGCONT)
    shop.handle(lambda connection: connection.execute(INSERT, [1]), 1)
    assert shop.state() == ([0, 1], [0, 1])


def test_worker_notices_the_transactions_that_a_new_primary_lacks(postgresql, run, stack):
    old = stack.enter_context(PostgresqlServer())
    shop = Shop(old.schema(), run, stack)
    port = free_port()
    shop.use(shop.schema.url.replace(f":{old.port}", f":{port},127.0.0.1:{old.port}"))
    shop.handle(lambda connection: connection.execute(INSERT, [0]))
    new = stack.enter_context(PostgresqlServer(primary=old, port=port, primary_conninfo=""))  # it gets nothing more
    shop.handle(lambda connection: connection.execute(INSERT, [1]), 1)
    run(shop.store.save(Progress({ORDERS: [range(2)]}), shop.held))
    old.kill()
    with pytest.raises(StoreUnavailable, match="read-only" if KEEPS_EACH_ERROR else None):
        run(shop.store.load([ORDERS]))
    assert new.ask("SELECT pg_promote()") == [(True,)]

    async def answers():
        with contextlib.suppress(StoreUnavailable):
            return await shop.store.load([ORDERS])

    run(until(answers))
    assert run(shop.store.lease([str(ORDERS)], "a", 100)) == {}, "a quiet partition has only its renewals"
    with pytest.raises(LeaseLost, match="has lost committed transactions"):
        shop.handle(pytest.fail, 2)
    with pytest.raises(LeaseLost, match="has lost committed transactions"):
        run(shop.store.save(Progress({ORDERS: [range(3)]}), shop.held))
    shop.schema = Schema(new, shop.schema.name)
    assert shop.state() == ([0], [0])
    shop.held = run(shop.store.lease([str(ORDERS)], "a", 100, force=True))
    shop.handle(lambda connection: connection.execute(INSERT, [1]), 1)
    assert shop.state() == ([0, 1], [0, 1])
    assert run(shop.store.lease([str(ORDERS)], "a", 100)) == shop.held


@pytest.mark.parametrize("table", ["outbox", "leases"])
def test_call_that_waits_for_a_lock_ends_in_the_server(postgresql, run, stack, monkeypatch, caplog, table):
    shop = Shop(postgresql.schema(), run, stack)
    monkeypatch.setattr(module, "SERVER_SHARE", 0.01)

    async def relay_until_it_warns():
        async with Relay(shop.store, shop.store.outbox, pytest.fail).running(pytest.fail):
            await until(lambda: "the outbox cannot be read" in caplog.text and "statement timeout" in caplog.text)

    with psycopg.connect(shop.schema.url) as maintenance:
        maintenance.execute(f"LOCK TABLE tautolog_{table}")
        if table == "outbox":
            run(relay_until_it_warns())
        else:
            with pytest.raises(StoreUnavailable, match="lock timeout"):
                shop.handle(pytest.fail)
        assert shop.schema.ask("SELECT pid FROM pg_locks WHERE NOT granted") == []
    found = []
    shop.handle(lambda connection: found.extend(connection.execute("SHOW lock_timeout").fetchone()))
    assert found == ["0"]


@pytest.mark.parametrize("limited_by", ["the worker", "the session"])
def test_commit_that_waits_for_a_lock_ends_in_the_server(postgresql, run, stack, monkeypatch, limited_by):
    monkeypatch.setattr(module, "COMMIT_SECONDS", 10)
    if limited_by == "the worker":
        monkeypatch.setattr(module, "SERVER_COMMIT_SECONDS", 0.3)
    shop = Shop(postgresql.schema(), run, stack)
    if limited_by == "the session":
        shop.use(f"{shop.schema.url}%20-cstatement_timeout%3D1500")
    with psycopg.connect(shop.schema.url) as other:
        other.execute(INSERT, [0])  # the deferred constraint waits for this transaction
        with pytest.raises(RolledBack, match="statement timeout"):
            shop.handle(lambda connection: connection.execute(INSERT, [0]))
        other.rollback()
    assert shop.state() == ([], [])


@pytest.mark.parametrize(("ended_by", "runs"), [("a timeout", 1), ("somebody", 2)])
@pytest.mark.parametrize("goes_on", [False, True])
def test_slow_handler_that_loses_its_session_each_time_fails(postgresql, monkeypatch, ended_by, runs, goes_on):
    if goes_on and not KEEPS_EACH_ERROR:  # the worker cannot know of the timeout, and repeats the attempt once
        runs = 2
    monkeypatch.setattr(module, "SLOW_SECONDS", 0)
    schema, worker, sessions = postgresql.schema(), Worker("shop", guarantee="inbox"), []

    @worker.on("mails", retries=0)
    def mail(message):
        sessions.append(pid := message.transaction.info.backend_pid)
        if ended_by == "a timeout":
            message.transaction.execute("SET LOCAL idle_in_transaction_session_timeout = 20")
        else:
            schema.ask("SELECT pg_terminate_backend(%s)", pid)
        while schema.ask("SELECT FROM pg_stat_activity WHERE pid = %s", pid):
            time.sleep(0.01)
        if goes_on:
            message.transaction.execute("SELECT 1")

    with TestClient(worker, store=schema.url) as client:
        client.send("mails", 1)
    assert (len(sessions), len(client.dead_letters)) == (runs, 1)
    assert ("idle-in-transaction" in client.dead_letters[0].reason) == (ended_by == "a timeout")


def test_store_works_behind_pgbouncer_in_transaction_mode(postgresql, run, stack):
    postgresql.ask("CREATE DATABASE pooled")
    schema = stack.enter_context(pgbouncer(postgresql, "pooled"))
    shop = Shop(schema, run, stack)

    async def many(first):
        for offset in range(first, 200, 10):
            async with shop.work(offset, awaited=True, ready=0.0) as connection:
                for _ in range(7):  # psycopg would prepare it
                    await connection.execute(INSERT, [offset])
                    await connection.rollback()
                await connection.execute(INSERT, [offset])
            await shop.store.save(Progress({ORDERS: [range(offset, offset + 1)]}), shop.held)

    async def scenario():
        await asyncio.gather(*map(many, range(10)))
        async with shop.work(200, awaited=True) as connection, open_store(schema.url, "shop") as other:
            await connection.execute(INSERT, [200])
            await other.lease([str(ORDERS)], "b", 100, force=True)

    with pytest.raises(RolledBack):
        run(scenario())
    assert shop.state() == (list(range(200)), list(range(200)))


PARTITIONS, CUSTOMERS = 4, 20
APP = """
import asyncio, random, time
from tautolog.worker import Worker

worker = Worker("shop", concurrency=8, kafka={"session_timeout_ms": 2000, "heartbeat_interval_ms": 200})
WRITE = '''
    WITH counted AS (UPDATE customers SET orders = orders + 1 WHERE id = %s RETURNING *)
    INSERT INTO effects SELECT id, %s, orders FROM counted
'''

def perhaps_fail():
    if random.random() < 0.05:
        raise OSError("after the effect")

def plain(order):
    order.transaction.execute(WRITE, (int(order.key), int(order.value)))
    time.sleep(0.03)
    perhaps_fail()

async def awaited(order):
    await order.transaction.execute(WRITE, (int(order.key), int(order.value)))
    await asyncio.sleep(0.03)
    perhaps_fail()

worker.on("orders", first_delay=0.01, retries=20, id=ID)(HANDLER)
"""


@pytest.mark.parametrize(
    ("handler", "identity"), [("awaited", "None"), *size([], [("plain", "lambda order: order.value")])]
)
def test_each_effect_happens_once_while_workers_broker_and_database_are_killed(
    serve, tmp_path, stack, handler, identity
):
    if find() is None:
        pytest.skip(MISSING)
    orders, server = 2000, stack.enter_context(PostgresqlServer())
    server.ask(f"CREATE TABLE customers AS SELECT generate_series(0, {CUSTOMERS - 1}) AS id, 0 AS orders")
    server.ask("CREATE TABLE effects (customer integer, number integer, place integer)")
    broker = serve(settings={"group.initial.rebalance.delay.ms": "0", "group.min.session.timeout.ms": "1000"})
    (tmp_path / "app.py").write_text(APP.replace("HANDLER", handler).replace("=ID", f"={identity}"))
    command = [sys.executable, "-m", "tautolog", "work", "app:worker", "--bootstrap", broker.bootstrap]
    command += ["--guarantee", "inbox", "--store", server.url]
    workers = []

    def start():
        workers.append(process.ChildProcess("the worker", command, tmp_path / "workers.log", folder=tmp_path))
        stack.callback(workers[-1].end, signal.SIGKILL)

    def count():
        return server.ask("SELECT count(DISTINCT number) FROM effects")[0][0]

    async def reach(number):
        async with asyncio.timeout(200):
            while count() < number:  # noqa: ASYNC110  # each look is a new session, which is too expensive for `until`
                await asyncio.sleep(0.2)

    async def scenario():
        env = Environment(broker.bootstrap, partitions=PARTITIONS)
        env.topic = "orders"
        await env.create()
        for partition in range(PARTITIONS):
            numbers = range(partition, orders, PARTITIONS)
            await env.send(*((b"%d" % (number % CUSTOMERS), b"%d" % number) for number in numbers), partition=partition)
        start()
        start()
        for share in (0.1, 0.3):
            await reach(share * orders)
            server.kill()
            server.start()
            await reach((share + 0.1) * orders)
            workers.pop(0).end(signal.SIGKILL)
            start()
        await reach(0.5 * orders)
        broker.kill()
        broker.restart()
        await reach(0.7 * orders)
        workers[0].send(signal.SIGSTOP)  # with open transactions, which lock the rows of customers
        await reach(orders)
        workers[0].send(signal.SIGCONT)

    asyncio.run(scenario())
    assert [worker.end() for worker in workers] == [0, 0]
    expected = [(number % CUSTOMERS, number, number // CUSTOMERS + 1) for number in range(orders)]
    assert server.ask("SELECT * FROM effects ORDER BY number") == expected
