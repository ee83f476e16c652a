"""Compares a common worker (`examples/popular_worker.py`) with ours: the same orders, the same failure, and a real Redis."""

from __future__ import annotations

import asyncio
import importlib.util
from pathlib import Path

import pytest
from aiokafka import AIOKafkaConsumer
from redis.asyncio import Redis

from support.servers import redis_server
from support.workers import Environment, running, until

pytestmark = pytest.mark.slow

EXAMPLES = Path(__file__).parents[3] / "examples"


def example(name):
    """A module of the examples."""
    spec = importlib.util.spec_from_file_location(name, EXAMPLES / f"{name}.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.fixture
def server(tmp_path):
    if redis_server.find() is None:
        pytest.skip(redis_server.MISSING)
    started = redis_server.RedisServer(tmp_path).start()
    yield started
    started.stop()


@pytest.fixture
def env(broker):
    """Ten orders."""
    env = Environment(broker.bootstrap)

    async def fill():
        await env.create()
        await env.send(*((b"%d" % (n % 5), b'{"order": %d}' % n) for n in range(10)))

    asyncio.run(fill())
    return env


class Database:
    """A database that is unavailable at the first write of order 4."""

    def __init__(self):
        self.orders = []
        self.has_failed = False

    def write(self, order):
        if order["order"] == 4 and not self.has_failed:
            self.has_failed = True
            raise OSError("the database is away")
        self.orders.append(order["order"])


class Consumer(AIOKafkaConsumer):
    """A consumer that ends after `left` messages."""

    left = 10

    async def __anext__(self):
        if not self.left:
            raise StopAsyncIteration
        self.left -= 1
        return await super().__anext__()


async def popular(env, server, database):
    consumer = Consumer(
        env.topic,
        group_id=env.group,
        bootstrap_servers=env.bootstrap,
        enable_auto_commit=False,
        auto_offset_reset="earliest",
    )

    async def process(order):
        database.write(order)

    async with consumer, Redis(port=server.port) as dedup:
        await example("popular_worker").work(consumer, dedup, process)


def test_popular_worker_loses_an_order_after_one_failure(env, server, caplog):
    database = Database()
    asyncio.run(popular(env, server, database))
    assert "failed" in caplog.text
    assert sorted(database.orders) == [0, 1, 2, 3, 5, 6, 7, 8, 9]
    assert asyncio.run(env.committed()) == {0: 10}, "no consumer will get the lost order again"


def test_our_worker_retries_the_failed_order(env, server):
    database = Database()
    worker = env.worker(store=server.url)

    @worker.on(env.topic, first_delay=0.01)
    async def process(order):
        database.write(order.json())

    async def scenario():
        async with running(worker):
            await until(lambda: done(env))

    asyncio.run(scenario())
    assert sorted(database.orders) == list(range(10))


async def done(env):
    return await env.committed() == {0: 10}


def test_example_module_defines_a_worker():
    worker = example("order_worker").worker
    assert list(worker.subscriptions) == ["orders"]
