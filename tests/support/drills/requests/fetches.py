"""The drill of the shortcuts of a fetch: shared answers and idle partitions give what a plain read of each partition gives.

Consumers that differ in one field ask right after each other, while leaders, transactions and the borders of the logs change.
"""

from __future__ import annotations

from operator import attrgetter
from types import SimpleNamespace
from typing import Any, Final, NamedTuple

from support.drills.expecting import expect
from support.drills.requests.placed import Placed, place
from tautolog.core.log.config import LogConfig
from tautolog.core.partition.fetches import Fetches
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.reads import read_partition
from tautolog.core.quotas import Quotas
from tautolog.core.runtime.limits import SHIPPED
from tautolog.core.runtime.node import Reply, Request
from tautolog.protocol.messages.api_keys import FETCH
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.records.control import ControlType, EndMarker
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import CLIENT

_FOLLOWERS_SINCE: Final = 11
_MARKERS: Final = EndMarker(ControlType.COMMIT, 0), EndMarker(ControlType.ABORT, 0)
_CONTENT: Final = attrgetter(
    "error_code",
    "log_start_offset",
    "last_stable_offset",
    "high_watermark",
    "diverging_epoch",
    "aborted_transactions",
    "records",
)


class _Consumer(NamedTuple):
    offset: int
    leader_epoch: int = -1
    last_epoch: int = -1
    limit: int = 10_000
    committed: bool = False
    version: int = 12


class FetchDrill(Placed):
    """One drill. Its two partitions have the same index and the same changes, but other values."""

    remote_reads: Any = SimpleNamespace(awaited=lambda *_: None)
    """Nothing is remote."""

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream, {}, SHIPPED)
        self._all = [self.create(name, 1, LogConfig(), {})[0] for name in ("left", "right")]
        replicas: Any = self
        self._fetches = Fetches(self, self.metadata, self.config, replicas, Quotas(self, self.metadata, self.config))

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        stream, first = self.stream, self._all[0]
        self._change("lead")
        self._wait_for_more()
        for _ in range(25):
            offset, epoch = max(first.high_watermark - stream.pick([0, 1, 2, 3]), 0), first.leader_epoch
            usual = _Consumer(offset, stream.pick([-1, epoch]), committed=stream.below(2) == 0)
            others = [
                usual._replace(leader_epoch=epoch + stream.pick([-1, 1])),
                usual._replace(last_epoch=stream.pick([0, epoch - 1, epoch + 1])),
                usual._replace(limit=1),
                usual._replace(committed=not usual.committed),
                usual._replace(version=10),
            ]
            for consumer in (stream.pick(others), usual, stream.pick(others)):
                self._compare(consumer)
            self._change(
                stream.pick(["write", "write", "write", "lead", "follow", "delete"]) if first.leads else "lead"
            )
            self._compare(usual)

    def _change(self, kind: str) -> None:
        stream = self.stream
        writes, behind = [stream.pick([None, (7, 0), *_MARKERS]) for _ in range(2)], stream.below(2)
        for one in self._all:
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

    def _ask(self, consumer: _Consumer, **fields: Any) -> tuple[FetchPartition, Any]:
        wanted = FetchPartition(0, consumer.leader_epoch, consumer.offset, consumer.last_epoch, -1, consumer.limit)
        topics = [FetchTopic(one.topic, partitions=[wanted]) for one in self._all]
        body = FetchRequest(topics=topics, isolation_level=int(consumer.committed), **fields)
        return wanted, self._fetches.take(CLIENT, Request(FETCH, consumer.version, "app", body, None), body)

    def _compare(self, consumer: _Consumer) -> None:
        (wanted, answer), is_first = self._ask(consumer), True
        for partition, topic in zip(self._all, answer.responses, strict=True):
            right = read_partition(
                partition,
                wanted,
                consumer.limit,
                self.remote_reads,
                [],
                at_least_one=is_first,
                committed=consumer.committed,
                from_follower=consumer.version >= _FOLLOWERS_SINCE,
            )
            expect(f"the answer for {consumer}", _CONTENT(topic.partitions[0]), _CONTENT(right), Guarantee.READS)
            is_first = is_first and not right.records

    def _wait_for_more(self) -> None:
        """A fetch that has some records waits until it has `min_bytes`. A partition counts only up to its limit."""

        def write(partition: Partition) -> int:
            partition.append_internal([(None, b"")], self.now)
            partition.acknowledged(2, 1, partition.log_end_offset, self.now_ms)
            partition.announce()
            return sum(type(effect) is Reply for effect in self.outbox)

        left, right = self._all
        write(left)
        size = left.log.size_bytes
        self._ask(_Consumer(0, limit=2 * size), min_bytes=3 * size, max_wait_ms=1000)
        answers = [write(one) for one in (left, left, right, right, right)]
        expect("the number of answers after each write", answers, [0, 0, 1, 1, 1], Guarantee.LIMITS)
