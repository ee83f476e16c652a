"""The probes and the lag of a worker say what an operator would conclude from them."""

import asyncio

import pytest
from aiokafka import AIOKafkaProducer

from tautolog.testing import simulated
from tautolog.worker import Retry, Worker
from tautolog.worker.handling import hangs
from tautolog.worker.monitoring.health import Vitals
from tautolog.worker.monitoring.metrics import Metrics
from tautolog.worker.worker import health_of

pytestmark = pytest.mark.slow


def metrics_of(worker):
    """As a supervisor has them."""
    metrics = Metrics(worker.group)
    metrics.update([Vitals.from_line(health_of(worker).vitals("pod").line())])
    return metrics


@pytest.mark.parametrize(("server", "reason"), [("redis", "the store does not answer"), ("kafka-1", "Kafka does not")])
@simulated(seeds=1, faults=())
async def test_outage_fails_the_readiness_and_not_the_liveness(world, monkeypatch, server, reason):
    """The handler needs the same server, so it seems to hang."""
    monkeypatch.setattr(hangs, "HANG_SECONDS", 12)
    cluster, begun = await world.kafka(brokers=1, topics={"orders": 1}), []
    worker = Worker("shop", bootstrap=cluster.bootstrap, store=(await world.redis()).url)

    @worker.on("orders")
    async def process(order):
        begun.append(order)
        await asyncio.Event().wait()

    assert (metrics_of(worker).not_alive(), metrics_of(worker).not_ready()) == (None, "pod: it is not in its group")
    world.host("pod").run(worker.run)
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer:
        await producer.send("orders", b"1")
    assert await world.until(lambda: begun and not metrics_of(worker).not_ready(), 10)
    world.host(server).kill()
    assert await world.until(lambda: reason in (metrics_of(worker).not_ready() or ""), 10)
    assert not await world.until(lambda: metrics_of(worker).not_alive(), 20)
    world.host(server).restart()
    assert await world.until(lambda: not metrics_of(worker).not_ready(), 30)


@simulated(seeds=1, faults=())
async def test_blocked_event_loop_fails_the_liveness(world):
    metrics = Metrics("shop")
    metrics.update([Vitals("pod", not_ready=None)])
    await asyncio.sleep(9)
    assert metrics.not_ready() is None
    await asyncio.sleep(2)
    assert "blocked" in metrics.not_alive()
    assert "blocked" in metrics.not_ready()


@simulated(seeds=1, faults=())
async def test_lag_counts_unfinished_messages_and_the_runnable_lag_those_that_wait_for_no_retry(world):
    keys = {
        "others-finished": [b"retry", *(b"%d" % number for number in range(200))],
        "behind-the-retry": [b"retry"] * 30,
        "paused-by-it": [b"retry"] * 201,
        "busy": [b"retry", b"retry", *[b"slow"] * 199],
    }
    cluster = await world.kafka(brokers=1, topics=dict.fromkeys(keys, 1))
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer:
        for topic, its in keys.items():
            for key in its:
                await producer.send(topic, b"", key)
    worker = Worker("shop", bootstrap=cluster.bootstrap, store="memory:", in_flight=50, kafka={"max_poll_records": 10})

    async def process(message):
        if message.key == b"retry":
            raise Retry(after=3600)
        await asyncio.sleep(3600 * (message.key == b"slow"))

    for topic in keys:
        worker.on(topic)(process)
    world.host("pod").run(worker.run)
    await asyncio.sleep(10)
    found = {
        one.name: {it.labels.get("partition"): it.value for it in one.samples} for one in metrics_of(worker).collect()
    }
    assert [found["tautolog_worker_lag"][f"{topic}-0"] for topic in keys] == [1, 30, 201, 201]
    assert [found["tautolog_worker_runnable_lag"][f"{topic}-0"] for topic in keys] == [0, 0, 0, 199]
