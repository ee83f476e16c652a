"""Partitions that only the drill writes to. It knows each of their batches, and what a consumer must get."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple

import attrs

from support.checked_cluster import CheckedCluster
from support.drills.expecting import expect, fail
from tautolog.core.runtime.node import Peer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.fetch import FetchPartition, PartitionData
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import Record, batch_records, build
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.page_cache import PageCache

_SETTINGS: Final = {
    "offsets.topic.num.partitions": 1,
    "offsets.topic.replication.factor": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
}
_NOT_YET: Final = (
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.CONCURRENT_TRANSACTIONS,
)


@attrs.define(eq=False)
class Transaction:
    """`committed` is None while it is open. `sequences` has the next sequence number for each of its logs."""

    name: str
    producer_id: int
    epoch: int
    committed: bool | None = None
    sequences: dict[KnownLog, int] = attrs.field(factory=dict)


class KnownBatch(NamedTuple):
    """A marker has no records."""

    first: int
    records: Sequence[Record]
    transaction: Transaction | None

    @property
    def end(self) -> int:
        """The offset after it."""
        return self.first + max(len(self.records), 1)


class KnownLog:
    """What one partition has."""

    def __init__(self, topic: str, index: int) -> None:
        self.topic, self.index = topic, index
        self.batches: list[KnownBatch] = []
        self.start = 0

    def __str__(self) -> str:
        return f"{self.topic}-{self.index}"

    def end(self, *, committed: bool = False) -> int:
        """The offset up to which a consumer may read."""
        for batch in self.batches if committed else ():
            if batch.transaction is not None and batch.transaction.committed is None:
                return max(batch.first, self.start)
        return self.batches[-1].end if self.batches else 0

    def add(self, entries: Sequence[Record], transaction: Transaction | None) -> None:
        """The broker has appended a batch."""
        first = self.end()
        records = [one._replace(offset=offset) for offset, one in enumerate(entries, first)]
        self.batches.append(KnownBatch(first, records, transaction))

    def records(self) -> list[Record]:
        """The records from the start on, those of all transactions included."""
        return [one for batch in self.batches for one in batch.records if one.offset >= self.start]

    def check_part(self, wanted: FetchPartition, part: PartitionData, *, committed: bool, is_first: bool) -> None:
        """Check a part of an answer. Only the first part with records may exceed its limit, with one batch."""
        what = f"the answer for {self} at offset {wanted.fetch_offset}"
        inside = self.start <= wanted.fetch_offset <= self.end()
        expect(f"the error in {what}", part.error_code, 0 if inside else ErrorCode.OFFSET_OUT_OF_RANGE, Guarantee.READS)
        if not inside:
            return
        borders = part.log_start_offset, part.last_stable_offset, part.high_watermark
        expect(f"the borders in {what}", borders, (self.start, self.end(committed=True), self.end()), Guarantee.READS)
        data, end = part.records or b"", self.end(committed=committed)
        following = [one for one in self.batches if one.end > wanted.fetch_offset and one.first < end]
        found = [
            (batch.base_offset, [] if batch.is_control else list(batch_records(data, batch))) for batch in batches(data)
        ]
        sent = following[: len(found)]
        if (got := list(map(_content, found))) != (right := list(map(_content, sent))):
            wrong = next((one[0] for one, other in zip(got, right, strict=False) if one != other), end)
            fail(f"{what} has a batch at offset {wrong} that this consumer must not get there", Guarantee.READS)
        if len(data) > wanted.partition_max_bytes and not (is_first and len(found) == 1):
            fail(f"{what} has {len(data)} bytes, with a limit of {wanted.partition_max_bytes}", Guarantee.LIMITS)
        if committed:
            listed = {self._begin(one.producer_id, one.first_offset) for one in part.aborted_transactions or ()}
            if not self._aborted(sent) <= listed <= self._aborted(self.batches):
                fail(f"{what} calls {sorted(listed)} the aborted transactions", Guarantee.ATOMIC_TRANSACTIONS)

    def _begin(self, producer_id: int, offset: int) -> tuple[int, int]:
        """A replica that was copied after a deletion knows a transaction only from its first batch that has remained."""
        own = [one for one in self.batches if one.transaction and one.transaction.producer_id == producer_id]
        for deleted, kept in pairwise(own):
            if deleted.transaction is kept.transaction and deleted.end <= self.start and kept.first == offset:
                return producer_id, self.start
        return producer_id, max(offset, self.start)

    def _aborted(self, among: Sequence[KnownBatch]) -> set[tuple[int, int]]:
        """The producer id and the first offset of each aborted transaction that has records in these batches."""
        firsts = {one.transaction: max(one.first, self.start) for one in reversed(self.batches)}
        found = (one.transaction for one in among if one.records)
        return {(one.producer_id, firsts[one]) for one in found if one is not None and one.committed is False}


def _content(batch: tuple[Any, ...]) -> tuple[Any, ...]:
    return batch[0], [one[:4] for one in batch[1]]


class KnownCluster(CheckedCluster):
    """Broker 1 has all partitions at first. The checks of the steps are off, because the answers say enough, and cost much less."""

    def __init__(self, stream: Stream, settings: Mapping[str, object], brokers: int = 1) -> None:
        super().__init__(stream, range(1, brokers + 1), _SETTINGS | dict(settings), checked=False)
        self.value_bytes = [10, 10, 150]
        self.keys = 0
        self._count = 0

    def known(self, topic: str, partitions: int = 1, configs: Mapping[str, object] | None = None) -> list[KnownLog]:
        """Create a topic."""
        self.create(topic, [[1]] * partitions, configs)
        return [KnownLog(topic, index) for index in range(partitions)]

    def new_client(self) -> Peer:
        """The sender on a new connection."""
        return Peer(self.new_peer().connection, "/client")

    def cool(self, percent: int) -> PageCache:
        """From now on, so many reads of broker 1 miss the page cache."""
        system, read_ms = self.processes[1].disk.system, self.stream.pick([1, 3])
        # A thread that is under way knows the present cache. A new one would take its read for a wait of the event loop.
        cache = system.page_cache = system.page_cache or PageCache(self.stream, percent, read_ms)
        cache.cold_percent, cache.read_ms, cache.waits = percent, read_ms, {}
        return cache

    def append(self, logs: Sequence[KnownLog], transaction: Transaction | None = None, version: int = 12) -> None:
        """Write a batch of the same size to each log, so that only their values tell the logs apart."""
        stream, now_ms = self.stream, self.instant().wall_ms
        size, ages_ms = (
            stream.pick(self.value_bytes),
            [stream.pick([0, 0, 7, 300]) for _ in range(stream.between(1, 3))],
        )
        for log in logs:
            entries, producer = [], dict[str, Any]()
            for age_ms in ages_ms:
                self._count += 1
                key = b"%d" % stream.below(self.keys) if self.keys else None
                entries.append(Record(0, now_ms - age_ms, key, (b"%d" % self._count).ljust(size, b".")))
            if transaction is not None:
                sequence = transaction.sequences.get(log, 0)
                transaction.sequences[log] = sequence + len(entries)
                producer = {"producer_id": transaction.producer_id, "producer_epoch": transaction.epoch}
                producer |= {"base_sequence": sequence, "transactional": True}
            body = requests.produce(
                log.topic, build(entries, **producer), log.index, transactional_id=transaction and transaction.name
            )
            answer = self.ask_leader(log.topic, log.index, body, version)
            part = answer and answer.responses[0].partition_responses[0]
            found = part and (part.error_code, part.base_offset)
            expect(f"the error and the offset of a write to {log}", found, (0, log.end()), Guarantee.NO_FATAL_ERRORS)
            log.add(entries, transaction)

    def coordinated(self, body: Message, version: int) -> Any:
        """Ask the brokers in turn, until the coordinator is found and ready."""
        for number in range(200):
            answer = self.ask(self.ids[number % len(self.ids)], body, version)
            if answer is not None and answer.error_code not in _NOT_YET:
                return answer
            self.run(15)
        return fail(f"a {type(body).__name__} still gets {answer}", Guarantee.PROGRESS)

    def begin(self, name: str) -> Transaction:
        """Start a producer."""
        self.coordinated(FindCoordinatorRequest(name, 1), 3)
        answer = self.coordinated(InitProducerIdRequest(name, 600_000), 4)
        expect("the error of a new producer", answer.error_code, 0, Guarantee.NO_FATAL_ERRORS)
        return Transaction(name, answer.producer_id, answer.producer_epoch)

    def finish(self, transaction: Transaction, *, commit: bool) -> Transaction:
        """End a transaction, and wait for its markers. Return the next one of its producer."""
        answer = self.coordinated(
            EndTxnRequest(transaction.name, transaction.producer_id, transaction.epoch, commit), 5
        )
        expect("the error at the end of a transaction", answer.error_code, 0, Guarantee.NO_FATAL_ERRORS)
        self.await_markers(transaction, commit=commit)
        return Transaction(transaction.name, answer.producer_id, answer.producer_epoch)

    def await_markers(self, transaction: Transaction, *, commit: bool) -> None:
        """Wait for the markers of a transaction that the coordinator has decided."""
        transaction.committed = commit
        for log in transaction.sequences:
            log.add([], transaction)

        def unmarked() -> list[str]:
            ends = {log: self.leading(log.topic, log.index) for log in transaction.sequences}
            return [f"{log} lacks a marker" for log, one in ends.items() if not one or one.high_watermark < log.end()]

        self.wait(unmarked, 1000)
        self.run(40)  # the markers count when they are synced
