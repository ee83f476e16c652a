"""A real run of a worker in simulated time: the order at its end, `timeout=`, and the rule by which a handler hangs."""

import asyncio
import contextlib
import math

import pytest
import redis.asyncio
from aiokafka import AIOKafkaProducer

from tautolog.testing import simulated
from tautolog.worker import Worker, WorkerError
from tautolog.worker.handling import hangs
from tautolog.worker.worker import health_of

pytestmark = pytest.mark.slow


async def cluster_with(world, *topics):
    cluster = await world.kafka(brokers=1, topics=dict.fromkeys(topics, 1))
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer:
        for topic in topics:
            await producer.send(topic, b"1")
    return cluster


@simulated(seeds=1, faults=())
async def test_lifespan_ends_after_the_handlers_however_the_worker_ends(world):
    cluster = await cluster_with(world, "orders")

    async def run(ending):
        events = []

        async def fail():
            await asyncio.sleep(10)
            raise OSError("the pool is gone")

        @contextlib.asynccontextmanager
        async def lifespan(worker):
            events.append("start")
            if ending == "stop at the start":
                worker.stop()
                await asyncio.Event().wait()
            async with asyncio.TaskGroup() as tasks:
                if ending == "its task fails":
                    tasks.create_task(fail())
                yield events
                events.append("end")

        worker = Worker(ending.replace(" ", "-"), bootstrap=cluster.bootstrap, store="memory:", lifespan=lifespan)

        @worker.on("orders")
        async def process(order):
            {"stop": worker.stop, "cancel": running.cancel}.get(ending, list)()
            await asyncio.sleep(12)
            order.state.append("handler")

        running = asyncio.create_task(worker.run())
        (result,) = await asyncio.gather(running, return_exceptions=True)
        return events, type(result)

    whole = ["start", "handler", "end"]
    assert await asyncio.gather(*map(run, ["stop", "cancel", "its task fails", "stop at the start"])) == [
        (whole, type(None)),
        (whole, asyncio.CancelledError),
        (whole, WorkerError),
        (["start"], type(None)),
    ]


@pytest.mark.quick
@simulated(seeds=1, faults=())
async def test_timeout_fails_the_run_and_a_hang_the_health(world, monkeypatch):
    monkeypatch.setattr(hangs, "HANG_SECONDS", 20)
    cluster = await cluster_with(world, "slow", "deaf", "hung", "patient")
    url, clock = (await world.redis()).url, asyncio.get_running_loop().time
    worker = Worker("shop", bootstrap=cluster.bootstrap, store=url, guarantee="inbox", stop_seconds=0)
    ends = {topic: asyncio.Event() for topic in ("deaf", "hung", "patient")}
    begun, problems = [], {}

    @worker.middleware
    async def swallow(_, call_next):
        with contextlib.suppress(TimeoutError):
            await call_next()

    async def handle(message):
        begun.append(clock())
        message.transaction.rpush("effects", f"{message.topic} {message.attempt}")
        if message.attempt == 1:
            with contextlib.suppress(asyncio.CancelledError) if message.topic == "deaf" else contextlib.nullcontext():
                await ends.get(message.topic, asyncio.Event()).wait()
            await ends[message.topic].wait()

    for topic, timeout in {"slow": 2, "deaf": 2, "hung": None, "patient": math.inf}.items():
        worker.on(topic, timeout=timeout)(handle)
    running = asyncio.create_task(worker.run())
    async with redis.asyncio.from_url(url) as client:
        while not begun or clock() < begun[0] + 32:
            await asyncio.sleep(1)
            topic = (health_of(worker).hang or "").partition("hanging: ")[2].partition("-")[0]
            if topic:
                problems.setdefault(topic, clock() - begun[0])
                ends[topic].set()
        assert list(problems) == ["deaf", "hung"]
        assert 12 <= problems["deaf"] < 16
        assert 20 <= problems["hung"] < 24
        assert health_of(worker).hang is None
        assert await client.lrange("effects", 0, -1) == [b"slow 2", b"deaf 2", b"hung 1"]
    worker.stop()
    await running
