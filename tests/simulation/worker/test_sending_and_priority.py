"""`worker.send` while workers and brokers crash, and `priority=` behind a long backlog."""

from __future__ import annotations

import asyncio
import random
from functools import partial

import pytest
import redis.asyncio
from aiokafka import AIOKafkaProducer

from support.sizes import seeds, size
from support.unruly.scenario import BROKER, GUARANTEES
from support.unruly.shop import KAFKA
from tautolog.testing import simulated
from tautolog.worker import Worker

ORDERS, KEYS = 40, 5


async def fill(bootstrap, topic, values, keys=KEYS):
    async with AIOKafkaProducer(bootstrap_servers=bootstrap, enable_idempotence=True) as producer:
        for number, value in enumerate(values):
            await producer.send(topic, value, b"%d" % (number % keys))


async def bill_and_book(world):
    """One group sends two equal records for each order, and a second group with "inbox" books them."""
    seed = world._world.choices.seed
    choose, guarantee = random.Random(seed), GUARANTEES[seed % len(GUARANTEES)]
    cluster = await world.kafka(3 if seed % 5 == 4 else 1, {"orders": 2, "invoices": 2}, BROKER)
    url = (await world.redis()).url
    settings = {"bootstrap": cluster.bootstrap, "store": url, "kafka": KAFKA, "concurrency": 3, "stop_seconds": 1}
    returned = []

    async def bill(host):
        worker = Worker("billing", guarantee=guarantee, **settings)

        @worker.on("orders", first_delay=0.1, retries=100)
        async def process(order):
            await asyncio.sleep(0.3)
            if choose.random() < 0.1:
                await worker.send("invoices", b"-1", key=order.key)
                raise OSError
            for _ in range(2):
                await worker.send("invoices", order.value, key=order.key)
            returned.append(host)

        await worker.run()

    async def book():
        worker = Worker("books", guarantee="inbox", **settings)

        @worker.on("invoices")
        async def process(invoice):
            invoice.transaction.rpush("booked", invoice.value)

        await worker.run()

    async def crash_while_sending():
        for _ in range(3):
            await asyncio.sleep(choose.uniform(0, 3))
            before = len(returned)
            for _ in range(4000):
                await asyncio.sleep(0.002)
                if len(returned) > before:
                    await asyncio.sleep(choose.choice([0, 0.002, 0.02]))
                    world.host(returned[-1]).restart()
                    break

    async def booked():
        async with redis.asyncio.from_url(url) as client:
            return [int(one) for one in await client.lrange("booked", 0, -1)]

    await fill(cluster.bootstrap, "orders", [b"%d" % number for number in range(ORDERS)])
    for host in ("billing-1", "billing-2"):
        world.host(host).run(partial(bill, host))
    world.host("books").run(book)
    await crash_while_sending()
    await world.healed()
    deadline = world.now + 240
    while len(await booked()) < 2 * ORDERS and world.now < deadline:  # noqa: ASYNC110  # another host changes it
        await asyncio.sleep(2)
    await asyncio.sleep(8)  # a repetition would come after a rebalance
    found = await booked()
    for key in range(KEYS):
        assert [one for one in found if one % KEYS == key] == sorted(2 * [*range(key, ORDERS, KEYS)])


@pytest.mark.slow
@simulated(seeds=seeds(1, 20), fault_seconds=size(10, 20), most_faults=size(2, 8))
async def test_each_sent_record_has_one_effect_in_the_order_of_its_key(world):
    await bill_and_book(world)


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_run_waits_for_a_broker_that_is_down_and_loses_no_retry(world):
    cluster = await world.kafka(1, {"orders": 1, "invoices": 1}, BROKER)
    worker = Worker("billing", bootstrap=cluster.bootstrap, store="memory:", stop_seconds=300)
    attempts, invoices = [], []

    @worker.on("orders", retries=0)
    async def bill(order):
        if not attempts:
            cluster.brokers[0].kill()
        attempts.append(order.attempt)
        await worker.send("invoices", b"invoice")

    @worker.on("invoices")
    async def book(invoice):
        invoices.append(invoice.value)

    await worker.send("orders", b"order")
    running = asyncio.create_task(worker.run())
    await world.until(lambda: attempts)
    await asyncio.sleep(50)  # longer than aiokafka's timeouts
    cluster.brokers[0].restart()
    assert await world.until(lambda: invoices, 120)
    worker.stop()
    await running
    assert (set(attempts), invoices) == ({1}, [b"invoice"])


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_backlog_that_fills_the_memory_does_not_keep_urgent_messages_out(world):
    cluster = await world.kafka(1, {"bulk": 12, "urgent": 1}, BROKER)
    await fill(cluster.bootstrap, "bulk", [bytes(500)] * 900, keys=900)  # batches of 16 KiB
    worker = Worker("shop", bootstrap=cluster.bootstrap, store="memory:", concurrency=2, in_flight_bytes=40_000)
    started = []

    @worker.on("bulk")
    @worker.on("urgent", priority=1)
    async def process(message):
        started.append(message.topic)
        await asyncio.sleep(1)

    running = asyncio.create_task(worker.run())
    await world.until(lambda: len(started) > 4)
    for _ in range(3):
        await fill(cluster.bootstrap, "urgent", [b"now"] * 20, keys=20)
        before = len(started)
        await world.until(lambda before=before: len(started) >= before + 26)
        assert started[before : before + 26].count("urgent") == 20
        assert "bulk" in started[started.index("urgent", before) :][:20]
    worker.stop()
    await running
