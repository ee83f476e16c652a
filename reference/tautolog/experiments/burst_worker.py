"""The worker of the experiment `burst` with real processes. Each message takes 100 ms, one after another."""

from __future__ import annotations

import asyncio

from tautolog.experiments.experiment import HANDLER_MS
from tautolog.worker import Message, Worker

worker = Worker("shop", concurrency=1, kafka={"heartbeat_interval_ms": 1000})


@worker.on("orders")
async def process(_: Message) -> None:
    """Wait as long as a call to another service takes."""
    await asyncio.sleep(HANDLER_MS / 1000)
