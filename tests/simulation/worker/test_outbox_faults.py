"""The outbox in Redis and its relays, while workers, brokers and the store fail."""

from __future__ import annotations

import asyncio
import random

import pytest
import redis.asyncio
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from support.sizes import seeds, size
from support.unruly.scenario import BROKER
from support.unruly.shop import KAFKA
from tautolog.testing import simulated
from tautolog.worker import Worker
from tautolog.worker.sending import relay_topic
from tautolog.worker.sending.relay_writer import RelayWriter

ORDERS, KEYS = 40, 4
WRITE = RelayWriter.write


async def bill(world, monkeypatch):
    """Each run sends a number of its own, so a record of a run that has not committed would be seen."""
    seed = world._world.choices.seed
    choose = random.Random(seed)
    cluster = await world.kafka(3 if seed % 3 == 2 else 1, {"orders": 2, "invoices": 2}, BROKER)
    url = (await world.redis()).url
    runs, write = [], WRITE

    async def slow_write(self, node, queues, outcomes, _allowed, *, apart):
        """Some relays stand still for longer than their lease, and do not notice."""
        if choose.random() < 0.1:
            await asyncio.sleep(8)
        return await write(self, node, queues, outcomes, lambda: True, apart=apart)

    monkeypatch.setattr(relay_topic, "RENEWED_SHARE", 100)
    monkeypatch.setattr(relay_topic, "USED_SHARE", 100)
    monkeypatch.setattr(RelayWriter, "write", slow_write)

    async def billing():
        settings = {"bootstrap": cluster.bootstrap, "store": url, "kafka": KAFKA, "concurrency": 3, "stop_seconds": 1}
        worker = Worker("billing", guarantee="inbox", **settings)

        @worker.on("orders", first_delay=0.1, retries=100)
        async def process(order):
            runs.append(invoice := b"%b %d" % (order.value, len(runs)))
            order.transaction.rpush(b"billed:" + order.key, invoice)
            await worker.send("invoices", invoice, key=order.key)
            await asyncio.sleep(0.7)
            if choose.random() < 0.1:
                raise OSError

        await worker.run()

    async def state():
        async with redis.asyncio.from_url(url) as client:
            billed = {b"%d" % key: await client.lrange(f"billed:{key}", 0, -1) for key in range(KEYS)}
            return billed, await client.keys("tautolog:{billing}:outbox*")

    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap, enable_idempotence=True) as producer:
        for number in range(ORDERS):
            await producer.send("orders", b"%d" % number, b"%d" % (number % KEYS))
    for host in ("billing-1", "billing-2"):
        world.host(host).run(billing)
    for _ in range(3):
        await asyncio.sleep(choose.uniform(1, 5))
        world.host(choose.choice(["billing-1", "billing-2"])).restart()
    await world.healed()
    deadline = world.now + 240
    while world.now < deadline:
        await asyncio.sleep(2)
        billed, outbox = await state()
        if sum(map(len, billed.values())) >= ORDERS and not outbox:
            break
    await asyncio.sleep(10)  # for the last paused relay
    assert not outbox
    assert sorted(int(one.split()[0]) for its in billed.values() for one in its) == list(range(ORDERS))
    first_copies = {key: {} for key in billed}
    async with AIOKafkaConsumer(
        "invoices", bootstrap_servers=cluster.bootstrap, auto_offset_reset="earliest"
    ) as consumer:
        while pages := await consumer.getmany(timeout_ms=5000):
            for record in (one for page in pages.values() for one in page):
                first_copies[record.key].setdefault(dict(record.headers)["tautolog.id"], record.value)
    assert {key: list(its.values()) for key, its in first_copies.items()} == billed


@pytest.mark.slow
@simulated(seeds=seeds(3, 20), fault_seconds=size(15, 25), most_faults=size(3, 8))
async def test_records_are_those_of_the_committed_runs_in_their_order(world, monkeypatch):
    await bill(world, monkeypatch)
