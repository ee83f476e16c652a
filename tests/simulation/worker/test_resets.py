"""The guarantees of the model `delivery-resets`, for real workers: random copies, failures, redrives and resets."""

from __future__ import annotations

import asyncio
import random
from collections import Counter

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from redis.asyncio import Redis

from support.sizes import seeds
from support.workers import running, until
from tautolog.testing import simulated
from tautolog.worker import Reject, Worker

pytestmark = pytest.mark.slow

PARTITIONS = [TopicPartition("payments", number) for number in range(2)]
LETTERS = [TopicPartition("payments.dead", number) for number in range(2)]
DUE = [("tautolog.deliver_at", b"1700000000000")]
KAFKA = {"heartbeat_interval_ms": 500}


class Bank:
    """The hash `entries` has the name of a payment for each record that has had an effect."""

    def __init__(self, cluster, url, producer, operator, redis):
        self.settings = {"bootstrap": cluster.bootstrap, "store": url, "guarantee": "inbox", "kafka": KAFKA}
        self.producer = producer
        self.operator = operator
        self.redis = redis
        self.names = set()

    async def send(self, name, partition, *, has_id=True, headers=()):
        self.names.add(name)
        headers = [("tautolog.id", name.encode()), *headers] if has_id else list(headers)
        await self.producer.send_and_wait("payments", name.encode(), partition=partition, headers=headers)

    async def drain(self, failure_rate=0.0, workers=1, due_seconds=4, **options):
        """With too few `due_seconds`, delayed messages stay in their wait topic or their due topic."""

        def worker():
            async def book(payment):
                if random.random() < failure_rate:
                    raise Reject("a bug")
                payment.transaction.hset("entries", f"{payment.partition} {payment.offset}", payment.value)
                payment.transaction.hincrby("calls", payment.value, 1)

            worker = Worker("bank", **self.settings)
            worker.on("payments", **options)(book)
            return worker

        async def is_drained():
            await asyncio.sleep(0.3)
            return {name: await self.operator.committed(name) for name in PARTITIONS} == ends

        ends = await self.operator.end_offsets(PARTITIONS)
        async with running(*(worker() for _ in range(workers))):
            await until(is_drained)
            await asyncio.sleep(due_seconds if options else 0)

    async def reset(self, offsets, *, undo=True):
        for place in await self.redis.hkeys("entries") if undo else ():
            number, offset = map(int, place.split())
            if offset >= offsets.get(PARTITIONS[number], offset + 1):
                await self.redis.hdel("entries", place)
        await self.operator.commit(offsets)

    async def redrive(self, share):
        """As the command does."""
        self.operator.assign(LETTERS)
        await self.operator.seek_to_beginning()
        count = sum((await self.operator.end_offsets(LETTERS)).values())
        letters = [await self.operator.getone() for _ in range(count)]
        self.operator.assign(PARTITIONS)
        for letter in letters:
            if random.random() < share:
                headers = [(name, value) for name, value in letter.headers if name.startswith("tautolog.")]
                headers.append(("tautolog.redriven", b"payments.dead:0:0"))
                await self.producer.send_and_wait("payments", letter.value, partition=letter.partition, headers=headers)

    async def effects(self):
        return Counter(await self.redis.hvals("entries"))


async def with_bank(world, scenario):
    cluster, url = await world.kafka(1, {"payments": 2}), (await world.redis()).url
    async with (
        AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer,
        AIOKafkaConsumer(bootstrap_servers=cluster.bootstrap, group_id="bank", enable_auto_commit=False) as operator,
        Redis.from_url(url, decode_responses=True) as redis,
    ):
        operator.assign(PARTITIONS)
        await scenario(Bank(cluster, url, producer, operator, redis))


@pytest.mark.parametrize("is_delayed", [False, True])
@simulated(seeds=seeds(2, 30), faults=())
async def test_each_message_has_one_effect_after_any_resets_and_redrives(world, is_delayed):
    options, headers = ({"delayed": True}, DUE) if is_delayed else ({}, ())

    async def scenario(bank):
        for turn in range(5):
            for number in range(2):
                await bank.send(f"plain {turn} {number}", number, has_id=False, headers=headers)
            for _ in range(5):
                await bank.send(f"sent {random.randrange(3 * turn + 3)}", random.randrange(2), headers=headers)
            await bank.drain(
                failure_rate=0.4, workers=random.randint(1, 2), due_seconds=random.choice([0, 4]), **options
            )
            assert max((await bank.effects()).values(), default=0) <= 1
            await bank.redrive(share=0.5)
            committed = {name: await bank.operator.committed(name) for name in PARTITIONS}
            if random.random() < 0.25:
                await bank.reset(dict.fromkeys(PARTITIONS, 0))
            else:
                chosen = random.sample(PARTITIONS, random.randint(1, 2))
                await bank.reset({name: random.randint(0, committed[name]) for name in chosen})
        await bank.drain(**options)
        await bank.redrive(share=1)
        await bank.drain(**options)
        assert await bank.effects() == dict.fromkeys(bank.names, 1)

    await with_bank(world, scenario)


@pytest.mark.quick
@simulated(seeds=1, faults=())
async def test_failed_record_does_not_repeat_the_effect_of_its_copy_in_a_partition_that_is_not_reset(world):
    async def scenario(bank):
        await bank.send("a", 0)
        await bank.send("b", 1)
        await bank.drain(failure_rate=1)
        await bank.send("a", 1)
        await bank.drain()
        await bank.reset({PARTITIONS[0]: 0, PARTITIONS[1]: 2})
        await bank.drain()
        assert await bank.effects() == {"a": 1}

    await with_bank(world, scenario)


@simulated(seeds=1, faults=())
async def test_copy_that_a_reset_has_passed_over_is_still_a_copy(world):
    async def scenario(bank):
        await bank.send("a", 0)
        await bank.send("b", 1)
        await bank.drain()
        for name in "acd":
            await bank.send(name, 0)
        for offset in (3, 1):
            await bank.reset({PARTITIONS[0]: offset})
            await bank.drain()
        assert await bank.effects() == dict.fromkeys("abcd", 1)

    await with_bank(world, scenario)


@simulated(seeds=1, faults=())
async def test_delayed_message_runs_again_after_a_reset(world):
    async def scenario(bank):
        for number, name in enumerate("ab"):
            await bank.send(name, number, has_id=False, headers=DUE)
        await bank.drain(delayed=True)
        await bank.reset({PARTITIONS[0]: 0}, undo=False)
        await bank.drain(delayed=True)
        assert await bank.redis.hgetall("calls") == {"a": "2", "b": "1"}

    await with_bank(world, scenario)


@pytest.mark.quick
@simulated(seeds=1, faults=())
async def test_reset_between_two_delayed_copies_keeps_the_effect_of_the_first(world):
    async def scenario(bank):
        for name in "aba":
            await bank.send(name, 0, headers=DUE)
        await bank.send("c", 1)
        for _ in range(3):
            await bank.drain(delayed=True)
            assert await bank.effects() == dict.fromkeys("abc", 1)
            await bank.reset({PARTITIONS[0]: 1})

    await with_bank(world, scenario)
