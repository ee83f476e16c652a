"""Batches and the order of jobs when messages arrive one by one, when keys repeat, and when many messages fail."""

from __future__ import annotations

import asyncio
import random
from collections import Counter

import pytest
from aiokafka import AIOKafkaConsumer

from support.sizes import sweep
from support.unruly.scenario import BROKER
from support.workers import running
from tautolog.testing import simulated
from tautolog.worker import Reject, Retry, Worker
from tautolog.worker.dead_letters import DeadLetters
from tautolog.worker.store.memory import MemoryStore

pytestmark = pytest.mark.slow
calm = simulated(seeds=1, faults=())


async def worker_with(world, topics, **settings):
    cluster = await world.kafka(1, topics, BROKER)
    return Worker("shop", bootstrap=cluster.bootstrap, **{"store": "memory:", **settings})


async def fill(worker, topic, values, **fields):
    await asyncio.gather(*(worker.send(topic, value, **fields) for value in values))


@calm
async def test_messages_that_fail_again_and_again_leave_half_of_the_rate_to_good_ones(world):
    worker = await worker_with(world, {"hooks": 1})
    calls = []

    @worker.on("hooks", rate=5, retries=1000, first_delay=1, longest_delay=2)
    async def call(hook):
        calls.append(hook.value)
        if hook.value == b"down":
            raise Retry

    await fill(worker, "hooks", [b"down"] * 20 + [b"up"] * 30)
    async with running(worker):
        await world.until(lambda: len(calls) >= 2 * 50)
    assert calls.count(b"up") == 30


@sweep()
@pytest.mark.parametrize(("tasks", "limit"), [(1, None), (4, None), (16, 2)])
@calm
async def test_retries_that_run_into_a_timeout_leave_time_to_good_messages(world, tasks, limit):
    """If each good message had to take turns with one retry, they would need 50 s or more."""
    worker = await worker_with(world, {"hooks": 1}, concurrency=tasks, stop_seconds=0)
    attempts, good = Counter(), []

    @worker.on("hooks", concurrency=limit, timeout=2, retries=1000, first_delay=0.1, longest_delay=0.1)
    async def call(hook):
        if hook.value == b"down":
            attempts[hook.attempt] += 1
            await asyncio.Event().wait()
        await asyncio.sleep(0.03)
        good.append(hook.offset)

    await fill(worker, "hooks", [b"down"] * 8)
    async with running(worker):
        await world.until(lambda: attempts[1] == 8 and attempts[2])
        await fill(worker, "hooks", [b"up"] * 100)
        assert await world.until(lambda: len(good) == 100, 10)


@pytest.mark.parametrize("other_topics", [0, 1])
@calm
async def test_retry_waits_for_no_backlog_of_any_partition(world, other_topics):
    worker = await worker_with(world, {"orders": 2, "idle": 1}, concurrency=2)
    failed, delays = {}, []

    @worker.on("orders")
    async def bill(order):
        if order.attempt > 1:
            delays.append(world.now - failed[order.place])
        elif order.offset == 0:
            failed[order.place] = world.now
            raise Retry(after=1)
        await asyncio.sleep(0.1)

    if other_topics:
        worker.on("idle")(print)
    for partition in range(2):
        await fill(worker, "orders", range(100), partition=partition)
    async with running(worker):
        await world.until(lambda: len(delays) == 2)
    assert max(delays) < 1.5


@calm
async def test_transactional_worker_writes_its_records_during_a_backlog_with_repeated_keys(world):
    worker = await worker_with(world, {"orders": 1, "invoices": 1}, guarantee="transactional")
    chance, handled = random.Random(1), []

    @worker.on("orders")
    async def bill(order):
        await asyncio.sleep(0.1)
        await worker.send("invoices", order.value)
        handled.append(order.offset)

    await asyncio.gather(*(worker.send("orders", number, key=str(chance.randrange(400))) for number in range(1200)))
    async with running(worker):
        await world.until(lambda: len(handled) >= 300)
    settings = {"auto_offset_reset": "earliest", "isolation_level": "read_committed"}
    async with AIOKafkaConsumer("invoices", bootstrap_servers=worker.bootstrap, **settings) as consumer:
        (invoices,) = (await consumer.getmany(timeout_ms=2000)).values()
    assert 0.9 * len(handled) <= len(invoices) < 600


