"""A worker with its default settings, against a mock of each limit that Event Hubs, Confluent Cloud and MSK document.

`test_connections.py` has the idle connections, `test_logins.py` the sessions, and `test_throttled_connection.py` the
throttle times.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
import re
from collections import Counter

import pytest
from aiokafka import AIOKafkaConsumer

from support.managed_limits import EVENT_HUBS_REQUEST_BYTES, ManagedLimits
from support.sizes import size
from tautolog.protocol.messages.api_keys import JOIN_GROUP, OFFSET_COMMIT, PRODUCE
from tautolog.testing import simulated
from tautolog.worker import OAuthToken, SendError, Worker
from tautolog.worker.connections.connection import BrokerConnection

pytestmark = pytest.mark.slow
calm = simulated(seeds=1, faults=(), limit_seconds=2000)
WRITERS = ["at-least-once", "transactional", "inbox"]
"""Each of these guarantees has its own writer: the worker's producer, aiokafka's, and the relay."""
REQUEST_BYTES = size(100_000, EVENT_HUBS_REQUEST_BYTES)
TOPICS = {"orders": 1, "invoices": 1, "orders.dead": 1}


class Service(ManagedLimits):
    """A cluster with these limits, and its workers."""

    async def start(self, **partitions):
        self.cluster = await self.world.kafka(1, {}, {"transaction.state.log.num.partitions": 1})
        for topic, count in (TOPICS | partitions).items():
            await self.cluster.create_topic(topic, count, {"max.message.bytes": "2097164"})
        self.web = Worker("web", bootstrap=self.cluster.bootstrap)
        return self

    def worker(self, guarantee="at-least-once", **kafka):
        store = "sqlite:///shop.db" if guarantee in {"inbox", "lease"} else "memory:"
        kafka = {"client_id": "shop", **size({"fetch_max_wait_ms": 2500}, {}), **kafka}  # idle fetches cost CPU time
        return Worker("shop", bootstrap=self.cluster.bootstrap, store=store, guarantee=guarantee, kafka=kafka)

    def biller(self, guarantee="at-least-once", **kafka):
        worker = self.worker(guarantee, **kafka)

        @worker.on("orders")
        async def bill(order):
            await worker.send("invoices", order.value, key=order.key)

        return worker

    async def order(self, values):
        await asyncio.gather(*(self.web.send("orders", value, key="Ada") for value in values))

    async def read(self, topic, count, seconds=60):
        """Wait for this number of committed records, and return all that there are then."""
        settings = {"auto_offset_reset": "earliest", "isolation_level": "read_committed", "fetch_max_wait_ms": 1000}
        records, until = [], self.world.now + seconds
        async with AIOKafkaConsumer(topic, bootstrap_servers=self.cluster.bootstrap, **settings) as consumer:
            while (polled := await consumer.getmany(timeout_ms=1500)) or len(records) < count:
                records += [record for part in polled.values() for record in part]
                assert self.world.now < until, f"{topic} has {len(records)} of {count} records"
        return records

    async def values(self, topic, count, seconds=60):
        return [record.value for record in await self.read(topic, count, seconds)]


@contextlib.asynccontextmanager
async def running(worker):
    ready = asyncio.Event()
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(worker.run(lambda _: ready.set()))
        await ready.wait()
        yield
        worker.stop()


def numbered(start, stop):
    return [b"%d" % number for number in range(start, stop)]


@pytest.mark.parametrize("guarantee", size(WRITERS[:1], WRITERS))
@calm
async def test_throttled_sends_wait_and_keep_their_order(world, monkeypatch, guarantee):
    """The second burst follows at once, and has its own 30 s."""
    service = await Service(world, monkeypatch).start()
    async with running(service.biller(guarantee)):
        for end in (5, 10):
            service.throttle(22)
            await service.order(numbered(end - 5, end))
            assert await service.values("invoices", end) == numbered(0, end)
    assert service.refused > 4
    assert not await service.read("orders.dead", 0)


@pytest.mark.parametrize("guarantee", size(WRITERS[:1], WRITERS[:2]))
@calm
async def test_records_that_a_gateway_refuses_share_one_wait(world, monkeypatch, guarantee):
    """They have one key, so each is sent after the one before it. Good records are between them."""
    service = await Service(world, monkeypatch).start()
    count = size(5, 1000 if guarantee == "at-least-once" else 50)
    service.violates = lambda request: any(
        topic.name == "invoices" and b"secret" in bytes(part.records)
        for topic in request.body.topic_data
        for part in topic.partition_data
    )
    async with running(service.biller(guarantee)):
        began = world.now
        await service.order([b"secret", b"public"] * count)
        letters = await service.read("orders.dead", count, 45 + count)
        assert await service.values("invoices", count) == [b"public"] * count
        assert world.now - began > 30
        assert [letter.value for letter in letters] == [b"secret"] * count
        assert re.search(rb"POLICY_VIOLATION|PolicyViolation", dict(letters[0].headers)["__dlq.errors.message"])
        await asyncio.sleep(30)
        service.throttle(3)
        await service.order([b"later"])
        assert (await service.values("invoices", count + 1))[-1] == b"later"


@pytest.mark.parametrize("guarantee", size(WRITERS[1:2], WRITERS[:2]))
@calm
async def test_passing_refusals_after_one_long_throttle_reject_no_record(world, monkeypatch, guarantee):
    """The namespace stays busy, and refuses two requests in a row out of five. At last it has a short throttle."""
    service = await Service(world, monkeypatch).start()
    turns = itertools.cycle([True, True, False, False, False])
    async with running(service.biller(guarantee)):
        service.violates = lambda request: request.body.topic_data[0].name == "invoices"
        await service.order([b"during"])
        await service.read("orders.dead", 1)
        service.violates = lambda _request: next(turns)
        for value in numbered(0, 16):
            await service.order([value])
            await asyncio.sleep(2)
        service.throttle(3)
        await service.order([b"16"])
        assert await service.values("invoices", 17) == numbered(0, 17)
    assert await service.values("orders.dead", 1) == [b"during"]


@calm
async def test_send_outside_of_handlers_names_the_throttling_and_then_the_refusal(world, monkeypatch):
    service = await Service(world, monkeypatch).start()
    web = service.worker(request_timeout_ms=20_000)
    service.throttle(math.inf)
    with pytest.raises(SendError, match=r"may still be written: .* POLICY_VIOLATION .* may be throttling"):
        await web.send("invoices", 1)
    with pytest.raises(SendError, match="refuses a record"):
        await web.send("invoices", 2)
    service.throttle(0)
    await service.cluster.create_topic("small", 1, {"max.message.bytes": "100"})
    began = world.now
    with pytest.raises(SendError, match="refuses a record"):
        await web.send("small", bytes(200))
    assert world.now - began < 1, "a refusal with another code is final at once"


@calm
async def test_relay_waits_for_responses_that_are_delayed_by_throttling(world, monkeypatch):
    """Event Hubs may hold a response for 20 s, whatever timeout the request has."""
    service = await Service(world, monkeypatch).start()
    exchange = BrokerConnection._exchange

    async def exchange_slowly(connection, key, version, request):
        response = await exchange(connection, key, version, request)
        if key == PRODUCE and request.topic_data[0].name == "invoices":
            await asyncio.sleep(15)
        return response

    monkeypatch.setattr(BrokerConnection, "_exchange", exchange_slowly)
    async with running(service.biller("inbox")):
        await service.order(numbered(0, 20))
        await asyncio.sleep(55)
        copies = Counter(await service.values("invoices", 20))
    assert sorted(copies) == sorted(numbered(0, 20))
    assert max(copies.values()) == 2


@pytest.mark.parametrize("guarantee", size(WRITERS[:2], WRITERS))
@calm
async def test_records_of_many_partitions_are_split_into_requests_that_fit(world, monkeypatch, guarantee):
    service = await Service(world, monkeypatch).start(invoices=6)
    service.limit_requests(REQUEST_BYTES)
    worker = service.worker(guarantee)

    @worker.on("orders")
    async def bill(_order):
        for partition in range(6):
            await worker.send("invoices", bytes(REQUEST_BYTES // 3), partition=partition)

    async with running(worker):
        await service.order([b"1"])
        invoices = await service.read("invoices", 6, 20)
    assert sorted(invoice.partition for invoice in invoices) == list(range(6))
    assert service.refused
    assert len(service.times_of(JOIN_GROUP)) <= 2


@calm
async def test_batches_stay_below_max_request_size(world, monkeypatch):
    service = await Service(world, monkeypatch).start()
    service.limit_requests(50_000)
    web = service.worker(max_batch_size=500_000, max_request_size=49_000)
    values = [number.rjust(9000) for number in numbered(0, 40)]
    await asyncio.gather(*(web.send("invoices", value) for value in values))
    assert await service.values("invoices", 40) == values
    with pytest.raises(SendError, match=r"refuses a record .* max_request_size is 49000"):
        await web.send("invoices", bytes(60_000))
    assert not service.refused
    with pytest.raises(SendError, match=r"may still be written: .* closed the connection .* set max_request_size"):
        await service.worker(request_timeout_ms=3000).send("invoices", bytes(60_000))


@pytest.mark.parametrize("guarantee", WRITERS[:2])
@calm
async def test_record_above_max_request_size_becomes_a_dead_letter(world, monkeypatch, guarantee):
    service = await Service(world, monkeypatch).start()
    service.limit_requests(50_000)
    async with running(service.biller(guarantee, max_request_size=49_000)):
        await service.order([b"before", bytes(60_000), b"after"])
        (letter,) = await service.read("orders.dead", 1, 15)
        assert await service.values("invoices", 2) == [b"before", b"after"]
    assert b"max_request_size" in dict(letter.headers)["__dlq.errors.message"]
    assert letter.value == bytes(60_000)  # it fits when it is compressed


@pytest.mark.parametrize("guarantee", size(WRITERS[1:2], WRITERS))
@calm
async def test_closed_connections_reject_no_record(world, monkeypatch, guarantee):
    """A gateway or a path fails only for large requests, so the outage looks exactly like a limit."""
    service = await Service(world, monkeypatch).start()
    values = [number.rjust(20_000) for number in numbered(0, 3)]
    async with running(service.biller(guarantee)):
        service.limit_requests(1400)
        await service.order(values)
        await asyncio.sleep(size(50, 400))
        service.limit_requests(math.inf)
        assert await service.values("invoices", 3) == values
    assert not await service.read("orders.dead", 0)
    assert len(service.times_of(JOIN_GROUP)) <= 2


@calm
async def test_large_batch_is_written_once_if_connections_close_before_its_response(world, monkeypatch):
    service = await Service(world, monkeypatch).start()
    exchange, until = BrokerConnection._exchange, world.now + 5

    async def lose_response(connection, key, version, request):
        response = await exchange(connection, key, version, request)
        if key == PRODUCE and world.now < until:
            raise ConnectionResetError
        return response

    monkeypatch.setattr(BrokerConnection, "_exchange", lose_response)
    web, values = service.worker(max_batch_size=500_000), [number.rjust(9000) for number in numbered(0, 20)]
    await asyncio.gather(*(web.send("invoices", value) for value in values))
    assert await service.values("invoices", 20) == values
    assert len(service.times_of(PRODUCE)) > 4


@calm
async def test_delayed_messages_of_many_partitions_are_moved_in_requests_that_fit(world, monkeypatch):
    service = await Service(world, monkeypatch).start(orders=6)
    max_bytes = max(REQUEST_BYTES, 270_000)  # a batch of the wait topic has 256 KiB
    service.limit_requests(max_bytes)
    worker, partitions = service.worker(), []

    @worker.on("orders", delayed=True)
    async def note(order):
        partitions.append(order.partition)

    async with running(worker):
        calls = [service.web.send("orders", bytes(max_bytes // 5), partition=number, delay=8) for number in range(6)]
        await asyncio.gather(*calls)
        await asyncio.sleep(4)
        service.refused = 0
        assert await world.until(lambda: len(partitions) == 6, 30)
    assert service.refused


@calm
async def test_delayed_messages_obey_max_request_size(world, monkeypatch):
    service = await Service(world, monkeypatch).start()
    service.limit_requests(50_000)
    worker, sizes = service.worker(max_request_size=49_000), []
    worker.on("orders", delayed=True)(lambda order: sizes.append(len(order.value)))
    for length in (20_000, 60_000, 20_000, 20_000):
        await service.web.send("orders", bytes(length), delay=8)
    async with running(worker):
        (letter,) = await service.read("orders.dead", 1, 15)
        assert await world.until(lambda: sizes == [20_000] * 3, 30)
    assert re.search(rb"too large to wait .* max_request_size", dict(letter.headers)["__dlq.errors.message"])


@calm
async def test_offsets_of_a_throttled_commit_are_in_the_next_one(world, monkeypatch):
    service = await Service(world, monkeypatch).start()
    service.max_commits = 4
    async with running(service.biller()):
        for value in numbered(0, 30):
            await service.order([value])
            await asyncio.sleep(0.1)
        await asyncio.sleep(1)
    assert service.refused
    assert len(service.times_of(JOIN_GROUP)) <= 2
    async with running(service.biller()):
        await service.order([b"30"])
        assert await service.values("invoices", 31) == numbered(0, 31)


@calm
async def test_last_commit_does_not_wait_for_the_one_before_it(world, monkeypatch):
    service = await Service(world, monkeypatch).start()
    async with running(service.biller()):
        await service.order([b"1"])
        await service.read("invoices", 1)
        commits = len(service.times_of(OFFSET_COMMIT))
        while len(service.times_of(OFFSET_COMMIT)) == commits:
            await service.order([b"2"])
            await asyncio.sleep(0.01)
        await service.order([b"3"])
        await asyncio.sleep(0.02)
    *_, periodic, last = service.times_of(OFFSET_COMMIT)
    assert last - periodic < 0.15


@pytest.mark.parametrize("guarantee", size(WRITERS[1:2], [*WRITERS, "lease"]))
@calm
async def test_rebalance_and_stop_during_throttling_lose_nothing(world, monkeypatch, guarantee):
    service = await Service(world, monkeypatch).start(orders=2)
    first = service.biller(guarantee)
    async with running(first):
        service.throttle(20)
        await asyncio.gather(*(service.web.send("orders", number, partition=number % 2) for number in range(10)))
        await asyncio.sleep(2)
        async with running(service.biller(guarantee)):
            first.stop()
            invoices = await service.values("invoices", 10)
    assert service.refused
    assert set(invoices) == set(numbered(0, 10))
    assert len(invoices) == 10 or guarantee != "transactional"
    assert not await service.read("orders.dead", 0)


@pytest.mark.quick
@pytest.mark.parametrize("guarantee", size(WRITERS[1:2], WRITERS[:2]))
@calm
async def test_worker_starts_at_the_connection_rate_of_the_smallest_msk_broker(world, monkeypatch, caplog, guarantee):
    service = await Service(world, monkeypatch).start(orders=4)
    service.max_logins = 4
    tokens = []

    def token():
        tokens.append(OAuthToken("signed", expires_at=2e9))
        return tokens[-1]

    login = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "OAUTHBEARER", "sasl_oauth_token_provider": token}
    async with running(service.biller(guarantee, **login)):
        await asyncio.gather(*(service.web.send("orders", number, partition=number) for number in range(4)))
        assert sorted(await service.values("invoices", 4)) == numbered(0, 4)
    assert service.refused
    assert "refused authentication" not in caplog.text
    assert "joining the group again" not in caplog.text
