"""Redis executes the commands of a handler, and refuses the worker's own save. No other owner may repeat them."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaProducer
from redis.asyncio import Redis

from support.sizes import seeds, sweep
from tautolog.testing import simulated
from tautolog.worker import Worker

pytestmark = pytest.mark.slow

PLACE = "tautolog:{bank}:place"
"""The save of a record fails while this key is a list."""


@sweep()
@pytest.mark.quick("stop")
@pytest.mark.parametrize("event", ["stop", "cancel", "deployment", "stop and other refusals"])
@simulated(seeds=seeds(1, 5), faults=())
async def test_worker_keeps_its_partition_until_redis_takes_the_save(world, event, caplog):
    cluster = await world.kafka(1, {"payments": 1, "receipts": 1})
    server = await world.redis()

    def start():
        worker = Worker("bank", bootstrap=cluster.bootstrap, store=server.url, guarantee="inbox", stop_seconds=2)

        @worker.on("payments")
        async def book(payment):
            payment.transaction.incr("balance")
            await worker.send("receipts", payment.value)

        return worker, asyncio.create_task(worker.run())

    async with Redis.from_url(server.url) as redis, AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer:
        await redis.lpush(PLACE, "of another program")
        await producer.send_and_wait("payments", b"1")
        first, running = start()
        assert await world.until(lambda: "refuses to save" in caplog.text, 60)
        if event == "stop and other refusals":
            (lease,) = await redis.keys("tautolog:{bank}:writes:*")
            await redis.rename(lease, "kept")
            await redis.lpush(lease, "of another program")
        if event == "deployment":
            second, following = start()
            await asyncio.sleep(10)
        if event == "cancel":
            running.cancel()
        else:
            first.stop()
        await asyncio.sleep(60)
        assert not running.done()
        assert "does not end before the store has saved the progress of payments-0" in caplog.text
        if event == "stop and other refusals":
            await redis.rename("kept", lease)
        await redis.delete(PLACE)
        assert await world.until(running.done, 30)
        assert running.cancelled() if event == "cancel" else running.result() is None
        if event != "deployment":
            second, following = start()
        await producer.send_and_wait("payments", b"2")
        await asyncio.sleep(40)
        second.stop()
        await following
        assert await redis.get("balance") == b"2"
