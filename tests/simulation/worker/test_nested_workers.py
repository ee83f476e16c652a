"""A worker that runs another one in its lifespan."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from tautolog.testing import simulated
from tautolog.worker import Worker


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_cancelled_worker_can_wait_for_the_worker_that_it_cancels(world):
    cluster = await world.kafka(1, {"orders": 1})
    lines = []

    @contextlib.asynccontextmanager
    async def lifespan(_worker):
        task = asyncio.create_task(inner.run(lines.append))
        try:
            yield
        finally:
            task.cancel()
            await asyncio.wait([task])

    inner = Worker("inner", bootstrap=cluster.bootstrap, store="memory:")
    outer = Worker("outer", bootstrap=cluster.bootstrap, store="memory:", lifespan=lifespan)
    for worker in (inner, outer):
        worker.on("orders")(print)
    running = asyncio.create_task(outer.run(lines.append))
    assert await world.until(lambda: len(lines) == 2, 20)
    running.cancel()
    assert await world.until(running.done, 3)
