"""The parts of an application that need real threads, servers or programs: timeouts, a schema registry, and mypy."""

import asyncio
import contextlib
import dataclasses
import sqlite3
import threading
from contextlib import closing
from decimal import Decimal
from pathlib import Path

import pytest

from support.served import TIMEOUT_S
from support.servers.schema_registry import ORDER, TEA, mock_registry
from support.workers import Environment, running, until
from tautolog.testing.schema_registry.served import ServedRegistry
from tautolog.worker import AsyncTestClient, Message, SchemaRegistry, SendError, TestClient, UsageError, Worker
from tautolog.worker.decoders.unknown_schemas import MAX_WAITS
from tautolog.worker.store import StoreError


def test_late_thread_writes_nothing_and_its_key_waits(tmp_path):
    worker, events = Worker("shop", guarantee="inbox"), []
    late, other_has_run = threading.Event(), threading.Event()

    @worker.on("orders", timeout=0.3, retries=0)
    def process(order):
        order.transaction.execute("INSERT INTO effects VALUES (?)", [order.value.decode()])
        if order.value == b"slow":
            late.set()
            assert other_has_run.wait(TIMEOUT_S)  # SQLite has one writer, so the transaction is gone by then
            with pytest.raises(StoreError, match="revoked"):
                order.transaction.execute("INSERT INTO effects VALUES ('late')")
            with pytest.raises(SendError):
                worker.send("invoices", b"late")
        events.append(order.value)

    async def test():
        async with AsyncTestClient(worker, store=f"sqlite:///{tmp_path}/test.db") as client:
            sending = asyncio.create_task(client.send_batch("orders", ["slow", "next"], key="alice"))
            await until(late.is_set)
            with contextlib.closing(sqlite3.connect(tmp_path / "test.db", TIMEOUT_S, check_same_thread=False)) as other:
                await asyncio.to_thread(other.executescript, "INSERT INTO effects VALUES ('other')")
            await asyncio.sleep(0.1)  # the next message would run now
            other_has_run.set()
            await sending
        return client

    with contextlib.closing(sqlite3.connect(tmp_path / "test.db")) as database:
        database.execute("CREATE TABLE effects (name)")
        client = asyncio.run(test())
        assert database.execute("SELECT * FROM effects").fetchall() == [("other",), ("next",)]
    assert (events, client.sent) == ([b"slow", b"next"], [])
    assert [letter.reason for letter in client.dead_letters] == ["TimeoutError: the handler did not end within 0.3 s"]


def test_thread_that_never_ends_is_a_dead_letter_after_a_restart(broker, tmp_path, caplog):
    env, runs, release = Environment(broker.bootstrap), [], threading.Event()

    def new_worker():
        worker = env.worker(store=f"sqlite:///{tmp_path}/test.db", stop_seconds=0.5)
        worker.on(env.topic, timeout=0.05, retries=1)(lambda order: runs.append(order.attempt) or release.wait())
        return worker

    async def test():
        await env.create()
        await env.send((b"alice", b"1"))
        for count in (1, 2):
            async with running(new_worker()):
                await until(lambda count=count: caplog.text.count("its key waits until its thread ends") == count)
        async with running(new_worker()):
            return await env.read(f"{env.topic}.dead", 1)

    try:
        (letter,) = asyncio.run(test())
    finally:
        release.set()
    assert runs == [1, 2]
    assert dict(letter.headers)["__dlq.errors.message"].startswith(b"TimeoutError")


def test_decoder_that_hangs_is_called_again():
    worker, answers, got = Worker("shop"), [asyncio.Event().wait, lambda: asyncio.sleep(0, 7)], []
    worker.on("orders", decode=lambda _: answers.pop(0)(), timeout=0.01, retries=0)(collect(got))
    with TestClient(worker) as client:
        client.send("orders", 1)
    assert got == [7]


def collect(got):
    async def process(message):
        got.append(message.data)

    return process


@dataclasses.dataclass
class Order:
    id: Decimal
    item: str


def test_registry_decodes_each_format():
    worker, got = Worker("shop"), []
    with closing(ServedRegistry()) as registry:

        def add(schema, kind="AVRO", **options):
            return b"\0" + registry.register("orders-value", schema, kind, **options).to_bytes(4)

        @worker.on("orders", decode=SchemaRegistry(registry.url), batch=10)
        async def process(orders: list[Message[Order]]):
            got.extend(order.data for order in orders)

        avro = add(ORDER, id=1)
        protobuf = add('syntax = "proto3"; message Order { int64 id = 1; string item = 2; }', "PROTOBUF")
        good = [avro + TEA, protobuf + b"\0\x08\x07\x12\x03tea", add({}, "JSON") + b'{"id": 7, "item": "tea"}']
        bad = [b"plain", avro + b"\x0e", b"\0\0\0\1\0", add('"long"') + b"\x0e"]
        with TestClient(worker) as client:
            client.send_batch("orders", bad + good)
    assert got == [Order(7, "tea")] * 3
    texts = ["names no schema", "match schema 1", "has no schema 256", "does not fit Order"]
    assert [text in letter.reason for text, letter in zip(texts, client.dead_letters, strict=True)] == [True] * 4
    with pytest.raises(UsageError, match="address of the schema registry"):
        SchemaRegistry("registry:8081")


