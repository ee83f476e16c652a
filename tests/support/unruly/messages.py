"""Draws odd messages, and sends them."""

from __future__ import annotations

import asyncio
from collections import Counter

from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaError

from .ledger import NAME, ORDER_ID, PartitionLife, Sent
from .shop import CRASHES, LASTING, PASSING, TOPICS

LONGEST_LETTER = 2000
"""The limit of the dead-letter topics in bytes."""
KEYS = (b"a", b"a", b"a", b"b", b"\xff\0", b"", None)
VALUES = (b"{}", b"{}", b"", b"\xff\xfe\0", b"large" * LONGEST_LETTER, None)
HEADERS = (
    [],
    [],
    [("", None), ("twice", b"\xff"), ("twice", b"")],
    [("tautolog.id", b"7"), ("tautolog.id.topic", b"payments")],  # an application has copied the headers of its input
    [("tautolog.id", b""), ("__dlq.errors.offset", b"no number")],
)


async def again(action):
    """Repeat a call until Kafka accepts it."""
    while True:
        try:
            return await action()
        except (KafkaError, TimeoutError):
            await asyncio.sleep(0.5)


class Customers:
    """Sends to all partitions of all topics. Each topic counts its ids from 1."""

    def __init__(self, choose, shop, bootstrap):
        self.partitions = dict.fromkeys(TOPICS, 1)
        self._choose = choose
        self._shop = shop
        self._bootstrap = bootstrap
        self._ids = Counter()
        self._crash_at = choose.randrange(120)

    async def send(self, count):
        """Send new messages at once, so that they form batches. Some of those with an id are sent twice."""
        drawn = [self._draw(self._choose.choice(TOPICS)) for _ in range(count)]
        twice = [one for one in drawn if one.id and self._choose.random() < 0.2]
        offsets = await self.produce([(one.log, one) for one in drawn + twice])
        for one, offset in zip(drawn, offsets, strict=False):
            one.offset = offset

    async def produce(self, records):
        """Send pairs of a log and a record. Return the offsets, with None for a record that is not confirmed."""

        async def connect():
            producer = AIOKafkaProducer(bootstrap_servers=self._bootstrap, enable_idempotence=True)
            try:
                await producer.start()
                for log, _ in records:
                    if log.partition not in await producer.partitions_for(log.topic):
                        raise KafkaError("this broker does not know the new partition yet")  # noqa: TRY301  # like the others
            except KafkaError:
                await producer.stop()
                raise
            return producer

        producer = await again(connect)
        sending = [
            await producer.send(log.topic, one.value, one.key, log.partition, headers=list(one.headers))
            for log, one in records
        ]
        answers = await asyncio.gather(*sending, return_exceptions=True)
        await producer.stop()
        return [None if isinstance(answer, KafkaError) else answer.offset for answer in answers]

    def _draw(self, topic):
        choose, ledger = self._choose, self._shop.ledger
        log = PartitionLife(topic, ledger.lives[topic], choose.randrange(self.partitions[topic]))
        name, key, value = f"message {len(ledger.sent)}", choose.choice(KEYS), choose.choice(VALUES)
        self._ids[log[:2]] += 1
        number = choose.choice([b"%d" % self._ids[log[:2]]] * 3 + [b"", None])
        headers = [(NAME, name.encode()), *choose.choice(HEADERS), (ORDER_ID, number)]
        conduct = choose.choice(choose.choices([["behaves"], PASSING, LASTING], [11, 6, 3])[0])
        ledger.sent[name] = Sent(
            name,
            log,
            key,
            b"" if key is None and value is None else value,  # aiokafka sends no record without both
            headers,
            CRASHES if len(ledger.sent) == self._crash_at else conduct,
            id=number or None if self._shop.has_ids[topic] else None,
        )
        return ledger.sent[name]
