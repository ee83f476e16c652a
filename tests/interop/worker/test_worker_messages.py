"""A worker processes messages over TCP: order, commits, retries, dead letters, batches."""

from __future__ import annotations

import asyncio
import gc
import threading

import pytest

from support.wire.raw_client import RawClient
from support.workers import Environment, running, until
from tautolog.worker import Message, Reject


@pytest.fixture
def env(bootstrap):
    return Environment(bootstrap)


def test_keys_run_concurrently_and_each_in_order(env):
    """One partition has eight keys. The handlers continue only when all eight run at the same time."""
    together, seen = asyncio.Barrier(8), []

    async def scenario():
        await env.create()
        await env.send(*((b"%d" % (n % 8), b"%d" % n) for n in range(40)))
        worker = env.worker(concurrency=8)

        @worker.on(env.topic)
        async def process(order):
            await together.wait()
            seen.append((order.key, int(order.value)))

        async with running(worker):
            await until(lambda: len(seen) == 40)

    asyncio.run(scenario())
    for key in {key for key, _ in seen}:
        numbers = [number for one, number in seen if one == key]
        assert numbers == sorted(numbers)


def test_offset_of_a_running_message_is_not_committed(env):
    async def scenario():
        await env.create()
        await env.send(*((b"%d" % n, b"%d" % n) for n in range(10)))
        worker, free, seen = env.worker(), asyncio.Event(), []

        @worker.on(env.topic)
        async def process(order):
            if order.offset == 3:
                await free.wait()
            seen.append(order.offset)

        async with running(worker):
            await until(lambda: len(seen) == 9)
            await until(lambda: reached(env, 3))
            await asyncio.sleep(0.5)  # two more rounds of saving
            assert await env.committed() == {0: 3}
            free.set()
            await until(lambda: reached(env, 10))

    asyncio.run(scenario())


async def reached(env, offset):
    return await env.committed() == {0: offset}


def test_only_the_failed_key_waits_for_its_retry(env):
    async def scenario():
        await env.create()
        await env.send((b"bad", b"0"), (b"bad", b"1"), *((b"good", b"%d" % n) for n in range(2, 6)))
        worker, seen = env.worker(), []

        @worker.on(env.topic, first_delay=1.0)
        async def process(order):
            seen.append((order.offset, order.attempt))
            if order.offset == 0 and order.attempt < 3:
                raise OSError("the database is away")

        async with running(worker):
            await until(lambda: (1, 1) in seen)
        return seen

    seen = asyncio.run(scenario())
    assert seen == [(0, 1), *((n, 1) for n in range(2, 6)), (0, 2), (0, 3), (1, 1)]


def test_message_without_key_and_value_is_dead_lettered(env):
    async def scenario():
        await env.create()
        host, port = env.bootstrap.split(":")
        with RawClient((host, int(port))) as client:
            client.produce(env.topic, [None])
        worker = env.worker()

        @worker.on(env.topic)
        async def process(order):
            raise Reject("it is empty")

        async with running(worker):
            return await env.read(f"{env.topic}.dead", 1)

    (letter,) = asyncio.run(scenario())
    assert (letter.key, letter.value) == (None, b"")


def test_message_is_dead_lettered_after_the_last_retry(env):
    """It has the original key, value and headers, and the headers of KIP-1191. The worker creates the topic."""

    async def scenario():
        await env.create()
        await env.send((b"alice", b"\xff", [("source", b"shop")]), (b"alice", b"fine"))
        worker, runs = env.worker(), []

        @worker.on(env.topic, retries=2, first_delay=0.01)
        async def process(order):
            runs.append((order.offset, order.attempt))
            if order.offset == 0:
                raise ValueError("no such\ncustomer")

        async with running(worker):
            (letter,) = await env.read(f"{env.topic}.dead", 1)
            await until(lambda: reached(env, 2))
        return runs, letter

    runs, letter = asyncio.run(scenario())
    assert runs == [(0, 1), (0, 2), (0, 3), (1, 1)]
    assert (letter.key, letter.value) == (b"alice", b"\xff")
    headers = dict(letter.headers)
    assert headers.pop("tautolog.id.record").startswith(headers["tautolog.id"] + b":0:")
    assert headers.pop("tautolog.id").endswith(b":0:0")
    assert headers == {
        "source": b"shop",
        "__dlq.errors.topic": env.topic.encode(),
        "__dlq.errors.partition": b"0",
        "__dlq.errors.offset": b"0",
        "__dlq.errors.group": env.group.encode(),
        "__dlq.errors.delivery.count": b"3",
        "__dlq.errors.message": b"ValueError: no such customer",
    }


