"""Compares routes, the outbox and SQLite's inbox with the loops that one would write: `python -m benchmarks.by_hand`.

Each loop uses confluent-kafka, and gives the same guarantee, but has no retries, dead letters or leases:

* `route`: ten patterns, of which the last one copies each message, in transactions. The loop has regular expressions,
  and commits as often as a worker does.
* `write`: an application commits one record at a time to an outbox in PostgreSQL, which syncs each commit.
* `relay`: a full outbox goes to Kafka. The loop deletes 500 rows, produces them, flushes, and commits. The worker's
  time includes its start.
* `inbox`: each message becomes a row in SQLite, in the transaction that saves its offset. Both use the write-ahead log,
  and do not sync each commit.

Each load has values of 100 bytes and of 100 kB, with 1,000 keys in 4 partitions. The CPU time is that of this process,
with the threads of its libraries, and without the broker and PostgreSQL.
"""

from __future__ import annotations

import asyncio
import gc
import random
import re
import sqlite3
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from typing import Any, NamedTuple

import attrs
import psycopg
from confluent_kafka import Consumer, Producer

from benchmarks.framework import OURS, CommandLine, Row, Table, positive, profile, scratch
from benchmarks.worker import KEYS, PARTITIONS, Speed, Watch, create
from support.servers import postgresql_server
from tautolog.local.served import Served
from tautolog.worker import Worker
from tautolog.worker.group.work import SAVE_SECONDS
from tautolog.worker.routes.copying import COLLECT_AFTER, worker_for
from tautolog.worker.routes.file import parse
from tautolog.worker.store import open_store

BY_HAND = "by hand"
BATCH = 500
TARGET = "copies"
NEED_POSTGRESQL = ("write", "relay")
EFFECTS, INSERT = "CREATE TABLE effects (key BLOB, value BLOB)", "INSERT INTO effects VALUES (?, ?)"
OUTBOX = "CREATE TABLE outbox (place bigserial PRIMARY KEY, id uuid, topic text, key bytea, value bytea)"
ADD = "INSERT INTO outbox (id, topic, key, value) VALUES (%s, %s, %s, %s)"
TAKE = """
WITH taken AS (
    DELETE FROM outbox WHERE place IN (SELECT place FROM outbox ORDER BY place LIMIT %s FOR UPDATE) RETURNING *
) SELECT id::text, topic, key, value FROM taken ORDER BY place"""


class Load(NamedTuple):
    """One measurement. Its topic has exactly its records."""

    bootstrap: str
    postgresql: Any
    group: str
    messages: int
    value_bytes: int

    @property
    def topic(self) -> str:
        return f"orders-{self.messages}-{self.value_bytes}"

    def records(self) -> Iterator[tuple[bytes, bytes]]:
        """The values are random, or else PostgreSQL would compress them to nothing."""
        value = random.Random(1).randbytes(self.value_bytes)
        return ((b"order.%d.eu" % (number % KEYS), value) for number in range(self.messages))


def polls(consumer: Consumer, load: Load, watch: Watch) -> Iterator[list[Any]]:
    """Yield all messages of a load."""
    consumer.subscribe([load.topic])
    while watch.left > 0:
        if messages := consumer.consume(min(BATCH, watch.left), 0.1):
            watch.count(len(messages))
            yield messages


def consumer_of(load: Load) -> Consumer:
    """With the default backoff, librdkafka would stop fetching for a second whenever its queue is full."""
    settings = {"auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
    return Consumer({"bootstrap.servers": load.bootstrap, "group.id": load.group, **settings})


def run_worker(worker: Worker, watch: Watch) -> Speed:
    asyncio.run(worker.run(lambda _: None))  # it ends when everything is saved and committed
    return watch.speed()


def route(load: Load) -> Speed:
    patterns = [*(f"refund.{number}.#" for number in range(9)), "order.*.eu"]
    rules = [{"from": load.topic, "key_pattern": pattern, "to": TARGET} for pattern in patterns]
    with tempfile.TemporaryDirectory() as folder:
        routes = parse({"group": load.group, "route": rules})
        worker = worker_for(routes, bootstrap=load.bootstrap, store=f"sqlite:///{folder}/worker.sqlite")
        watch = Watch(load.messages)
        subscription = worker.subscriptions[load.topic]

        async def counted(batch: Any) -> None:
            await subscription.handler(batch)
            if watch.count(len(batch)):
                worker.stop()

        worker.subscriptions[load.topic] = attrs.evolve(subscription, handler=counted)
        thresholds = gc.get_threshold()
        gc.set_threshold(COLLECT_AFTER)  # as the command does
        try:
            return run_worker(worker, watch)
        finally:
            gc.set_threshold(*thresholds)


def route_by_hand(load: Load) -> Speed:
    patterns = [*(rb"refund\.%d(\..*)?" % number for number in range(9)), rb"order\.[^.]*\.eu"]
    rules = [(re.compile(pattern).fullmatch, TARGET) for pattern in patterns]
    producer = Producer({"bootstrap.servers": load.bootstrap, "transactional.id": load.group})
    producer.init_transactions()
    producer.list_topics(TARGET)
    watch = Watch(load.messages)
    with closing(consumer_of(load)) as consumer:
        producer.begin_transaction()
        began = None
        for messages in polls(consumer, load, watch):
            began = began or time.monotonic()
            for message in messages:
                key = message.key()
                for target in {target for matches, target in rules if matches(key)}:
                    _, timestamp = message.timestamp()
                    producer.produce(target, message.value(), key, timestamp=timestamp, headers=message.headers())
            if watch.left <= 0 or time.monotonic() > began + SAVE_SECONDS:
                positions = consumer.position(consumer.assignment())
                producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata())
                producer.commit_transaction()
                producer.begin_transaction()
                began = None
        return watch.speed()


