"""The outbox with real stores and a real broker: a record is sent if and only if its transaction commits."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import sqlite3
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import partial
from unittest import mock

import asyncpg
import psycopg
import psycopg2.extras
import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

from support.logs import lines_of
from support.wire.admin import Admin
from support.workers import Environment, running, until
from tautolog.cli.workers.work_status import show
from tautolog.local.ports import free_port
from tautolog.worker import Reject, SendError, TestClient, Worker, settings
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.sending import relay, relay_topic
from tautolog.worker.sending.own_stores import has_stranded_records
from tautolog.worker.store import Partition, Progress, WorkerStatus, open_store, outbox
from tautolog.worker.store.outbox import Entry
from tautolog.worker.store.redis import store as redis_store
from tautolog.worker.worker import health_of, options_of


@pytest.fixture(params=["sqlite", "postgresql", "redis"])
def url(request, tmp_path):
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path}/shop.db"
    return request.getfixturevalue("schema" if request.param == "postgresql" else "empty_redis").url


@pytest.fixture
def schema(postgresql):
    return postgresql.schema()


@pytest.fixture
def quick(monkeypatch):
    monkeypatch.setattr(relay_topic, "REFUSED_SECONDS", 0.3)
    monkeypatch.setattr("tautolog.worker.connections.cluster.CREATE_SECONDS", 0.2)


def values(messages):
    return [one.value.decode() for one in messages]


def sent_by(handler, url, **arguments):
    """The values that one run of `handler(transaction, send)` sends."""
    worker = Worker("shop", guarantee="inbox")
    worker.on("orders", retries=0)(
        lambda message: handler(message.transaction, lambda value: worker.send("out", value))
    )
    with TestClient(worker, store=url) as client:
        client.send("orders", 1, **arguments)
    return values(client.sent), [type(one).__name__ for one in client.errors]


async def commit(store, *entries):
    async with store.transaction(Progress({Partition("t", 0): [range(1)]}, sent=list(entries)), {}):
        pass


def relay_of(env, store):
    all_settings = settings.of(options_of(env.worker()), "test")
    return relay.Relay(store, store.outbox, lambda topic: KnownCluster(env.bootstrap, all_settings, [topic]))


async def is_empty(store):
    return not await store.outbox.topics()


# Handlers


def test_failed_run_sends_nothing(url):
    def handler(_, send):
        send("no")
        raise Reject

    assert sent_by(handler, url) == ([], ["Reject"])
    assert sent_by(lambda _, send: (send("a"), send("b"), None)[2], url) == (["a", "b"], [])


@pytest.mark.parametrize("mistake", ["caught error", "deferred constraint"])
def test_run_that_cannot_commit_sends_nothing(schema, mistake):
    schema.ask("CREATE TABLE once (number integer UNIQUE DEFERRABLE INITIALLY DEFERRED)")

    def handler(connection, send):
        send("before")
        with contextlib.suppress(psycopg.Error):
            connection.execute("SELECT 1 / 0" if mistake == "caught error" else "INSERT INTO once VALUES (1), (1)")
        send("after")

    sent, errors = sent_by(handler, schema.url)
    assert (sent, len(errors)) == ([], 1)


@pytest.mark.parametrize("url", ["sqlite", "postgresql"], indirect=True)
def test_rolled_back_savepoint_sends_nothing(url):
    def handler(connection, send):
        for step in (
            *("a", "SAVEPOINT one", "undone", "SAVEPOINT two", "undone", "RELEASE two", "ROLLBACK TO one"),
            *("b", "SAVEPOINT two", "c", "SAVEPOINT three", "undone", "ROLLBACK TO three", "RELEASE one"),
            *("d", "SAVEPOINT last", "undone", "ROLLBACK TO last"),
        ):
            (connection.execute if step[0].isupper() else send)(step)

    for _ in range(2):
        assert sent_by(handler, url) == (["a", "b", "c", "d"], [])


@pytest.mark.parametrize("headers", [{}, {"tautolog.id": "7"}])
def test_rollback_of_psycopg_undoes_the_records_since_its_commit(schema, headers):
    def handler(connection, send):
        send("undone")
        connection.rollback()
        send("a")
        connection.commit()
        connection.execute("SELECT 1")
        send("undone")
        connection.rollback()
        with contextlib.suppress(psycopg.DataError), connection.transaction():
            send("undone")
            try:
                connection.execute("SELECT 1 / 0")
            finally:
                send("after the failure")
        with connection.pipeline():
            send("b")
            with connection.transaction():
                send("undone")
                raise psycopg.Rollback
            connection.commit()
            connection.execute("SELECT 1")
            send("undone")
            connection.rollback()
        send("c")

    assert sent_by(handler, schema.url, headers=headers) == (["a", "after the failure", "b", "c"], [])


@pytest.mark.parametrize("end", ["rollback", "failure", "close"])
def test_later_rollback_does_not_bring_back_the_record_of_a_savepoint(schema, end):
    def handler(connection, send):
        send("a")
        with connection.transaction():
            send("undone")
            raise psycopg.Rollback
        connection.commit()
        later = connection.borrow() if end == "close" else connection
        with contextlib.suppress(psycopg.DataError):
            later.execute("SELECT 1 / %s", [int(end != "failure")])
        later.close() if end == "close" else later.rollback()

    assert sent_by(handler, schema.url) == (["a"], [])


@pytest.mark.parametrize("order", ["send, rollback", "rollback, send"])
@pytest.mark.parametrize("pipeline", [False, True])
def test_record_that_reports_a_failed_statement_outlives_each_rollback(schema, order, pipeline, caplog):
    def handler(connection, send):
        for divisor in (0, 0, 1, 0):
            try:
                with connection.pipeline() if pipeline else contextlib.nullcontext():
                    connection.execute("SELECT 1")
                    send(f"divided by {divisor}")
                    connection.execute("SELECT 1 / %s", [divisor])
                connection.commit()
            except psycopg.DataError:
                for step in order.split(", "):
                    send("failed") if step == "send" else connection.rollback()

    assert sent_by(handler, schema.url) == (["failed", "failed", "divided by 1", "failed"], [])
    assert (
        "orders-0 offset 0: a rollback, or a close without a commit, has undone 3 of its records, for out"
        in caplog.text
    )
    assert "transaction=" in caplog.text


@pytest.mark.parametrize("block", ["none", "with connection", "pipeline"])
def test_record_that_is_sent_after_its_commit_outlives_the_next_rollback(schema, block, caplog):
    def handler(connection, send):
        for divisor in (1, 2, 0, 3):
            try:
                with {"none": contextlib.nullcontext, "pipeline": connection.pipeline}.get(block, lambda: connection)():
                    connection.execute("SELECT 1 / %s", [divisor])
                    connection.commit()
                send(str(divisor))
            except psycopg.DataError:
                connection.rollback()

    assert sent_by(handler, schema.url) == (["1", "2", "3"], [])
    assert lines_of(caplog) == []


@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize("has_committed", [False, True])
def test_commit_in_a_pipeline_raises_the_late_error_of_an_earlier_statement(schema, has_committed, awaited):
    worker, late_error = Worker("shop", guarantee="inbox"), "SELECT 1 / (count(*) - 1) FROM pg_sleep(0.05)"

    def plain(message):
        connection = message.transaction
        if has_committed:
            connection.execute("SELECT 1")
            connection.commit()
        try:
            with connection.pipeline():
                connection.execute(late_error)
                connection.commit()
                worker.send("out", "wrong")
        except psycopg.DataError:
            connection.rollback()

    async def asynchronous(message):
        connection = message.transaction
        if has_committed:
            await connection.execute("SELECT 1")
            await connection.commit()
        try:
            async with connection.pipeline():
                await connection.execute(late_error)
                await connection.commit()
                await worker.send("out", "wrong")
        except psycopg.DataError:
            await connection.rollback()

    worker.on("orders", retries=0)(asynchronous if awaited else plain)
    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert (values(client.sent), client.errors) == ([], [])


@pytest.mark.parametrize(("end", "sent"), [("commit", []), ("rollback", ["after"])])
def test_failed_transaction_in_a_pipeline_can_only_be_rolled_back(schema, end, sent):
    def handler(connection, send):
        connection.execute("SELECT 1")
        connection.commit()
        try:
            with connection.pipeline():
                with contextlib.suppress(psycopg.DataError):
                    connection.execute("SELECT 1 / (count(*) - 1) FROM pg_sleep(0.05)").fetchall()
                getattr(connection, end)()
                send("after")
        except psycopg.Error:
            connection.rollback()

    assert sent_by(handler, schema.url) == (sent, [])


@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize("nested", [False, True])
def test_failed_savepoint_in_a_pipeline_undoes_only_its_own_records(schema, nested, awaited):
    worker, insert = Worker("shop", guarantee="inbox"), "INSERT INTO once VALUES (%s)"
    schema.ask("CREATE TABLE once (letter text UNIQUE)")

    def plain(message):
        connection = message.transaction
        with connection.pipeline():
            for letter in "abac":
                with contextlib.suppress(psycopg.IntegrityError), connection.transaction():
                    worker.send("out", letter)
                    with connection.transaction() if nested else contextlib.nullcontext():
                        connection.execute(insert, [letter])

    async def asynchronous(message):
        connection = message.transaction
        async with connection.pipeline():
            for letter in "abac":
                with contextlib.suppress(psycopg.IntegrityError):
                    async with connection.transaction():
                        await worker.send("out", letter)
                        async with connection.transaction() if nested else contextlib.nullcontext():
                            await connection.execute(insert, [letter])

    worker.on("orders", retries=0)(asynchronous if awaited else plain)
    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert values(client.sent) == [letter for (letter,) in schema.ask("SELECT * FROM once ORDER BY 1")] == list("abc")


@pytest.mark.parametrize(
    ("way", "sent", "warning"),
    [("plain", "", "may belong to either"), ("in a block", "123", "undone 1"), ("explicit", "123", "undone 1")],
)
def test_record_that_is_sent_before_its_statement_needs_a_block_or_the_explicit_form(
    schema, way, sent, warning, caplog
):
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders", retries=0)
    def handler(message):
        connection = message.transaction
        for divisor in (1, 2, 0, 3):
            try:
                with connection if way == "in a block" else contextlib.nullcontext():
                    worker.send("out", divisor, transaction=connection if way == "explicit" else None)
                    connection.execute("SELECT 1 / %s", [divisor])
                connection.commit()
            except psycopg.DataError:
                connection.rollback()

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert values(client.sent) == list(sent)
    assert warning in caplog.text


@pytest.mark.parametrize("order", ["send insert commit", "insert send commit", "insert commit send"])
def test_loop_with_commits_has_a_record_for_each_row_or_is_refused(schema, order):
    schema.ask("CREATE TABLE lines (name text CHECK (name NOT LIKE '%bad%'))")
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders")
    def handler(message):
        connection = message.transaction
        has_header, lines = message.data
        if has_header:
            connection.execute("SELECT 1")
            connection.commit()
        for line in lines:
            steps = {
                "send": partial(worker.send, "out", line),
                "insert": partial(connection.execute, "INSERT INTO lines VALUES (%s)", [line]),
                "commit": connection.commit,
            }
            try:
                for step in order.split():
                    steps[step]()
            except psycopg.IntegrityError:
                connection.rollback()

    with TestClient(worker, store=schema.url) as client:
        for has_header, *states in itertools.product([False, True], *[["good", "bad"]] * 3):
            client.sent.clear()
            client.dead_letters.clear()
            client.send("orders", [has_header, [f"{number} {state}" for number, state in enumerate(states)]])
            rows = sorted(name for (name,) in schema.ask("DELETE FROM lines RETURNING name"))
            assert values(client.sent) == rows
            if client.dead_letters:
                assert "may belong to either" in client.dead_letters[0].reason
                assert (rows, "bad" in states) == ([], True)
                assert order == "send insert commit" or (order == "insert commit send" and states[-1] == "bad")
            else:
                assert len(rows) == states.count("good")


@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize("has_status", [False, True])
@pytest.mark.parametrize("lines", [["a", "bad"], ["a", "bad", "c"], ["bad", "b", "bad", "d", "bad"]])
def test_record_at_the_end_of_an_iteration_outlives_the_rollback_of_the_next(schema, lines, has_status, awaited):
    schema.ask("CREATE TABLE lines (name text CHECK (name <> 'bad'))")
    worker = Worker("shop", guarantee="inbox")

    def plain(message):
        connection = message.transaction
        for line in lines:
            try:
                connection.execute("INSERT INTO lines VALUES (%s)", [line])
                connection.commit()
                worker.send("out", line)
            except psycopg.IntegrityError:
                connection.rollback()
        if has_status:
            connection.execute("SELECT 1")

    async def import_line(connection, line):
        await connection.execute("INSERT INTO lines VALUES (%s)", [line])
        await connection.commit()
        await worker.send("out", line)

    async def with_a_function(message):
        for line in lines:
            try:
                await import_line(message.transaction, line)
            except psycopg.IntegrityError:
                await message.transaction.rollback()
        if has_status:
            await message.transaction.execute("SELECT 1")

    worker.on("orders")(with_a_function if awaited else plain)
    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    rows = sorted(name for (name,) in schema.ask("SELECT name FROM lines"))
    assert values(client.sent) == rows == [line for line in lines if line != "bad"]


def test_closing_record_excuses_no_record_of_a_failed_row(schema):
    schema.ask("CREATE TABLE lines (name text CHECK (name <> 'bad'))")
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders")
    def handler(message):
        connection = message.transaction
        connection.execute("INSERT INTO lines VALUES ('begun')")
        connection.commit()
        for line in ["a", "bad", "c"]:
            try:
                worker.send("out", line)
                connection.execute("INSERT INTO lines VALUES (%s)", [line])
            except psycopg.IntegrityError:
                connection.rollback()
                connection.execute("INSERT INTO lines VALUES ('failed')")
            connection.commit()
        worker.send("out", "finished")

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert (values(client.sent), schema.ask("SELECT name FROM lines")) == ([], [])
    assert "may belong to either" in client.dead_letters[0].reason


def test_rollback_right_after_a_commit_leaves_its_record(schema):
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders")
    def handler(message):
        worker.send("out", "begun")
        message.transaction.commit()
        worker.send("out", "committed")
        message.transaction.rollback()

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert values(client.sent) == ["begun", "committed"]


@pytest.mark.quick("sqlite")
@pytest.mark.parametrize("url", ["sqlite", "postgresql"], indirect=True)
def test_record_that_names_a_failed_savepoint_shares_its_fate(url):
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders", retries=0)
    def handler(message):
        connection = message.transaction
        connection.execute("SAVEPOINT one")
        try:
            connection.execute("SELECT * FROM missing")
        except (psycopg.Error, sqlite3.Error):
            worker.send("out", "report")
            worker.send("out", "undone", transaction=connection)
            connection.execute("ROLLBACK TO one")
        worker.send("out", "kept", transaction=connection)

    with TestClient(worker, store=url) as client:
        client.send("orders", 1)
    assert values(client.sent) == ["report", "kept"]


@pytest.mark.parametrize("url", ["sqlite", "postgresql"], indirect=True)
def test_record_that_reports_a_failure_outlives_its_savepoint_but_not_an_outer_one(url):
    def handler(connection, send):
        for name, end in (("kept", "RELEASE one"), ("undone", "ROLLBACK TO one")):
            connection.execute("SAVEPOINT one")
            connection.execute("SAVEPOINT two")
            send("undone")
            try:
                connection.execute("SELECT * FROM missing")
            except (psycopg.Error, sqlite3.Error):
                send(name)
                connection.execute("ROLLBACK TO two")
            connection.execute(end)

    assert sent_by(handler, url) == (["kept"], [])


def test_async_handler_has_savepoints_too_and_may_forget_the_await(schema):
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders")
    async def handler(message):
        worker.send("out", "a")
        async with message.transaction.transaction():
            await worker.send("out", "undone")
            raise psycopg.Rollback
        await worker.send("out", "b", transaction=message.transaction)
        await message.transaction.commit()

    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert values(client.sent) == ["a", "b"]


def test_savepoint_of_a_cursor_that_the_handler_has_made_itself(tmp_path):
    def handler(connection, send):
        cursor = sqlite3.Cursor(connection)
        for step in ("a", "SAVEPOINT one", "undone", "ROLLBACK TO one", "b"):
            (cursor.execute if step[0].isupper() else send)(step)

    assert sent_by(handler, f"sqlite:///{tmp_path}/shop.db") == (["a", "b"], [])


@pytest.mark.parametrize(
    ("steps", "result"),
    [
        (["a", "RESET ALL"], ([], ["StoreError"])),
        (["a", "RESET ALL", "b", "SELECT 1"], ([], ["StoreError"])),
        (["RESET ALL", "SAVEPOINT one", "undone", "ROLLBACK TO one", "a", "SELECT 1"], (["a"], [])),
    ],
)
def test_reset_all_does_not_lose_records_in_silence(schema, steps, result):
    def handler(connection, send):
        for step in steps:
            (connection.execute if step[0].isupper() else send)(step)

    assert sent_by(handler, schema.url) == result


def test_records_keep_their_order_if_some_name_the_transaction(url):
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders")
    def handler(message):
        for value, transaction in (("a", None), ("b", message.transaction), ("c", None)):
            worker.send("out", value, key="k", transaction=transaction)

    with TestClient(worker, store=url) as client:
        client.send("orders", 1)
    assert values(client.sent) == ["a", "b", "c"]


@pytest.mark.quick("sqlite")
def test_thread_without_the_context_of_the_run_cannot_send_before_the_commit(url):
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders", retries=0)
    def handler(message):
        with ThreadPoolExecutor() as threads:
            threads.submit(worker.send, "out", "no", transaction=message.transaction).result()
        raise Reject

    with TestClient(worker, store=url) as client:
        client.send("orders", 1)
    assert (client.sent, [type(one) for one in client.errors]) == ([], [SendError if "redis" in url else Reject])


def test_copied_id_does_not_make_the_receiver_skip_a_record(tmp_path):
    worker, runs = Worker("shop", store=f"sqlite:///{tmp_path}/shop.db"), []
    worker.on("orders")(runs.append)
    with (
        TestClient(worker, store=worker.store) as client,
        contextlib.closing(sqlite3.connect(worker.store[10:])) as own,
    ):
        for _ in range(2):
            with own:
                worker.send("orders", "again", headers=runs[0].headers if runs else (), transaction=own)
            client.advance(0)
    assert len(runs) == 2


@pytest.mark.parametrize(("keys", "sent"), [(["text"], []), (["text", "text"], []), (["text", "number"], ["all"])])
def test_run_whose_commands_redis_refuses_sends_only_if_it_finishes_a_message(empty_redis, keys, sent):
    worker = Worker("shop", guarantee="inbox")

    @worker.on("orders", batch=2)
    def handler(messages):
        messages[0].transaction.set("text", "no number")
        for message in messages:
            message.transaction.incr(message.value)
        worker.send("out", "all")

    with TestClient(worker, store=empty_redis.url) as client:
        client.send_batch("orders", keys)
    assert (values(client.sent), len(client.dead_letters)) == (sent, keys.count("text"))


def test_record_in_redis_waits_for_the_result_of_its_run_but_not_for_a_dead_worker(empty_redis, run, monkeypatch):
    async def scenario():
        store = open_store(empty_redis.url, "shop")
        await store.open()
        monkeypatch.setattr(store, "_end_hold", mock.AsyncMock())  # the worker dies after EXEC
        for value, seconds in ((b"expired", 0), (b"held", 3600)):
            monkeypatch.setattr(redis_store, "HOLD_SECONDS", seconds)
            progress = Progress({Partition("t", 0): [range(1)]}, sent=[Entry("out", None, value, "[]")])
            async with store.transaction(progress, {}) as transaction:
                transaction.incr("number")
        await commit(store, Entry("out", None, b"behind it", "[]"))
        await store.outbox.remove("out", rows := await store.outbox.page("out"))
        found = values(rows), await store.outbox.page("out"), await store.outbox.topics()
        await store.close()
        return found

    assert run(scenario()) == (["expired"], [], ["out"])


def test_repeated_serializable_runs_send_one_record_after_each_row(broker, schema):
    schema.ask("CREATE TABLE payments (id serial PRIMARY KEY, account integer)")
    env, runs, receipts = Environment(broker.bootstrap), [], []
    store = f"{schema.url}%20-cdefault_transaction_isolation%3Dserializable"
    worker = env.worker(guarantee="inbox", store=store, concurrency=4)

    @worker.on(env.topic, first_delay=0.01, retries=50)
    async def book(message):
        runs.append(message.offset)
        await message.transaction.execute("SELECT count(*) FROM payments")
        row = await message.transaction.execute("INSERT INTO payments DEFAULT VALUES RETURNING id")
        await worker.send(f"{env.topic}-out", (await row.fetchone())[0], key=message.key)

    @worker.on(f"{env.topic}-out")
    def mail(message):
        receipts.append((message.data, schema.ask("SELECT count(*) FROM payments WHERE id = %s", message.data)[0][0]))

    async def scenario():
        await env.create()
        async with Admin(env.bootstrap) as admin:
            await admin.create_topic(f"{env.topic}-out", 1)
        await env.send(*((b"%d" % number, b"1") for number in range(30)))
        async with running(worker):
            await until(lambda: len(set(receipts)) >= 30)

    asyncio.run(scenario())
    assert len(runs) > 30
    assert sorted(set(receipts)) == [(number, 1) for (number,) in schema.ask("SELECT id FROM payments ORDER BY id")]


# Applications


@pytest.mark.quick("sqlite")
@pytest.mark.parametrize("url", ["sqlite", "postgresql"], indirect=True)
def test_application_sends_with_its_commit_and_needs_no_kafka(url):
    worker, got = Worker("shop"), []
    worker.on("mails", delayed=True)(lambda message: got.append(message.value))
    database = sqlite3.connect(url[10:]) if url.startswith("sqlite") else psycopg.connect(url)
    with contextlib.closing(database):
        with pytest.raises(SendError, match="--status"):
            worker.send("mails", "early", transaction=database)
        database.rollback()
        with TestClient(worker, store=url) as client:
            worker.send("mails", "undone", transaction=database)
            database.rollback()
            worker.send("mails", "now", key=b"\0'\\", headers={"é": b"\xff'\\"}, transaction=database)
            worker.send("mails", "later", delay=60, transaction=database)
            database.execute("SAVEPOINT one")
            worker.send("mails", "undone", transaction=database)
            database.execute("ROLLBACK TO one")
            database.commit()
            client.advance(0)
            assert got == [b"now"]
            client.advance(61)
    assert got == [b"now", b"later"]
    assert (client.sent[0].key, client.sent[0].headers[0]) == (b"\0'\\", ("é", b"\xff'\\"))
    assert len({dict(one.headers)["tautolog.id"] for one in client.sent}) == 2
    with pytest.raises(TypeError, match="got a str"):
        worker.send("mails", "x", transaction=url)


@pytest.mark.parametrize("attached", [False, True])
def test_send_is_the_first_access_of_a_transaction_in_sqlite(tmp_path, attached):
    """After a read, SQLite would refuse the write at once if the relay has committed in between."""
    path = tmp_path / "shop.db"
    worker = Worker("shop", store=f"sqlite:///{path}")
    worker.on("orders")(print)

    class Own(sqlite3.Connection):
        def cursor(self):
            return super().cursor(Cursor)

    class Cursor(sqlite3.Cursor):
        def execute(self, statement, values):
            if statement.startswith("INSERT"):
                with contextlib.closing(sqlite3.connect(path, timeout=0)) as other, other:
                    other.execute("CREATE TABLE other (one)")
            return super().execute(statement, values)

    with TestClient(worker, store=worker.store) as client:
        with contextlib.closing(sqlite3.connect(tmp_path / "own.db" if attached else path, factory=Own)) as own, own:
            if attached:
                own.execute("ATTACH ? AS store", [str(path)])
            own.execute("BEGIN")
            worker.send("out", "a", transaction=own)
        client.advance(0)
    assert values(client.sent) == ["a"]


def test_connections_of_psycopg2_and_asyncpg(schema, postgresql, run):
    worker = Worker("shop", store=schema.url)
    worker.on("orders")(print)

    async def with_asyncpg():
        options = {"server_settings": {"search_path": schema.name}, "min_size": 1}
        async with asyncpg.create_pool(postgresql.url, **options) as pool, pool.acquire() as connection:
            with contextlib.suppress(KeyError):
                async with connection.transaction():
                    await worker.send("out", "undone", transaction=connection)
                    raise KeyError
            async with connection.transaction():
                await worker.send("out", b"\0 asyncpg", transaction=connection)

    with TestClient(worker, store=schema.url) as client:
        with contextlib.closing(psycopg2.connect(schema.url, cursor_factory=psycopg2.extras.RealDictCursor)) as own:
            worker.send("out", "undone", transaction=own)
            own.rollback()
            worker.send("out", b"\0 psycopg2", key="k", transaction=own)
            own.commit()
        run(with_asyncpg())
        client.advance(0)
    assert values(client.sent) == ["\0 psycopg2", "\0 asyncpg"]


@pytest.mark.parametrize("url", ["sqlite", "postgresql"], indirect=True)
def test_record_that_no_relay_can_see_is_refused(url, postgresql, tmp_path, run, monkeypatch):
    is_file = url.startswith("sqlite")
    other = f"sqlite:///{tmp_path}/other.db" if is_file else postgresql.schema().url

    async def use(store, *, running=False):
        async with open_store(store, "shop") as opened:
            await opened.report(WorkerStatus("one"), 60 if running else -1)
            return sum(one.records for one in await opened.outbox.backlog())

    def send(**settings):
        with contextlib.closing(sqlite3.connect(url[10:]) if is_file else psycopg.connect(url)) as connection:
            Worker("shop", **settings).send("out", "x", transaction=connection)
            connection.commit()

    run(use(url))
    run(use(other))
    for store in (other, "redis://127.0.0.1/0", "memory:"):
        with pytest.raises(SendError, match="no relay would see the record"):
            send(store=store)
    send(store=url.replace("shop.db", "./shop.db") if is_file else f"{url}&application_name=another")
    with monkeypatch.context() as patch:
        patch.setenv("TAUTOLOG_STORE", url)
        send(store="memory:")
    with pytest.raises(SendError, match="no relay would see the record"):
        send()  # the default store is no exception
    cases = ("shop", other), ("shop", url), ("another", other)
    assert [has_stranded_records(url, group, store) for group, store in cases] == [True, False, False]
    run(use(url, running=True))
    assert not has_stranded_records(url, "shop", other)
    send(store=other)  # its workers have got their store on the command line
    send()
    assert run(use(url)) == 4


def test_order_is_that_of_the_commits_and_a_late_commit_is_not_skipped(broker, schema):
    env = Environment(broker.bootstrap)
    worker = env.worker(store=schema.url)

    async def scenario():
        await env.create()
        async with open_store(schema.url, env.group) as store, contextlib.AsyncExitStack() as stack:
            serializable = f"{schema.url}%20-cdefault_transaction_isolation%3Dserializable"
            first, second, third = [
                await stack.enter_async_context(await psycopg.AsyncConnection.connect(serializable)) for _ in range(3)
            ]
            for connection, value in ((first, "3"), (second, "2"), (third, "1")):
                await worker.send(env.topic, value, key="k", transaction=connection)
            await third.commit()
            await second.commit()
            async with relay_of(env, store).running(lambda: None):
                await until(lambda: is_empty(store))
                await first.commit()
            assert await is_empty(store)
        return await env.read(env.topic, 3)

    assert values(asyncio.run(scenario())) == ["1", "2", "3"]


# The relay


@pytest.mark.quick("sqlite")
def test_store_returns_its_records_in_pages(url, run):
    entries = [
        Entry("a", None, b"", "[]"),
        Entry("b", b"", None, '[["x", "y z"]]'),
        Entry("a", b"k", bytes(range(256)), "[]"),
    ]
    large = [Entry("c", b"%d" % number, bytes(outbox.PAGE_BYTES // 30), "[]") for number in range(45)]

    async def scenario():
        async with open_store(url, "shop") as store, open_store(url, "other") as other:
            await commit(store, *entries, *large)
            assert (await store.outbox.topics(), await other.outbox.topics()) == (["a", "b", "c"], [])
            first, second = await store.outbox.page("a")
            assert [row[2:] for row in (first, *await store.outbox.page("b"), second)] == [one[1:] for one in entries]
            assert await store.outbox.page("a", most=1) == [first]
            assert await store.outbox.page("a", first.place) == [second]
            assert (await store.outbox.ends("a"))[1] >= second.place
            assert 0 < len(await store.outbox.page("c")) <= 40
            assert await store.outbox.read("a", [b"k"]) == [first]
            assert await store.outbox.read("a", places=[first.place]) == [second]
            assert await store.outbox.read("a", [b"k"], [first.place]) == []
            assert [row.key for row in await store.outbox.read("c", [one.key for one in large[:-1]])] == [b"44"]
            await store.outbox.remove("a", [first, second._replace(written=1)])  # as after a failover
            await store.outbox.refuse("a", second, "no 'way'")
            assert [one._replace(seconds=0) for one in await store.outbox.backlog()][:2] == [
                ("a", 1, 0, 1, "no 'way'"),
                ("b", 1, 0, 0, ""),
            ]

    run(scenario())


def test_key_has_the_partition_of_the_other_producers(broker, tmp_path):
    env = Environment(broker.bootstrap, partitions=5)

    async def scenario():
        await env.create()
        keys = [b"", *(b"key %d" % number for number in range(20))]
        async with open_store(f"sqlite:///{tmp_path}/db", "shop") as store, relay_of(env, store).running(lambda: None):
            await commit(store, *(Entry(env.topic, key, b"relay", "[]") for key in keys))
        async with AIOKafkaProducer(bootstrap_servers=env.bootstrap) as producer:
            for key in keys:
                await producer.send(env.topic, b"producer", key)
        return await env.read(env.topic, 42)

    assert len({(one.key, one.partition) for one in asyncio.run(scenario())}) == 21


@pytest.mark.usefixtures("quick")
def test_refusal_holds_back_only_its_key_or_topic_and_is_shown(serve, url, capsys):
    broker = serve(settings={"auto.create.topics.enable": "false", "group.initial.rebalance.delay.ms": "0"})
    env, port = Environment(broker.bootstrap), free_port()
    worker = env.worker(store=url, metrics=f"127.0.0.1:{port}")
    worker.on(env.topic)(print)
    records = [(b"a", b"1"), (b"a", bytes(5000)), (b"b", b"1"), (None, bytes(5000)), (b"a", b"3"), (None, b"1")]

    def page(path):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
            f"http://127.0.0.1:{port}/{path}"
        ) as answer:
            return answer.read().decode()

    async def shows_refusals():
        with contextlib.suppress(OSError):
            return (await asyncio.to_thread(page, "health")).count(
                "refused:"
            ) == 2 and "2 refused" in await asyncio.to_thread(page, "health")

    async def scenario():
        await env.create()
        async with open_store(url, env.group) as store, Admin(env.bootstrap) as admin:
            await admin.create_topic("small", 1, {"max.message.bytes": "1000"})
            await commit(store, Entry("missing", None, b"1", "[]"), *(Entry("small", *one, "[]") for one in records))
            async with running(worker):
                await until(shows_refusals)
                metrics = await asyncio.to_thread(page, "metrics")
                assert f'outbox_records{{group="{env.group}",topic="small"}} 3.0' in metrics
                assert f'outbox_refused{{group="{env.group}",topic="missing"}} 1.0' in metrics
                await show(worker)
                await admin.create_topic("missing", 1)
                await admin.alter_configs(
                    [ConfigResource(ConfigResourceType.TOPIC, "small", {"max.message.bytes": "9000"})]
                )
                await until(lambda: is_empty(store))
        return await env.read("small", 6), await env.read("missing", 1)

    small, _ = asyncio.run(scenario())
    assert [(one.key, one.value) for one in small[:3]] == [records[0], records[2], records[5]]
    assert [one.value for one in small if one.key == b"a"] == [b"1", bytes(5000), b"3"]
    status = capsys.readouterr().err
    assert "topic missing does not exist" in status
    assert "MESSAGE_TOO_LARGE" in status


def test_row_that_cannot_be_read_is_refused_like_any_other(broker, tmp_path):
    env = Environment(broker.bootstrap)

    async def scenario():
        await env.create()
        async with open_store(f"sqlite:///{tmp_path}/db", "shop") as store:
            await commit(store, Entry(env.topic, b"a", b"1", "{no"), Entry(env.topic, b"b", b"2", "[]"))
            async with relay_of(env, store).running(lambda: None):
                await env.read(env.topic, 1)
            return await store.outbox.backlog()

    (backlog,) = asyncio.run(scenario())
    assert (backlog.records, backlog.refused) == (1, 1)


def test_paused_relay_sends_nothing_after_its_lease(broker, url, monkeypatch):
    env = Environment(broker.bootstrap)
    monkeypatch.setattr(relay_topic, "LEASE_SECONDS", 1.0)
    paused, resumed, send = asyncio.Event(), asyncio.Event(), relay_topic.TopicRelay._send

    async def pausing(self, rows):
        if not paused.is_set():
            paused.set()
            await resumed.wait()
        return await send(self, rows)

    monkeypatch.setattr(relay_topic.TopicRelay, "_send", pausing)

    async def scenario():
        await env.create()
        async with open_store(url, "shop") as one, open_store(url, "shop") as other:
            await commit(one, Entry(env.topic, b"k", b"1", "[]"))
            async with relay_of(env, one).running(lambda: None):
                await paused.wait()
                await commit(other, Entry(env.topic, b"k", b"2", "[]"))
                async with relay_of(env, other).running(lambda: None):
                    await until(lambda: is_empty(other))
                await asyncio.sleep(0.1)
                resumed.set()
        await env.send((b"k", b"end"))
        return await env.read(env.topic, 3)

    assert values(asyncio.run(scenario())) == ["1", "2", "end"]


@pytest.mark.parametrize("early", [1, 2])
@pytest.mark.parametrize("immediate_from_the_start", [False, True])
def test_set_constraints_does_not_change_the_order(schema, early, immediate_from_the_start):
    worker = Worker("shop")
    worker.on("orders")(print)
    with TestClient(worker, store=schema.url) as client, psycopg.connect(schema.url) as first:
        if immediate_from_the_start:
            first.execute("SET CONSTRAINTS ALL IMMEDIATE")
        for value in "bc":
            worker.send("out", value, key="k", transaction=first)
        for _ in range(early):
            first.execute("SET CONSTRAINTS ALL IMMEDIATE")
        worker.send("out", "d", key="k", transaction=first)
        first.execute("SET CONSTRAINTS ALL DEFERRED")
        worker.send("out", "e", key="k", transaction=first)
        with psycopg.connect(schema.url) as second:
            worker.send("out", "a", key="k", transaction=second)
        first.commit()
        assert schema.ask("SELECT DISTINCT at_commit, refused FROM tautolog_outbox") == [(True, None)]
        client.advance(0)
    assert values(client.sent) == list("abcde")


def test_idle_relay_reads_no_deleted_rows_beside_an_old_snapshot(schema, run):
    async def pages(store):
        """The statistics of the store's own transaction are exact at once."""
        count = "SELECT sum(pg_stat_get_xact_blocks_fetched(id)) FROM unnest('{tautolog_outbox,tautolog_outbox_pkey}'::regclass[]) id"
        rows, total = store.outbox._rows, 0

        async def counting(statements):
            nonlocal total
            before = f"SELECT set_config('test.before', ({count})::text, true)"
            total += int(
                (await rows(f"{before}; {statements}; SELECT ({count}) - current_setting('test.before')::int"))[0][0]
            )
            return await rows(statements)

        with mock.patch.object(store.outbox, "_rows", counting):
            assert (await store.outbox.topics(), await store.outbox.backlog()) == ([], [])
        return total

    async def scenario():
        async with open_store(schema.url, "shop") as store:
            with psycopg.connect(schema.url) as report:
                report.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
                await commit(store, *[Entry("out", None, bytes(500), "[]")] * 3000)
                await store.outbox.topics()
                await store.outbox.remove("out", await store.outbox.page("out"))
                return [await pages(store) for _ in range(2)]

    first, later = run(scenario())
    assert first > 200
    assert later < 20


