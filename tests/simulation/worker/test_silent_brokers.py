"""One broker of three neither responds nor refuses connections. The workers have the default timeout of 40 seconds."""

from __future__ import annotations

import asyncio
from contextlib import closing

import pytest
from aiokafka import AIOKafkaConsumer, TopicPartition

from support.sizes import seeds, size
from tautolog.testing import simulated
from tautolog.worker import Reject, Worker, settings
from tautolog.worker.connections import kafka
from tautolog.worker.connections.admin import Admin
from tautolog.worker.connections.failover import BrokerFencedError
from tautolog.worker.worker import options_of

pytestmark = pytest.mark.slow
PARTITIONS = range(3)
GUARANTEES = ["at-least-once", "lease", "inbox", "transactional"]
ROLES = ["leader", "coordinator", "first address"]
CASES = [(guarantee, role, None) for guarantee in GUARANTEES for role in ROLES]
CASES += [("at-least-once", role, 5) for role in ROLES]
RESULTS = ["copies", "orders.dead"]
FEW_PARTITIONS = {"offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}


class Shop:
    """A web server sends orders, with this delay. A worker copies the even ones, and rejects the odd ones."""

    def __init__(self, world, cluster, store, guarantee, delay):
        self.handled, self.count = [], 0
        self._world, self._cluster, self._store, self._guarantee, self._delay = world, cluster, store, guarantee, delay
        self._web = Worker("web", bootstrap=cluster.bootstrap)

    def start(self):
        self._world.host("worker").run(self._work)

    async def order(self, rounds=1):
        """Send a copied and a rejected order to each partition in each round. Return when all offsets are committed."""
        calls = []
        for _ in range(rounds):
            for number in range(self.count, self.count + 2 * len(PARTITIONS)):
                partition = number % len(PARTITIONS)
                calls.append(
                    self._web.send("orders", number, key=str(partition), partition=partition, delay=self._delay)
                )
            self.count += 2 * len(PARTITIONS)
            await asyncio.sleep(1)
        await asyncio.gather(*calls)
        assert await self._world.until(lambda: len(set(self.handled)) == self.count, 120)
        names = [TopicPartition("orders", partition) for partition in PARTITIONS]
        with admin_of(self._cluster) as admin:
            while True:
                if sum(commit.offset for commit in (await admin.committed("shop", names)).values()) == self.count:
                    return
                await asyncio.sleep(0.5)

    async def results(self):
        """The topic, the partition and the number of each copy and each dead letter."""
        options = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
        async with AIOKafkaConsumer(*RESULTS, bootstrap_servers=self._cluster.bootstrap, **options) as consumer:
            found = []
            while polled := await consumer.getmany(timeout_ms=1000):
                found += [record for records in polled.values() for record in records]
        return [((record.topic, record.partition), int(record.value)) for record in found]

    async def _work(self):
        worker = Worker("shop", bootstrap=self._cluster.bootstrap, store=self._store, guarantee=self._guarantee)

        @worker.on("orders", delayed=self._delay is not None)
        async def copy(order):
            self.handled.append(order.data)
            if order.data % 2:
                raise Reject("it is odd")
            await worker.send("copies", order.value, key=order.key, partition=order.partition)

        await worker.run()


def admin_of(cluster):
    return closing(Admin(cluster.bootstrap, settings.of(options_of(Worker("test")), "test")))


@pytest.mark.parametrize("fault", size(["pause"], ["pause", "power_off"]))
@pytest.mark.parametrize(("guarantee", "role", "delay"), size([CASES[1], CASES[9]], CASES))
@simulated(seeds=seeds(1, 2), faults=())
async def test_no_client_waits_for_its_timeout(world, guarantee, role, delay, fault):
    cluster = await world.kafka(3, dict.fromkeys(["orders", *RESULTS], len(PARTITIONS)), FEW_PARTITIONS)
    store = (await world.redis()).url if guarantee in {"lease", "inbox"} else "memory:"
    shop = Shop(world, cluster, store, guarantee, delay)
    if role == "first address":
        silent = cluster.brokers[0]
    else:
        shop.start()
        await shop.order()
        with admin_of(cluster) as admin:
            silent = cluster.brokers[await admin.find_coordinator("shop") - 1]
        if role == "leader":
            leaders = [cluster.leader("copies", partition) for partition in PARTITIONS]
            silent = next(leader for leader in leaders if leader is not silent)
    getattr(silent, fault)()
    began = world.now
    if role == "first address":
        shop.start()
    await shop.order(rounds=3)
    assert world.now - began < (39 if guarantee == "transactional" or delay else 25)
    silent.kill()  # aiokafka would wait for it
    silent.restart()
    results = await shop.results()
    assert sorted(number for _, number in results) == list(range(shop.count))
    assert sorted(results, key=lambda result: result[0]) == sorted(results)
    if guarantee != "transactional":
        assert sorted(shop.handled) == list(range(shop.count))


@simulated(seeds=seeds(1, 5), faults=())
async def test_new_transactional_producers_wait_only_until_the_broker_is_fenced(world):
    cluster = await world.kafka(3, {"orders": 1}, FEW_PARTITIONS)

    async def start(number):
        await (await kafka.started(kafka.producer(cluster.bootstrap, {}, f"shop-{number}"))).stop()

    await start(0)
    cluster.brokers[0].power_off()
    async with asyncio.timeout(25):  # each producer picks random brokers
        errors = await asyncio.gather(*map(start, range(10)), return_exceptions=True)
    assert {type(error) for error in errors if error} == {BrokerFencedError}
    for number in range(4):
        async with asyncio.timeout(4):
            await start(number)
