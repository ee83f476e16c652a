"""Kills workers and Redis while handlers write in `MULTI`. Every effect must exist once, and in order."""

from __future__ import annotations

import asyncio
import subprocess
import sys

import pytest
import redis

from support.servers import redis_server as server
from support.sizes import size
from support.workers import Environment, until

PARTITIONS, CUSTOMERS, ORDERS = 4, 20, size(1500, 3000)
APP = """
import asyncio, random
from tautolog.worker import Worker

worker = Worker("shop", concurrency=8, kafka={"session_timeout_ms": 2000, "heartbeat_interval_ms": 200})

@worker.on("orders", first_delay=0.01, retries=20)
async def process(order):
    order.transaction.rpush("effects", f"{order.key.decode()} {order.value.decode()}")
    await asyncio.sleep(0.002)
    if random.random() < 0.05:
        raise OSError("after the effect")
"""


@pytest.fixture
def durable_redis(tmp_path):
    if server.find() is None:
        pytest.skip(server.MISSING)
    started = server.RedisServer(tmp_path, "--appendonly", "yes", "--appendfsync", "always").start()
    yield started
    started.stop()


def test_each_effect_in_redis_happens_once(serve, tmp_path, durable_redis):
    broker = serve(settings={"group.initial.rebalance.delay.ms": "0", "group.min.session.timeout.ms": "1000"})
    (tmp_path / "app.py").write_text(APP)
    command = [sys.executable, "-m", "tautolog", "work", "app:worker", "--bootstrap", broker.bootstrap]
    command += ["--guarantee", "inbox", "--store", durable_redis.url, "--log-level", "error"]
    workers = []

    def start():
        with (tmp_path / "workers.log").open("a") as log:
            workers.append(subprocess.Popen(command, cwd=tmp_path, stdout=log, stderr=log))

    client = redis.Redis(port=durable_redis.port, decode_responses=True)

    def effects(at_least=0):
        """Nothing while there are fewer, because a long list is costly to poll."""
        try:
            return client.lrange("effects", 0, -1) if client.llen("effects") >= at_least else []
        except redis.ConnectionError:
            return []

    async def scenario():
        env = Environment(broker.bootstrap, partitions=PARTITIONS)
        env.topic = "orders"
        await env.create()
        for customer in range(CUSTOMERS):
            orders = [(b"%d" % customer, b"%d" % number) for number in range(customer, ORDERS, CUSTOMERS)]
            await env.send(*orders, partition=customer % PARTITIONS)
        start()
        start()
        for share in (0.1, 0.3, 0.5):
            await until(lambda share=share: len(effects(share * ORDERS)) > share * ORDERS)
            workers[0].kill()
            workers.pop(0).wait(10)
            start()
            durable_redis.kill()
            durable_redis.start()
        await until(lambda: len(set(effects(ORDERS))) == ORDERS)

    try:
        asyncio.run(scenario())
        for worker in workers:
            worker.terminate()
        assert [worker.wait(60) for worker in workers] == [0, 0]
        found = [tuple(map(int, effect.split())) for effect in effects()]
    finally:
        client.close()
        for worker in workers:
            worker.kill()
            worker.wait(10)
    assert len(found) == ORDERS, "an effect happened twice"
    for customer in range(CUSTOMERS):
        assert [number for one, number in found if one == customer] == list(range(customer, ORDERS, CUSTOMERS))
