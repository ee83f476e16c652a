"""A system that compares `message.token` for each key or id accepts the owner of a partition, and rejects earlier ones."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaProducer

from support.sizes import seeds
from tautolog.testing import simulated
from tautolog.worker import Reject, Worker

pytestmark = pytest.mark.slow


class Ledger:
    """Workers with leases. `tokens` has the token of each message that a handler has got."""

    def __init__(self, world, guarantee="lease"):
        self.world = world
        self.guarantee = guarantee
        self.tokens = []

    async def prepare(self, partitions=1):
        self.cluster = await self.world.kafka(1, {"payments": partitions})
        self.redis = await self.world.redis()
        return self

    def start(self, handler, host="ledger", **options):
        async def work():
            worker = Worker("ledger", bootstrap=self.cluster.bootstrap, store=self.redis.url, guarantee=self.guarantee)
            worker.on("payments", retries=0, **options)(handler)
            await worker.run()

        return self.world.host(host).run(work)

    async def note(self, payment):
        self.tokens.append(payment.token)

    async def send(self, *ids, partition=0):
        """Send a payment of one key for each id or None, and wait until they have reached a handler."""
        total = len(self.tokens) + len(ids)
        async with AIOKafkaProducer(bootstrap_servers=self.cluster.bootstrap, linger_ms=50) as producer:
            for text in ids:
                headers = [("tautolog.id", text.encode())] if text else []
                await producer.send("payments", b"payment", b"Ada", partition, headers=headers)
        assert await self.world.until(lambda: len(self.tokens) == total, 60)


@simulated(seeds=seeds(1, 5), faults=())
async def test_tokens_of_one_id_grow_from_partition_to_partition(world):
    ledger = await Ledger(world).prepare(partitions=2)

    async def reject(payment):
        await ledger.note(payment)
        raise Reject("so the id is not finished")

    ledger.start(reject, id=lambda payment: payment.value.decode())
    for partition in (0, 1, 0):
        await ledger.send(None, partition=partition)
        await asyncio.sleep(1)
    assert ledger.tokens[0] < ledger.tokens[1] < ledger.tokens[2]
