"""The project's own worker keeps its guarantees while brokers, workers and Redis fail.

A run has three brokers, three workers, Redis, and the faults of its seed. Some orders fail once, and some are rejected.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict

import pytest
import redis.asyncio
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.errors import KafkaError

from support.sizes import seeds, sweep
from tautolog.testing import simulated
from tautolog.worker import Reject, Worker

ORDERS, CUSTOMERS = 60, 7
REJECTED = {number for number in range(ORDERS) if number % 20 == 13}
GUARANTEES = ["at-least-once", "lease", "inbox", "transactional"]
ACCEPTED = set(range(ORDERS)) - REJECTED
ONCE = {"inbox", "transactional"}
"""With these guarantees, each order has exactly one effect."""


class Shop:
    """The effects of all workers, as the receivers of the effects see them."""

    def __init__(self, guarantee, bootstrap, url):
        self.guarantee = guarantee
        self.bootstrap = bootstrap
        self.url = url
        self.effects = []
        """Customer and number of each effect, in their order."""
        self.failed = set()
        self.tokens = defaultdict(int)
        """The highest fencing token that each partition's receiver has seen."""
        self.owners = {}

    async def work(self, host):
        """Run one worker."""
        kafka = {"session_timeout_ms": 6000, "heartbeat_interval_ms": 1000}
        worker = Worker(
            "shop", bootstrap=self.bootstrap, store=self.url, guarantee=self.guarantee, stop_seconds=5, kafka=kafka
        )

        @worker.on("orders", first_delay=0.1)
        async def process(order):
            number = int(order.value)
            await asyncio.sleep(0.1)
            if number in REJECTED:
                raise Reject("no such article")
            if self.guarantee == "transactional":
                order.transaction.send("effects", order.value, key=order.key)
            elif order.transaction is not None:
                order.transaction.rpush("effects", f"{order.key.decode()} {number}")
            elif order.token is None or self.accepts(host, order):
                self.effects.append((order.key.decode(), number))
            if number % 10 == 7 and number not in self.failed:
                self.failed.add(number)
                raise OSError("this fails once, after the effect")

        await worker.run()

    def accepts(self, host, order):
        """Whether the receiver accepts an effect with this fencing token. A token never has two owners."""
        place = (order.partition, order.token)
        assert self.owners.setdefault(place, host) == host, f"{place} has two owners"
        self.tokens[order.partition] = max(self.tokens[order.partition], order.token)
        return order.token == self.tokens[order.partition]

    async def all_effects(self):
        """The effects. With `inbox`, Redis has them. With `transactional`, a topic has them."""
        if self.guarantee == "inbox":
            async with redis.asyncio.from_url(self.url, decode_responses=True) as client:
                rows = await client.lrange("effects", 0, -1)
            return [(customer, int(number)) for customer, number in map(str.split, rows)]
        if self.guarantee == "transactional":
            return [(record.key.decode(), int(record.value)) for record in await committed(self.bootstrap, "effects")]
        return self.effects


async def committed(bootstrap, topic):
    """All committed records of this topic, in the order of each partition."""
    settings = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
    async with AIOKafkaConsumer(bootstrap_servers=bootstrap, **settings) as consumer:
        places = [TopicPartition(topic, number) for number in range(4)]
        consumer.assign(places)
        ends = await consumer.end_offsets(places)
        found = []
        while any([await consumer.position(place) < ends[place] for place in places]):
            for records in (await consumer.getmany(timeout_ms=1000)).values():
                found += records
        return found


async def send(producer, number):
    """Send an order until a broker has confirmed it."""
    while True:
        try:
            return await producer.send_and_wait("orders", b"%d" % number, b"%d" % (number % CUSTOMERS))
        except KafkaError:
            await asyncio.sleep(0.5)


async def read_until(bootstrap, wanted):
    """Read the dead letters until there is one for each of these orders."""
    async with AIOKafkaConsumer("orders.dead", bootstrap_servers=bootstrap, auto_offset_reset="earliest") as consumer:
        found = set()
        while found < wanted:
            found.add(int((await consumer.getone()).value))
        return found


async def effects_of(guarantee, world):
    """Send orders, and return their effects when the last fault has ended."""
    cluster, store = await world.kafka(brokers=3, topics={"orders": 4, "effects": 4}), await world.redis()
    shop = Shop(guarantee, cluster.bootstrap, store.url)
    for host in ("worker-1", "worker-2", "worker-3"):
        world.host(host).run(lambda host=host: shop.work(host))
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap, enable_idempotence=True) as producer:
        for number in range(ORDERS):
            await send(producer, number)
            await asyncio.sleep(0.5)
    await world.healed()
    assert await asyncio.wait_for(read_until(cluster.bootstrap, REJECTED), 240) == REJECTED
    for _ in range(240):
        if {number for _, number in await shop.all_effects()} >= ACCEPTED:
            break
        await asyncio.sleep(1)
    await asyncio.sleep(15)  # an effect may still come twice
    return await shop.all_effects()


def in_order(effects):
    """Whether the orders of each customer had their first effects in order."""
    first = list(dict.fromkeys(effects))
    return sorted(first, key=lambda effect: effect[0]) == sorted(first)


@sweep()
@pytest.mark.slow
@pytest.mark.parametrize("guarantee", GUARANTEES)
@simulated(seeds=seeds(1, 10))
async def test_worker_keeps_its_guarantee(world, guarantee):
    effects = await effects_of(guarantee, world)
    assert {number for _, number in effects} == ACCEPTED
    assert in_order(effects)
    if guarantee in ONCE:
        assert len(effects) == len(ACCEPTED)
