"""Ends the wait for a leader or a coordinator as soon as the cluster has replaced it.

Such a request cannot be hedged (`client/hedging.py`), because only one broker can serve it. Silence proves nothing either, because the
broker may be slow. But the controller fences a broker that misses its heartbeats, and the metadata then no longer lists it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Collection

from aiokafka.errors import KafkaError

CHECK_SECONDS = 2.0


@contextlib.asynccontextmanager
async def until_fenced(
    node: int, live_brokers: Callable[[int], Awaitable[Collection[int]]], normal_seconds: float = 0.0
) -> AsyncIterator[None]:
    """Raise `TimeoutError` if the block is overdue, and `live_brokers(node)` lacks the broker.

    `live_brokers` asks that broker first, so that another one with old metadata cannot end the wait for a broker that responds.
    """
    watching: list[asyncio.Task[None]] = []

    async def watch() -> None:
        while True:
            with contextlib.suppress(KafkaError):
                if (live := await live_brokers(node)) and node not in live:
                    limit.reschedule(0)
                    return
            await asyncio.sleep(CHECK_SECONDS)

    loop = asyncio.get_running_loop()
    async with asyncio.timeout(None) as limit:
        timer = loop.call_later(normal_seconds + CHECK_SECONDS, lambda: watching.append(loop.create_task(watch())))
        try:
            yield
        finally:
            timer.cancel()
            for task in watching:
                task.cancel()
