"""Each tick of a schedule has one record and runs, never early, while brokers, workers and clocks fail."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import time
from itertools import pairwise
from typing import NamedTuple

import pytest
import redis.asyncio
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.structs import OffsetAndMetadata

from support.sizes import seeds, size, sweep
from tautolog.client.protocol import Api
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.testing import simulated
from tautolog.worker import Retry, UsageError, Worker
from tautolog.worker.connections.admin import find_coordinator
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.errors import NeedsOperatorError
from tautolog.worker.schedules import topics
from tautolog.worker.schedules.ticker import Ticker
from tautolog.worker.settings import of as settings_of
from tautolog.worker.store import open_store
from tautolog.worker.worker import options_of

TOPIC = "shop.every.report"
DAY = 86_400


class Call(NamedTuple):
    """A call of the handler. The times are in seconds, and `now` is that of the host."""

    at: float
    previous: float
    offset: int
    now: float
    host: str


class Shop:
    """Workers of the group "shop" with one schedule."""

    def __init__(self, world, cluster, url, guarantee):
        self.world, self.cluster, self.url, self.guarantee = world, cluster, url, guarantee
        self.kafka = {"session_timeout_ms": 6000, "heartbeat_interval_ms": 1000}
        self.run_seconds = 0.3
        self.errors = []
        self.calls, self.warnings, self.stops = [], [], []
        self.hosts = {}

    @classmethod
    async def create(cls, world, guarantee="at-least-once", brokers=1, topics=()):
        cluster = await world.kafka(brokers, {"effects": 1, **dict(topics)})
        return cls(world, cluster, (await world.redis()).url, guarantee)

    def start(self, name, when=3, store=None):
        self.hosts[name] = self.world.host(name).run(lambda: self.work(name, when, store))
        return self.hosts[name]

    async def work(self, host, when=3, store=None):
        settings = {"store": store or self.url, "guarantee": self.guarantee, "stop_seconds": 5, "kafka": self.kafka}
        worker = Worker("shop", bootstrap=self.cluster.bootstrap, **settings)
        logging.getLogger("tautolog.worker").addFilter(lambda line: not self.warnings.append(line.getMessage()))

        @worker.every(when)
        async def report(tick):
            self.calls.append(Call(tick.at.timestamp(), tick.previous.timestamp(), tick.offset, time.time(), host))
            if self.errors:
                raise self.errors.pop()
            await asyncio.sleep(self.run_seconds)
            if self.guarantee == "transactional":
                tick.transaction.send("effects", tick.at.timestamp())
            elif self.guarantee == "inbox":
                tick.transaction.rpush("effects", tick.at.timestamp())

        try:
            await worker.run()
        except NeedsOperatorError as error:
            self.stops.append(str(error))

    async def more_calls(self, count):
        wanted = len(self.calls) + count
        assert await self.world.until(lambda: len(self.calls) >= wanted, 120), "the schedule goes on"

    def ticks(self):
        """The times of the ticks. Each has one offset, and begins where the one before it has ended."""
        ticks = sorted({call[:3] for call in self.calls})
        assert all(later[1] == earlier[0] for earlier, later in pairwise(ticks)), ticks
        return [at for at, _, _ in ticks]

    def has_warned(self, text):
        return any(text in line for line in self.warnings)

    async def effects(self):
        if self.guarantee == "inbox":
            async with redis.asyncio.from_url(self.url) as client:
                return [float(value) for value in await client.lrange("effects", 0, -1)]
        return await self.values("effects")

    async def values(self, topic):
        settings = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
        async with AIOKafkaConsumer(bootstrap_servers=self.cluster.bootstrap, **settings) as consumer:
            partition = TopicPartition(topic, 0)
            consumer.assign([partition])
            end, records = (await consumer.end_offsets([partition]))[partition], []
            while await consumer.position(partition) < end:
                records += (await consumer.getmany(timeout_ms=1000)).get(partition, [])
        return [json.loads(record.value) for record in records]

    async def status(self):
        async with open_store(self.url, "shop") as store:
            (status,) = [status for report in await store.workers() for status in report.schedules.values()]
        return status

    async def delete_group(self):
        settings = settings_of(options_of(Worker("shop")), "test")
        with contextlib.closing(KnownCluster(self.cluster.bootstrap, settings, ())) as cluster:
            node = await find_coordinator(cluster, "shop")
            _, response = await cluster.ask(node, Api(api_keys.DELETE_GROUPS, 0, 2), DeleteGroupsRequest(["shop"]))
        assert not response.results[0].error_code

    async def reset_with_another_tool(self, offset):
        async with AIOKafkaConsumer(bootstrap_servers=self.cluster.bootstrap, group_id="shop") as consumer:
            consumer.assign([TopicPartition(TOPIC, 0)])
            await consumer.commit({TopicPartition(TOPIC, 0): OffsetAndMetadata(offset, "")})

    async def stop(self, name):
        self.hosts[name].stop()
        assert await self.world.until(lambda: not self.hosts[name].is_running)


@sweep()
@pytest.mark.slow
@pytest.mark.parametrize("guarantee", ["at-least-once", "lease", "inbox", "transactional"])
@simulated(seeds=seeds(1, 12), fault_seconds=size(20, 40))
async def test_each_tick_has_one_record_and_its_guarantee(world, guarantee):
    shop = await Shop.create(world, guarantee, brokers=3)
    for name in ("a", "b"):
        shop.start(name, store="memory:" if guarantee == "at-least-once" else None)
    await world.healed()
    await shop.more_calls(1)
    frozen = shop.hosts[shop.calls[-1].host]
    frozen.pause()  # in its handler
    shop.start("c", store="memory:" if guarantee == "at-least-once" else None)
    await shop.more_calls(2)
    frozen.resume()
    await shop.more_calls(2)
    shop.hosts[shop.calls[-1].host].restart()
    await shop.more_calls(3)
    ticks = shop.ticks()
    assert not shop.stops, "nobody has reset or restored anything"
    assert all(call.now >= call.at - 1 for call in shop.calls), "never early, but for the drift of a clock"
    if guarantee in {"inbox", "transactional"}:
        assert [at for at in await shop.effects() if at < ticks[-1]] == ticks[:-1]


@simulated(seeds=1, faults=())
async def test_only_the_latest_tick_follows_a_downtime_or_a_long_run(world):
    shop = await Shop.create(world)
    shop.kafka["auto_offset_reset"] = "none"
    began = time.time()
    host = shop.start("a")
    await shop.more_calls(2)
    assert began < shop.calls[0].previous < shop.calls[0].at <= shop.calls[0].now < shop.calls[0].at + 0.5
    await shop.stop("a")
    await asyncio.sleep(60)
    shop.run_seconds = 10
    host.restart()
    await shop.more_calls(1)
    await asyncio.sleep(2)
    last = shop.calls[-1].at
    assert await shop.status() == {"name": "report", "last": last, "next": last + 3, "problem": None}
    await shop.more_calls(1)
    first, second, after_downtime, after_long_run = shop.ticks()
    assert (second - first, after_downtime - second >= 60, after_long_run - after_downtime >= 9) == (3, True, True)
    assert all(call.now - call.at < 3.5 for call in shop.calls)
    assert shop.has_warned("schedule report skips its ticks from")


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_tick_of_a_zombie_is_void(world):
    shop, write, frozen = await Shop.create(world), Ticker._write, []

    async def write_late(self, state):
        if state is not None and state.is_tick and not frozen:
            frozen.append(state)
            record = write(self, state)
            shop.hosts["a"].pause()
            return await asyncio.shield(record)
        return await write(self, state)

    pytest.MonkeyPatch().setattr(Ticker, "_write", write_late)
    shop.start("a", store="memory:")
    assert await world.until(lambda: frozen)
    shop.start("b", store="memory:")
    await shop.more_calls(2)
    shop.hosts["a"].resume()
    await shop.more_calls(4)
    values = await shop.values(TOPIC)
    assert [value["at"] for offset, value in enumerate(values) if value["offset"] != offset and "at" in value] == [
        frozen[0].at
    ]
    assert len(shop.ticks()) == len(shop.calls)


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_zombie_begins_no_tick_that_another_worker_has_finished(world):
    shop = await Shop.create(world)
    shop.errors.append(Retry(after=3))
    zombie = shop.start("a")
    await shop.more_calls(1)
    await asyncio.sleep(1)
    zombie.pause()  # its retry is due when it wakes
    shop.start("b")
    await shop.more_calls(2)
    zombie.resume()
    await shop.more_calls(2)
    assert [call.at for call in shop.calls[1:]] == shop.ticks()


@pytest.mark.slow
@pytest.mark.parametrize("is_wrong_from_the_start", [True, False])
@simulated(seeds=1, faults=())
async def test_clock_that_is_ahead_changes_no_tick(world, is_wrong_from_the_start):
    shop = await Shop.create(world)
    host = shop.start("a")
    if not is_wrong_from_the_start:
        await shop.more_calls(1)
    host.set_clock(DAY)
    await shop.more_calls(3)
    assert {later - earlier for earlier, later in pairwise(shop.ticks())} == {3}
    assert 0 <= time.time() - shop.calls[-1].at < 1
    assert shop.has_warned("clock is 86400 s ahead of the broker's")


@pytest.mark.slow
@pytest.mark.parametrize("wrong", ["worker", "broker", "both"])
@simulated(seeds=1, faults=())
async def test_clock_that_holds_up_a_schedule_is_reported(world, wrong):
    shop = await Shop.create(world)
    clocks = {"worker": shop.start("a"), "broker": shop.cluster.brokers[0]}
    hosts = [host for name, host in clocks.items() if wrong in {name, "both"}]
    await shop.more_calls(1)
    for host in hosts:
        host.set_clock(-DAY)
    await asyncio.sleep(15)
    text = {"worker": "s behind the broker's", "broker": "s ahead of the broker's", "both": "has already reached"}[
        wrong
    ]
    assert (len(shop.calls), shop.has_warned(text), text in (await shop.status())["problem"]) == (1, True, True)
    for host in hosts:
        host.set_clock(DAY)
    await shop.more_calls(2)
    assert len(shop.ticks()) == 3
    assert (await shop.status())["problem"] is None


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_rollout_with_a_changed_schedule_loses_no_common_tick(world):
    shop = await Shop.create(world)
    shop.start("old", 30)
    await shop.more_calls(1)
    await asyncio.sleep(26)
    shop.hosts["old"].kill()  # the new worker gets the partition after the next tick of both schedules
    shop.start("new", 15)
    await shop.more_calls(2)
    assert [later - earlier for earlier, later in pairwise(shop.ticks())] == [30, 15]


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["reset by another tool", "no offset"])
@simulated(seeds=1, faults=())
async def test_old_ticks_do_not_run_again(world, cause):
    shop = await Shop.create(world)
    host = shop.start("a", store="memory:")
    await shop.more_calls(12)
    await shop.stop("a")
    if cause == "no offset":
        await shop.delete_group()
    else:
        await shop.reset_with_another_tool(0)
    host.restart()
    await shop.more_calls(3)
    assert len(shop.calls) - len(shop.ticks()) == (0 if cause == "no offset" else 1), "at most the last one"


@sweep()
@pytest.mark.slow
@pytest.mark.parametrize("guarantee", ["at-least-once", "inbox", "transactional"])
@simulated(seeds=1, faults=())
async def test_no_reset_repeats_a_tick_that_the_store_knows(world, guarantee):
    shop = await Shop.create(world, guarantee)
    host = shop.start("a")
    await shop.more_calls(4)
    for offset in (0, 4):
        await shop.stop("a")
        await shop.reset_with_another_tool(offset)
        host.restart()
        await shop.more_calls(2)
    await shop.stop("a")
    assert ([call.at for call in shop.calls], shop.stops) == (shop.ticks(), [])
    if guarantee != "at-least-once":
        assert await shop.effects() == shop.ticks()


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_redriven_ticks_run_in_order_also_after_they_were_parked(world):
    shop, calls = await Shop.create(world), []
    worker = Worker("shop", bootstrap=shop.cluster.bootstrap, store="memory:", in_flight=4)

    @worker.every(1)
    async def report(tick):
        if tick.headers:
            calls.append(tick.at.isoformat())
            if len(calls) == 1:
                raise Retry(after=10)

    running = asyncio.create_task(worker.run())
    await asyncio.sleep(14)
    letters = [value for value in await shop.values(TOPIC) if value.get("at")]
    async with AIOKafkaProducer(bootstrap_servers=shop.cluster.bootstrap) as producer:
        for value in letters:
            await producer.send(TOPIC, json.dumps(value).encode(), b"report", headers=[("tautolog.redriven", b"")])
    assert await world.until(lambda: len(calls) > len(letters) > 8, 60)
    worker.stop()
    await running
    assert calls[1:] == [value["at"] for value in letters]


@pytest.mark.slow
@simulated(seeds=1, faults=())
async def test_topic_without_the_brokers_timestamps_is_refused(world):
    shop = await Shop.create(world, topics={TOPIC: 1})
    with pytest.raises(UsageError, match=r"has message\.timestamp\.type=CreateTime: set it to LogAppendTime"):
        await shop.work("test")
    pytest.MonkeyPatch().setattr(topics, "NEEDED", {})  # as if the worker could not see the configs
    shop.start("a")
    await asyncio.sleep(15)
    assert not shop.calls
    assert "message.timestamp.type=LogAppendTime" in (await shop.status())["problem"]
