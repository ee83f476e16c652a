"""Runs unmodified workers in the simulated world, and kills and pauses them and the broker at random times."""

from __future__ import annotations

import asyncio
import logging
import random
import types
from contextlib import asynccontextmanager

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.producer import message_accumulator

from support.clusters.sim_lab import BROKER, Lab
from support.sizes import every, seeds, size
from tautolog.worker import Worker
from tautolog.worker.attempt import Journal
from tautolog.worker.running import run as worker_running
from tautolog.worker.store.memory import MemoryStore

ORDERS, CUSTOMERS = 200, 12


@pytest.fixture(autouse=True)
def _silence():
    """Disable the log. Its records would keep references to killed programs, with their open connections."""
    logging.disable()
    yield
    logging.disable(logging.NOTSET)


class Effects(list):
    """The transaction of `Store`."""

    def __init__(self):
        super().__init__()
        self.journal = Journal()


class Store(MemoryStore):
    """A store that all workers share. It applies effects when the transaction is committed."""

    def __init__(self, clock):
        super().__init__("shop", clock)
        self.effects = []

    @asynccontextmanager
    async def transaction(self, progress, held):
        effects = Effects()
        async with super().transaction(progress, held):
            yield effects
        self.effects += effects


class Shop:
    """A broker, a producer of orders and three workers."""

    def __init__(self, seed, guarantee, monkeypatch, orders=ORDERS, seconds=0.2, kafka=()):
        self.choose = random.Random(seed)
        self.guarantee = guarantee
        self.orders = orders
        self.handler_seconds = seconds
        self.kafka = {"session_timeout_ms": 2000, "heartbeat_interval_ms": 300, **dict(kafka)}
        self.lab = Lab(1, {"group.min.session.timeout.ms": "1000"}, seed=seed, partitions=4)
        clock = types.SimpleNamespace(time=self.seconds, monotonic=lambda: self.lab.now_ms / 1000)
        monkeypatch.setattr(
            message_accumulator, "time", clock
        )  # aiokafka also reads other clocks than the event loop's
        self.store = Store(self.seconds)
        monkeypatch.setattr(worker_running, "open_store", lambda url, group: self.store)
        add = self.lab.world.add_application
        self.producer = add("producer", self.produce)
        self.workers = [add(f"worker-{number}", self.work) for number in range(3)]
        for process in (self.producer, *self.workers):
            process.start()

    def seconds(self):
        return self.lab.broker.instant().wall_ms / 1000

    async def produce(self, _):
        producer = AIOKafkaProducer(bootstrap_servers=f"{BROKER}:9092", enable_idempotence=True)
        await producer.start()
        for number in range(self.orders):
            now_ms = int(self.seconds() * 1000)
            await producer.send_and_wait("orders", b"%d" % number, b"%d" % (number % CUSTOMERS), timestamp_ms=now_ms)
        await producer.stop()

    async def work(self, _):
        worker = Worker("shop", bootstrap=f"{BROKER}:9092", guarantee=self.guarantee, concurrency=4, kafka=self.kafka)

        @worker.on("orders", first_delay=0.05)
        async def process(order):
            await asyncio.sleep(self.choose.uniform(0.5, 1) * self.handler_seconds)
            effects = self.store.effects if order.transaction is None else order.transaction
            effects.append((order.key, int(order.value)))
            if self.choose.random() < 0.03:
                raise OSError("after the effect")

        await worker.run(lambda _: None)

    def disturb(self):
        """Kill or pause a process for a while."""
        self.lab.run(self.choose.randrange(3000))
        victim, moment = self.choose.choice([self.lab.broker, *self.workers]), self.choose.randrange(1, 5000)
        if victim is not self.lab.broker and self.choose.random() < 0.5:
            victim.pause()
            self.lab.run(moment)
            victim.resume()
        else:
            victim.kill()
            self.lab.run(moment)
            victim.start()


def play(seed, guarantee):
    """The effects of one run, or None if an order has none."""
    with pytest.MonkeyPatch.context() as patches:
        shop = Shop(seed, guarantee, patches)
        with shop.lab.world:
            for _ in range(5):
                shop.disturb()
            complete = shop.lab.until(lambda: len(set(shop.store.effects)) == ORDERS, 180_000)
            shop.lab.run(5000)
            return list(shop.store.effects) if complete else None


@pytest.mark.quick("0-at-least-once")
@pytest.mark.parametrize("guarantee", every(2, ["at-least-once", "lease", "inbox"]))
@pytest.mark.parametrize("seed", seeds(1, 10))
def test_orders_are_processed_in_order_despite_crashes(seed, guarantee):
    effects = play(seed, guarantee)
    assert effects is not None, "lost"
    if guarantee == "inbox":
        assert len(effects) == ORDERS, "processed twice"
    last = {}
    for customer, number in dict.fromkeys(effects):
        assert number > last.get(customer, -1), "out of order"
        last[customer] = number


@pytest.mark.slow
def test_slow_handler_does_not_lose_its_membership():
    """Kafka's own clients lose their membership after five minutes without a poll."""
    fewer_requests = {"session_timeout_ms": 10_000, "heartbeat_interval_ms": 3000, "fetch_max_wait_ms": 2500}

    def effects():
        with pytest.MonkeyPatch.context() as patches:
            shop = Shop(1, "at-least-once", patches, orders=1, seconds=660, kafka=size(fewer_requests, {}))
            with shop.lab.world:
                assert shop.lab.until(lambda: shop.store.effects, 700_000)
                shop.lab.run(5000)
                return list(shop.store.effects)

    found = effects()
    assert len(found) == 1
