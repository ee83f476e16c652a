"""A group with delayed messages in the simulator, and what its handlers have seen."""

from __future__ import annotations

import asyncio
import time
from typing import NamedTuple

import redis.asyncio
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.errors import KafkaError

from tautolog.worker import Worker
from tautolog.worker.store import open_store

DAY = 86_400
YEAR = 365 * DAY
WAIT, DUE = "orders.wait.shop", "orders.due.shop"


class HandlerCall(NamedTuple):
    """A message in a handler. `late` is in seconds, by the clock of that worker."""

    number: int
    late: float
    message: object


class Shop:
    """Workers of the group "shop" on the topic "orders". The value of a message is its number."""

    def __init__(self, world, cluster, url, guarantee="transactional", **subscription):
        self.world, self.cluster, self.url, self.guarantee = world, cluster, url, guarantee
        self.subscription = {"delayed": True, **subscription}
        self.kafka = {"session_timeout_ms": 6000, "heartbeat_interval_ms": 1000}
        self.runs = []
        self.hosts = []
        self.after = lambda _: None
        """Called with each message at the end of its run."""

    @classmethod
    async def create(cls, world, guarantee="transactional", brokers=1, settings=None, **subscription):
        cluster = await world.kafka(brokers, {"orders": 2, "effects": 1}, settings)
        return cls(world, cluster, (await world.redis()).url, guarantee, **subscription)

    def start(self, count=1):
        for _ in range(count):
            self.hosts.append(self.world.host(f"worker-{len(self.hosts)}").run(self.work))

    async def work(self, group="shop"):
        settings = {"store": self.url, "guarantee": self.guarantee, "stop_seconds": 5, "kafka": self.kafka}
        worker = Worker(group, bootstrap=self.cluster.bootstrap, **settings)

        @worker.on("orders", **{"first_delay": 0.1, **self.subscription})
        async def process(given):
            for order in given if isinstance(given, list) else [given]:
                due = int(dict(order.headers).get("tautolog.deliver_at", time.time() * 1000))
                self.runs.append(HandlerCall(int(order.value), time.time() - due / 1000, order))
                if self.guarantee == "transactional":
                    order.transaction.send("effects", order.value)
                elif self.guarantee == "inbox":
                    order.transaction.rpush("effects", order.value)
                self.after(order)

        await worker.run()

    @property
    def numbers(self):
        return [run.number for run in self.runs]

    async def send(self, delays, first=0, *, key=b"k", more=(), pause=0.0, since=None):
        """Send a message for each delay in seconds. None means no header."""
        async with AIOKafkaProducer(bootstrap_servers=self.cluster.bootstrap, enable_idempotence=True) as producer:
            for number, delay in enumerate(delays, first):
                due = (
                    []
                    if delay is None
                    else [("tautolog.deliver_at", b"%d" % (((since or time.time()) + delay) * 1000))]
                )
                await producer.send_and_wait("orders", b"%d" % number, key, headers=[*due, *more])
                await asyncio.sleep(pause)

    async def effects(self):
        """The numbers of the effects, where the guarantee keeps them."""
        if self.guarantee == "inbox":
            async with redis.asyncio.from_url(self.url) as client:
                return [int(value) for value in await client.lrange("effects", 0, -1)]
        if self.guarantee == "transactional":
            return [int(record.value) for record in await self.records("effects")]
        return self.numbers

    async def records(self, topic):
        """The committed records of a topic that are not deleted."""
        settings = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
        async with AIOKafkaConsumer(bootstrap_servers=self.cluster.bootstrap, **settings) as consumer:
            await consumer.topics()
            partitions = [
                TopicPartition(topic, number) for number in range(27 if topic == WAIT else 1 + (topic != "effects"))
            ]
            consumer.assign(partitions)
            ends, found = await consumer.end_offsets(partitions), []
            while any([await consumer.position(one) < ends[one] for one in partitions]):
                for records in (await consumer.getmany(timeout_ms=1000)).values():
                    found += records
            return found

    async def waiting(self):
        """The number of waiting messages in the reports."""
        async with open_store(self.url, "shop") as store:
            return sum(report.waiting.get("orders", 0) for report in await store.workers())

    async def until(self, function, wanted, seconds=120):
        """Call `function` until it returns `wanted`, and return its last result."""
        for _ in range(seconds):
            try:
                found = await function()
            except KafkaError as error:
                found = error
            if found == wanted:
                break
            await asyncio.sleep(1)
        return found
