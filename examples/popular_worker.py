"""The most copied Kafka worker in Python: a deduplication key in Redis, then the work, then the commit. It loses messages.

    1. The key is set. 2. The work fails, or the process dies. 3. The message comes again: its key is there, so it is skipped and its
    offset is committed. Nobody ever processes it.

Even without a crash one exception is enough: it is logged, the loop goes on, and the next commit covers the message that failed,
because a committed offset says that everything below it is done. `order_worker.py`, beside this file, does the same work and loses
nothing; `tautolog bugs DEDUP_KEY_AFTER_EFFECT` shows the shortest way to the loss.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable
from typing import Any

from aiokafka import AIOKafkaConsumer
from redis.asyncio import Redis

log = logging.getLogger("worker")


async def work(consumer: AIOKafkaConsumer, dedup: Redis, process_order: Callable[[Any], Awaitable[None]]) -> None:
    """Process orders for as long as the consumer brings any."""
    async for message in consumer:
        msg_id = f"{message.partition}:{message.offset}"
        if await dedup.set(f"dedup:{msg_id}", 1, nx=True, ex=86400):
            try:
                await process_order(json.loads(message.value))
                await consumer.commit()
            except Exception:
                log.exception("failed")
        else:
            await consumer.commit()


async def run(bootstrap: str, redis_url: str, process_order: Callable[[Any], Awaitable[None]]) -> None:
    """Connect, and work."""
    consumer = AIOKafkaConsumer(
        "orders",
        group_id="order-processor",
        bootstrap_servers=bootstrap,
        enable_auto_commit=False,
        auto_offset_reset="earliest",
    )
    async with consumer, Redis.from_url(redis_url) as dedup:
        await work(consumer, dedup, process_order)


async def show(order: Any) -> None:
    """Print an order."""
    print(order)


if __name__ == "__main__":
    asyncio.run(run("127.0.0.1:9092", "redis://127.0.0.1:6379/0", show))
