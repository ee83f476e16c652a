"""One broker of three neither responds nor refuses connections. The workers have the default timeout of 40 seconds."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from support.sizes import seeds, size
from tautolog.testing import simulated
from tautolog.worker import Worker
from tautolog.worker.connections import kafka
from tautolog.worker.connections.failover import BrokerFencedError

pytestmark = pytest.mark.slow
PARTITIONS = range(3)


@pytest.mark.parametrize("fault", size(["power_off"], ["power_off", "pause"]))
@pytest.mark.parametrize("partition", size([0], PARTITIONS))
@pytest.mark.parametrize(("guarantee", "seconds"), [("transactional", 40), ("at-least-once", 100)])
@simulated(seeds=seeds(1, 2), faults=())
async def test_worker_follows_the_failover(world, guarantee, seconds, partition, fault):
    """A transaction waits for no timeout. Other records must stay with their producer, which may wait for two."""
    cluster = await world.kafka(3, {"orders": 3, "copies": 3})

    async def work():
        worker = Worker("shop", bootstrap=cluster.bootstrap, store="memory:", guarantee=guarantee)

        @worker.on("orders")
        async def copy(order):
            await worker.send("copies", order.value, partition=order.partition)

        await worker.run()

    async def send_and_read(name):
        for number in PARTITIONS:
            await producer.send("orders", name, partition=number)
        received = [await copies.getone() for _ in PARTITIONS]
        assert sorted((copy.partition, copy.value) for copy in received) == [(number, name) for number in PARTITIONS]

    world.host("worker").run(work)
    impatient = {"bootstrap_servers": cluster.bootstrap, "request_timeout_ms": 3000}
    async with (
        AIOKafkaProducer(enable_idempotence=True, **impatient) as producer,
        AIOKafkaConsumer(
            "copies", isolation_level="read_committed", auto_offset_reset="earliest", **impatient
        ) as copies,
    ):
        await send_and_read(b"before")
        getattr(cluster.leader("orders", partition), fault)()
        began = world.now
        await send_and_read(b"during")
        await send_and_read(b"after")
        assert world.now - began < seconds


@simulated(seeds=seeds(1, 5), faults=())
async def test_new_clients_wait_only_until_the_broker_is_fenced(world):
    cluster = await world.kafka(3, {"orders": 1})

    async def start(client):
        try:
            await client.start()
        finally:
            await client.stop()

    cluster.brokers[0].power_off()
    async with asyncio.timeout(25):  # each client picks random brokers
        starts = [start(kafka.producer(cluster.bootstrap, {})) for _ in range(20)]
        errors = await asyncio.gather(*starts, return_exceptions=True)
    assert {type(error) for error in errors if error} == {BrokerFencedError}
    for _ in range(8):
        async with asyncio.timeout(4):
            await Worker("web", bootstrap=cluster.bootstrap).send("orders", b"1")
            await start(kafka.consumer(cluster.bootstrap, "shop", {}))
