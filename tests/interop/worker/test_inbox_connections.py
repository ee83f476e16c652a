"""What a handler with "inbox" can do with `message.transaction`, and what its ids cost."""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3

import pytest

from tautolog.worker import Reject, TestClient, Worker
from tautolog.worker.store import IdsTaken, Partition, Progress, RolledBack, StoreError, open_store
from tautolog.worker.store.postgresql.pool import PooledConnection


@pytest.fixture
def database(tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        connection.execute("CREATE TABLE booked (value)")
        yield connection


def handled(handler, url, *values):
    worker = Worker("shop", guarantee="inbox")
    worker.on("orders", retries=0)(handler)
    with TestClient(worker, store=url) as client:
        client.send_batch("orders", values, key="k")
    return client.errors


def test_sqlite_accepts_the_transaction_as_a_connection(database, tmp_path):
    connections = []

    def handler(message):
        connections.append(id(message.transaction))
        cursor = sqlite3.Cursor(message.transaction)
        assert cursor.execute("INSERT INTO booked VALUES (?)", [message.data]).lastrowid
        with message.transaction:
            message.transaction.commit()
        if message.data == 3:
            raise Reject

    assert list(map(type, handled(handler, f"sqlite:///{tmp_path}/shop.db", 1, 2, 3, 4))) == [Reject]
    assert database.execute("SELECT * FROM booked").fetchall() == [(1,), (2,), (4,)]
    assert connections[0] == connections[1]


@pytest.mark.parametrize("fails", [False, True])
def test_sqlite_connection_that_a_handler_keeps_writes_in_no_other_run(database, tmp_path, fails):
    kept, insert = [], "INSERT INTO booked VALUES (twice(?))"

    def handler(message):
        if not kept:
            message.transaction.create_function("twice", 1, lambda number: 2 * number)
            kept.extend([message.transaction, sqlite3.Cursor(message.transaction), message])
            kept[1].execute(insert, [1])
            if fails:
                raise Reject
            return
        connection, cursor, first = kept
        for late in (connection, first.transaction):
            with pytest.raises(StoreError, match="revoked"):
                late.execute(insert, [-1])
        with pytest.raises(sqlite3.OperationalError, match="readonly"):
            cursor.execute(insert, [-1])
        message.transaction.execute(insert, [2])

    assert len(handled(handler, f"sqlite:///{tmp_path}/shop.db", 1, 2)) == fails
    assert database.execute("SELECT * FROM booked").fetchall() == [(2,), (4,)][fails:]


def test_redis_transaction_of_another_run_raises(empty_redis):
    worker, shared, tried = Worker("shop", guarantee="inbox"), [], asyncio.Event()

    @worker.on("orders", retries=0)
    async def handler(message):
        shared.append(message.transaction)
        if len(shared) == 1:
            await tried.wait()
        try:
            shared[0].rpush("booked", message.value)
        finally:
            tried.set()

    with TestClient(worker, store=empty_redis.url) as client:
        client.send_batch("orders", [1, 2])
    assert "another message" in str(*client.errors)
    assert empty_redis.ask("LLEN", "booked") == 1


def test_id_costs_no_transaction_and_at_most_one_round_trip_in_postgresql(postgresql, monkeypatch):
    schema, worker, asked, exchange = (
        postgresql.schema(),
        Worker("shop", guarantee="inbox"),
        [],
        PooledConnection.exchange,
    )
    schema.ask("CREATE TABLE booked (value integer)")
    monkeypatch.setattr(
        PooledConnection, "exchange", lambda link, *given: asked.append(given[0]) or exchange(link, *given)
    )

    def book(message):
        message.transaction.execute("INSERT INTO booked VALUES (%s)", [message.data])

    worker.on("plain")(book)
    worker.on("with-ids", id=lambda message: message.data)(book)
    costs = {}
    with TestClient(worker, store=schema.url) as client:
        for topic in worker.subscriptions:
            next_id = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint"
            before = schema.ask(next_id)[0][0], len(asked)
            client.send_batch(topic, range(100), key="k")
            costs[topic] = schema.ask(next_id)[0][0] - before[0], len(asked) - before[1]
        client.send_batch("with-ids", range(90, 110))
    assert costs["with-ids"][0] <= 1.3 * costs["plain"][0]
    assert costs["with-ids"][1] <= costs["plain"][1] + 105
    assert schema.ask("SELECT count(*) FROM booked") == [(210,)]


@pytest.mark.parametrize("level", ["read%5C%20committed", "serializable"])
def test_two_workers_cannot_both_have_an_id(postgresql, run, level):
    schema = postgresql.schema()
    url = f"{schema.url}%20-cdefault_transaction_isolation%3D{level}"

    def claim(store, number, *ids):
        return store.transaction(Progress({Partition("t", number): [range(1)]}, list(ids)), {})

    async def taken(store, *ids):
        while True:
            try:
                async with claim(store, 1, *ids):
                    return None
            except IdsTaken as error:
                if error.ids:
                    return list(error.ids)

    async def waits():
        while not schema.ask("SELECT FROM pg_locks WHERE NOT granted"):  # noqa: ASYNC110  # the server changes it
            await asyncio.sleep(0.01)

    async def lose_the_id(one, other):
        async with claim(one, 0, "c") as transaction:
            connection = transaction.for_message(0, awaited=True)
            await connection.execute("ROLLBACK AND CHAIN")  # the first statement of rollback()
            assert await taken(other, "c") is None
            await connection.rollback()

    async def scenario():
        async with open_store(url, "shop") as one, open_store(url, "shop") as other:
            async with claim(one, 0, "a"):
                second = asyncio.create_task(taken(other, "a", "b"))
                await waits()
            assert await second == ["a"]
            assert await other.seen(["a", "b"]) == {"a"}
            with pytest.raises(RolledBack):
                await lose_the_id(one, other)

    run(scenario())