@contextmanager
def outbox(load: Load, *, is_by_hand: bool) -> Iterator[tuple[str, psycopg.Connection, Callable[..., object]]]:
    """Yield the address of an empty outbox, a connection, and the function that adds a key and a value."""
    schema = load.postgresql.schema()
    worker = Worker(load.group, store=schema.url)

    async def create_tables() -> None:
        async with open_store(schema.url, load.group):
            pass

    with psycopg.connect(schema.url) as connection:

        def add_by_hand(key: bytes, value: bytes) -> None:
            connection.execute(ADD, (uuid.uuid4(), TARGET, key, value))

        def send(key: bytes, value: bytes) -> None:
            worker.send(TARGET, value, key=key, transaction=connection)

        if is_by_hand:
            schema.ask(OUTBOX)
        else:
            asyncio.run(create_tables())
        yield schema.url, connection, add_by_hand if is_by_hand else send


def write(load: Load, *, is_by_hand: bool = False) -> Speed:
    with outbox(load, is_by_hand=is_by_hand) as (_, connection, add):
        watch = Watch(load.messages)
        for record in load.records():
            add(*record)
            connection.commit()
            watch.count(1)
        return watch.speed()


@contextmanager
def full_outbox(load: Load, *, is_by_hand: bool) -> Iterator[tuple[str, psycopg.Connection]]:
    with outbox(load, is_by_hand=is_by_hand) as (url, connection, add):
        with connection.pipeline():
            for record in load.records():
                add(*record)
        connection.commit()
        yield url, connection


def relay(load: Load) -> Speed:
    async def measure(url: str, connection: psycopg.Connection) -> Speed:
        worker = Worker(load.group, bootstrap=load.bootstrap, store=url)
        watch = Watch(load.messages)
        ((last,),) = connection.execute("SELECT max(place) FROM tautolog_outbox")
        waits = partial(connection.execute, "SELECT FROM tautolog_outbox WHERE grp = %s AND topic = %s AND place = %s")
        watch.count(0)
        running = asyncio.create_task(worker.run(lambda _: None))
        row = [load.group, TARGET, last]
        while waits(row).rowcount and not running.done():  # noqa: ASYNC110  # the worker deletes it
            await asyncio.sleep(0.02)
        speed = watch.speed()
        worker.stop()
        await running
        assert not connection.execute("SELECT FROM tautolog_outbox LIMIT 1").rowcount
        return speed

    with full_outbox(load, is_by_hand=False) as (url, connection):
        connection.autocommit = True
        return asyncio.run(measure(url, connection))


def relay_by_hand(load: Load) -> Speed:
    producer = Producer({"bootstrap.servers": load.bootstrap, "enable.idempotence": True})
    producer.produce(TARGET, b"")  # it needs up to a second for its id
    failures = []
    with full_outbox(load, is_by_hand=True) as (_, connection):
        producer.flush()
        watch = Watch(load.messages)
        watch.count(0)
        while rows := connection.execute(TAKE, [BATCH], binary=True).fetchall():
            for record_id, topic, key, value in rows:
                producer.produce(topic, value, key, headers=[("id", record_id)], on_delivery=partial(_note, failures))
            producer.flush()
            assert not failures, failures
            connection.commit()
        return watch.speed()


def _note(failures: list[object], error: object, _message: object) -> None:
    if error is not None:
        failures.append(error)


@contextmanager
def database(load: Load) -> Iterator[str]:
    """Yield the path of a file with the table of effects. Afterwards it must have a row for each message."""
    with tempfile.TemporaryDirectory() as folder, closing(sqlite3.connect(f"{folder}/shop.db")) as connection:
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute(EFFECTS)
        yield f"{folder}/shop.db"
        assert connection.execute("SELECT count(*) FROM effects").fetchone() == (load.messages,)


def inbox(load: Load, kind: str) -> Speed:
    with database(load) as path:
        worker = Worker(load.group, bootstrap=load.bootstrap, store=f"sqlite:///{path}", guarantee="inbox")
        watch = Watch(load.messages)

        def plain(message: Any) -> None:
            message.transaction.execute(INSERT, (message.key, message.value))
            if watch.count(1):
                worker.stop()

        async def awaited(message: Any) -> None:
            plain(message)

        def batches(batch: Any) -> None:
            watch.count(0)
            batch[0].transaction.executemany(INSERT, [(message.key, message.value) for message in batch])
            if watch.count(len(batch)):
                worker.stop()

        handler = {"plain": plain, "async": awaited, "batches": batches}[kind]
        worker.on(load.topic, batch=BATCH if kind == "batches" else None)(handler)
        return run_worker(worker, watch)