@calm
async def test_new_key_waits_for_few_starts_of_twenty_busy_keys(world):
    worker = await worker_with(world, {"jobs": 1}, stop_seconds=0)
    keys = []

    @worker.on("jobs")
    async def run(job):
        keys.append(job.key)
        await asyncio.sleep(0.1)

    await asyncio.gather(*(worker.send("jobs", number, key=str(number % 20)) for number in range(1000)))
    async with running(worker):
        await world.until(lambda: len(keys) >= 100)
        await worker.send("jobs", 0, key="small")
        before = len(keys)
        await world.until(lambda: b"small" in keys)
    assert keys.index(b"small") - before <= 32


@pytest.mark.parametrize("rate", [None, 1])
@calm
async def test_batch_takes_the_messages_that_have_arrived_while_it_waited(world, rate):
    worker = await worker_with(world, {"events": 1})
    batches = []

    @worker.on("events", batch=30, rate=rate)
    async def insert(events):
        batches.append([event.data for event in events])
        await asyncio.sleep(0 if rate else 1)

    async with running(worker):
        await worker.send("events", 0)
        await world.until(lambda: batches)
        for number in range(1, 100):
            await worker.send("events", number)
            await asyncio.sleep(0.015)
        assert await world.until(lambda: sum(map(len, batches)) == 100, 4)
    assert [number for batch in batches for number in batch] == list(range(100))
    assert list(map(len, batches)) == [1, 30, 30, 30, 9]


@calm
async def test_batch_waits_for_no_further_message_and_its_retry_takes_none(world):
    """A later message would use up retries for a failure that it has had no part in."""
    worker = await worker_with(world, {"events": 1})
    calls = []

    @worker.on("events", batch=30)
    async def insert(events):
        calls.append([(event.data, event.attempt) for event in events])
        if len(calls) == 2:
            raise Retry(after=1)

    async with running(worker):
        await worker.send("events", 0)
        await world.until(lambda: calls)
        await worker.send("events", 1)
        assert await world.until(lambda: len(calls) == 2, 0.2)
        for number in (2, 3):
            await worker.send("events", number)
            await asyncio.sleep(0.1)
        await world.until(lambda: len(calls) == 4)
    assert calls == [[(0, 1)], [(1, 1)], [(1, 2)], [(2, 1), (3, 1)]]


@pytest.mark.parametrize("expired", [False, True])
@calm
async def test_dead_letters_share_saves_and_each_is_saved_before_it_is_written(world, monkeypatch, expired):
    worker = await worker_with(world, {"hooks": 2, "hooks.dead": 2})
    saves, saved, written = [], set(), []
    save, send = MemoryStore.save, DeadLetters.send

    async def save_slowly(store, progress, held):
        await asyncio.sleep(0.01)
        await save(store, progress, held)
        if letters := {(log.number, offset) for log, dead in progress.dead.items() for offset in dead}:
            saves.append(letters)
            saved.update(letters)

    async def send_if_saved(dead_letters, message, *arguments):
        assert (message.partition, message.offset) in saved
        await send(dead_letters, message, *arguments)
        written.append(message.place)

    monkeypatch.setattr(MemoryStore, "save", save_slowly)
    monkeypatch.setattr(DeadLetters, "send", send_if_saved)

    @worker.on("hooks", expires_after=0.001 if expired else None)
    async def call(_hook):
        raise Reject

    await fill(worker, "hooks", range(160))
    async with running(worker):
        await world.until(lambda: len(written) == 160)
    assert len(saves) <= 160 / 4
