"""Both sides of the request for a copy of some batches. Any replica may ask any other one, whoever leads.

The request is a Fetch on the listener for nodes, with Kafka's replica id for tools (-2). It has no session and moves no position.
The answer has only batches that its sender has just checked.

The sender's log may have another history. But an epoch has one leader, so a batch with the same offset and epoch is the same batch.
Where the receiver has only a guess of its epochs, it compares the record after that guess instead.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Final, NamedTuple, TypeAlias, TypeVar, cast

from tautolog.common.steps import Steps, bytes_cost
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.segments.segment import MAX_OFFSET
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.results import failed
from tautolog.core.runtime.disk_reads import awaiting_disk
from tautolog.core.runtime.node import Address, Durable, Failure, Outcome
from tautolog.core.runtime.ports import Storage, StorageError
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.fetch import (
    AbortedTransaction,
    EpochEndOffset,
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
    ReplicaState,
)
from tautolog.protocol.records.batch import Batch, batches, check, parse
from tautolog.protocol.records.errors import RecordsError

REPLICA_ID: Final = -2
CHANNEL: Final = "repair"
MOST_BYTES: Final = 1 << 19
TIMEOUT_MS: Final = 5000
_UNKNOWN: Final = -1

T = TypeVar("T")
Wait: TypeAlias = Callable[[Action], object]
"""Begins to wait for something, and calls its argument afterwards."""
Repairing: TypeAlias = Generator[int | Wait, None, T]
"""The steps of a repair. Each one yields its cost, `compaction.WAIT`, or a `Wait`."""


class NoCopy(Exception):  # noqa: N818  # describes the other replica
    """The other replica cannot help now. The text follows its name."""


class Copy(NamedTuple):
    """One batch of the other replica, and whether it knows it as aborted."""

    batch: Batch
    data: memoryview
    aborted: bool


def answering(
    storage: Storage, body: FetchRequest, find: Callable[[bytes, int], Partition | None]
) -> Steps[FetchResponse]:
    """Answer a request for a copy.

    The answer says where `last_fetched_epoch` ends here, and names each aborted batch instead of each aborted transaction.
    It has -1 in place of the end of the epoch or the last stable offset, if that would come from provisional state.
    """
    if len(body.topics) != 1 or len(body.topics[0].partitions) != 1:
        return FetchResponse(0, ErrorCode.INVALID_REQUEST)
    topic_id, wanted = body.topics[0].topic_id, body.topics[0].partitions[0]
    try:
        data = yield from awaiting_disk(storage, lambda: _read(find(topic_id, wanted.partition), wanted))
    except StorageError:
        data = failed(wanted.partition, ErrorCode.KAFKA_STORAGE_ERROR)
    return FetchResponse(0, 0, 0, [FetchableTopicResponse("", topic_id, [data])])


def _read(partition: Partition | None, wanted: FetchPartition) -> PartitionData:
    if partition is None:
        return failed(wanted.partition, ErrorCode.UNKNOWN_TOPIC_ID)
    log = partition.log
    size = min(wanted.partition_max_bytes, MOST_BYTES)
    records = log.reader.read_checked(
        max(wanted.fetch_offset, log.start_offset), size, log.end_offset, at_least_one=True
    )
    aborted = filter(log.producers.was_aborted, batches(records)) if log.producers.aborted else ()
    is_guess = log.epochs.guess_with_end_of(wanted.last_fetched_epoch) is not None
    return PartitionData(
        wanted.partition,
        high_watermark=partition.high_watermark,
        last_stable_offset=_UNKNOWN if log.producers.uncertain else partition.last_stable_offset,
        log_start_offset=log.start_offset,
        diverging_epoch=EpochEndOffset(
            *log.local.end_offset_for_epoch(NO_EPOCH if is_guess else wanted.last_fetched_epoch)
        ),
        aborted_transactions=[AbortedTransaction(batch.producer_id, batch.base_offset) for batch in aborted],
        records=records,
    )


class RepairSource:
    """The replica of `partition` at `address`. `last` is its last answer."""

    def __init__(self, runtime: Runtime, partition: Partition, node_id: int, address: Address) -> None:
        self._runtime = runtime
        self._node_id = node_id
        self._partition = partition
        self._address = address
        self.last = PartitionData()
        self.reachable = True
        self.offered: list[Batch] = []
        """The first usable batch of each response for a damaged range. They show that the replica has those records."""

    @property
    def knows_outcomes(self) -> bool:
        """Whether `Copy.aborted` was reliable in the last response."""
        return self.last.last_stable_offset != _UNKNOWN

    def confirming(self, guess: range) -> Repairing[int]:
        """Return the offset below which this replica has the records of a guess. Raises `NoCopy` if it may have others.

        The records of a gap were committed. So only an election that was not clean can have replaced them.
        """
        partition, log = self._partition, self._partition.log
        epoch = log.epochs.epoch_at(guess.stop)
        yield from self.fetching(MAX_OFFSET, 1, epoch)
        shared, committed_end = self.last.diverging_epoch, self.last.high_watermark
        if guess.stop < log.end_offset and shared.epoch == epoch and shared.end_offset > guess.stop:
            return guess.stop
        if shared.epoch != NO_EPOCH and guess.stop < min(log.high_watermark, committed_end):
            raise NoCopy("has other records at these offsets")
        if {self._node_id, partition.node_id}.issubset(partition.isr):
            return guess.stop
        if partition.doubts.elections or partition.doubts.unclean.leader_epoch >= 0:
            raise NoCopy("is not in sync, and the leader epochs of this log cannot confirm its records")
        return min(committed_end, guess.stop)

    def fetching(self, offset: int, max_bytes: int = MOST_BYTES, epoch: int = -1) -> Repairing[list[Copy]]:
        """Return the next batches from `offset` on, or none at the end of that log. Raises `NoCopy`."""
        wanted = FetchPartition(self._partition.index, -1, offset, epoch, -1, min(max_bytes, MOST_BYTES))
        topics = [FetchTopic("", self._partition.topic_id, [wanted])]
        body = FetchRequest(replica_state=ReplicaState(REPLICA_ID, -1), session_epoch=0, topics=topics)
        results: list[PartitionData | str] = []

        def call(resume: Action) -> None:
            def answered(outcome: Outcome) -> None:
                self.reachable = not isinstance(outcome, Failure)
                results.append(_result(outcome))
                resume()

            self._runtime.call(
                self._address,
                CHANNEL,
                api_keys.FETCH,
                (17, 18),
                body,
                answered,
                timeout_ms=TIMEOUT_MS,
                after=Durable.NOTHING,
            )

        yield call
        if isinstance(results[0], str):
            raise NoCopy(results[0])
        self.last = results[0]
        copies = _copies(self.last, offset)
        yield bytes_cost(len(self.last.records or b"")) + len(copies)
        return copies


def _result(outcome: Outcome) -> PartitionData | str:
    if isinstance(outcome, Failure):
        return "is not responding"
    message = cast("FetchResponse", outcome.message)
    if message.error_code or not message.responses or not message.responses[0].partitions:
        return f"refuses the request with error {message.error_code}"
    data = message.responses[0].partitions[0]
    data.records = bytes(data.records or b"")  # the server uses its buffer again after this step
    if data.error_code == ErrorCode.KAFKA_STORAGE_ERROR:
        return "has a damaged log, too"
    if data.error_code == ErrorCode.UNKNOWN_TOPIC_ID:
        return "has not opened its log"
    return f"refuses the request with error {data.error_code}" if data.error_code else data


def _copies(data: PartitionData, offset: int) -> list[Copy]:
    records, copies = memoryview(data.records or b""), list[Copy]()
    aborted = {transaction.first_offset for transaction in data.aborted_transactions or ()}
    try:
        for batch in batches(records):
            if (
                batch.next_offset <= offset
                or (copies and batch.base_offset < offset)
                or not check(records, batch.position, batch)
            ):
                raise NoCopy("has sent a damaged batch")
            offset, own = batch.next_offset, records[batch.position : batch.position + batch.size]
            copies.append(Copy(parse(own), own, batch.base_offset in aborted))
    except RecordsError:
        raise NoCopy("has sent a damaged batch") from None
    return copies