def test_rejected_and_invalid_messages_are_not_retried(env):
    async def scenario():
        await env.create()
        await env.send((b"a", b"{"), (b"b", b"{}"), (b"c", b"3"))
        worker, runs = env.worker(), []

        @worker.on(env.topic, dead_letter=f"{env.topic}-rejected")
        async def process(order):
            runs.append(order.offset)
            if order.json() == 3:
                raise Reject("not an object")

        async with running(worker):
            letters = await env.read(f"{env.topic}-rejected", 2)
        return runs, letters

    runs, letters = asyncio.run(scenario())
    assert sorted(runs) == [0, 1, 2]
    reasons = {letter.value: dict(letter.headers)["__dlq.errors.message"] for letter in letters}
    assert reasons[b"3"] == b"Reject: not an object"
    assert b"not JSON" in reasons[b"{"]


def test_failed_message_does_not_affect_the_rest_of_its_batch(env):
    async def scenario():
        await env.create()
        await env.send(*((None, b"%d" % n) for n in range(250)))
        worker, sizes, done = env.worker(), [], []

        @worker.on(env.topic, batch=100, retries=1, first_delay=0.01)
        async def process(orders):
            sizes.append(len(orders))
            if any(order.value == b"42" for order in orders):
                raise ValueError("42")
            done.extend(int(order.value) for order in orders)

        async with running(worker):
            (letter,) = await env.read(f"{env.topic}.dead", 1)
            await until(lambda: reached(env, 250))
        return sizes, done, letter

    sizes, done, letter = asyncio.run(scenario())
    assert letter.value == b"42"
    assert done == [n for n in range(250) if n != 42]
    assert sizes == [100, *[1] * 100, 100, 50]


def test_normal_function_runs_in_a_thread(env):
    async def scenario():
        await env.create()
        await env.send(*((b"%d" % n, b"") for n in range(4)))
        worker, together, threads = env.worker(concurrency=4), threading.Barrier(4), set()

        @worker.on(env.topic)
        def process(order):
            together.wait(20)
            threads.add(threading.get_ident())

        async with running(worker):
            await until(lambda: reached(env, 4))
        return threads

    assert len(asyncio.run(scenario()) - {threading.get_ident()}) == 4


def test_slow_partition_is_read_up_to_its_limit_and_others_continue(env):
    """10 MB of messages wait. Only one fetch of 1 MB and the messages below the limit are in memory."""
    env.partitions = 2

    async def scenario():
        await env.create()
        await env.send(*((b"slow", b"x" * 50_000) for _ in range(200)), partition=0)
        worker, free, seen = env.worker(in_flight=5), asyncio.Event(), []

        @worker.on(env.topic)
        async def process(order):
            if order.partition == 0:
                await free.wait()
            seen.append(order.partition)

        async with running(worker):
            for _ in range(20):
                await env.send((b"quick", b""), partition=1)
            await until(lambda: len(seen) == 20)
            alive = [(one.topic, one.partition) for one in gc.get_objects() if isinstance(one, Message)]
            free.set()
            await until(lambda: len(seen) == 220)
        return alive.count((env.topic, 0))

    assert 5 <= asyncio.run(scenario()) <= 30
