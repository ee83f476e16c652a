"""What an operator does to the topics and the group of running workers. The ledger learns of each action."""

from __future__ import annotations

import asyncio
import re

from aiokafka import AIOKafkaConsumer, TopicPartition
from aiokafka.admin import NewPartitions, RecordsToDelete
from aiokafka.errors import InvalidPartitionsError, KafkaError, UnknownTopicOrPartitionError, for_code

from support.wire.admin import Admin
from tautolog.client import redriving
from tautolog.client.admin import intents
from tautolog.client.dead_letter import DeadLetterRecord

from .ledger import PartitionLife
from .messages import again
from .shop import HOSTS, TOPICS

ACTIONS = ("reset", "redrive", "create_again", "add_partition", "expire", "deploy")


class Sources(redriving.Sources):
    """The redrive of the command line. Its own requests block, so the ledger answers them."""

    def __init__(self, ledger):
        super().__init__(None)
        self._ledger = ledger

    def _read_topic(self, name):
        return redriving._Topic(name, {})

    def _of_stub(self, letter, _):
        return self._ledger.of(letter.record)


class WorkerOperator:
    """Has a method for each of `ACTIONS`."""

    def __init__(self, world, choose, shop, customers, bootstrap):
        self._world = world
        self._choose = choose
        self._shop = shop
        self._ledger = shop.ledger
        self._customers = customers
        self._bootstrap = bootstrap

    async def deploy(self):
        """Start all workers anew. Messages arrive meanwhile."""
        async with self._shop.stopped():
            await self._customers.send(4)

    async def reset(self):
        """Set the offset of a partition back."""
        log = self._any_log()
        place = TopicPartition(log.topic, log.partition)
        async with self._shop.stopped():
            committed = (await self.committed()).get(place, 0)
            offset = 0 if log.life else self._choose.randint(0, committed)  # it may be an offset of the deleted topic
            await self._commit({place: offset})
            self._ledger.resets.append((log, offset))

    async def answer(self):
        """Run `group reset --to current` with `--ids new` or `--again` if a worker has asked one of two questions.

        It may have saved progress of a deleted topic after the new one got its first message. Or `reset` has chosen
        the first unfinished offset, so it cannot tell what becomes of later messages. Any other stop fails the run.
        """
        asked = re.match(r"the (?:topic|offset) of .+ was (replaced|reset), and (?:has|later)", self._shop.question)
        if not asked:
            return
        async with self._shop.stopped():
            self._shop.question = ""
            found = await self._as_admin(lambda admin: admin.committed("shop", self.places()))
            commits = {place: intents.Commit(one.offset, one.metadata) for place, one in found.items()}
            if asked[1] == "replaced":
                places = [place for place in self.places() if self._ledger.lives[place.topic]]
                choices = intents.Choices(again=False, ids="new")
            else:
                places = [place for place, commit in commits.items() if not commit.metadata]
                choices = intents.Choices(again=True)
            moves = {
                place: intents.NewOffset(commits[place].offset if place in commits else 0, is_to_end=False)
                for place in places
            }
            if moves:  # the topic of a reset may be deleted by now
                plan = intents.plan("shop", moves, commits, choices, position="current")
                await self._commit({place: (move.offset, plan.metadata[place]) for place, move in moves.items()})

    async def redrive(self):
        """Repair most causes of the dead letters, and send all of them back twice."""
        for letter in await self.dead_letters():
            one = self._ledger.of(letter.record)
            if self._ledger.exists(one.log, one.offset):
                if self._choose.random() < 0.8:
                    one.conduct = "behaves"
                copy = one.log, Sources(self._ledger).check(letter).message
                first, _ = await self._customers.produce([copy, copy])
                one.redriven = first if one.redriven is None else one.redriven

    async def create_again(self):
        """Delete a topic, and create it again. Often the workers stall until it has new messages."""
        topic = self._choose.choice(TOPICS)
        stalled = [self._world.host(host) for host in HOSTS if self._choose.random() < 0.8]

        async def delete(admin):
            ((_, code, *_),) = (await admin.delete_topics([topic])).topic_error_codes
            if code not in {0, UnknownTopicOrPartitionError.errno}:
                raise KafkaError(for_code(code).__name__)

        for host in stalled:
            host.pause()
        await self._as_admin(delete)
        self._ledger.lives[topic] += 1
        await self._as_admin(lambda admin: admin.create_topic(topic, self._customers.partitions[topic]))
        await self._customers.send(16)
        for host in stalled:
            host.process.resume()

    async def add_partition(self):
        """Give a topic one more partition."""
        topic = self._choose.choice(TOPICS)
        count = self._customers.partitions[topic] + 1

        async def add(admin):
            try:
                await admin.create_partitions({topic: NewPartitions(count)})
            except InvalidPartitionsError:  # the answer to an earlier try was lost
                return

        await self._as_admin(add)
        self._customers.partitions[topic] = count

    async def expire(self):
        """Delete the oldest messages of a partition, as retention does, whether they are finished or not."""
        log = self._any_log()
        offsets = [one.offset for one in self._ledger.sent.values() if one.log == log and one.offset is not None]
        start = self._ledger.starts[log] = max(self._ledger.starts[log], self._choose.choice([0, *offsets[-6:]]))
        wanted = {TopicPartition(log.topic, log.partition): RecordsToDelete(start)}
        await self._as_admin(lambda admin: admin.delete_records(wanted))

    def places(self):
        """The partitions that the workers read."""
        return [TopicPartition(name, one) for name, count in self._customers.partitions.items() for one in range(count)]

    async def committed(self):
        """The offsets of the group."""
        found = await self._as_admin(lambda admin: admin.committed("shop", self.places()))
        return {place: one.offset for place, one in found.items()}

    async def ends(self):
        """The ends of the partitions that the workers read."""

        async def ask():
            async with AIOKafkaConsumer(bootstrap_servers=self._bootstrap) as consumer:
                return await consumer.end_offsets(self.places())

        return await again(ask)

    async def dead_letters(self):
        """The dead letters of all topics."""
        return [DeadLetterRecord.of(record) for record in await self.read(*(f"{topic}.dead" for topic in TOPICS))]

    async def read(self, *topics):
        """The committed records of topics with one partition."""
        places = [TopicPartition(topic, 0) for topic in topics]
        settings = {"isolation_level": "read_committed", "auto_offset_reset": "earliest", "fetch_max_wait_ms": 50}

        async def read():
            async with asyncio.timeout(60), AIOKafkaConsumer(bootstrap_servers=self._bootstrap, **settings) as consumer:
                consumer.assign(places)
                ends, found = await consumer.end_offsets(places), []
                while any([await consumer.position(place) < ends[place] for place in places]):
                    for records in (await consumer.getmany(timeout_ms=100)).values():
                        found += records
                return found

        return await again(read)

    async def _commit(self, offsets):
        async def commit():
            async with AIOKafkaConsumer(
                bootstrap_servers=self._bootstrap, group_id="shop", enable_auto_commit=False
            ) as consumer:
                consumer.assign(list(offsets))
                await consumer.commit(offsets)

        await again(commit)

    def _any_log(self):
        topic, partition = self._choose.choice(self.places())
        return PartitionLife(topic, self._ledger.lives[topic], partition)

    async def _as_admin(self, action):
        async def connected():
            async with Admin(self._bootstrap) as admin:
                return await action(admin)

        return await again(connected)