def inbox_by_hand(load: Load, kind: str) -> Speed:
    with database(load) as path, closing(sqlite3.connect(path)) as connection, closing(consumer_of(load)) as consumer:
        connection.execute("PRAGMA synchronous = NORMAL")
        connection.execute("CREATE TABLE offsets (number INTEGER PRIMARY KEY, next INTEGER)")
        watch = Watch(load.messages)
        for messages in polls(consumer, load, watch):
            for batch in [messages] if kind == "batches" else zip(messages):
                with connection:
                    connection.executemany(INSERT, [(message.key(), message.value()) for message in batch])
                    offsets = {message.partition(): message.offset() + 1 for message in batch}
                    connection.executemany("REPLACE INTO offsets VALUES (?, ?)", offsets.items())
        return watch.speed()


class Comparison(NamedTuple):
    """Two programs, and the number of small messages that they get. They get `LARGE_MESSAGES` of the large ones."""

    title: str
    ours: Callable[[Load], Speed]
    by_hand: Callable[[Load], Speed]
    small_messages: int


def _of_inbox(title: str, kind: str, messages: int) -> Comparison:
    return Comparison(title, partial(inbox, kind=kind), partial(inbox_by_hand, kind=kind), messages)


LARGE_MESSAGES = 250
COMPARISONS = {
    "route": Comparison("route", route, route_by_hand, 25_000),
    "write": Comparison("write to the outbox", write, partial(write, is_by_hand=True), 500),
    "relay": Comparison("relay of the outbox", relay, relay_by_hand, 7500),
    "inbox-plain": _of_inbox("SQLite inbox, def", "plain", 2000),
    "inbox-async": _of_inbox("SQLite inbox, async def", "async", 2000),
    "inbox-batches": _of_inbox("SQLite inbox, batch=500", "batches", 25_000),
}


class Servers:
    """Starts PostgreSQL and fills the topics when a load first needs them."""

    def __init__(self, stack: ExitStack, bootstrap: str, scale: float) -> None:
        self._stack = stack
        self._bootstrap = bootstrap
        self._scale = scale
        self._postgresql: Any = None
        self._topics: set[str] = set()
        create(bootstrap, TARGET, PARTITIONS)

    def load(self, name: str, messages: int, value_bytes: int) -> Load:
        """Return a load with a new group."""
        if name in NEED_POSTGRESQL and self._postgresql is None:
            self._postgresql = postgresql_server.PostgresqlServer(fsync="on", shared_buffers="128MB")
            self._stack.enter_context(self._postgresql)
        messages = max(2, round(messages * self._scale))
        load = Load(self._bootstrap, self._postgresql, f"bench-{time.time_ns()}", messages, value_bytes)
        if name not in NEED_POSTGRESQL and load.topic not in self._topics:
            self._topics.add(load.topic)
            create(load.bootstrap, load.topic, PARTITIONS, load.records())
        return load


def measure(name: str, messages: int, value_bytes: int, system: str, servers: Servers) -> Speed:
    program = COMPARISONS[name].ours if system == OURS else COMPARISONS[name].by_hand
    return program(servers.load(name, messages, value_bytes))


def rows() -> list[Row]:
    all_rows = []
    for name, comparison in COMPARISONS.items():
        if name in NEED_POSTGRESQL and not postgresql_server.find():
            continue
        sizes = {"small": ("100 B", comparison.small_messages, 100), "large": ("100 kB", LARGE_MESSAGES, 100_000)}
        for size, (label, messages, value_bytes) in sizes.items():
            titles = {
                f"{name}-{size}": f"{comparison.title}, {label}: messages/s",
                f"{name}-{size}-cpu": f"{comparison.title}, {label}: per CPU second",
            }
            all_rows.append(Row(titles, partial(measure, name, messages, value_bytes)))
    return all_rows


def main() -> None:
    parser = CommandLine("benchmarks.by_hand", __doc__)
    parser.add_argument("--scale", type=positive(float), default=1.0, help="times the number of messages (1)")
    parser.add_profile()
    options = parser.parse_args()
    chosen = parser.choose(rows(), options.only)
    with scratch() as folder, ExitStack() as stack:
        broker = stack.enter_context(Served(folder, {"group.initial.rebalance.delay.ms": 0}))
        servers = Servers(stack, broker.bootstrap, options.scale)
        Table(options, [OURS, BY_HAND], [BY_HAND]).compare(chosen, {OURS: OURS, BY_HAND: BY_HAND}, servers)
        for row in chosen if options.profile else ():
            profile(row, partial(row.measure, OURS, servers))


if __name__ == "__main__":
    main()
