"""Each repetition that a message causes counts against its retries, so it ends as a dead letter. An outage does not count."""

import asyncio
import contextlib
import time

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from support.sizes import size
from tautolog.testing import simulated
from tautolog.worker import Worker
from tautolog.worker.handling import hangs
from tautolog.worker.store import StoreUnavailable
from tautolog.worker.store.redis.store import RedisStore
from tautolog.worker.worker import health_of

pytestmark = pytest.mark.slow

KAFKA = {"session_timeout_ms": 6000, "heartbeat_interval_ms": 1000, "fetch_max_wait_ms": 2000}


async def one_order(world, **settings):
    """Return the settings for the workers."""
    cluster = await world.kafka(brokers=1, topics={"orders": 1, "orders.dead": 1})
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer:
        await producer.send("orders", b"1")
    return {"bootstrap": cluster.bootstrap, "store": (await world.redis()).url, "kafka": KAFKA, **settings}


async def reason_of_dead_letter(settings):
    reading = {"bootstrap_servers": settings["bootstrap"], "auto_offset_reset": "earliest", "fetch_max_wait_ms": 5000}
    async with AIOKafkaConsumer("orders.dead", **reading) as consumer:
        return dict((await asyncio.wait_for(consumer.getone(), 300)).headers)["__dlq.errors.message"].decode()


@pytest.mark.parametrize("outage", [False, True])
@simulated(seeds=1, faults=())
async def test_commit_that_always_fails_counts_unless_the_store_takes_no_write(world, monkeypatch, outage):
    settings, attempts = await one_order(world, guarantee="inbox"), []
    transaction, lease = RedisStore.transaction, RedisStore.lease

    @contextlib.asynccontextmanager
    async def failing(*arguments):
        async with transaction(*arguments) as commands:
            yield commands
            if len(attempts) < 30:
                raise StoreUnavailable("the connection broke")

    async def unless_full(*arguments, **more):
        if outage and 0 < len(attempts) < 30:
            raise StoreUnavailable("the disk is full")
        return await lease(*arguments, **more)

    monkeypatch.setattr(RedisStore, "transaction", failing)
    monkeypatch.setattr(RedisStore, "lease", unless_full)
    worker = Worker("shop", **settings)

    @worker.on("orders", retries=1)
    async def process(order):
        attempts.append(order.attempt)

    world.host("worker").run(worker.run)
    if outage:
        assert await world.until(lambda: len(attempts) == 30, 60)
        assert set(attempts) == {1}
    else:
        assert "the connection broke" in await reason_of_dead_letter(settings)
        assert attempts == [1] * 9 + [2] * 9


@simulated(seeds=1, faults=())
async def test_stop_never_counts_against_a_long_job_without_a_timeout(world, monkeypatch):
    """The worker cannot know whether a liveness probe or a deployment stops it."""
    monkeypatch.setattr(hangs, "HANG_SECONDS", 5)
    settings, attempts = await one_order(world, stop_seconds=1), []
    worker = Worker("shop", **settings)

    @worker.on("orders", retries=0)
    async def process(order):
        attempts.append(order.attempt)
        await asyncio.Event().wait()

    async def run_until(condition):
        running = asyncio.create_task(worker.run())
        assert await world.until(condition, 30)
        worker.stop()
        await running

    await run_until(lambda: attempts)
    for _ in range(2):
        await run_until(lambda: health_of(worker).hang)
    assert attempts == [1, 1, 1]


@pytest.mark.parametrize("guarantee", size(["lease", "transactional"], ["lease", "inbox", "transactional"]))
@simulated(seeds=1, faults=())
async def test_handler_that_blocks_the_event_loop_until_its_partition_is_lost_uses_up_its_retries(world, guarantee):
    settings, attempts = await one_order(world, guarantee=guarantee), []

    async def work():
        worker = Worker("shop", **settings)

        @worker.on("orders", retries=0)
        async def process(order):
            attempts.append(order.attempt)
            time.sleep(25)  # noqa: ASYNC251  # the mistake of this handler

        await worker.run()

    for name in ("first", "second", "third"):
        world.host(name).run(work)
    assert "blocked the event loop" in await reason_of_dead_letter(settings)
    assert len(attempts) == 3


@pytest.mark.parametrize("then", size(["awaits"], ["returns", "awaits", "raises"]))
@simulated(seeds=1, faults=())
async def test_worker_that_wakes_without_a_lease_keeps_the_crashes_that_later_owners_have_counted(world, then):
    """With retries, a suspect that has run alone also wakes after the next owner has flagged its message."""
    settings, attempts = await one_order(world, guarantee="transactional"), []

    async def work():
        worker = Worker("shop", **settings)

        @worker.on("orders", retries=4)
        async def process(order):
            attempts.append(order.attempt)
            time.sleep(25)  # noqa: ASYNC251  # the mistake of this handler
            if then == "awaits":
                await asyncio.sleep(0.1)
            elif then == "raises":
                raise ValueError("too late")

        await worker.run()

    for name in ("first", "second", "third"):
        world.host(name).run(work)
    reason = await reason_of_dead_letter(settings)
    if then != "raises":
        assert "blocked the event loop" in reason
        assert attempts == [1, 1, 1, 4, 5]
