"""A worker with 300 partitions and a full memory does not crawl.

One look at the partitions costs time for each of them. A worker that looks again for each finished message is 70 times slower. The
simulator does not charge for computing, so the test counts the looks, and also the fetches and the simulated time.
"""

import asyncio
from collections import Counter

import pytest
from aiokafka import AIOKafkaProducer

from tautolog.testing import simulated
from tautolog.worker import Worker
from tautolog.worker.reading import fetching, reading

PARTITIONS, EACH = 300, 20
MESSAGES = PARTITIONS * EACH


def count_calls(monkeypatch, calls, owner, name):
    real = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: calls.update([name]) or real(*arguments))


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_worker_with_many_partitions_does_not_crawl(world, monkeypatch):
    cluster = await world.kafka(brokers=1, topics={"orders": PARTITIONS})
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap, linger_ms=100) as producer:
        for number in range(MESSAGES):
            await producer.send("orders", bytes(100), partition=number % PARTITIONS)
    calls, times, clock = Counter(), [], asyncio.get_running_loop().time
    count_calls(monkeypatch, calls, reading.Reader, "_take_messages")
    count_calls(monkeypatch, calls, fetching.Fetcher, "fetch")
    worker = Worker("shop", bootstrap=cluster.bootstrap, store="memory:", in_flight_bytes=1 << 20, concurrency=1)

    @worker.on("orders")
    async def process(_):
        for _ in range(3):
            await asyncio.sleep(0)  # the reader runs between two messages
        times.append(clock())
        if len(times) == MESSAGES:
            worker.stop()

    await asyncio.wait_for(worker.run(), 120)
    assert len(times) == MESSAGES
    assert calls["_take_messages"] < 100
    assert calls["fetch"] < 40
    assert times[-1] - times[0] < 2
