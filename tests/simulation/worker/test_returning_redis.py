"""Redis returns at the same address: complete, empty, or with an older state. The worker repeats what
an older state lacks, and stops if Redis is empty.
"""

from __future__ import annotations

import asyncio
import random

import pytest
from aiokafka import AIOKafkaProducer
from redis.asyncio import Redis

from support.sizes import seeds, size
from support.workers import running
from tautolog.testing import simulated
from tautolog.worker import Worker, WorkerError

pytestmark = pytest.mark.slow

FAILOVER = "has lost writes"


class Ledger:
    """A handler sleeps for as many seconds as its payment says. `runs` has the offset and token of each call."""

    def __init__(self, world, guarantee):
        self.world = world
        self.guarantee = guarantee
        self.runs = []
        self.ended = []
        self.error = None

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

        try:
            await worker.run()
        except WorkerError as error:
            self.error = str(error)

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


@pytest.mark.parametrize("guarantee", size(["inbox"], ["lease", "inbox"]))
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
async def test_worker_books_nothing_on_top_of_an_emptied_redis(world, idle_seconds, caplog):
    """The first call after the restart is a transaction, or the renewal of the lease."""
    ledger = await Ledger(world, "inbox").start(keeps_data=False)
    await ledger.book(3)
    ledger.redis.restart()
    await asyncio.sleep(idle_seconds)
    await ledger.send(2)
    assert await world.until(lambda: ledger.error, 40)
    assert "the store has been emptied" in ledger.error
    assert ledger.ended == list(range(3))
    assert await ledger.booked() == []
    assert "another worker" not in caplog.text


async def snapshot(ledger):
    async with Redis.from_url(ledger.redis.url) as client:
        return {key: (max(await client.pttl(key), 0), await client.dump(key)) for key in sorted(await client.keys())}


async def restore(ledger, keys, *, restart=True):
    """Without the restart, all connections stay, as behind a proxy."""
    async with Redis.from_url(ledger.redis.url) as client, client.pipeline() as pipe:
        pipe.flushall()
        for key, (left_ms, value) in keys.items():
            if value is not None:  # or else it has expired during the snapshot
                pipe.restore(key, left_ms, value)
        await pipe.execute()
    if restart:
        ledger.redis.restart()


@pytest.mark.parametrize(("restart", "later"), [(True, 3), (True, 0), (False, 3)], ids=["busy", "quiet", "proxy"])
@simulated(seeds=seeds(1, 5), faults=())
async def test_writes_that_an_older_state_lacks_are_made_again_in_order(world, restart, later, caplog):
    ledger = await Ledger(world, "inbox").start()
    await ledger.book(3)
    older = await snapshot(ledger)
    await ledger.book(3)
    await restore(ledger, older, restart=restart)
    await ledger.send(later)
    await asyncio.sleep(40)
    assert await ledger.booked() == list(range(6 + later))
    assert FAILOVER in caplog.text


@simulated(seeds=seeds(1, 5), faults=())
async def test_older_state_is_noticed_by_an_owner_that_has_written_nothing(world):
    """The state gets the lease of the new owner, as it does if a renewal happens to grant the same token again."""
    ledger = await Ledger(world, "inbox").start()
    await ledger.book(3)
    older = await snapshot(ledger)
    await ledger.book(3)
    ledger.host.stop()
    assert await world.until(lambda: not ledger.host.is_running, 10)
    ledger.host.restart()
    await asyncio.sleep(10)
    held = {key: value for key, value in (await snapshot(ledger)).items() if b":holder:" in key}
    assert held
    await restore(ledger, older | held)
    await asyncio.sleep(40)
    assert await ledger.booked() == list(range(6))


@simulated(seeds=seeds(2, 40), faults=())
async def test_older_states_under_traffic_lose_and_repeat_nothing(world):
    ledger = await Ledger(world, "inbox").start()
    await ledger.book(1)
    await ledger.send(30, seconds=0.05)
    for _ in range(2):
        begun = len(ledger.ended)
        assert await world.until(lambda begun=begun: len(ledger.ended) > begun + 2, 60)
        ledger.host.pause()  # a snapshot takes many calls
        await asyncio.sleep(0.1)
        older = await snapshot(ledger)
        ledger.host.resume()
        await asyncio.sleep(random.uniform(0.05, 0.4))
        await restore(ledger, older)
        await asyncio.sleep(1)
    await asyncio.sleep(40)
    assert await ledger.booked() == list(range(31))


@pytest.mark.parametrize("guarantee", size(["lease"], ["at-least-once", "lease"]))
@simulated(seeds=1, faults=())
async def test_concurrent_copies_run_once_across_a_restart(world, guarantee):
    """The lookups and the saves of ids share their calls, also those that the restart breaks."""
    cluster, redis = await world.kafka(1, {"payments": 1}), await world.redis()
    worker = Worker("ledger", bootstrap=cluster.bootstrap, store=redis.url, guarantee=guarantee)
    booked = []

    @worker.on("payments", id=lambda payment: payment.data)
    async def book(payment):
        await asyncio.sleep(0.01 * (payment.data % 3))
        booked.append(payment.data)

    await asyncio.gather(*(worker.send("payments", number * 2 // 3) for number in range(90)))
    async with running(worker):
        await world.until(lambda: len(booked) >= 20)
        redis.restart()
        await world.until(lambda: len(set(booked)) == 60)
        await asyncio.sleep(1)
    assert sorted(booked) == list(range(60))
