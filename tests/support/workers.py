"""Runs workers in tests, sends messages to them, and reads their results."""

from __future__ import annotations

import asyncio
import itertools
import time
from contextlib import asynccontextmanager

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.errors import GroupCoordinatorNotAvailableError

from support.served import TIMEOUT_S
from support.wire.admin import Admin
from tautolog.worker import Worker
from tautolog.worker.connections.refusals import AnswerError

QUICK = {"session_timeout_ms": 6000, "heartbeat_interval_ms": 200, "retry_backoff_ms": 20}
"""Settings with short timeouts."""

numbers = itertools.count(1000)
"""They have the same length, so that names sort in their order, and none is a part of another."""


class Environment:
    """A new topic and a new group on a broker that many tests share."""

    def __init__(self, bootstrap, partitions=1):
        number = next(numbers)
        self.bootstrap = bootstrap
        self.topic = f"orders-{number}"
        self.group = f"shop-{number}"
        self.partitions = partitions

    def worker(self, **settings):
        """A worker of the group. Its default store is `memory:`."""
        settings = {"store": "memory:", "kafka": QUICK, "bootstrap": self.bootstrap} | settings
        return Worker(self.group, **settings)

    async def create(self):
        """Create the topic."""
        async with Admin(self.bootstrap) as admin:
            await admin.create_topic(self.topic, self.partitions)

    async def send(self, *messages, partition=None):
        """Send messages: (key, value) or (key, value, headers)."""
        producer = AIOKafkaProducer(bootstrap_servers=self.bootstrap, linger_ms=2)
        await producer.start()
        sent = [
            await producer.send(self.topic, value, key, partition, headers=list(*headers) if headers else None)
            for key, value, *headers in messages
        ]
        await asyncio.gather(*sent)
        await producer.stop()

    async def committed(self):
        """The group's offsets by partition. There are none while the cluster still creates the offsets topic."""
        async with Admin(self.bootstrap) as admin:
            places = [TopicPartition(self.topic, number) for number in range(self.partitions)]
            try:
                found = await admin.committed(self.group, places)
            except (GroupCoordinatorNotAvailableError, AnswerError):
                return {}
        return {place.partition: offset.offset for place, offset in found.items()}

    async def read(self, topic, count, **settings):
        """The first records of a topic."""
        consumer = AIOKafkaConsumer(topic, bootstrap_servers=self.bootstrap, auto_offset_reset="earliest", **settings)
        await consumer.start()
        try:
            async with asyncio.timeout(TIMEOUT_S):
                return [await consumer.getone() for _ in range(count)]
        finally:
            await consumer.stop()


@asynccontextmanager
async def running(*workers):
    """Run workers until the block ends, then stop them. An exception of a worker is raised here."""
    tasks = [asyncio.create_task(worker.run(lambda _: None)) for worker in workers]
    try:
        yield tasks
    finally:
        for worker in workers:
            worker.stop()
        async with asyncio.timeout(TIMEOUT_S):
            await asyncio.gather(*tasks)


async def until(condition, *, max_pause_s=0.1):
    """Call `condition` until its result is true, and return this result.

    A condition that must be awaited asks a server, which costs both sides milliseconds. So its pauses grow with the
    wait, up to `max_pause_s`. Lower that for a state that does not last.
    """
    began = time.monotonic()
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            found, pause_s = condition(), 0.0
            if asyncio.iscoroutine(found):
                found = await found
                pause_s = min((time.monotonic() - began) / 4, max_pause_s)
            if found:
                return found
            await asyncio.sleep(max(pause_s, 0.01))
