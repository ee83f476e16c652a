"""Compares a worker with a plain aiokafka consumer: `python -m benchmarks.worker [--messages N] [--rounds N] [--profile]`.

The messages have 100 bytes and 1,000 different keys, in 4 partitions. One process runs handlers that do nothing, and
commits everything. The table has messages per second of real time and of CPU time. Other programs on the machine
influence the CPU time less.

The row `guide` has the handler of "Write a worker", with a lifespan, a timeout, and JSON that pydantic validates.
It sends no record.

The rows with PostgreSQL use a server of their own on this machine, which syncs each commit. With "inbox", the handler inserts one row
for each message. The CPU time is that of the worker alone. The row with ids reads a second topic, whose messages have the header
`tautolog.id`, as those of `worker.send` do.

In the rows with `id=` and with `SET NX`, every fifth message is a duplicate with another key. They count all messages, and check that each id is
handled once.

Three loads have topics of their own. Their sizes grow with `--messages`, and these are the sizes for 100,000:

* `live`: 1,000 messages arrive within 20 s, and a handler with `batch=500` needs 0.2 s for a call. It keeps up if the
  row shows about the rate of their arrival.
* `keys`: a transactional worker has 10,000 messages with a third as many keys, and needs 10 ms for each. It is stopped
  after a fifth of them. The row counts only those whose records are committed.
* `retries`, `rejects`: every second of 16,000 messages waits for a retry, or becomes a dead letter.

The event loop is that of asyncio, as in `tautolog work`.
"""

from __future__ import annotations

import asyncio
import logging
import math
import random
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from importlib.util import find_spec
from typing import Any

import psycopg
import redis.asyncio
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from pydantic import BaseModel

from benchmarks.framework import CommandLine, Row, Table, positive, profile, scratch
from support.servers import postgresql_server
from tautolog.local.served import Served
from tautolog.worker import Message, Reject, Retry, Worker

PARTITIONS, KEYS, ID_BYTES = 4, 1000, 36
TENTH, WITH_IDS, WITH_COPIES = "bench-tenth", "bench-ids", "bench-duplicates"
"""Single handlers with the inbox or with `id=` get a tenth of the messages. In topics of their own, they pay for fetching no others."""
JSON_COPIES = "bench-json-duplicates"
PAYMENT = b'{"id": "%036d", "item": "tea", "count": 5, "note": "xxxxxxxxxxxxxxx"}'
EFFECTS, INSERT = "CREATE TABLE effects (key bytea, value bytea)", "INSERT INTO effects VALUES (%s, %s)"
ORDER = b'{"item": "tea", "count": 5, "note": "%s"}' % (b"x" * 61)
Speed = tuple[float, float]
"""Messages a second of real time, and of processor time."""


class Watch:
    """Measures both times, from the first message to the last."""

    def __init__(self, messages: int) -> None:
        self.left = messages
        self.messages = messages
        self.began: tuple[float, float] | None = None

    def count(self, messages: int) -> bool:
        """Count messages. Return whether these were the last."""
        if self.began is None:
            self.began = time.perf_counter(), time.process_time()
        self.left -= messages
        return self.left <= 0

    def speed(self) -> Speed:
        assert self.began is not None
        real, busy = self.began
        return self.messages / (time.perf_counter() - real), self.messages / (time.process_time() - busy)


async def bare(bootstrap: str, topic: str, group: str, messages: int) -> Speed:
    """Measure the client library alone."""
    consumer = AIOKafkaConsumer(
        topic, bootstrap_servers=bootstrap, group_id=group, auto_offset_reset="earliest", enable_auto_commit=False
    )
    await consumer.start()
    watch, done = Watch(messages), False
    while not done:
        for records in (await consumer.getmany(timeout_ms=1000)).values():
            done = watch.count(len(records))
        await consumer.commit()
    speed = watch.speed()
    await consumer.stop()
    return speed


def ours(store: str, batch: int | None = None) -> Callable[..., Coroutine[Any, Any, Speed]]:
    """Return the load for a worker with this store, with single messages or with batches."""

    async def measure(bootstrap: str, topic: str, group: str, messages: int) -> Speed:
        with tempfile.TemporaryDirectory() as folder:
            worker = Worker(group, bootstrap=bootstrap, store=store.format(folder=folder))
            watch = Watch(messages)

            @worker.on(topic, batch=batch)
            async def process(message: Any) -> None:
                if watch.count(len(message) if batch else 1):
                    worker.stop()

            await worker.run(lambda _: None)  # it ends when everything is saved and committed
            return watch.speed()

    return measure


