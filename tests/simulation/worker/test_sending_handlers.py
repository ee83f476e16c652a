"""A handler that has ended gives up its place while Kafka takes its records. A write needs 20 ms here."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from support.unruly.scenario import BROKER
from support.unruly.shop import KAFKA
from tautolog.testing import simulated
from tautolog.worker import Worker
from tautolog.worker.connections.producer import Producer
from tautolog.worker.handling import write_window
from tautolog.worker.sending.sending import Outgoing
from tautolog.worker.worker import health_of

pytestmark = pytest.mark.slow


class Billing:
    """Workers that send an invoice for each order.

    Attributes:
        handled: The orders whose handlers have ended.
        unacknowledged: The keys of the invoices that are under way, in all workers.
        may_write: Kafka gets no request while this is not set.
        stall_at: The number of handled orders at which `may_write` is cleared.

    """

    def __init__(self, world, monkeypatch):
        self.world = world
        self.handled = []
        self.unacknowledged = Counter()
        self.running = self.max_running = self.max_unacknowledged = self.round_trips = 0
        self.stall_at = None
        self.may_write = asyncio.Event()
        self.may_write.set()
        produce, deliver = Producer._produce, Outgoing.deliver

        async def produce_when_allowed(*arguments):
            self.round_trips += 1
            await self.may_write.wait()
            return await produce(*arguments)

        async def deliver_and_count(outgoing, records):
            key = records[0].fields["key"]
            self.unacknowledged[key] += 1
            self.max_unacknowledged = max(self.max_unacknowledged, self.unacknowledged.total())
            await deliver(outgoing, records)
            self.unacknowledged -= {key: 1}

        monkeypatch.setattr(Producer, "_produce", produce_when_allowed)
        monkeypatch.setattr(Outgoing, "deliver", deliver_and_count)

    async def begin(self, orders, keys=None, partitions=1):
        self.cluster = await self.world.kafka(1, {"orders": partitions, "invoices": 1, "mails": 1}, BROKER)
        async with AIOKafkaProducer(bootstrap_servers=self.cluster.bootstrap, enable_idempotence=True) as producer:
            for number in range(orders):
                await producer.send("orders", b"%d" % number, b"%d" % (number % (keys or orders)))
        self.cluster.brokers[0].slow_down(0.01)

    def worker(self, *, seconds=0.0, store="memory:", **limits):
        worker = Worker("billing", bootstrap=self.cluster.bootstrap, store=store, kafka=KAFKA)

        @worker.on("orders", retries=0, **limits)
        async def bill(order):
            assert not self.unacknowledged[order.key], "the order before it may still fail"
            self.running += 1
            self.max_running = max(self.max_running, self.running)
            await asyncio.sleep(seconds)
            await worker.send("invoices", order.value, key=order.key)
            self.running -= 1
            self.handled.append(order.data)
            if len(self.handled) == self.stall_at:
                self.may_write.clear()

        return worker

    async def invoices(self):
        settings = {"bootstrap_servers": self.cluster.bootstrap, "auto_offset_reset": "earliest"}
        async with AIOKafkaConsumer("invoices", **settings) as consumer:
            numbers = []
            while batches := await consumer.getmany(timeout_ms=1000):
                numbers += [int(record.value) for records in batches.values() for record in records]
        return numbers


@contextlib.asynccontextmanager
async def running(worker):
    task = asyncio.create_task(worker.run())
    yield
    worker.stop()
    await task


@pytest.mark.quick("None")
@pytest.mark.parametrize("concurrency", [None, 4])
@simulated(seeds=1, faults=())
async def test_round_trip_has_the_records_of_many_more_handlers_than_run_at_once(world, monkeypatch, concurrency):
    billing = Billing(world, monkeypatch)
    await billing.begin(1200, keys=400)
    async with running(billing.worker(concurrency=concurrency)):
        assert await world.until(lambda: len(billing.handled) == 1200, 20)
    assert billing.round_trips <= 30
    assert billing.max_running == (concurrency or 16)
    invoices = await billing.invoices()
    assert sorted(invoices, key=lambda number: number % 400) == sorted(range(1200), key=lambda number: number % 400)


@simulated(seeds=1, faults=())
async def test_only_handlers_count_as_busy(world, monkeypatch):
    billing = Billing(world, monkeypatch)
    await billing.begin(300)
    async with running(worker := billing.worker(seconds=0.04, rate=100)):
        await world.until(lambda: len(billing.handled) > 250)
        assert health_of(worker).status.busy == pytest.approx(4 / 16, abs=0.03)
        assert len(health_of(worker).running) <= 5


@simulated(seeds=1, faults=())
async def test_records_that_wait_for_kafka_have_bounded_memory_and_no_commit(world, monkeypatch):
    monkeypatch.setattr(write_window, "MAX_BYTES", 50 * write_window.TASK_BYTES)
    billing = Billing(world, monkeypatch)
    await billing.begin(600)
    billing.stall_at = 200
    mails = []
    worker = billing.worker()
    worker.on("mails")(mails.append)
    async with running(worker), AIOKafkaProducer(bootstrap_servers=billing.cluster.bootstrap) as producer:
        await world.until(lambda: len(billing.handled) >= 200)
        await asyncio.sleep(3)
        assert 40 < billing.unacknowledged.total() <= 50 + 16
        assert health_of(worker).status.lag["orders-0"] == 600 - len(billing.handled) + billing.unacknowledged.total()
        await producer.send("mails", b"mail")
        assert await world.until(lambda: mails, 1)
        billing.may_write.set()
        assert await world.until(lambda: len(billing.handled) == 600, 5)
    assert billing.max_unacknowledged <= 50 + 16


@simulated(seeds=1, faults=())
async def test_records_behind_a_slow_transaction_have_bounded_memory(world, monkeypatch):
    billing = Billing(world, monkeypatch)
    await billing.begin(200)
    settings = {"store": "memory:", "guarantee": "transactional", "concurrency": 1, "in_flight_bytes": 500_000}
    worker = Worker("billing", bootstrap=billing.cluster.bootstrap, **settings)
    commit = AIOKafkaProducer.commit_transaction

    async def commit_when_allowed(producer):
        await billing.may_write.wait()
        await commit(producer)

    @worker.on("orders")
    async def bill(order):
        await asyncio.sleep(0.1)
        await worker.send("invoices", order.value.ljust(20_000))
        billing.handled.append(order.data)

    monkeypatch.setattr(AIOKafkaProducer, "commit_transaction", commit_when_allowed)
    billing.may_write.clear()
    async with running(worker):
        await world.until(lambda: billing.handled)
        await asyncio.sleep(15)
        assert 25 < len(billing.handled) < 50
        assert "Kafka" in health_of(worker).status.waits["orders-0"]
        billing.may_write.set()
        assert await world.until(lambda: len(billing.handled) == 200, 20)
    assert sorted(await billing.invoices()) == list(range(200))


@simulated(seeds=1, faults=())
async def test_stop_and_rebalance_wait_for_the_acknowledgements(world, monkeypatch):
    billing = Billing(world, monkeypatch)
    await billing.begin(900, partitions=2)
    store = (await world.redis()).url
    billing.stall_at = 150
    async with running(billing.worker(store=store)):
        await world.until(lambda: len(billing.handled) >= 150)
        assert billing.unacknowledged.total() > 32
        asyncio.get_running_loop().call_later(2, billing.may_write.set)
    assert not billing.unacknowledged
    billing.stall_at = len(billing.handled) + 150
    async with running(billing.worker(store=store)):
        await world.until(lambda: len(billing.handled) >= billing.stall_at)
        assert 32 < billing.unacknowledged.total() <= len(billing.handled) < 900
        async with running(billing.worker(store=store)):
            await asyncio.sleep(4)
            billing.may_write.set()
            assert await world.until(lambda: len(billing.handled) >= 900, 20)
    assert sorted(billing.handled) == sorted(await billing.invoices()) == list(range(900))


@simulated(seeds=1, faults=())
async def test_parts_of_a_batch_need_a_place_again_after_a_slow_write(world, monkeypatch):
    billing = Billing(world, monkeypatch)
    await billing.begin(4)
    worker = Worker("billing", bootstrap=billing.cluster.bootstrap, store="memory:", concurrency=1)
    events = []

    @worker.on("orders", batch=4, retries=1, first_delay=0)
    async def bill(orders):
        if len(orders) == 4:
            billing.may_write.clear()
            raise OSError
        events.append("part")
        await worker.send("invoices", b"0", key=b"")

    @worker.on("mails")
    async def mail(_message):
        billing.may_write.set()
        await asyncio.sleep(3)
        events.append("mail")

    async with running(worker), AIOKafkaProducer(bootstrap_servers=billing.cluster.bootstrap) as producer:
        await world.until(lambda: events)
        await producer.send("mails", b"mail")
        assert await world.until(lambda: len(events) >= 3, 10)
    assert events[:3] == ["part", "mail", "part"]
