"""Runs unmodified asyncio programs in the simulated world. The same seed gives the same run, also if programs are killed."""

import asyncio
import gc
import os
import random
import threading
import time
import uuid

import pytest
import redis.asyncio
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaError

from support.clusters.sim_lab import BROKER, Lab
from tautolog.sim.choices import Seeded
from tautolog.sim.world import World
from tautolog.testing.simulation.runtime.pinning import pinned

ORDERS = 40


def test_programs_get_simulated_clocks_and_random_numbers():
    def run(seed):
        seen = []

        async def program(_):
            await asyncio.sleep(2)
            seen.extend([time.time(), time.monotonic(), time.perf_counter_ns(), uuid.uuid4(), os.urandom(3)])
            seen.extend([random.random(), random.Random().random()])
            with pytest.raises(RuntimeError, match="no threads"):
                threading.Thread(target=print).start()

        world = World(Seeded(seed))
        with pinned(world):
            process = world.add_application("program", program)
            process.start()
            world.run_for(3000)
            process.main.result()
        return seen

    assert run(1) == run(1)
    assert run(1)[3:] != run(2)[3:]
    assert time.time() - run(1)[0] > 10_000_000  # the real clock is used again


def test_finally_block_of_a_killed_program_runs_on_its_own_loop():
    loops = []

    async def program(_):
        loops.append(asyncio.get_running_loop())
        try:
            await asyncio.sleep(10)
        finally:
            loops.append(asyncio.get_running_loop())
            await asyncio.gather(asyncio.sleep(1))

    with World(Seeded(1)) as world:
        world.add_application("program", program).start()
        world.run_for(1000)
    assert loops == [loops[0]] * 2


def shop(seed):
    """Kill the broker while aiokafka sends and reads. Return the sent and the read values, and a digest of the disk."""
    sent, got = [], []

    async def produce(_):
        producer = AIOKafkaProducer(
            bootstrap_servers=f"{BROKER}:9092", enable_idempotence=True, request_timeout_ms=3000
        )
        await producer.start()
        for number in range(ORDERS):
            stamp = int(time.time() * 1000)
            done = await producer.send_and_wait("orders", b"%d" % number, timestamp_ms=stamp)
            sent.append((number, done.offset, stamp))
            await asyncio.sleep(random.random() / 4)
        await producer.stop()

    async def consume(_):
        consumer = AIOKafkaConsumer(
            "orders", bootstrap_servers=f"{BROKER}:9092", group_id="g", auto_offset_reset="earliest"
        )
        await consumer.start()
        while True:
            try:
                got.append((int((await consumer.getone()).value), time.monotonic()))
            except KafkaError:
                await asyncio.sleep(0.1)

    lab = Lab(seed=seed)
    with pinned(lab.world):
        for program in (produce, consume):
            lab.world.add_application(program.__name__, program).start()
        lab.run(3000)
        lab.fault("kill", BROKER, for_ms=1500)
        assert lab.until(lambda: {number for number, _ in got} == set(range(ORDERS)))
        return sent, got, lab.broker.disk.digest()


@pytest.mark.slow
def test_aiokafka_run_is_deterministic_and_loses_nothing():
    first = shop(1)
    assert [number for number, *_ in first[0]] == list(range(ORDERS))
    assert first == shop(1)


@pytest.fixture
def _collected():
    """A killed Redis client warns about its open connection when it is collected. Do that here, where the warning is ignored."""
    yield
    gc.collect()


@pytest.mark.usefixtures("_collected")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_redis_run_is_deterministic():
    async def serve(_):
        values = {}

        async def answer(reader, writer):
            while line := await reader.readline():
                words = []
                for _ in range(int(line[1:])):
                    size = int((await reader.readline())[1:])
                    words.append((await reader.readexactly(size + 2))[:-2])
                if words[0].upper() == b"INCR" or words[0].upper() == b"INCRBY":
                    values[words[1]] = values.get(words[1], 0) + 1
                    writer.write(b":%d\r\n" % values[words[1]])
                else:
                    writer.write(b"+OK\r\n")

        async with await asyncio.start_server(answer, port=6379) as server:
            await server.serve_forever()

    def run():
        seen = []

        async def count(_):
            client = redis.asyncio.Redis(host="redis", protocol=2, socket_timeout=1)
            for _ in range(20):
                seen.append((await client.incr("n"), time.monotonic()))
                await asyncio.sleep(0.1)

        world = World(Seeded(3))
        with pinned(world):
            server = world.add_application("redis", serve)
            server.start()
            client = world.add_application("client", count)
            client.start()
            world.run_for(1000)
            server.kill()
            world.run_for(500)
            server.start()
            assert world.run_for(60_000, client.main.done)
            client.main.result()
        return seen

    first = run()
    assert 10 <= max(value for value, _ in first) < 20  # the client reconnected, and the server had lost its data
    assert first == run()