def test_floor_stays_below_a_transaction_that_commits_late(schema, run):
    """A handler draws its places before its commit, and may then wait for a disk or a standby."""

    async def scenario():
        async with open_store(schema.url, "shop") as store:
            with psycopg.connect(schema.url) as late:
                late.execute(store.outbox.adding([Entry(topic, None, b"late", "[]") for topic in ("new", "out")]))
                await commit(store, Entry("out", None, b"early", "[]"))
                for _ in range(4):
                    await store.outbox.topics()
                    await store.outbox.remove("out", await store.outbox.page("out"))
            found = [await store.outbox.topics(), values(await store.outbox.page("out"))]
            schema.ask("DELETE FROM tautolog_outbox")
            for _ in range(3):
                await store.outbox.topics()
            schema.ask("TRUNCATE tautolog_outbox RESTART IDENTITY")
            await commit(store, *[Entry("out", None, b"again", "[]")] * 3)
            return [*found, await store.outbox.topics(), values(await store.outbox.page("out"))]

    assert run(scenario()) == [["new", "out"], ["late"], ["out"], ["again"] * 3]


def test_worker_without_handlers_relays_and_reports(broker, tmp_path):
    env, url = Environment(broker.bootstrap), f"sqlite:///{tmp_path}/db"
    worker = env.worker(store=url)

    async def scenario():
        await env.create()
        async with open_store(url, env.group) as store, running(worker):
            await commit(store, Entry(env.topic, b"k", b"1", "[]"))
            await until(lambda: health_of(worker).not_ready is None)
            return values(await env.read(env.topic, 1)), [one.doing for one in await store.workers()]

    assert asyncio.run(scenario()) == (["1"], ["relaying the outbox"])


