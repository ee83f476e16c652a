"""One broker of three neither responds nor refuses connections. The clients have the default timeout of 40 seconds."""

from __future__ import annotations

import asyncio

import pytest

from support.sizes import seeds, size
from tautolog.testing import simulated
from tautolog.worker import Worker

pytestmark = pytest.mark.slow
PARTITIONS = range(3)


@pytest.mark.parametrize("fault", size(["power_off"], ["power_off", "pause"]))
@pytest.mark.parametrize("partition", size([0], PARTITIONS))
@simulated(seeds=seeds(1, 2), faults=())
async def test_sender_and_transactional_worker_follow_the_failover(world, partition, fault):
    cluster = await world.kafka(3, {"orders": 3, "copies": 3})
    copies = asyncio.Queue()

    async def work():
        worker = Worker("shop", bootstrap=cluster.bootstrap, store="memory:", guarantee="transactional")

        @worker.on("orders")
        async def copy(order):
            await worker.send("copies", order.value, partition=order.partition)

        await worker.run()

    async def send_and_read(name):
        await asyncio.gather(*(web.send("orders", name, partition=number) for number in PARTITIONS))
        received = [await copies.get() for _ in PARTITIONS]
        assert sorted((copy.partition, copy.value) for copy in received) == [(number, name) for number in PARTITIONS]

    world.host("worker").run(work)
    web = Worker("web", bootstrap=cluster.bootstrap, store="memory:")
    web.on("copies")(copies.put)
    reading = asyncio.create_task(web.run())
    await send_and_read(b"before")
    getattr(cluster.leader("orders", partition), fault)()
    began = world.now
    await send_and_read(b"during")
    await send_and_read(b"after")
    assert world.now - began < 30
    web.stop()
    await reading


@simulated(seeds=seeds(1, 5), faults=())
async def test_new_sender_does_not_wait_for_a_broker_that_it_does_not_need(world):
    cluster = await world.kafka(3, {"orders": 1})

    async def serve():
        waits = []
        for _ in range(8):  # each begins with a random address
            began = world.now
            await Worker("web", bootstrap=cluster.bootstrap).send("orders", b"1")
            waits.append(world.now - began)
        return waits

    web = world.host("web").run(serve)
    web.cut_off(next(broker for broker in cluster.brokers if broker is not cluster.leader("orders")))
    waits = await asyncio.wait_for(web.result(), 60)
    assert 0.5 < max(waits) < 4
