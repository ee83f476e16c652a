"""Redis returns at the same address: with all its data, with none, or with an older state. Only the last is a failover."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaProducer
from redis.asyncio import Redis

from support.sizes import seeds
from tautolog.testing import simulated
from tautolog.worker import Worker

pytestmark = pytest.mark.slow

FAILOVER = "has lost writes"


class Ledger:
    """A worker whose handler sleeps for as many seconds as its payment says. `runs` has the offset and token of each call."""

    def __init__(self, world, guarantee):
        self.world = world
        self.guarantee = guarantee
        self.runs = []
        self.ended = []

    async def start(self, *, keeps_data=True):
        self.cluster = await self.world.kafka(1, {"payments": 1})
        self.redis = await self.world.redis(keeps_data=keeps_data)
        self.host = self.world.host("ledger").run(self.work)
        return self

    async def work(self):
        worker = Worker("ledger", bootstrap=self.cluster.bootstrap, store=self.redis.url, guarantee=self.guarantee)

        @worker.on("payments")
        async def book(payment):
            self.runs.append((payment.offset, payment.token))
            await asyncio.sleep(float(payment.value))
            if payment.transaction is not None:
                payment.transaction.rpush("booked", payment.offset)
            self.ended.append(payment.offset)

        await worker.run()

    async def send(self, count, seconds=0):
        async with AIOKafkaProducer(bootstrap_servers=self.cluster.bootstrap) as producer:
            for _ in range(count):
                await producer.send("payments", b"%g" % seconds, b"Ada")

    async def book(self, count):
        """Send payments, and wait until their offsets are committed."""
        total = len(self.ended) + count
        await self.send(count)
        assert await self.world.until(lambda: len(self.ended) == total, 60)
        await asyncio.sleep(1)

    async def booked(self):
        async with Redis.from_url(self.redis.url) as client:
            return [int(offset) for offset in await client.lrange("booked", 0, -1)]


@pytest.mark.parametrize("guarantee", ["lease", "inbox"])
@simulated(seeds=seeds(1, 5), faults=())
async def test_clean_restart_interrupts_no_handler(world, guarantee, caplog):
    ledger = await Ledger(world, guarantee).start()
    await ledger.book(2)
    await ledger.send(1, seconds=10)
    assert await world.until(lambda: len(ledger.runs) == 3, 20)
    ledger.redis.restart()
    assert await world.until(lambda: len(ledger.ended) == 3, 11)
    await ledger.book(1)
    assert ledger.runs == [(offset, ledger.runs[0][1]) for offset in range(4)]
    assert FAILOVER not in caplog.text


@pytest.mark.parametrize("idle_seconds", [0, 6])
@simulated(seeds=seeds(1, 5), faults=())
async def test_emptied_redis_repeats_no_message(world, idle_seconds, caplog):
    """The first call after the restart is a transaction, or the renewal of the lease."""
    ledger = await Ledger(world, "inbox").start(keeps_data=False)
    await ledger.book(3)
    ledger.redis.restart()
    await asyncio.sleep(idle_seconds)
    await ledger.book(2)
    await asyncio.sleep(30)
    assert ledger.ended == list(range(5))
    assert await ledger.booked() == [3, 4]
    assert FAILOVER not in caplog.text
