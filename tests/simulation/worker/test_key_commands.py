"""A worker's side of `tautolog keys`, and its warning about delayed messages without a handler."""

from __future__ import annotations

import asyncio
import uuid

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewTopic

from support.sizes import sweep
from support.worker_world.tenants import Tenants
from tautolog.client.key_commands import (
    DONE,
    FAILED,
    GIVE_UP,
    LIST,
    PENDING,
    REQUESTS,
    RESPONSES,
    RETRY,
    Request,
    Response,
    encode,
    parse,
    topic_of,
)
from tautolog.testing import simulated
from tautolog.worker import Worker
from tautolog.worker.handling import outages

pytestmark = pytest.mark.slow
TOPIC = topic_of("shop")


async def create_topic(tenants):
    admin = AIOKafkaAdminClient(bootstrap_servers=tenants.bootstrap)
    await admin.start()
    await admin.create_topics([NewTopic(TOPIC, 2, 1)])
    await admin.close()


async def ask(tenants, action, key="", offset=0, seconds=40):
    """Repeat a request as the command does. Return the last response, with the keys of all."""
    request, response, keys = Request(uuid.uuid4().hex, action, "orders:0", key, offset), None, {}
    async with (
        AIOKafkaProducer(bootstrap_servers=tenants.bootstrap) as producer,
        AIOKafkaConsumer(bootstrap_servers=tenants.bootstrap, auto_offset_reset="earliest") as consumer,
    ):
        consumer.assign([TopicPartition(TOPIC, RESPONSES)])
        for _ in range(seconds):
            for value in b"[", b'{"offset": null}', encode(Request(partition="orders:x")), encode(request):
                await producer.send(TOPIC, value, partition=REQUESTS)
            await asyncio.sleep(1)
            for record in (await consumer.getmany()).get(TopicPartition(TOPIC, RESPONSES), ()):
                if (parsed := parse(Response, record.value)).id == request.id:
                    response = parsed
                    keys |= {waiting.key: waiting for waiting in parsed.keys}
                    if response.state != PENDING:
                        return response, keys
    return response, keys


async def waiting_tenants(world, keys, settings=(), **options):
    tenants = await Tenants.create(world, down=set(keys), delay=3600, **options)
    await create_topic(tenants)
    await tenants.send(keys)
    tenants.start(**{"in_flight": 60, **dict(settings)})
    await asyncio.sleep(5)
    return tenants


@pytest.mark.quick
@simulated(seeds=1, faults=())
async def test_keys_are_listed_and_one_is_retried(world):
    tenants = await waiting_tenants(world, ["down"] * 100 + [f"down-{number}" for number in range(30)])
    response, keys = await ask(tenants, LIST)
    down = keys["down"]
    assert (response.state, response.end, len(keys)) == (DONE, 130, 31)
    assert (down.topic, down.offset, down.queued, down.attempt, down.reason) == (
        "orders",
        0,
        100,
        2,
        "Retry: it is down",
    )
    assert 3_500_000 < down.wait_ms < 3_600_000
    response, _ = await ask(tenants, RETRY, "down")
    assert (response.state, response.text) == (FAILED, "was retried, and waits again: Retry: it is down")
    await asyncio.sleep(3)
    assert tenants.failures["down"] == 2, "the repeats of a request cause no further attempt"
    tenants.down = set()
    assert (await ask(tenants, RETRY, "down"))[0].state == DONE
    assert await world.until(lambda: tenants.done == list(range(100)), 5)


@sweep()
@pytest.mark.parametrize("guarantee", ["at-least-once", "lease", "inbox", "transactional"])
@simulated(seeds=1, faults=())
async def test_giving_up_takes_only_the_queued_messages_of_one_key(world, guarantee):
    store = (await world.redis()).url
    tenants = await waiting_tenants(world, ["down"] * 100 + ["other"] * 3, {"guarantee": guarantee}, store=store)
    tenants.down = {"other"}
    await tenants.send(["down"])
    response, _ = await ask(tenants, GIVE_UP, "down", 103)
    assert (response.state, response.letters) == (DONE, 100)
    letters = await tenants.records("orders.dead")
    assert [int(letter.value) for letter in letters] == list(range(100))
    assert {dict(letter.headers)["__dlq.errors.message"] for letter in letters} == {b"an operator has given up its key"}
    assert (tenants.done, tenants.failures) == ([103], {"down": 1, "other": 1})