def test_relay_empties_a_full_redis(broker, empty_redis):
    env = Environment(broker.bootstrap)

    async def scenario():
        await env.create()
        async with open_store(empty_redis.url, "shop") as store:
            await commit(store, Entry(env.topic, b"a", b"1", "{no"), Entry(env.topic, b"b", b"2", "[]"))
        empty_redis.ask("CONFIG", "SET", "maxmemory", "1")
        async with open_store(empty_redis.url, "shop") as store:
            async with relay_of(env, store).running(lambda: None):
                await env.read(env.topic, 1)
            return await store.outbox.backlog()

    try:
        (backlog,) = asyncio.run(scenario())
    finally:
        empty_redis.ask("CONFIG", "SET", "maxmemory", "0")
    assert (backlog.records, backlog.refused) == (1, 1)


def test_record_above_the_limit_of_a_request_holds_back_only_its_key(serve, tmp_path):
    env = Environment(serve(settings={"socket.request.max.bytes": "100000"}).bootstrap)
    others = [Entry(env.topic, b"%d" % number, bytes(30_000), "[]") for number in range(10)]

    async def scenario():
        await env.create()
        async with open_store(f"sqlite:///{tmp_path}/db", "shop") as store:
            await commit(store, *(Entry(env.topic, b"k", bytes(size), "[]") for size in (200_000, 1)), *others)
            async with relay_of(env, store).running(lambda: None):
                await env.read(env.topic, 10)
            return await store.outbox.backlog()

    (backlog,) = asyncio.run(scenario())
    assert (backlog.records, backlog.refused) == (2, 1)
    assert "socket.request.max.bytes (place 1)" in backlog.reason


