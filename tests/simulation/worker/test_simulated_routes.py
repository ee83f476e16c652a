"""Routes copy each record once, in the order of its key and never early, while brokers and routers fail."""

import asyncio
import time

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import KafkaError

from support.sizes import seeds
from tautolog.testing import simulated
from tautolog.worker.routes.copying import worker_for
from tautolog.worker.routes.file import parse
from tautolog.worker.store.memory import MemoryStore

RECORDS = 40
ROUTES = parse(
    {
        "group": "routes",
        "route": [
            {"from": "events", "key_pattern": "*.0", "to": ["even", "both"]},
            {"from": "events", "key": "1.1", "to": "both"},
        ],
    }
)
KEYS = [b"%d.%d" % (number % 3, number % 2) for number in range(RECORDS)]
EXPECTED = {
    "even": [number for number, key in enumerate(KEYS) if key.endswith(b"0")],
    "both": [number for number, key in enumerate(KEYS) if key.endswith(b"0") or key == b"1.1"],
    "events.dead": [number for number, key in enumerate(KEYS) if key in {b"0.1", b"2.1"}],
}


@pytest.mark.slow
@simulated(seeds=seeds(1, 20))
async def test_each_record_is_copied_once(world):
    cluster = await world.kafka(brokers=3, topics={"events": 2, **dict.fromkeys(EXPECTED, 2)})
    kafka = {"session_timeout_ms": 6000, "heartbeat_interval_ms": 1000}
    settings = {"bootstrap": cluster.bootstrap, "store": "memory:", "stop_seconds": 5, "kafka": kafka}
    for host in ("router-1", "router-2"):
        world.host(host).run(lambda: worker_for(ROUTES, **settings).run())
    due, sent = {}, []
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap, enable_idempotence=True) as producer:
        for number, key in enumerate(KEYS):
            if number % 5 == 0:
                due[number] = int((time.time() + number) * 1000)
            headers = [("tautolog.deliver_at", b"%d" % due[number])] if number in due else []
            while number not in sent:
                try:
                    await producer.send_and_wait("events", b"%d" % number, key, headers=headers)
                    sent.append(number)
                except KafkaError:
                    await asyncio.sleep(0.5)
            await asyncio.sleep(0.5)
    await world.healed()
    found = {topic: [] for topic in EXPECTED}
    reading = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
    async with AIOKafkaConsumer(*EXPECTED, bootstrap_servers=cluster.bootstrap, **reading) as consumer:
        for _ in range(sum(map(len, EXPECTED.values()))):
            record = await asyncio.wait_for(consumer.getone(), 240)
            found[record.topic].append(int(record.value))
            assert record.timestamp >= due.get(int(record.value), 0)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(consumer.getone(), 10)
    assert {topic: sorted(numbers) for topic, numbers in found.items()} == EXPECTED
    at_once = [number for number in found["both"] if number not in due]
    assert sorted(at_once, key=KEYS.__getitem__) == sorted(sorted(at_once), key=KEYS.__getitem__)


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_records_with_ids_need_one_call_of_the_store_for_each_batch(world, monkeypatch):
    calls, reserve = [], MemoryStore.reserve
    monkeypatch.setattr(MemoryStore, "reserve", lambda *arguments: calls.append(1) or reserve(*arguments))
    cluster = await world.kafka(brokers=1, topics={"events": 1, **dict.fromkeys(EXPECTED, 1)})
    async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap) as producer:
        for number in [*range(100), 7, 7, *range(100, 300), 7, 7, 300]:
            await producer.send("events", b"%d" % number, b"1.1", headers=[("tautolog.id", b"%d" % number)])
    world.host("router").run(lambda: worker_for(ROUTES, bootstrap=cluster.bootstrap, store="memory:").run())
    async with AIOKafkaConsumer("both", bootstrap_servers=cluster.bootstrap, auto_offset_reset="earliest") as consumer:
        assert [int((await consumer.getone()).value) for _ in range(301)] == list(range(301))
    assert len(calls) < 6
