"""Shared answers and idle partitions give what a plain read of each partition gives.

Consumers that differ in one field ask right after each other, while leaders, transactions and the borders of the logs change.
"""

from operator import attrgetter
from typing import NamedTuple

import pytest

from support.broker.placed_partitions import Placed, place
from support.draws import drawn
from support.sizes import size
from tautolog.core.log.config import LogConfig
from tautolog.core.partition.fetch.caught_up import CaughtUpFetches
from tautolog.core.partition.fetch.reads import read_partition
from tautolog.core.quotas import Quotas
from tautolog.core.runtime.limits import SHIPPED
from tautolog.core.runtime.node import Reply, Request
from tautolog.protocol.messages.api_keys import FETCH
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.records.control import ControlType, EndMarker
from tautolog.sim.stepped.cluster import CLIENT

FOLLOWERS_SINCE = 11
MARKERS = EndMarker(ControlType.COMMIT, 0), EndMarker(ControlType.ABORT, 0)
CONTENT = attrgetter(
    "error_code",
    "log_start_offset",
    "last_stable_offset",
    "high_watermark",
    "diverging_epoch",
    "aborted_transactions",
    "records",
)


class Consumer(NamedTuple):
    offset: int
    leader_epoch: int = -1
    last_epoch: int = -1
    limit: int = 10_000
    committed: bool = False
    version: int = 12


class NothingRemote:
    def awaited(self, *_):
        return None


class Broker(Placed):
    """Its two partitions have the same index and the same changes, but other values."""

    remote_reads = NothingRemote()

    def __init__(self, draws):
        super().__init__(draws, {}, SHIPPED)
        self.all = [self.create(name, 1, LogConfig(), {})[0] for name in ("left", "right")]
        self.fetches = CaughtUpFetches(self, self.metadata, self.config, self, Quotas(self, self.metadata, self.config))

    def change(self, kind):
        draws = self.draws
        writes, behind = [draws.pick([None, (7, 0), *MARKERS]) for _ in range(2)], draws.below(2)
        what = [
            "a record" if one is None else one[0].name if isinstance(one, EndMarker) else "in a transaction"
            for one in writes
        ]
        draws.step(f"write {what}, of which {behind} is not committed" if kind == "write" else kind)
        for one in self.all:
            if kind == "delete":
                one.start_at(max(one.high_watermark - 2, one.log_start_offset))
            elif kind != "write":
                place(one, self.now, [1, 2], 1 if kind == "lead" else 2)
            else:
                for write in writes:
                    if isinstance(write, EndMarker):
                        one.end_transaction(7, 0, write, self.now, new_epoch=False, without=frozenset())
                    else:
                        one.append_internal([(None, one.topic.encode())], self.now, write)
                one.acknowledged(2, 1, one.log_end_offset - behind, self.now_ms)

    def _ask(self, consumer, **fields):
        wanted = FetchPartition(0, consumer.leader_epoch, consumer.offset, consumer.last_epoch, -1, consumer.limit)
        topics = [FetchTopic(one.topic, partitions=[wanted]) for one in self.all]
        body = FetchRequest(topics=topics, isolation_level=int(consumer.committed), **{"min_bytes": 1, **fields})
        self.fetches.take(CLIENT, Request(FETCH, consumer.version, "app", body, None), body)
        return wanted

    def compare(self, consumer):
        self.draws.step(f"fetch as {consumer}")
        wanted = self._ask(consumer)
        answer = self.outbox.pop().message
        is_first = True
        for partition, topic in zip(self.all, answer.responses, strict=True):
            right = read_partition(
                partition,
                wanted,
                consumer.limit,
                self.remote_reads,
                [],
                at_least_one=is_first,
                committed=consumer.committed,
                from_follower=consumer.version >= FOLLOWERS_SINCE,
            )
            assert CONTENT(topic.partitions[0]) == CONTENT(right), f"the answer for {consumer}"
            is_first = is_first and not right.records


@pytest.mark.slow
@drawn(size(12, 1000))
def test_consumer_gets_what_a_plain_read_gives(draws):
    broker = Broker(draws)

    first = broker.all[0]
    broker.change("lead")
    for _ in range(25):
        offset, epoch = max(first.high_watermark - draws.pick([0, 1, 2, 3]), 0), first.leader_epoch
        usual = Consumer(offset, draws.pick([-1, epoch]), committed=draws.below(2) == 0)
        others = [
            usual._replace(leader_epoch=epoch + draws.pick([-1, 1])),
            usual._replace(last_epoch=draws.pick([0, epoch - 1, epoch + 1])),
            usual._replace(limit=1),
            usual._replace(committed=not usual.committed),
            usual._replace(version=10),
        ]
        for consumer in (draws.pick(others), usual, draws.pick(others)):
            broker.compare(consumer)
        broker.change(draws.pick(["write", "write", "write", "lead", "follow", "delete"]) if first.leads else "lead")
        broker.compare(usual)


@drawn(size(1, 5))
def test_committed_bytes_above_the_limit_of_a_partition_end_the_wait(draws):
    """A fetch that has some records waits until it has `min_bytes`. It does not wait while a backlog grows."""
    broker = Broker(draws)
    broker.change("lead")

    def write(partition):
        partition.append_internal([(None, b"")], broker.now)
        partition.acknowledged(2, 1, partition.log_end_offset, broker.now_ms)
        partition.announce()
        return sum(type(effect) is Reply for effect in broker.outbox)

    left, right = broker.all
    write(left)
    size = left.log.size_bytes
    broker._ask(Consumer(0, limit=2 * size), min_bytes=5 * size, max_wait_ms=1000)
    answers = [write(one) for one in (left, right, left, right)]
    assert answers == [0, 0, 1, 1], "the number of answers after each write"
