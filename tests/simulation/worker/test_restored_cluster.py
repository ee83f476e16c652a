"""A cluster is restored from a backup, and the worker's store is not: it has finished the offsets of new records."""

from __future__ import annotations

import asyncio
from itertools import product

import pytest
from aiokafka.admin import AIOKafkaAdminClient, NewPartitions

from support.sizes import every, size
from tautolog.client.partitioners import partition_of_key
from tautolog.core.controller.recovery import ClusterRecovery
from tautolog.core.runtime.runtime import Runtime
from tautolog.testing import simulated
from tautolog.worker import Worker

pytestmark = pytest.mark.slow
calm = simulated(seeds=1, faults=())


class Shop:
    def __init__(self, world, cluster, guarantee="at-least-once"):
        self._world, self._cluster, self._guarantee = world, cluster, guarantee
        self._backup = []

    async def process(self, name, count):
        """Send new records. Then run a worker, which must get exactly these."""
        bootstrap = self._cluster.bootstrap
        worker, web = Worker("shop", bootstrap=bootstrap, guarantee=self._guarantee), Worker("web", bootstrap=bootstrap)
        values, handled = [f"{name} {number}".encode() for number in range(count)], []

        @worker.on("orders")
        async def handle(order):
            handled.append(order.value)

        await asyncio.gather(*(web.send("orders", value, key="key") for value in values))
        running = asyncio.create_task(worker.run())
        await self._world.until(lambda: values[-1] in handled, 30)
        worker.stop()
        await running
        assert handled == values

    async def back_up(self):
        await self._stop()
        self._backup = [broker.process.disk.directory() for broker in self._cluster.brokers]
        await self._start()

    async def restore(self, *, recovers):
        await self._stop()
        for broker, directory in zip(self._cluster.brokers, self._backup, strict=True):
            broker.process.disk.exchange(directory)
        if recovers:
            process = self._cluster.brokers[0].process
            runtime = Runtime(process.disk, self._world._world.choices.stream("recovery"))
            runtime.now = process.instant()
            ClusterRecovery(runtime, 1, bytes([*bytes(14), process.disk.number, 1]), [], restored=True).write()
        await self._start()

    def last_producer_id(self):
        log = self._cluster._cluster.serving("orders", 0).node.replicas.get("orders", 0).log
        return [header.producer_id for header, _ in log.reader.batches(0)][-1]

    async def _stop(self):
        for broker in self._cluster.brokers:
            broker.stop()
        assert await self._world.until(lambda: not any(broker.is_running for broker in self._cluster.brokers))
        await asyncio.sleep(10)

    async def _start(self):
        for broker in self._cluster.brokers:
            broker.restart()
        assert await self._world.until(lambda: self._cluster.is_ready)


@pytest.mark.parametrize(("guarantee", "has_commit"), every(3, product(["at-least-once", "inbox"], [True, False])))
@calm
async def test_worker_notices_that_the_log_has_shrunk_within_an_epoch(world, guarantee, has_commit, caplog):
    shop = Shop(world, await world.kafka(1, {"orders": 1}), guarantee)
    if has_commit:
        await shop.process("old", 3)
    await shop.back_up()
    await shop.process("lost", 5)
    await shop.restore(recovers=False)
    await shop.process("new", 2)
    assert f"orders-0 has lost the records from offset {3 if has_commit else 0} on" in caplog.text
    await shop.process("newer", 8)


@pytest.mark.parametrize("brokers", size([3], [1, 3]))
@calm
async def test_each_recovered_restore_of_one_backup_has_new_epochs_and_producer_ids(world, brokers):
    """Each log is longer than the last one when the worker starts, so only the epochs tell them apart."""
    shop = Shop(world, await world.kafka(brokers, {"orders": 1}))
    await shop.process("old", 3)
    await shop.back_up()
    await shop.process("lost", 4)
    for count in (5, 6):
        used = shop.last_producer_id()
        await shop.restore(recovers=True)
        await shop.process(f"restore {count}", count)
        assert shop.last_producer_id() > used + 1_000_000


@calm
async def test_living_sender_forgets_the_changes_to_its_topics_that_a_restore_has_undone(world):
    topics = ["grown", "recreated"]
    cluster = await world.kafka(2, dict.fromkeys(topics, 1))
    shop, web = Shop(world, cluster), Worker("web", bootstrap=cluster.bootstrap)
    key = next(key for key in (b"a", b"b", b"c", b"d") if partition_of_key(key, 2))
    await shop.back_up()
    admin = AIOKafkaAdminClient(bootstrap_servers=cluster.bootstrap)
    await admin.start()
    for topic in topics:
        await web.send(topic, "lost")
        if topic == "grown":
            await admin.create_partitions({topic: NewPartitions(2)})
        else:
            await admin.delete_topics([topic])
            await cluster.create_topic(topic, 2)
        await asyncio.sleep(1)
        await web.send(topic, "lost", partition=1)
    await admin.close()
    await shop.restore(recovers=True)
    calls = []
    for topic in topics:
        calls.append(web.send(topic, "new", key=key))
        await asyncio.sleep(0.05)
    await asyncio.gather(*calls)
    for topic in topics:
        assert cluster._cluster.serving(topic, 0).node.replicas.get(topic, 0).log.end_offset == 1
