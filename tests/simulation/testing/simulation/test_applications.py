"""Unmodified applications and client libraries in the simulator. What cannot run there fails with a sentence."""

from __future__ import annotations

import asyncio
import importlib
import os
import re
import signal
import subprocess
import sys

import aiohttp
import aiohttp.web
import confluent_kafka
import httpx
import pytest
import redis.asyncio
import uvloop
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from faststream import FastStream
from faststream.kafka import KafkaBroker

from tautolog.testing import assert_holds
from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.run import Settings


@pytest.fixture
def failure(tmp_path):
    """Run a test once, and return the text of its failure. It is empty if the test passes."""

    def run(test, **settings):
        text = Explorer(test, Settings(seeds=1, **settings), "test", tmp_path).explore().failure
        print(text)  # noqa: T201  # pytest cuts the values of a failed assertion, but not the output
        return text

    return run


@pytest.mark.slow
def test_redis_client_runs(failure):
    async def test(world):
        server = await world.redis()
        client = redis.asyncio.from_url(server.url, decode_responses=True)
        assert (await client.info("memory"))["maxmemory_policy"] == "noeviction"
        assert await client.eval("return cjson.encode({{}, {a = {}}, 'x'})", 0) == '[{},{"a":{}},"x"]'
        await client.set("kept", 1)
        server.restart()
        await asyncio.sleep(1)
        assert await client.get("kept") == "1"

    assert not failure(test, faults=())


@pytest.mark.slow
@pytest.mark.parametrize(("acks", "found"), [(1, "pears was acknowledged at offset 1 of orders-0"), ("all", "")])
def test_history_shows_whether_records_survive_the_leader(failure, acks, found):
    async def test(world):
        cluster = await world.kafka(brokers=3, topics={"orders": 1})
        history, leader = cluster.history(), cluster.leader("orders")
        async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap, acks=acks) as producer:
            await producer.send_and_wait("orders", b"apples")
            await asyncio.sleep(1)
            leader.cut_off()
            await producer.send("orders", b"pears")
            await world.until(lambda: cluster.leader("orders") is not leader)
            leader.resume()
        assert_holds(history)

    text = failure(test, faults=())
    assert found in text
    assert bool(text) == bool(found)


