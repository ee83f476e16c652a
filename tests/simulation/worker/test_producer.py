"""The worker's own producer writes each record once and in order, whatever becomes of its requests."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaConsumer
from aiokafka.partitioner import DefaultPartitioner

from support.sizes import seeds, size, sweep
from tautolog.client import partition_queue
from tautolog.core.controller import from_clock
from tautolog.protocol.messages.api_keys import INIT_PRODUCER_ID, METADATA, PRODUCE
from tautolog.protocol.records import codecs
from tautolog.testing import assert_holds, simulated
from tautolog.worker import SendError, Worker
from tautolog.worker.connections import producer
from tautolog.worker.connections.connection import BrokerConnection

pytestmark = pytest.mark.slow
calm = simulated(seeds=1, faults=())


async def read(cluster):
    async with AIOKafkaConsumer(
        "orders", bootstrap_servers=cluster.bootstrap, auto_offset_reset="earliest"
    ) as consumer:
        found = []
        while polled := await consumer.getmany(timeout_ms=2000):
            found += [record for records in polled.values() for record in records]
        return found


async def numbers(cluster):
    return [int(record.value) for record in await read(cluster)]


def requests_of_test(world):
    """A list that gets the API key of each later request from this host."""
    keys = []

    def note(pipe, data):
        if pipe.link.source == "test":
            keys.append(int.from_bytes(data[4:6]))

    world._world.network.observers.append(note)
    return keys


def limit_requests(world, most_bytes):
    """Act like `socket.request.max.bytes`: the connection is closed without an error code, as in an outage."""

    def check(pipe, data):
        if pipe.link.source == "test" and len(data) > most_bytes:
            pipe.stalled = True
            asyncio.get_running_loop().call_soon(pipe.connection.reset)

    world._world.network.observers.append(check)


@simulated(seeds=seeds(1, 5), faults=())
async def test_next_leader_recognizes_a_batch_whose_response_was_lost(world):
    cluster = await world.kafka(3, {"orders": 1})
    web, leader = Worker("web", bootstrap=cluster.bootstrap), cluster.leader("orders")
    await web.send("orders", 0)

    def hold_responses(pipe, _):
        pipe.stalled |= (pipe.link.source, pipe.link.target) == (leader.name, "test")

    world._world.network.observers.append(hold_responses)
    requests, calls = requests_of_test(world), [web.send("orders", 1), web.send("orders", 2)]
    await asyncio.sleep(1)
    calls.append(web.send("orders", 3))
    leader.pause()
    await asyncio.gather(*calls)
    assert requests.count(PRODUCE) >= 3
    world._world.network.observers.remove(hold_responses)
    leader.kill()
    assert await numbers(cluster) == [0, 1, 2, 3]


@calm
async def test_slow_broker_gets_each_request_once(world):
    cluster = await world.kafka(1, {"orders": 1})
    web, requests = Worker("web", bootstrap=cluster.bootstrap), requests_of_test(world)
    for number in range(2):  # before the connections exist, and afterwards
        cluster.brokers[0].pause()
        call = web.send("orders", number)
        await asyncio.sleep(30)
        cluster.brokers[0].resume()
        await call
    assert (requests.count(INIT_PRODUCER_ID), requests.count(PRODUCE)) == (1, 2)
    assert await numbers(cluster) == [0, 1]


@pytest.mark.parametrize("epochs", [partition_queue.EPOCHS, 2])
@calm
async def test_refused_records_take_no_others_with_them(world, epochs, monkeypatch):
    monkeypatch.setattr(partition_queue, "EPOCHS", epochs)
    cluster = await world.kafka(1, {})
    await cluster.create_topic("orders", 1, {"cleanup.policy": "compact"})
    web, requests, keyless = Worker("web", bootstrap=cluster.bootstrap), requests_of_test(world), {0, 7, 8, 19}
    calls = [web.send("orders", number, key=None if number in keyless else str(number)) for number in range(20)]
    errors = await asyncio.gather(*calls, return_exceptions=True)
    assert {number for number, error in enumerate(errors) if error} == keyless
    assert "INVALID_RECORD" in str(errors[0])
    assert (requests.count(INIT_PRODUCER_ID) > 1) == (epochs == 2)
    assert await numbers(cluster) == sorted(set(range(20)) - keyless)


@calm
async def test_record_that_was_never_sent_is_dropped_with_its_call(world):
    """Or else a web server would collect records for as long as an outage lasts."""
    cluster = await world.kafka(1, {"orders": 1})
    web = Worker("web", bootstrap=cluster.bootstrap, kafka={"request_timeout_ms": 2000})
    await web.send("orders", 0)
    cluster.brokers[0].pause()
    for number in (1, 2):
        with pytest.raises(SendError, match="may still be written"):
            await web.send("orders", number)
    cluster.brokers[0].resume()
    await web.send("orders", 3)
    assert await numbers(cluster) == [0, 1, 3]


@calm
async def test_record_that_no_request_can_carry_does_not_block_its_partition(world):
    cluster = await world.kafka(1, {"orders": 1})
    limit_requests(world, 20_000)
    web = Worker("web", bootstrap=cluster.bootstrap, kafka={"request_timeout_ms": 2000})
    await web.send("orders", 0)
    with pytest.raises(SendError, match="may still be written"):
        await web.send("orders", b"1" * 30_000)
    await web.send("orders", 2)
    assert await numbers(cluster) == [0, 2]


@calm
async def test_partitions_take_turns_if_one_request_cannot_carry_them_all(world, monkeypatch):
    monkeypatch.setattr(producer, "REQUEST_BYTES", 19_000)
    cluster = await world.kafka(1, {"orders": 3})
    limit_requests(world, 20_000)
    web = Worker("web", bootstrap=cluster.bootstrap, kafka={"request_timeout_ms": 2000})
    calls = [web.send("orders", b"1" * 9000, partition=partition) for partition in [0, 1, 2] * 4]
    await calls[2]
    assert cluster._cluster.serving("orders", 0).node.replicas.get("orders", 0).log.end_offset < 4
    await asyncio.gather(*calls)


@calm
async def test_reason_for_a_wait_is_the_current_one(world, caplog):
    cluster = await world.kafka(1, {"orders": 1}, {"auto.create.topics.enable": False})
    web = Worker("web", bootstrap=cluster.bootstrap, kafka={"request_timeout_ms": 5000})
    with pytest.raises(SendError, match="does not exist"):
        await web.send("missing", 0)
    assert "wait for Kafka: topic missing does not exist" in caplog.text
    await web.send("orders", 0)
    cluster.brokers[0].pause()
    with pytest.raises(SendError, match=r"may still be written: no answer$"):
        await web.send("orders", 1)


@sweep()
@pytest.mark.parametrize("codec", ["gzip", "lz4", "snappy", "zstd"])
@calm
async def test_settings_keep_the_meaning_that_they_have_in_aiokafka(world, codec):
    cluster = await world.kafka(1, {"orders": 5})
    settings = {"compression_type": codec, "linger_ms": 3000, "max_batch_size": 1000}
    web, keys, began = Worker("web", bootstrap=cluster.bootstrap, kafka=settings), b"abcdefgh", world.now
    await asyncio.gather(*(web.send("orders", b"1", key=bytes([key])) for key in keys))
    assert 3 <= world.now - began < 4
    began, calls = world.now, [web.send("orders", b"1" * 400, partition=0) for _ in range(5)]
    await calls[3]
    assert world.now - began < 1
    await calls[4]
    partitions = {record.key: record.partition for record in await read(cluster) if record.key}
    assert partitions == {key: DefaultPartitioner()(key, range(5), ()) for key in (bytes([key]) for key in keys)}
    log = cluster._cluster.serving("orders", 0).node.replicas.get("orders", 0).log
    stored = [header for header, _ in log.reader.batches(0)][-3:]
    assert [(header.record_count, header.compression) for header in stored] == [
        (count, codecs.Codec[codec]) for count in (2, 2, 1)
    ]


@calm
async def test_history_has_the_sends_of_a_worker(world):
    cluster = await world.kafka(1, {"orders": 1})
    history = cluster.history()
    await Worker("web", bootstrap=cluster.bootstrap).send("orders", b"1")
    (record,) = await read(cluster)
    assert [name for name, _ in record.headers] == ["tautolog-record"]
    assert_holds(history)


async def replace(world, cluster, partitions):
    """Let a new cluster take the address."""
    (broker,) = cluster.brokers
    broker.kill()
    broker.process.disk.wipe()
    broker.restart()
    assert await world.until(cluster._cluster.has_all_brokers)
    await cluster.create_topic("orders", partitions)


def writers(cluster, partition):
    """The producer id, the epoch and the sequence of each batch."""
    log = cluster._cluster.serving("orders", partition).node.replicas.get("orders", partition).log
    return [(header.producer_id, header.producer_epoch, header.base_sequence) for header, _ in log.reader.batches(0)]


@pytest.mark.parametrize("old_begins", size([False], [False, True]))
@calm
async def test_producer_that_outlives_its_cluster_loses_no_record(world, old_begins, monkeypatch):
    monkeypatch.setattr(from_clock, "producer_id", lambda _: 0)  # as in Apache Kafka
    cluster = await world.kafka(1, {"orders": 2})
    old, new = (Worker(name, bootstrap=cluster.bootstrap) for name in ("old", "new"))
    for _ in range(10):
        await old.send("orders", -1, partition=0)
    assert writers(cluster, 0)[0] == (0, 0, 0)
    await replace(world, cluster, 2)
    for number, web in enumerate([old, new] * 10 if old_begins else [new, old] * 10):
        await web.send("orders", number, partition=number // 10)
    assert sorted(await numbers(cluster)) == list(range(20))
    assert len({producer_id for producer_id, _, _ in writers(cluster, 1)}) == 2


@calm
async def test_new_producer_id_of_one_partition_leaves_the_others_their_sequences(world, monkeypatch):
    """Only a higher epoch of the same id fences the late copy of an abandoned batch."""
    monkeypatch.setattr(from_clock, "producer_id", lambda _: 0)
    cluster = await world.kafka(1, {"orders": 3})
    old, new = (Worker(name, bootstrap=cluster.bootstrap) for name in ("old", "new"))
    for _ in range(3):
        await old.send("orders", 0, partition=0)
    await replace(world, cluster, 3)
    await new.send("orders", 0, partition=0)
    for partition in (1, 0, 1, 2):
        await old.send("orders", 0, partition=partition)
    assert writers(cluster, 0) == [(0, 0, 0), (1, 0, 0)]
    assert writers(cluster, 1) == [(0, 0, 0), (0, 0, 1)]
    assert writers(cluster, 2) == [(1, 0, 0)]


@calm
async def test_new_cluster_does_not_give_out_the_producer_ids_of_the_one_before_it(world):
    """With one id, the two would have the same sequence, and no error would tell them."""
    cluster = await world.kafka(1, {"orders": 1})
    old, new = (Worker(name, bootstrap=cluster.bootstrap) for name in ("old", "new"))
    await old.send("orders", -1)
    await replace(world, cluster, 1)
    for number, web in enumerate([new, old, new, old]):
        await web.send("orders", number)
    assert await numbers(cluster) == [0, 1, 2, 3]


@calm
async def test_topics_share_their_lookups_and_each_names_only_those_that_need_it(world, monkeypatch):
    cluster, topics = await world.kafka(1, {}), [f"tenant-{number}" for number in range(60)]
    web = Worker("web", bootstrap=cluster.bootstrap, kafka={"metadata_max_age_ms": 10_000})
    ask, lookups = BrokerConnection.ask, []

    async def ask_and_count(connection, api, request, seconds):
        if api.key == METADATA:
            lookups.append(len(request.topics))
            await asyncio.sleep(0.05)
        return await ask(connection, api, request, seconds)

    async def send_to(names, after_seconds):
        await asyncio.sleep(after_seconds)
        lookups.clear()
        began = world.now
        await asyncio.gather(*(web.send(name, 1) for name in names))
        return world.now - began

    monkeypatch.setattr(BrokerConnection, "ask", ask_and_count)
    await send_to(topics, 0)  # the broker creates them
    assert len(lookups) < 10
    await send_to(topics, 11)
    assert lookups == [60]
    assert await send_to(topics[:2], 6) < 0.05  # a renewal runs beside the records
    assert lookups == [2]
    cluster.brokers[0].kill()
    asyncio.get_running_loop().call_later(5, cluster.brokers[0].restart)
    await send_to(topics, 0)
    assert len(lookups) < 30