def test_record_keeps_its_partition_and_its_time(broker, tmp_path):
    env, url = Environment(broker.bootstrap, partitions=3), f"sqlite:///{tmp_path}/db"
    worker, noon = env.worker(store=url), datetime.fromisoformat("2026-01-01T12:00:00.007Z")
    worker.outgoing.clock_ms = lambda: 1_700_000_000_000

    async def scenario():
        await env.create()
        async with open_store(url, env.group) as store:
            with contextlib.closing(sqlite3.connect(tmp_path / "db")) as own, own:
                for way in (None, own):
                    await worker.send(env.topic, "call", key="k", partition=0, transaction=way)
                    await worker.send(env.topic, "given", key="k", partition=1, timestamp=noon, transaction=way)
                await worker.send(env.topic, "nowhere", partition=3, transaction=own)
                own.execute(  # as release 0.4 has stored it
                    "INSERT INTO tautolog_outbox (grp, topic, written, key, value, headers) VALUES (?, ?, ?, ?, ?, '[]')",
                    (env.group, env.topic, 1_600_000_000_000_000, b"k", b"old"),
                )
            with pytest.raises(SendError, match="no partition 3"):
                await worker.send(env.topic, "nowhere", partition=3)
            async with relay_of(env, store).running(lambda: None):
                return await env.read(env.topic, 5)

    records = asyncio.run(scenario())
    assert sorted((one.value, one.timestamp) for one in records) == [
        *[(b"call", 1_700_000_000_000)] * 2,
        *[(b"given", 1_767_268_800_007)] * 2,
        (b"old", 1_600_000_000_000),
    ]
    assert {(one.value, one.partition) for one in records} > {(b"call", 0), (b"given", 1)}
    assert len({(one.value, one.partition) for one in records}) == 3
    assert {name for one in records for name, _ in one.headers} == {"tautolog.id", "tautolog.id.topic"}
    with contextlib.closing(sqlite3.connect(tmp_path / "db")) as own:
        assert "no partition 3" in own.execute("SELECT refused FROM tautolog_outbox").fetchone()[0]
    for wrong in (1.5, -1, noon.replace(tzinfo=None)):
        with pytest.raises(ValueError, match="timestamp="):
            worker.send(env.topic, "x", timestamp=wrong)


def test_relay_closes_the_connections_of_a_topic_without_records(broker, tmp_path, monkeypatch):
    monkeypatch.setattr(relay, "IDLE_SECONDS", 0)
    env = Environment(broker.bootstrap)
    closed, close = [], KnownCluster.close
    monkeypatch.setattr(KnownCluster, "close", lambda cluster: (closed.extend(cluster.topics), close(cluster)))

    async def scenario():
        await env.create()
        async with open_store(f"sqlite:///{tmp_path}/db", "shop") as store, relay_of(env, store).running(lambda: None):
            for value in (b"1", b"2"):
                await commit(store, Entry(env.topic, b"k", value, "[]"))
                await until(lambda: env.topic in closed)
                closed.clear()
        return await env.read(env.topic, 2)

    assert values(asyncio.run(scenario())) == ["1", "2"]