@pytest.mark.slow
def test_history_holds_with_aborted_records_and_right_after_a_power_cut(failure):
    async def test(world):
        cluster = await world.kafka(brokers=3, topics={"orders": 1})
        history, options = cluster.history(), {"bootstrap_servers": cluster.bootstrap}
        errors = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
        async with AIOKafkaProducer(transactional_id="t", compression_type="gzip", **options) as producer:
            for end in producer.commit_transaction, producer.abort_transaction:
                await producer.begin_transaction()
                await producer.send_and_wait("orders", b"apples" * 100)
                await end()
        async with AIOKafkaProducer(acks=0, **options) as producer:
            await producer.send_and_wait("orders", b"pears")
            await asyncio.sleep(1)
        options |= {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
        async with AIOKafkaConsumer("orders", **options) as consumer:
            [records] = (await consumer.getmany(timeout_ms=5000)).values()
        assert (len(records), errors) == (2, [])
        for broker in cluster.brokers:
            broker.power_off()
            broker.restart()
        await world.healed()
        assert_holds(history)

    assert not failure(test, faults=(), limit_seconds=60)


@pytest.mark.slow
def test_picture_shows_more_than_the_first_word_of_a_record(failure, tmp_path):
    async def test(world):
        cluster = await world.kafka()
        async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer:
            await producer.send_and_wait("orders", b"order 17")
        pytest.fail("draw it")

    assert "draw it" in failure(test)
    assert "write order 17" in (tmp_path / ".tautolog/test-0.html").read_text(encoding="utf-8")


@pytest.mark.slow
def test_wrong_arguments_are_refused(failure):
    async def test(world):
        with pytest.raises(ValueError, match="Unknown broker config name: partitions"):
            await world.kafka(settings={"partitions": 3})
        with pytest.raises(ValueError, match="at least one broker"):
            await world.kafka(brokers=0)
        await world.kafka(settings={"num.partitions": 3})
        with pytest.raises(RuntimeError, match="a world has one Kafka cluster"):
            await world.kafka()
        with pytest.raises(TypeError, match="needs a function"):
            world.host("service").run(asyncio.Future())

    assert not failure(test)


@pytest.mark.slow
def test_healed_waits_for_a_long_time_of_faults(failure):
    async def test(world):
        world.host("service").run(lambda: asyncio.sleep(1))
        await world.healed()
        assert world.now > 310

    assert not failure(test, fault_seconds=310)


@pytest.mark.slow
@pytest.mark.parametrize("error", ["SystemExit", "CancelledError"])
def test_exit_or_cancellation_of_the_test_is_a_normal_failure(failure, error):
    async def test(world):
        if error == "SystemExit":
            sys.exit(0)
        asyncio.current_task().cancel()
        await asyncio.sleep(1)

    found = failure(test)
    assert error in found
    assert "test-0.html" in found


@pytest.mark.slow
def test_faststream_application_runs(failure):
    async def test(world):
        cluster = await world.kafka(topics={"orders": 1, "bills": 1})
        bills = []

        async def service():
            broker = KafkaBroker(cluster.bootstrap, logger=None)

            @broker.subscriber("orders", group_id="billing", auto_offset_reset="earliest")
            @broker.publisher("bills")
            async def bill(order: int) -> int:
                return 10 * order

            @broker.subscriber("bills", group_id="books", auto_offset_reset="earliest")
            async def book(amount: int) -> None:
                bills.append(amount)

            await FastStream(broker, logger=None).run()

        world.host("service").run(service)
        async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer:
            for number in range(3):
                await producer.send_and_wait("orders", b"%d" % number)
        assert await world.until(lambda: len(bills) >= 3)
        assert sorted(set(bills)) == [0, 10, 20]

    assert not failure(test)


@pytest.mark.slow
@pytest.mark.parametrize("library", ["aiohttp", "httpx"])
def test_web_client_runs_and_sees_a_killed_server(failure, library):
    async def get(url):
        if library == "httpx":
            async with httpx.AsyncClient() as client:
                return (await client.get(url)).text
        async with aiohttp.ClientSession() as client, client.get(url) as answer:
            return await answer.text()

    async def serve():
        async def hello(request):
            return aiohttp.web.Response(text=f"hello {request.query['name']}")

        application = aiohttp.web.Application()
        application.router.add_get("/", hello)
        runner = aiohttp.web.AppRunner(application)
        await runner.setup()
        await aiohttp.web.TCPSite(runner, port=8080).start()
        await asyncio.Event().wait()

    async def test(world):
        server = world.host("server").run(serve)
        await asyncio.sleep(1)
        assert await get("http://server:8080/?name=Ada") == "hello Ada"
        server.kill()
        with pytest.raises((aiohttp.ClientConnectionError, httpx.ConnectError)):
            await get("http://server:8080/?name=Ada")

    assert not failure(test, faults=())


INSTEAD = "cannot run in the simulator: test it with the fixture `kafka` or `kafka_cluster`"
UNSUPPORTED = {
    "a subprocess": lambda: subprocess.run(["true"], check=False),
    "a pipe": lambda: os.pipe(),  # noqa: PLW0108  # as for uvloop
    "a socket of the family AF_UNIX": lambda: redis.Redis(unix_socket_path="redis.sock").ping(),
    "signal.alarm": lambda: signal.alarm(1),
    "psycopg.connect": lambda: importlib.import_module("psycopg").connect("host=test"),
    "confluent_kafka.ShareConsumer": lambda: confluent_kafka.ShareConsumer({"group.id": "g"}),
    "a subprocess cannot": lambda: asyncio.create_task(asyncio.create_subprocess_exec("true")),
    "uvloop.install": lambda: uvloop.install(),  # noqa: PLW0108  # the simulator replaces the name in the module
}


@pytest.mark.slow
@pytest.mark.parametrize("what", UNSUPPORTED)
def test_what_cannot_be_simulated_names_the_fixture_over_tcp(failure, what):
    async def program():
        UNSUPPORTED[what]()
        await asyncio.sleep(1)

    async def test(world):
        world.host("service").run(program)
        await asyncio.sleep(10)

    found = failure(test)
    assert f"\n{what}" in found
    assert INSTEAD in found
    line = re.search(r"(It is used in|The library \w+ does this for) \S*test_applications.py:\d+: \S", found)
    assert bool(line) == (what != "a subprocess cannot")  # its task has no code of the test


@pytest.mark.slow
def test_refusal_names_the_library_and_the_line_of_the_test(failure):
    async def test(world):
        redis.Redis(unix_socket_path="redis.sock").ping()

    line = test.__code__.co_firstlineno + 1
    assert re.search(rf"The library redis does this for \S+\.py:{line}: redis.Redis\(unix", failure(test))


async def import_worker():
    del sys.modules["tautolog.worker"]
    importlib.import_module("tautolog.worker")


@pytest.mark.slow
@pytest.mark.parametrize("place", ["world", "test", "program"])
def test_missing_extra_is_one_sentence(failure, tmp_path, place):
    importlib.import_module("tautolog.worker")

    async def test(world):
        sys.modules.update(fakeredis=None, aiokafka=None)  # the run has a process of its own
        sys.modules.pop("tautolog.testing.simulation.redis", None)
        sys.modules.pop("tautolog.testing.simulation.runtime.redis")
        if place == "program":
            world.host("service").run(import_worker)
            await asyncio.sleep(10)
        else:
            await (world.redis() if place == "world" else import_worker())

    extra = "testing" if place == "world" else "worker"
    assert re.fullmatch(rf".* needs .*: run `.*pip install .*` for the {extra} extra\.", failure(test))
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
@pytest.mark.parametrize("library", ["redis", "httpx"])
def test_tls_names_the_fixture_over_tcp(failure, library):
    async def test(world):
        await world.redis()
        if library == "redis":
            await redis.asyncio.from_url("rediss://redis:6379").ping()
        async with httpx.AsyncClient() as client:
            await client.get("https://redis:6379")

    assert f"\nTLS {INSTEAD}" in failure(test)
