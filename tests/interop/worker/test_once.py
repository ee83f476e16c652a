"""`once` with each library. A scenario is written once, as async code; with a plain library it runs in a plain handler."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from contextvars import Context
from functools import partial
from types import SimpleNamespace
from unittest import mock

import psycopg
import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from support.django_process import django_process
from support.sizes import sweep
from tautolog.local.process import until
from tautolog.worker import Message, Reject, TestClient, UsageError, Worker, once
from tautolog.worker.delay import envelope
from tautolog.worker.idempotency import claims
from tautolog.worker.idempotency.block import Block

SQLALCHEMY = ["session", "connection", "async session", "async connection", "async session of asyncpg"]
LIBRARIES = ["psycopg", "async psycopg", "django", *SQLALCHEMY]
each_library = pytest.mark.parametrize("library", LIBRARIES)


@pytest.fixture(scope="module")
def project(postgresql):
    schema = postgresql.schema()
    schema.ask("CREATE TABLE effects (name text)")
    with TestClient(Worker("shop"), store=schema.url):  # it creates the tables
        pass
    with django_process(schema.url) as call:
        yield schema, call


@pytest.fixture
def schema(project):
    project[0].ask("DELETE FROM effects")
    return project[0]


@pytest.fixture
def handle(project, schema):
    def handle(library, scenario, value="any", *, has_store=True):
        run = partial(project[1], run_scenario) if library == "django" else run_scenario
        outcome = run(schema.url, library, scenario.__name__, value, has_store)
        outcome.effects = effects(schema.url)
        return outcome

    return handle


def effects(url):
    with psycopg.connect(url) as connection:
        return sorted(name for (name,) in connection.execute("SELECT name FROM effects"))


async def result_of(value):
    return await value if inspect.isawaitable(value) else value


class Task:
    def __init__(self, url, library, worker, message):
        self.url, self.library, self.send, self.message = url, library, worker.send, message

    @contextlib.asynccontextmanager
    async def entered(self, manager):
        if "async" in self.library:
            async with manager as value:
                yield value
        else:
            with manager as value:
                yield value

    def once(self, step=""):
        return self.entered(once(self.message, self.connection, step=step))

    def savepoint(self):
        if self.library == "django":
            from django.db import transaction

            return self.entered(transaction.atomic())
        return self.entered(
            self.connection.begin_nested() if self.library in SQLALCHEMY else self.connection.transaction()
        )

    async def sql(self, text):
        executor = self.connection.cursor() if self.library == "django" else self.connection
        await result_of(executor.execute(sqlalchemy.text(text) if self.library in SQLALCHEMY else text))

    async def write(self, name):
        await self.sql(f"INSERT INTO effects VALUES ('{name}')")

    async def run(self, scenario, seen):
        async with self.entered(await self.connect()) as self.connection:
            await scenario(self, seen)

    async def connect(self):
        is_async = "async" in self.library
        if self.library == "django":
            from django.db import connection

            return contextlib.nullcontext(connection)
        if self.library not in SQLALCHEMY:
            return await result_of((psycopg.AsyncConnection if is_async else psycopg).connect(self.url))
        url, arguments = self.url.replace("://", "+psycopg://"), {}
        if "asyncpg" in self.library:
            url, path = self.url.replace("://", "+asyncpg://").split("?options=-csearch_path%3D")
            arguments = {"server_settings": {"search_path": path}}
        create = create_async_engine if is_async else sqlalchemy.create_engine
        engine = create(url, poolclass=sqlalchemy.NullPool, connect_args=arguments)
        return (AsyncSession if is_async else Session)(engine) if "session" in self.library else engine.connect()


def run_scenario(url, library, name, value, has_store):
    worker, seen = Worker("shop"), []

    async def handler(message):
        await Task(url, library, worker, message).run(globals()[name], seen)

    def plain_handler(message):
        with contextlib.suppress(StopIteration):
            handler(message).send(None)

    worker.on("jobs", retries=2)(handler if "async" in library else plain_handler)
    with TestClient(worker, store=url if has_store else None) as client:
        client.send("jobs", value)
    dead = "".join(letter.reason for letter in client.dead_letters)
    return SimpleNamespace(seen=seen, dead=dead, sent=[record.value for record in client.sent])


async def fails_in_and_after_the_block(task, seen):
    async with task.once() as is_new:
        seen.append(is_new)
        if is_new:
            await task.write("booked")
            await task.send("events", "booked", transaction=task.connection)
            with contextlib.suppress(KeyError):
                async with task.savepoint():
                    await task.send("events", "undone", transaction=task.connection)
                    raise KeyError
        if task.message.attempt == 1:
            raise OSError
    seen.append(effects(task.url))
    await task.send("events", "after")
    if task.message.attempt == 2:
        raise OSError


@sweep(each=["library"])
@each_library
@pytest.mark.parametrize("has_store", [True, False])
def test_rows_and_records_are_committed_once_at_the_end_of_the_block(handle, library, has_store):
    outcome = handle(library, fails_in_and_after_the_block, has_store=has_store)
    assert (outcome.dead, outcome.seen) == ("", [True, True, ["booked"], False, ["booked"]])
    assert sorted(outcome.sent) == [b"after", b"booked"]


async def loses_the_response_to_its_commit(task, seen):
    def raising(*_):
        raise OSError

    # The first point of the block after the library's commit. Django reaches it in a callback, and again after that.
    with mock.patch.object(Block, "note_commit", raising if task.message.attempt == 1 else Block.note_commit):
        async with task.once() as is_new:
            seen.append(is_new)
            if is_new:
                await task.write("booked")
                await task.send("events", "booked", transaction=task.connection)


@sweep(each=["library"])
@each_library
def test_exception_right_after_the_commit_does_not_repeat_the_block(handle, library):
    outcome = handle(library, loses_the_response_to_its_commit)
    assert (outcome.dead, outcome.seen, outcome.effects, outcome.sent) == ("", [True, False], ["booked"], [b"booked"])


async def has_steps(task, _seen):
    with contextlib.suppress(KeyError):
        async with task.once("a"):
            raise KeyError
    for step in task.message.value.decode():
        async with task.once(step) as is_new:
            if is_new:
                await task.write(step)
        if task.message.attempt == 1:
            raise OSError


@sweep()
@each_library
def test_each_committed_block_needs_its_own_step(handle, library):
    outcome = handle(library, has_steps, "aba")
    assert outcome.effects == ["a", "b"]
    assert outcome.dead.startswith("Reject: a second once block with step='a'")


async def hides_a_mistake(task, _seen):
    async with task.once():
        await task.write("booked")
        with contextlib.suppress(Exception):
            await (task.send("events", 1) if task.message.value == b"send" else task.sql("SELECT 1 / 0"))


@sweep()
@each_library
def test_plain_send_is_refused_even_if_the_handler_catches_the_error(handle, library):
    outcome = handle(library, hides_a_mistake, "send")
    assert (outcome.effects, outcome.sent) == ([], [])
    assert outcome.dead.startswith("Reject: the record for events would be lost")


@each_library
def test_caught_database_error_is_no_silent_rollback(handle, library):
    assert "all writes of the once block are rolled back" in handle(library, hides_a_mistake).dead


async def commits_half(task, _seen):
    async with task.once() as is_new:
        if is_new:
            await task.write("first half")
            await result_of(getattr(task.connection, task.message.value.decode())())


@sweep(each=["library"])
@each_library
@pytest.mark.parametrize("call", ["commit", "rollback"])
def test_handler_cannot_end_the_transaction_in_the_block(handle, library, call):
    outcome = handle(library, commits_half, call)
    assert outcome.effects == []
    assert ("once block" if library in SQLALCHEMY else "forbidden") in outcome.dead


async def ends_by_sql(task, _seen):
    async with task.once() as is_new:
        if is_new:
            await task.write("first half")
            await task.sql(task.message.value.decode())


@sweep(each=["library"])
@each_library
@pytest.mark.parametrize("statement", ["COMMIT", "ROLLBACK AND CHAIN"])
def test_handler_cannot_end_the_transaction_without_the_knowledge_of_its_library(handle, library, statement):
    outcome = handle(library, ends_by_sql, statement)
    assert outcome.effects == []
    assert outcome.dead.startswith("Reject: the handler ends the transaction")


async def sends_on_another_connection(task, _seen):
    with psycopg.connect(task.url) as other:
        async with task.once():
            await task.write("booked")
            task.send("events", 1, transaction=other)


def test_record_in_another_transaction_is_refused(handle):
    outcome = handle("psycopg", sends_on_another_connection)
    assert (outcome.effects, outcome.sent) == ([], [])
    assert outcome.dead.startswith("Reject: the record for events would be lost")


async def converts_the_timestamp(task, seen):
    task.message.timestamp //= 1000
    async with task.once() as is_new:
        seen.append(is_new)
    raise OSError


def test_assignment_to_the_timestamp_does_not_make_a_retry_new(handle):
    assert handle("psycopg", converts_the_timestamp).seen == [True, False, False]


async def shares_its_connection(task, seen):
    async def write(step):
        async with task.once(step):
            await task.write(step)

    async with task.connection.lock:  # both find the connection idle, as two threads can
        both = asyncio.gather(write("a"), write("b"), return_exceptions=True)
        await asyncio.sleep(0)
    seen += map(str, await both)


def test_only_one_of_two_simultaneous_blocks_gets_a_shared_connection(handle):
    outcome = handle("async psycopg", shares_its_connection)
    assert (outcome.effects, outcome.seen[0]) == (["a"], "None")
    assert "do not share the connection" in outcome.seen[1]


async def nests(task, _seen):
    async with task.savepoint(), task.once():
        await task.write("booked")


@each_library
def test_open_transaction_is_refused(handle, library):
    assert "once must begin its own transaction" in handle(library, nests).dead


async def has_failing_callback(task, _seen):
    with contextlib.suppress(ZeroDivisionError):
        async with task.once():
            task.connection.on_commit(lambda: 1 / 0)
    async with task.once():
        pass


def test_failure_of_on_commit_does_not_free_the_step(handle):
    assert "a second once block" in handle("django", has_failing_callback).dead


async def sends_after_commit(task, _seen):
    sqlalchemy.event.listen(task.connection, "after_commit", lambda _: task.send("events", "late"))
    async with task.once():
        pass


def test_record_of_a_commit_hook_leaves_with_a_warning(handle, caplog):
    assert handle("session", sends_after_commit).sent == [b"late"]
    assert "the record for events would be lost" in caplog.text


def book(url, message):
    with psycopg.connect(url) as connection, once(message, connection) as is_new:
        if is_new:
            connection.execute("INSERT INTO effects VALUES (%s)", [message.value.decode()])


def errors_of(handler, store=None, guarantee="at-least-once", **options):
    worker = Worker("shop", guarantee=guarantee)
    worker.on("jobs", retries=0, **options)(handler)
    with TestClient(worker, store=store) as client:
        client.send("jobs", "booked")
    return "".join(map(str, client.errors))


def test_wrong_use_says_what_to_do(schema):
    def enter(connection, message, **options):
        with once(message, connection, **options):
            pass

    def session(url, **options):
        return Session(sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool, **options))

    with pytest.raises(UsageError, match="only in a handler"):
        book(schema.url, Message("jobs"))
    autocommit = session(schema.url.replace("://", "+psycopg://"), isolation_level="AUTOCOMMIT")
    assert "AUTOCOMMIT" in errors_of(partial(enter, autocommit))
    assert "needs PostgreSQL" in errors_of(partial(enter, session("sqlite://")))
    assert "exactly one engine" in errors_of(partial(enter, Session()))
    assert "async with" in errors_of(partial(enter, AsyncSession()))
    assert "step=1" in errors_of(partial(enter, None, step=1))
    assert "first argument" in errors_of(lambda message: enter(message, autocommit))
    assert "context manager" in errors_of(lambda message: bool(once(message, None)))
    assert "needs the table" in errors_of(partial(book, f"{schema.url}_missing"))
    assert "needs no once" in errors_of(lambda message: enter(message.transaction, message), schema.url, "inbox")


def test_batch_gets_its_new_messages(schema):
    worker, seen = Worker("shop"), []

    @worker.on("jobs", batch=10)
    def handler(messages):
        is_first = messages[0].attempt == 1
        with (
            psycopg.connect(schema.url) as connection,
            once(messages[1:2] if is_first else messages, connection) as new,
        ):
            seen.append(b"".join(message.value for message in new))
        if is_first:
            raise OSError

    with TestClient(worker) as client:
        client.send_batch("jobs", "abcd")
    assert seen == [b"b", b"acd"]


@pytest.mark.parametrize(
    ("options", "sending", "count"),
    [
        ({}, {}, 2),
        ({"delayed": True}, {"delay": 5}, 2),
        ({}, {"headers": {"tautolog.id": "7"}}, 1),
        ({"id": lambda message: message.value}, {}, 1),
    ],
)
def test_redriven_message_is_not_new_and_an_equal_one_is_unless_it_has_the_same_id(schema, options, sending, count):
    worker = Worker("shop")

    @worker.on("jobs", **options)
    def handler(message):
        book(schema.url, message)
        raise Reject

    with TestClient(worker) as client:
        client.send("jobs", "booked", **sending)
        for _ in range(2):
            client.advance(10)
            client.send("jobs", "booked", headers=client.dead_letters[-1].headers)
        assert effects(schema.url) == ["booked"]
        client.send("jobs", "booked", **sending)
        client.advance(10)
    assert (len(client.dead_letters), effects(schema.url)) == (4, ["booked"] * count)


def fetched(epoch=3, value=b"a", timestamp=5, log="id:0", headers=()):
    message = Message("jobs", 0, 7, None, value, headers, timestamp, log)
    message._leader_epoch = epoch
    return message


def test_new_record_at_a_reused_offset_is_new():
    records = fetched(), fetched(), fetched(epoch=4), fetched(value=b"b"), fetched(timestamp=6), fetched(log="other:0")
    assert len({claims.hash_for(record, "") for record in records}) == len(records) - 1


def test_delayed_message_is_the_same_with_and_without_the_wait_topic():
    direct = fetched(headers=(("tautolog.deliver_at", b"9"),))
    waited = envelope.unwrap(Message("due", 0, 99, envelope.wrap(direct, "id", 9), direct.value), "jobs")
    assert claims.hash_for(waited, "") == claims.hash_for(direct, "")


def test_next_owner_takes_over_from_a_worker_that_freezes_in_the_block(schema):
    message, outcomes = fetched(log="frozen:0"), []

    def freezes(_):
        with psycopg.connect(schema.url) as connection, contextlib.ExitStack() as block:
            with mock.patch.object(claims, "IDLE_TIMEOUT", "300ms"):
                block.enter_context(once(message, connection))
            outcomes.append(Context().run(errors_of, lambda _: book(schema.url, message)))
            connection.execute("INSERT INTO effects VALUES ('late')")

    assert errors_of(freezes)
    assert (outcomes, effects(schema.url)) == ([""], ["a"])


def test_block_does_not_commit_after_its_timeout(schema, caplog):
    def slow(message):
        with psycopg.connect(schema.url) as connection, once(message, connection):
            connection.execute("INSERT INTO effects VALUES ('late')")
            until(lambda: "until its thread ends" in caplog.text, 60)

    assert errors_of(slow, timeout=0.2)
    assert effects(schema.url) == []


def test_expired_ids_are_deleted_in_a_database_that_is_not_the_store(schema):
    schema.ask(
        "INSERT INTO tautolog_ids VALUES ('shop', 1, now() - interval '2 days'), ('shop', 2, now() + interval '1 hour')"
    )
    with mock.patch.object(claims, "CLEAN_EVERY", 1):
        assert errors_of(partial(book, schema.url)) == ""
    assert schema.ask("SELECT hash FROM tautolog_ids WHERE hash IN (1, 2)") == [(2,)]


async def commits_in_a_joined_session(task, seen):
    async with task.once() as is_new:
        seen.append(is_new)
        if is_new:
            with Session(task.connection, join_transaction_mode="create_savepoint") as session:
                session.execute(sqlalchemy.text("INSERT INTO effects VALUES ('invoice')"))
                session.commit()
        if len(seen) == 1:
            raise KeyError
    if len(seen) == 2:
        raise KeyError


def test_commit_of_a_session_with_savepoints_counts_only_with_the_block(handle):
    outcome = handle("connection", commits_in_a_joined_session)
    assert (outcome.seen, outcome.effects) == ([True, True, False], ["invoice"])
