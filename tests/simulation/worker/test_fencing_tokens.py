"""A system that compares `message.token` for each key or id accepts the current owner, and rejects earlier ones."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaProducer
from redis.asyncio import Redis

from support.sizes import seeds, size, sweep
from tautolog.testing import simulated
from tautolog.worker import Reject, Worker
from tautolog.worker.store import Progress
from tautolog.worker.store.retrying import RetryingStore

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

    async def send(self, *ids, partition=0, wait=True):
        """Send a payment of one key for each id or None, and wait until they have reached a handler."""
        total = len(self.tokens) + len(ids)
        async with AIOKafkaProducer(bootstrap_servers=self.cluster.bootstrap, linger_ms=50) as producer:
            for text in ids:
                headers = [("tautolog.id", text.encode())] if text else []
                await producer.send("payments", b"payment", b"Ada", partition, headers=headers)
        if wait:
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


@pytest.mark.parametrize("guarantee", size(["lease"], ["lease", "inbox"]))
@simulated(seeds=seeds(1, 5), faults=())
async def test_token_does_not_fall_after_a_redriven_message_and_the_next_owner_has_a_greater_one(world, guarantee):
    ledger = await Ledger(world, guarantee).prepare()
    host = ledger.start(ledger.note)
    await ledger.send(None, "redriven", None, None)
    host.stop()
    assert await world.until(lambda: not host.is_running, 10)
    ledger.start(ledger.note, "next")
    await ledger.send(None)
    first, redriven, second, third, of_next_owner = ledger.tokens
    assert first < redriven == second == third < of_next_owner


@simulated(seeds=seeds(1, 5), faults=())
async def test_token_does_not_fall_within_a_batch(world):
    ledger, sizes = await Ledger(world).prepare(), []

    async def note_all(payments):
        sizes.append(len(payments))
        ledger.tokens += [payment.token for payment in payments]

    ledger.start(note_all, batch=10)
    await ledger.send(None, "a", None, "b", None)
    assert sizes == [5]
    first, of_a, second, of_b, third = ledger.tokens
    assert first < of_a == second < of_b == third


@pytest.mark.quick
@simulated(seeds=seeds(1, 5), faults=())
async def test_token_does_not_fall_if_the_partition_is_opened_again_under_the_same_lease(world):
    """The worker cancels its handler while Redis is away, and then renews the lease that nobody else has taken."""
    ledger = await Ledger(world).prepare()

    async def note_slowly(payment):
        await ledger.note(payment)
        if len(ledger.tokens) == 2:
            await asyncio.sleep(60)

    ledger.start(note_slowly)
    await ledger.send("redriven", None)
    ledger.redis.kill()
    await asyncio.sleep(14)
    ledger.redis.restart()
    assert await world.until(lambda: len(ledger.tokens) == 3, 60)
    assert ledger.tokens == sorted(ledger.tokens)


@simulated(seeds=seeds(1, 5), faults=())
async def test_owner_that_has_lost_its_partition_does_not_pass_on_the_token_of_an_id(world):
    """It has not noticed the loss, because no renewal or save has come in between."""
    ledger = await Ledger(world).prepare()
    taken = []

    async def take_over():
        async with Redis.from_url(ledger.redis.url) as client:
            (holder,) = await client.keys("*:holder:*:0")
            taken.append(await client.incr("tautolog:{ledger}:token"))
            await client.set(holder, f"{taken[0]} another worker")

    async def note_all(payments):
        ledger.tokens += [payment.token for payment in payments]

    ledger.start(note_all, batch=10)
    await ledger.send(None)
    await asyncio.sleep(1)
    await take_over()
    await ledger.send("redriven", None, wait=False)
    await asyncio.sleep(3)
    assert [token for token in ledger.tokens if token > taken[0]] == []


@sweep()
@pytest.mark.parametrize(
    ("ids", "confirmations"), [([None] * 6, 0), (list("abcdef"), 0), (["a", "b", None, None, "c", None], 2)], ids=str
)
@simulated(seeds=1, faults=())
async def test_only_the_first_message_after_one_with_an_id_waits_for_the_store(world, monkeypatch, ids, confirmations):
    save, saved = RetryingStore.save, []
    monkeypatch.setattr(RetryingStore, "save", lambda *arguments: saved.append(arguments[1]) or save(*arguments))
    ledger = await Ledger(world).prepare()
    ledger.start(ledger.note)
    await ledger.send(*ids)
    assert saved.count(Progress()) == confirmations
