"""Batches and the order of jobs when messages arrive one by one, when keys repeat, and when many messages fail."""

from __future__ import annotations

import asyncio

import pytest

from support.unruly.scenario import BROKER
from support.workers import running
from tautolog.testing import simulated
from tautolog.worker import Retry, Worker

pytestmark = pytest.mark.slow
calm = simulated(seeds=1, faults=())


async def worker_with(world, topics, **settings):
    cluster = await world.kafka(1, topics, BROKER)
    return Worker("shop", bootstrap=cluster.bootstrap, **{"store": "memory:", **settings})


async def fill(worker, topic, values, **fields):
    await asyncio.gather(*(worker.send(topic, value, **fields) for value in values))


@calm
async def test_messages_that_fail_again_and_again_leave_half_of_the_rate_to_good_ones(world):
    worker = await worker_with(world, {"hooks": 1})
    calls = []

    @worker.on("hooks", rate=5, retries=1000, first_delay=1, longest_delay=2)
    async def call(hook):
        calls.append(hook.value)
        if hook.value == b"down":
            raise Retry

    await fill(worker, "hooks", [b"down"] * 20 + [b"up"] * 30)
    async with running(worker):
        await world.until(lambda: len(calls) >= 2 * 50)
    assert calls.count(b"up") == 30
