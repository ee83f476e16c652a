"""While messages wait, a commit of the PostgreSQL store also begins the next transaction."""

from __future__ import annotations

import asyncio
import contextlib
import time

import psycopg
import pytest

from support.postgresql_shop import INSERT, ORDERS, Shop
from support.workers import Environment, running, until
from tautolog.worker.store import Partition, Progress, RolledBack, StoreError
from tautolog.worker.store.postgresql import spares as postgresql_spares
from tautolog.worker.store.postgresql import store as module

REPEATABLE_READ = "%20-cdefault_transaction_isolation%3Drepeatable%5C%20read"


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(module, "CHECKED_SECONDS", 1000)
    monkeypatch.setattr(postgresql_spares, "CHAIN_SECONDS", 1000)


@pytest.fixture
def shop(postgresql, run, monkeypatch):
    """A shop with one connection for handlers, whose first message is finished."""
    monkeypatch.setattr(postgresql_spares, "KEEP_SECONDS", 1000)
    with contextlib.ExitStack() as stack:
        shop = Shop(postgresql.schema(), run, stack)
        shop.use(f"{shop.schema.url}{REPEATABLE_READ}&application_name={shop.schema.name}")
        insert(shop, 0)
        yield shop


def insert(shop, offset, ready=0.0):
    """Process a message, and return the numbers that its handler has seen."""

    def handler(connection):
        seen = connection.execute("SELECT * FROM effects ORDER BY number").fetchall()
        connection.execute(INSERT, [offset])
        return [number for (number,) in seen]

    return shop.handle(handler, offset, ready)


def open_transactions(shop):
    sessions = "SELECT FROM pg_stat_activity WHERE application_name = %s AND state <> 'idle'"
    return len(shop.schema.ask(sessions, shop.schema.name))


@pytest.mark.parametrize("waited", [True, False])
def test_only_a_run_that_could_have_begun_at_the_commit_gets_its_transaction(shop, waited):
    insert(shop, 1)
    assert open_transactions(shop) == 1
    shop.schema.ask(INSERT, 9)
    assert insert(shop, 2, 0.0 if waited else time.monotonic()) == ([0, 1] if waited else [0, 1, 9])
    assert open_transactions(shop) == waited
    assert shop.state() == ([0, 1, 2, 9], [0, 1, 2])


@pytest.mark.parametrize("end", ["no run comes", "the chain is long", "the store closes"])
def test_no_transaction_stays_open(shop, run, monkeypatch, end):
    if end != "the store closes":
        monkeypatch.setattr(postgresql_spares, "KEEP_SECONDS" if end == "no run comes" else "CHAIN_SECONDS", 0)
    insert(shop, 1)
    if end == "the store closes":
        run(shop.store.close())
    run(until(lambda: not open_transactions(shop)))


def test_run_waits_for_a_rollback_and_opens_no_further_connection(shop):
    insert(shop, 1)

    async def scenario():
        shop.store._spares._expire()
        async with shop.work(2):
            assert shop.store._handlers.opened == 1

    shop.run(scenario())


def test_spare_transaction_refuses_the_commit_of_a_handler(shop):
    insert(shop, 1)
    with pytest.raises(psycopg.errors.InvalidTransactionTermination):
        shop.handle(lambda connection: connection.execute("INSERT INTO effects VALUES (2); COMMIT"), 2, 0.0)
    assert (shop.state(), open_transactions(shop)) == (([0, 1], [0, 1]), 0)


@pytest.mark.parametrize("partition", [ORDERS, Partition("t1", 1)], ids=["the same partition", "another one"])
def test_new_owner_ends_the_run_that_follows_a_spare_transaction(shop, run, partition):
    other, held = shop.open(), run(shop.store.lease([str(partition)], "a", 100))
    insert(shop, 1)

    async def scenario():
        async with shop.store.transaction(Progress({partition: [range(2, 3)]}, ready=0.0), held) as transaction:
            await other.lease([str(partition)], "b", 100, force=True)
            await until(lambda: not open_transactions(shop))
            transaction.for_message(0).execute(INSERT, [2])

    with pytest.raises(RolledBack):
        run(scenario())
    assert shop.state() == ([0, 1], [0, 1])


def test_refused_commit_leaves_no_transaction(shop):
    with pytest.raises(psycopg.IntegrityError):
        shop.handle(lambda connection: connection.execute(INSERT, [0]), 1, 0.0)
    assert (shop.state(), open_transactions(shop)) == (([0], [0]), 0)


def test_commit_counts_although_the_next_transaction_cannot_begin(shop):
    rename = "INSERT INTO effects VALUES (1); ALTER FUNCTION tautolog_refuse_commit RENAME TO gone"
    shop.handle(lambda connection: connection.execute(rename), 1, 0.0)
    assert shop.state() == ([0, 1], [0, 1])
    with pytest.raises(StoreError, match="does not exist"):
        insert(shop, 2)


def test_each_run_sees_the_earlier_messages_of_its_key(postgresql, broker):
    schema, env, runs = postgresql.schema(), Environment(broker.bootstrap), []
    schema.ask("CREATE TABLE effects (key bytea, seen bigint)")
    worker = env.worker(guarantee="inbox", store=schema.url + REPEATABLE_READ, concurrency=3)

    @worker.on(env.topic)
    async def process(message):
        counting = "INSERT INTO effects SELECT %(key)s, count(*) FROM effects WHERE key = %(key)s"
        await message.transaction.execute(counting, {"key": message.key})
        runs.append(message.offset)

    async def scenario():
        await env.create()
        await env.send(*((b"%d" % (number % 4), b"") for number in range(200)))
        async with running(worker):
            await until(lambda: len(set(runs)) == 200)

    asyncio.run(scenario())
    expected = [(b"%d" % key, seen) for key in range(4) for seen in range(50)]
    assert schema.ask("SELECT * FROM effects ORDER BY key, seen") == expected