class Order(BaseModel):
    item: str
    count: int


@asynccontextmanager
async def lifespan(_: Worker) -> AsyncIterator[dict[str, Any]]:
    yield {"prices": {"tea": 4}}


async def as_in_guide(bootstrap: str, topic: str, group: str, messages: int) -> Speed:
    """Measure a worker with the settings of the guide "Write a worker"."""
    with tempfile.TemporaryDirectory() as folder:
        worker = Worker(group, bootstrap=bootstrap, store=f"sqlite:///{folder}/worker.sqlite", lifespan=lifespan)
        watch = Watch(messages)

        @worker.on(topic, retries=5, timeout=30)
        async def bill(order: Message[Order]) -> None:
            assert order.data.item in order.state.prices
            if watch.count(1):
                worker.stop()

        await worker.run(lambda _: None)
        return watch.speed()


def id_of(number: int) -> int:
    """The id of this message. Half of the duplicates come just after their original, and the others much later."""
    return {2: number - 1, 7: number // 20 * 10}.get(number % 10, number)


class Deduplicated:
    """Measures the time until each id of the topic with duplicates is handled."""

    def __init__(self, messages: int) -> None:
        self._missing = set(map(id_of, range(messages // 10)))
        self._watch = Watch(messages // 10)
        self._repeated = 0

    def handle(self, value: bytes) -> bool:
        """Return whether this was the last id."""
        self._watch.count(0)
        self._repeated += int(value[:ID_BYTES]) not in self._missing
        self._missing.discard(int(value[:ID_BYTES]))
        return not self._missing

    def speed(self) -> Speed:
        assert not self._repeated, f"{self._repeated} duplicates were handled"
        return self._watch.speed()


async def bare_set_nx(url: str, bootstrap: str, _: str, group: str, messages: int) -> Speed:
    """The usual loop with one `SET NX` before each message. Unlike the worker, it loses a message if it crashes in the handler."""
    ids = Deduplicated(messages)
    consumer = AIOKafkaConsumer(WITH_COPIES, bootstrap_servers=bootstrap, group_id=group, auto_offset_reset="earliest")
    async with consumer, redis.asyncio.from_url(url) as store:
        async for record in consumer:
            is_new = await store.set(group.encode() + record.value[:ID_BYTES], 1, nx=True, ex=3600)
            if is_new and ids.handle(record.value):
                break
        await consumer.commit()
        return ids.speed()


def with_ids(
    store: Callable[[], str], batch: int | None = None, **options: Any
) -> Callable[..., Coroutine[Any, Any, Speed]]:
    """Return the load for a worker that drops duplicates with `id=`."""

    async def measure(bootstrap: str, _: str, group: str, messages: int) -> Speed:
        with tempfile.TemporaryDirectory() as folder:
            worker = Worker(group, bootstrap=bootstrap, store=store().format(folder=folder), **options)
            ids = Deduplicated(messages)

            @worker.on(WITH_COPIES, batch=batch, id=lambda message: message.value[:ID_BYTES].decode())
            async def process(given: Any) -> None:
                for message in given if batch else [given]:
                    if ids.handle(message.value):
                        worker.stop()

            await worker.run(lambda _: None)
            return ids.speed()

    return measure


class Payment(BaseModel):
    id: str
    item: str
    count: int


async def guide_with_ids(url: str, bootstrap: str, _: str, group: str, messages: int) -> Speed:
    """The handler of "Write a worker" with `id=`. Each message has a header, as those of a traced producer do."""
    worker = Worker(group, bootstrap=bootstrap, store=url, lifespan=lifespan)
    ids = Deduplicated(messages)

    @worker.on(JSON_COPIES, retries=5, timeout=30, id=lambda payment: payment.data.id)
    async def bill(payment: Message[Payment]) -> None:
        assert payment.data.item in payment.state.prices
        if ids.handle(payment.data.id.encode()):
            worker.stop()

    await worker.run(lambda _: None)
    return ids.speed()


def rows_with_ids(stores: dict[str, Callable[[], str]]) -> list[Row]:
    loads = {(name.lower(), f"id=, {name}"): with_ids(store) for name, store in stores.items()}
    if store := stores.get("Redis"):
        loads["set-nx", "SET NX, aiokafka and redis-py alone"] = partial(bare_set_nx, store())
        loads["guide", "id=, handler of the guide, Redis"] = partial(guide_with_ids, store())
        loads["serial", "id=, concurrency=1, Redis"] = with_ids(store, concurrency=1)
        loads["lease", "id=, lease, Redis"] = with_ids(store, guarantee="lease")
        loads["batches", "id=, batches of 500, Redis"] = with_ids(store, 500)
    return [Row({f"dedup-{key}": title}, partial(run, load)) for (key, title), load in loads.items()]


def inbox(server: postgresql_server.PostgresqlServer, kind: str) -> Callable[..., Coroutine[Any, Any, Speed]]:
    """Return the load for a worker that writes each message to a table: with an async handler, a plain one, or in batches."""

    async def measure(bootstrap: str, topic: str, group: str, messages: int) -> Speed:
        schema = server.schema()
        schema.ask(EFFECTS)
        share, in_flight = (1, 10_000) if kind == "batches" else (10, 1000)
        worker = Worker(group, bootstrap=bootstrap, store=schema.url, guarantee="inbox", in_flight=in_flight)
        watch = Watch(messages // share)

        def count(number: int) -> None:
            if watch.count(number):
                worker.stop()

        async def single(message: Any) -> None:
            await message.transaction.execute(INSERT, (message.key, message.value))
            count(1)

        def plain(message: Any) -> None:
            message.transaction.execute(INSERT, (message.key, message.value))
            count(1)

        async def batches(batch: Any) -> None:
            async with batch[0].transaction.cursor().copy("COPY effects FROM STDIN") as copy:
                for message in batch:
                    await copy.write_row((message.key, message.value))
            count(len(batch))

        handler = {"single": single, "ids": single, "plain": plain, "batches": batches}[kind]
        worker.on({"ids": WITH_IDS, "batches": topic}.get(kind, TENTH), batch=500 if kind == "batches" else None)(
            handler
        )
        await worker.run(lambda _: None)
        speed = watch.speed()
        assert schema.ask("SELECT count(*) FROM effects")[0][0] >= watch.messages
        return speed

    return measure


async def bare_inserts(server: postgresql_server.PostgresqlServer, _: str, __: str, ___: str, messages: int) -> Speed:
    """The same inserts with psycopg alone: 16 tasks, one transaction for each row, and no Kafka."""
    schema, watch = server.schema(), Watch(messages // 10)
    schema.ask(EFFECTS)
    numbers = iter(range(watch.messages))

    async def insert(connection: psycopg.AsyncConnection) -> None:
        async with connection:
            for number in numbers:
                await connection.execute(INSERT, (b"%d" % (number % KEYS), b"x" * 100))
                await connection.commit()
                watch.count(1)

    connections = [await psycopg.AsyncConnection.connect(schema.url) for _ in range(16)]
    await asyncio.gather(*map(insert, connections))
    return watch.speed()


def create(bootstrap: str, topic: str, partitions: int, records: Iterable[tuple[bytes | None, bytes]] = ()) -> None:
    """Create a topic with these keys and values. The partitions take turns with two of them each."""
    from confluent_kafka import Producer
    from confluent_kafka.admin import AdminClient, NewTopic

    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.create_topics([NewTopic(topic, partitions)])[topic].result()
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 20, "queue.buffering.max.messages": 0})
    for number, (key, value) in enumerate(records):
        producer.produce(topic, value, key, number // 2 % partitions)
    producer.flush()


async def live(bootstrap: str, _: str, group: str, messages: int) -> Speed:
    """Messages arrive one by one while a slow handler of batches runs."""
    watch, ready = Watch(max(1, messages // 100)), asyncio.Event()
    interval = min(1 / 50, 20 / watch.messages)
    create(bootstrap, group, 1)
    worker = Worker(group, bootstrap=bootstrap, store="memory:")

    @worker.on(group, batch=500)
    async def insert(batch: Any) -> None:
        await asyncio.sleep(0.2)
        if watch.count(len(batch)):
            worker.stop()

    async with AIOKafkaProducer(bootstrap_servers=bootstrap) as producer, asyncio.TaskGroup() as tasks:
        tasks.create_task(worker.run(lambda _: ready.set()))
        await ready.wait()
        watch.count(0)
        began = time.perf_counter()
        for number in range(watch.messages):
            await asyncio.sleep(began + number * interval - time.perf_counter())
            await producer.send(group, b"x" * 100)
    return watch.speed()


async def repeated_keys(bootstrap: str, _: str, group: str, messages: int) -> Speed:
    """A deployment stops a transactional worker in the middle of a backlog."""
    count, chance = max(5, messages // 10), random.Random(1)
    create(bootstrap, group, 1, ((b"%d" % chance.randrange(count // 3), b"x" * 100) for _ in range(count)))
    worker, watch = Worker(group, bootstrap=bootstrap, store="memory:", guarantee="transactional"), Watch(count // 5)

    @worker.on(group)
    async def bill(order: Any) -> None:
        await asyncio.sleep(0.01)
        await worker.send("copies", order.value)
        if watch.count(1):
            worker.stop()

    await worker.run(lambda _: None)
    real, busy = watch.speed()
    async with AIOKafkaConsumer(bootstrap_servers=bootstrap, group_id=group, enable_auto_commit=False) as consumer:
        committed_share = await consumer.committed(TopicPartition(group, 0)) / watch.messages
    return real * committed_share, busy * committed_share


def half_failing(store: Callable[[], str], error: type[Exception]) -> Callable[..., Coroutine[Any, Any, Speed]]:
    """Return the load in which every second message raises this error. No retry becomes due."""

    async def measure(bootstrap: str, _: str, group: str, messages: int) -> Speed:
        count = max(2, messages * 16 // 100)
        partitions = max(2, math.ceil(count / 80_000))  # a partition pauses 100,000 messages after one that waits
        create(bootstrap, group, partitions, ((None, b"up" if number % 2 else b"down") for number in range(count)))
        create(bootstrap, f"{group}.dead", partitions)
        with tempfile.TemporaryDirectory() as folder:
            room = {"in_flight": count, "in_flight_bytes": 2**30}
            worker, watch = (
                Worker(group, bootstrap=bootstrap, store=store().format(folder=folder), **room),
                Watch(count),
            )

            @worker.on(group, first_delay=7200, longest_delay=7200)
            async def call(hook: Any) -> None:
                if watch.count(1):
                    worker.stop()
                if hook.value == b"down":
                    raise error

            logging.disable(logging.ERROR)  # each failure has a line
            try:
                await worker.run(lambda _: None)
            finally:
                logging.disable(logging.NOTSET)
            return watch.speed()

    return measure


def rows_of_traffic(stores: dict[str, Callable[[], str]]) -> list[Row]:
    loads = {("live", "live traffic, slow batches"): live, ("keys", "repeated keys, transactional"): repeated_keys}
    for name, store in stores.items():
        loads[f"retries-{name.lower()}", f"half wait for a retry, {name}"] = half_failing(store, Retry)
        loads[f"rejects-{name.lower()}", f"half become dead letters, {name}"] = half_failing(store, Reject)
    return [Row({key: title}, partial(run, load)) for (key, title), load in loads.items()]


def faststream(bootstrap: str, topic: str, group: str, messages: int) -> Coroutine[Any, Any, Speed]:
    """FastStream, which commits after each message."""
    from faststream import AckPolicy
    from faststream.kafka import KafkaBroker

    async def measure() -> Speed:
        broker, watch, done = KafkaBroker(bootstrap, logger=None), Watch(messages // 20), asyncio.Event()

        @broker.subscriber(topic, group_id=group, auto_offset_reset="earliest", ack_policy=AckPolicy.ACK)
        async def process(_: bytes) -> None:
            if watch.count(1):
                done.set()

        await broker.start()
        await done.wait()
        speed = watch.speed()
        await broker.stop()
        return speed

    return measure()


def rows(redis: str | None, postgresql: postgresql_server.PostgresqlServer | None) -> list[Row]:
    stores = {"SQLite": "sqlite:///{folder}/worker.sqlite", **({"Redis": redis} if redis else {})}
    found = [Row({"aiokafka": "aiokafka alone"}, partial(run, bare))]
    if find_spec("faststream"):
        found.append(Row({"faststream": "single handler, FastStream"}, partial(run, faststream)))
    for name, url in stores.items():
        found.append(Row({f"single-{name.lower()}": f"single handler, {name}"}, partial(run, ours(url))))
        found.append(Row({f"batches-{name.lower()}": f"batches of 500, {name}"}, partial(run, ours(url, 500))))
    found.append(Row({"guide": "handler of the guide, SQLite"}, partial(run, as_in_guide)))
    urls: dict[str, Callable[[], str]] = {name: partial(str, url) for name, url in stores.items()}
    if postgresql:
        urls["PostgreSQL"] = lambda: postgresql.schema().url
    found += rows_with_ids(urls) + rows_of_traffic(urls)
    kinds = {
        "single": "single handler",
        "ids": "single handler, messages with ids",
        "plain": "single plain handler",
        "batches": "batches of 500",
    }
    if postgresql:
        title = "one transaction for each row, psycopg alone"
        found.append(Row({"inbox-psycopg": title}, partial(run, partial(bare_inserts, postgresql))))
    for kind, title in kinds.items() if postgresql else ():
        found.append(Row({f"inbox-{kind}": f"{title}, PostgreSQL inbox"}, partial(run, inbox(postgresql, kind))))
    return found


def run(load: Callable[..., Coroutine[Any, Any, Speed]], bootstrap: str, messages: int) -> Speed:
    """Read all messages with a new group. A Redis keeps the groups of earlier runs."""
    return asyncio.run(load(bootstrap, "bench", f"bench-{time.time_ns()}", messages))


def main() -> None:
    parser = CommandLine("benchmarks.worker", __doc__)
    parser.add_argument("--messages", type=positive(int), default=300_000, help="of each load (300000)")
    parser.add_argument("--redis", metavar="URL", help="a Redis to compare with, such as redis://127.0.0.1:6379/9")
    parser.add_profile()
    options = parser.parse_args()
    postgresql = postgresql_server.find() and postgresql_server.PostgresqlServer(fsync="on", shared_buffers="128MB")
    chosen = parser.choose(rows(options.redis, postgresql), options.only)
    with scratch() as folder, ExitStack() as servers:
        broker = servers.enter_context(Served(folder, {"group.initial.rebalance.delay.ms": 0}))
        names = [name for row in chosen for name in row.titles]
        if postgresql and any(name.startswith("inbox") or name.endswith("postgresql") for name in names):
            servers.enter_context(postgresql)
        have_own_topics = all(name.startswith(("live", "keys", "retries", "rejects")) for name in names)
        fill(broker.bootstrap, 1 if have_own_topics else options.messages)
        Table(options, ["messages/s", "per CPU second"]).describe(chosen, broker.bootstrap, options.messages)
        for row in chosen if options.profile else ():
            profile(row, partial(row.measure, broker.bootstrap, options.messages))


def fill(bootstrap: str, messages: int) -> None:
    """Write the messages."""
    from confluent_kafka import Producer

    for name in ("bench", TENTH, WITH_IDS, WITH_COPIES, JSON_COPIES, "copies"):
        create(bootstrap, name, PARTITIONS)
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 20, "queue.buffering.max.messages": messages})
    for number in range(messages):
        producer.produce("bench", ORDER, b"%d" % (number % KEYS))
    producer.flush()
    for number in range(messages // 10):
        producer.produce(TENTH, b"x" * 100, b"%d" % (number % KEYS))
        producer.produce(WITH_COPIES, (b"%0*d" % (ID_BYTES, id_of(number))).ljust(100, b"x"), b"%d" % (number % KEYS))
        producer.produce(JSON_COPIES, PAYMENT % id_of(number), b"%d" % (number % KEYS), headers=[("source", b"shop")])
        headers = [("tautolog.id", b"%032x-1" % number), ("tautolog.id.topic", WITH_IDS.encode())]
        producer.produce(WITH_IDS, b"x" * 100, b"%d" % (number % KEYS), headers=headers)
    producer.flush()


if __name__ == "__main__":
    main()