def test_messages_wait_for_a_lagging_registry_but_only_one_for_a_missing_id(monkeypatch):
    monkeypatch.setattr("tautolog.client.schemas.decoder.UNKNOWN_SECONDS", 0)
    worker, got = Worker("shop"), []
    with mock_registry() as registry:

        @worker.on("orders", decode=SchemaRegistry(registry.url), retries=0)
        async def process(order: Message[Order]):
            got.append((order.offset, order.attempt))

        lagging = registry.add(ORDER) + TEA
        respond = registry._answer
        registry._answer = lambda request: (
            respond(request) if len(registry.asked) > 20 else (404, {"error_code": 40403})
        )
        with TestClient(worker) as client:
            client.send_batch("orders", [lagging] * 3, key="k")
            assert (got, client.dead_letters) == ([(0, 1), (1, 1), (2, 1)], [])
            registry.asked.clear()
            client.send_batch("orders", [b"\0\0\0\0\2" + TEA] * 3, key="k")
            assert ["has no schema 2" in letter.reason for letter in client.dead_letters] == [True] * 3
            assert len(registry.asked) == 2 * (MAX_WAITS + 3)
            client.send("orders", registry.add(ORDER) + TEA, key="k")
            assert got[3:] == [(6, 1)]


def test_registry_that_is_down_is_waited_for(broker, monkeypatch):
    for module in ("client.schemas.registry", "worker.decoders.schema_registry"):
        monkeypatch.setattr(f"tautolog.{module}.PAUSE_SECONDS", 0.01)
    env, got, answering = Environment(broker.bootstrap), [], threading.Event()
    worker = env.worker()

    async def test(registry):
        @worker.on(env.topic, decode=SchemaRegistry(registry.url), retries=0)
        async def process(order: Message[Order]):
            got.append((order.offset, order.attempt))

        await env.create()
        await env.send(*[(b"alice", registry.add(ORDER) + TEA)] * 3)
        registry._answer = lambda _: answering.wait(TIMEOUT_S) and (503, {})
        async with running(worker):
            await until(lambda: registry.asked)  # the event loop is free while the registry hangs
            answering.set()
            await until(lambda: len(registry.asked) > 3)
            del registry._answer
            registry.login = b"other:login"
            await until(lambda: len(registry.asked) > 8)
            registry.login = None
            await until(lambda: len(got) == 3)

    with mock_registry() as registry:
        asyncio.run(test(registry))
    assert got == [(0, 1), (1, 1), (2, 1)]


SAMPLE = """
from collections.abc import Awaitable, Callable
from tautolog.worker import Message, Worker

class Order:
    amount: int

worker = Worker("shop")

@worker.on("orders", id=lambda order: order.data.amount)
async def typed(order: Message[Order]) -> None:
    reveal_type(order.data.amount)
    order.data.price

@worker.on("clicks", batch=5)
def batch(clicks: list[Message[Order | None]]) -> None:
    reveal_type(clicks[0].data)

@worker.on("others")
async def bare(other: Message) -> None:
    reveal_type(other.data)

@worker.middleware
async def around(messages: list[Message], call_next: Callable[[], Awaitable[None]]) -> None:
    await call_next()
"""


def test_mypy_knows_the_type_of_the_data(tmp_path, monkeypatch):
    mypy = pytest.importorskip("mypy.api")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MYPYPATH", str(Path(__file__).parents[3] / "reference"))
    Path("shop.py").write_text(SAMPLE)
    output, _, _ = mypy.run(["--strict", "--follow-imports=silent", "--no-error-summary", "shop.py"])
    assert [line.split(": ", 2)[2].replace("builtins.", "") for line in output.splitlines()] == [
        'Revealed type is "int"',
        '"Order" has no attribute "price"  [attr-defined]',
        'Revealed type is "shop.Order | None"',
        'Revealed type is "Any"',
    ]


@pytest.mark.parametrize("plain", [False, True])
def test_timeout_ends_a_statement_of_postgresql(postgresql, plain):
    schema, worker = postgresql.schema(), Worker("shop", guarantee="inbox")
    schema.ask("CREATE TABLE runs (attempt int)")

    def process(order):
        statement = "INSERT INTO runs SELECT %s FROM pg_sleep(%s)"
        return order.transaction.execute(statement, [order.attempt, 3600 if order.attempt == 1 else 0])

    async def process_async(order):
        await process(order)

    worker.on("orders", timeout=0.5)(process if plain else process_async)
    with TestClient(worker, store=schema.url) as client:
        client.send("orders", 1)
    assert (schema.ask("SELECT * FROM runs"), list(map(type, client.errors))) == ([(2,)], [TimeoutError])
