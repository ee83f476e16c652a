"""The unmodified `examples/popular_worker.py` loses an order in the simulator."""

from __future__ import annotations

import asyncio
import importlib.util
import json
from pathlib import Path

import pytest
from aiokafka import AIOKafkaProducer

from support.sizes import size
from tautolog.sim import plan as plans
from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.run import Settings

EXAMPLE = Path(__file__).parents[4] / "examples" / "popular_worker.py"
ORDERS = 20


async def scenario(world):
    spec = importlib.util.spec_from_file_location("popular_worker", EXAMPLE)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    cluster, store = await world.kafka(brokers=size(1, 3), topics={"orders": 2}), await world.redis()
    charged = []

    async def charge(order):
        await asyncio.sleep(0.5)
        charged.append(order)

    world.host("worker").run(lambda: module.run(cluster.bootstrap, store.url, charge))
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap, enable_idempotence=True) as producer:
        for number in range(ORDERS):
            await producer.send_and_wait("orders", json.dumps(number).encode())
            await asyncio.sleep(1)
    await world.healed()
    await world.until(lambda: len(set(charged)) == ORDERS, seconds=60)
    lost = set(range(ORDERS)) - set(charged)
    assert not lost, f"these orders were never charged: {lost}"


@pytest.mark.slow
def test_popular_worker_loses_an_order(tmp_path):
    failure = Explorer(scenario, Settings(), "popular_worker", tmp_path).explore().failure
    assert "these orders were never charged" in failure
    [path] = tmp_path.glob(".tautolog/*.json")
    assert 1 <= len(plans.read(path).faults) <= 2
    picture = path.with_suffix(".html")
    assert picture.name in failure
    for text in ("SET dedup:", "(nil)", "commit offset", "worker ends"):
        assert text in picture.read_text(encoding="utf-8")