@simulated(seeds=1, faults=())
async def test_giving_up_is_not_done_before_its_transaction_is_committed(world):
    tenants = await waiting_tenants(world, ["other", "down"], {"guarantee": "transactional"})
    response, _ = await ask(tenants, GIVE_UP, "down", 2, seconds=8)
    assert (response.state, "transaction" in response.text) == (PENDING, True)


@simulated(seeds=1, faults=())
async def test_next_owner_goes_on_with_giving_up_also_during_an_attempt(world):
    quick = {"kafka": {"session_timeout_ms": 6000, "heartbeat_interval_ms": 1000}}
    tenants = await waiting_tenants(world, ["down"] * 100, quick)
    world.host("pod").kill()
    tenants.seconds["down"] = 10
    tenants.start("next", in_flight=20, **quick)
    response, _ = await ask(tenants, GIVE_UP, "down", 100)
    assert (response.state, len(await tenants.records("orders.dead")), tenants.done) == (DONE, 100, [])


@simulated(seeds=1, faults=())
async def test_worker_that_was_frozen_ignores_a_command_that_has_failed(world):
    tenants = await waiting_tenants(world, ["down"] * 3, {"kafka": {"session_timeout_ms": 60_000}})
    await ask(tenants, LIST)
    world.host("pod").pause()
    assert await ask(tenants, GIVE_UP, "down", 3, seconds=15) == (None, {})
    world.host("pod").resume()
    _, keys = await ask(tenants, LIST)
    assert keys["down"].queued == 3


@simulated(seeds=1, faults=())
async def test_keys_that_a_circuit_breaker_holds_back_can_be_retried_and_given_up(world, monkeypatch):
    monkeypatch.setattr(outages, "PROBE_SECONDS", 1000)
    tenants = await waiting_tenants(world, [f"down-{number}" for number in range(20)], wait_on=ConnectionError)
    _, keys = await ask(tenants, LIST)
    assert keys["down-3"].reason == "a dependency is down: ConnectionError: it is down"
    assert (await ask(tenants, GIVE_UP, "down-3", 20))[0].letters == 1
    tenants.down = set()
    assert (await ask(tenants, RETRY, "down-4", 4))[0].state == DONE
    assert await world.until(lambda: len(tenants.done) == 19, 5)


@simulated(seeds=1, faults=())
async def test_worker_names_the_delayed_messages_of_a_removed_handler(world, caplog):
    tenants = await Tenants.create(world, down=set(), delayed=True)

    async def warnings_of_a_worker_without_the_handler():
        tenants.workers[-1].stop()
        await asyncio.sleep(3)
        caplog.clear()
        worker = Worker("shop", bootstrap=tenants.bootstrap, store="memory:")
        worker.on("effects")(lambda _: None)
        world.host(f"without-{len(tenants.workers)}").run(worker.run)
        await asyncio.sleep(10)
        worker.stop()
        await asyncio.sleep(3)
        return [record.getMessage() for record in caplog.records if "no handler" in record.getMessage()]

    tenants.start()
    await tenants.send(["soon"] * 2, delay_ms=2000)
    await tenants.send(["later"] * 3, delay_ms=40_000)
    assert await world.until(lambda: len(tenants.done) == 2, 15)
    (line,) = await warnings_of_a_worker_without_the_handler()
    assert line.startswith("this worker has no handler for orders, which has 3 delayed messages")
    tenants.start("again")
    await tenants.recover(world, 60)
    assert await warnings_of_a_worker_without_the_handler() == []
