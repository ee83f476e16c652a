"""Reads the levels of a wait topic. Each has two positions.

The *head* is the next message to move. Only one fetch of messages from there on is in memory, however many wait. The *tail* follows
the end of the level and counts the records of its batches without decoding them. This tells the mover that an empty level has a
message, and it gives the number of waiting messages, which offsets cannot: markers and aborted records have offsets, too.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple

from aiokafka import TopicPartition

from tautolog.worker.connections.cluster import KnownCluster, Topic
from tautolog.worker.connections.epochs import OffsetAndEpoch
from tautolog.worker.delay import envelope
from tautolog.worker.message import Message
from tautolog.worker.reading.backlog import Backlog
from tautolog.worker.reading.fetching import Fetcher, Source
from tautolog.worker.store import Known

log = logging.getLogger("tautolog.worker")

FETCH_BYTES = 2**19
DECODED, DECODED_BYTES = 200, 2**17
"""The messages that a level decodes at once."""
TAIL_WAIT_MS = 5000
TAIL_PAUSE_SECONDS = 0.03
LOOK_SECONDS = 0.2
"""The time until the next look at a level that cannot be fetched."""


class LevelOffsets(NamedTuple):
    """The offsets of the head and the tail of a level, the number of messages between them, and the leader epoch of the offsets."""

    head: int = 0
    tail: int = 0
    messages: int = 0
    epoch: int = -1


class Place:
    """A partition of the wait topic, as much of it as `Fetcher` needs."""

    revoked = False

    def __init__(self, topic_partition: TopicPartition, read_to: OffsetAndEpoch) -> None:
        self.topic_partition = topic_partition
        self.read_to = read_to

    def __str__(self) -> str:
        return f"{self.topic_partition.topic}-{self.topic_partition.partition}"


def source_at(place: Place, topic: Topic, offset: int) -> Source[Place]:
    """Begin to read a partition of the wait topic."""
    return Source(place, topic.uuid, Known(), Backlog(place.topic_partition, "", offset))


async def fetch(cluster: KnownCluster, fetcher: Fetcher[Place], source: Source[Place]) -> bool:
    """Fetch once without waiting for records. Return whether the backlog has grown."""
    if asyncio.get_running_loop().time() >= source.not_before:
        await fetcher.fetch(cluster.leader(source.topic_partition).node, {source: FETCH_BYTES}, FETCH_BYTES, 0)
    return bool(source.backlog)


class Level:
    """One level from a stored position on."""

    def __init__(self, partition: TopicPartition, topic: Topic, position: LevelOffsets) -> None:
        self.number: int = partition.partition
        self.partition = partition
        tail = max(position.head, position.tail)
        self._place = Place(partition, OffsetAndEpoch(tail, position.epoch))
        self.head = source_at(self._place, topic, position.head)
        self.tail = source_at(self._place, topic, tail)
        self.first: deque[Message] = deque()
        """The decoded messages at the head."""
        self.written: deque[range] = deque()
        """The offsets of the mover's own batches, until the tail has counted them."""
        self._count = position.messages

    @property
    def position(self) -> LevelOffsets:
        """The position after the messages that were taken."""
        head, tail = self.first[0].offset if self.first else self.head.backlog.taken, self.tail.backlog.taken
        if head >= tail:
            self._count = 0  # it was too high if somebody has deleted records
        return LevelOffsets(head, tail, max(0, self._count), self._place.read_to.epoch)

    @property
    def waiting(self) -> int:
        """The number of messages in this level."""
        while self.written and self.written[0].start < self.tail.backlog.taken:
            self.written.popleft()
        return self.position.messages + sum(map(len, self.written))

    @property
    def leaves_at(self) -> int | None:
        """The tick of the first message, if it is decoded and counted."""
        if self.first and self.first[0].offset < self.tail.backlog.taken:
            return envelope.times(self.first[0].key)[0]
        return None

    @property
    def unread(self) -> bool:
        """Whether the level may have a first message that is not decoded."""
        return not self.first and self.head.backlog.taken < self.tail.backlog.taken

    async def read(self, cluster: KnownCluster, fetcher: Fetcher[Place]) -> None:
        """Decode the next messages, if there are none. After a failed fetch the level is still `unread`."""
        while self.unread and (self.head.backlog or await fetch(cluster, fetcher, self.head)):
            messages, _, unreadable = self.head.backlog.take(DECODED, DECODED_BYTES, DECODED_BYTES)
            self.first += messages
            if unreadable:
                log.error("%s; a dead letter is written in its place", unreadable[1])
                self.first.append(Message("", offset=unreadable[0].offset, value=unreadable[1].encode()))

    def take(self, kept: range) -> list[Message]:
        """Remove decoded messages from the head, up to the first one whose tick is in `kept`."""
        taken, first, tail = [], self.first, self.tail.backlog.taken
        while first and first[0].offset < tail and envelope.times(first[0].key)[0] not in kept:
            taken.append(first.popleft())
        self._count -= len(taken)
        return taken

    def count(self) -> None:
        """Count the fetched batches at the tail."""
        self._count += self.tail.backlog.drop()


async def follow_tails(
    cluster: KnownCluster, fetcher: Fetcher[Place], levels: Sequence[Level], grown: Callable[[], None]
) -> None:
    """Keep one long fetch open at each leader, and call `grown` when a level has new records."""
    busy: set[int] = set()
    answered = asyncio.Event()

    async def fetch_tails(node: int, its: list[Level], wait_ms: int) -> None:
        await fetcher.fetch(node, {level.tail: FETCH_BYTES for level in its}, 8 * FETCH_BYTES, wait_ms)
        for level in its:
            level.tail.fetching = False
            if level.tail.backlog:
                level.count()
                order[level] = order.pop(level)  # only the first level of an answer may have a very large batch
                grown()
        busy.discard(node)
        answered.set()

    order = dict.fromkeys(levels)
    async with asyncio.TaskGroup() as tasks:
        while True:
            answered.clear()
            now, left_out = asyncio.get_running_loop().time(), False
            wanted: dict[int, list[Level]] = {}
            for level in [one for one in order if not one.tail.fetching]:
                node = cluster.leader(level.partition).node
                if node in busy or now < level.tail.not_before:
                    left_out = True
                else:
                    wanted.setdefault(node, []).append(level)
                    level.tail.fetching = True
            for node, its in wanted.items():
                busy.add(node)
                tasks.create_task(fetch_tails(node, its, int(LOOK_SECONDS * 1000) if left_out else TAIL_WAIT_MS))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LOOK_SECONDS if left_out else None):
                    await answered.wait()
            await asyncio.sleep(TAIL_PAUSE_SECONDS)
