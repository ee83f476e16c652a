"""Two groups share a process. `properties/worker/test_crashing_messages.py` has the rules for one group."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition

from support.pairs.shop import KAFKA
from support.sizes import seeds
from support.unruly.scenario import BROKER
from tautolog.testing import simulated
from tautolog.worker import Worker

pytestmark = pytest.mark.slow


class Service:
    """An image takes two seconds, and then ends the process if it is huge. A mail takes five."""

    def __init__(self, world):
        self.world = world
        self.crashes = 0
        self.begun = {}
        self.done = []

    async def prepare(self):
        topics = dict.fromkeys(["images", "mails", "images.dead", "mails.dead"], 1)
        self.cluster = await self.world.kafka(1, topics, BROKER)
        self.redis = await self.world.redis()
        return self

    def start(self, name, *groups):
        async def handle(message):
            self.begun.setdefault(message.value, self.world.now)
            await asyncio.sleep(2 if message.topic == "images" else 5)
            if message.value == b"huge":
                self.crashes += 1
                host.kill()
                await asyncio.Event().wait()
            self.done.append(message.value)

        async def work():
            settings = {"bootstrap": self.cluster.bootstrap, "store": self.redis.url, "kafka": KAFKA}
            workers = [Worker(group, **settings) for group in groups]
            for worker in workers:
                worker.on(worker.group, retries=2)(handle)
            await asyncio.gather(*(worker.run() for worker in workers))

        host = self.world.host(name).run(work)
        return host

    async def send(self, topic, value):
        async with AIOKafkaProducer(bootstrap_servers=self.cluster.bootstrap) as producer:
            await producer.send(topic, value)

    async def dead_letters(self):
        """The numbers of dead images and of dead mails."""
        partitions = [TopicPartition(topic, 0) for topic in ("images.dead", "mails.dead")]
        async with AIOKafkaConsumer(bootstrap_servers=self.cluster.bootstrap) as consumer:
            ends = await consumer.end_offsets(partitions)
        return [ends[partition] for partition in partitions]

    async def restart_until_image_is_dead(self, host):
        while not (await self.dead_letters())[0]:
            assert self.crashes <= 4
            if not host.is_running:
                host.restart()
            await asyncio.sleep(1)


@simulated(seeds=seeds(2, 20), faults=())
async def test_good_message_of_another_group_is_not_blamed_for_crashes(world):
    service = await Service(world).prepare()
    await service.send("images", b"huge")
    await service.send("mails", b"Ada")
    await service.restart_until_image_is_dead(service.start("both", "images", "mails"))
    await asyncio.sleep(20)
    assert await service.dead_letters() == [1, 0]
    assert set(service.done) == {b"Ada"}


@simulated(seeds=1, faults=())
async def test_groups_do_not_wait_for_each_other_without_a_crash(world):
    service = await Service(world).prepare()
    service.start("both", "images", "mails")
    await service.send("mails", b"Ada")
    assert await world.until(lambda: service.begun, 20)
    await asyncio.sleep(1)
    await service.send("images", b"small")
    assert await world.until(lambda: len(service.done) == 2, 20)
    assert service.done == [b"small", b"Ada"]


@simulated(seeds=1, faults=())
async def test_search_holds_up_no_other_process(world):
    service = await Service(world).prepare()
    service.start("mails", "mails")
    await service.send("images", b"huge")
    searching = asyncio.create_task(service.restart_until_image_is_dead(service.start("images", "images")))
    assert await world.until(lambda: service.crashes, 30)
    sent = {}
    while not searching.done():
        await service.send("mails", value := b"%d" % len(sent))
        sent[value] = world.now
        await asyncio.sleep(1)
    await searching
    assert service.crashes == 3
    assert max(service.begun[value] - at for value, at in sent.items()) < 0.5
