"""An unmodified aiokafka application copies records in transactions, while brokers and the application fail."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from support.sizes import seeds
from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.run import Settings

INPUTS = [b"%d" % number for number in range(15)]


async def copy(bootstrap):
    """Copy each record of `source` to `target`. The offsets are part of the transaction.

    The session timeout is longer than any pause. aiokafka commits offsets in transactions without its generation
    (KIP-447), so a member that the group has removed would copy its records again.
    """
    consumer = AIOKafkaConsumer(
        "source",
        bootstrap_servers=bootstrap,
        group_id="copy",
        session_timeout_ms=60_000,
        enable_auto_commit=False,
        auto_offset_reset="earliest",
    )
    producer = AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id="copy")
    async with consumer, producer:
        while True:
            found = await consumer.getmany(timeout_ms=1000, max_records=3)
            if not found:
                continue
            async with producer.transaction():
                for messages in found.values():
                    for message in messages:
                        await producer.send("target", message.value)
                offsets = {place: messages[-1].offset + 1 for place, messages in found.items()}
                await producer.send_offsets_to_transaction(offsets, "copy")


async def each_record_is_copied_once(world):
    cluster = await world.kafka(brokers=3, topics={"source": 2, "target": 2})
    world.host("copy").run(lambda: copy(cluster.bootstrap))
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap, enable_idempotence=True) as producer:
        for value in INPUTS:
            await producer.send_and_wait("source", value)
            await asyncio.sleep(1)
    await world.settled()
    consumer = AIOKafkaConsumer(
        "target", bootstrap_servers=cluster.bootstrap, auto_offset_reset="earliest", isolation_level="read_committed"
    )
    copies = []
    async with consumer:
        while found := await consumer.getmany(timeout_ms=5000):
            copies += [message.value for messages in found.values() for message in messages]
    assert sorted(copies) == sorted(INPUTS)


@pytest.mark.slow
def test_application_with_transactions_copies_each_record_once(tmp_path):
    result = Explorer(each_record_is_copied_once, Settings(seeds=seeds(2, 50)), "copy", tmp_path).explore()
    assert not result.failure, result.failure
