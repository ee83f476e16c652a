"""Builds the response to a consumer for one partition: checks the position, and reads the committed records after it.

Records below the local log come from the object store, and a thread reads those that are not in the page cache. Until they have
arrived, the response has no records, and the caller may wait.

The cleaner may leave an empty batch at the end of a segment or the start of an epoch, where Kafka's leaves none. Only
replicas need these batches, and they break clients. So a consumer gets them under two rules:

- Only the last batch of a response may be empty, because kafka-go panics at two empty batches in a row.
- A response has a record, because otherwise KafkaJS repeats its request for ever, and kafka-go goes back to offset 1.
  The exception is the last batch that the consumer may read: it moves the position to the end, as in Kafka.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.core.log.corruption.integrity import DamagedData
from tautolog.core.log.log import Log
from tautolog.core.log.producers.aborted import Aborted
from tautolog.core.partition.fetch.sessions import CachedPartition
from tautolog.core.partition.fetch.waiting import Watched
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.results import NO_DIVERGENCE, NO_LEADER, NO_SNAPSHOT, failed
from tautolog.core.partition.tiered_epochs import continues_remote, end_offset_for_epoch
from tautolog.core.remote.cache import NotLoaded, Unreadable
from tautolog.core.remote.reading import RemoteReads
from tautolog.core.remote.turns import RemoteTurns
from tautolog.core.runtime.disk_reads import PendingRead
from tautolog.core.runtime.node import OWN_WORK
from tautolog.core.runtime.ports import NotCached, StorageError
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.fetch import AbortedTransaction, EpochEndOffset, FetchPartition, PartitionData
from tautolog.protocol.records.batch import HEADER_SIZE, batches, has_records, parse, without_empty_batches
from tautolog.protocol.shared_parts import SharedPartitionData

MOST_LOADING: Final = 32
"""The most partitions of one fetch that wait for the object store, and as many for the disk. Each arrival makes it read all again."""
MOST_EMPTY_READS: Final = 1000
"""The most reads of only empty batches in one step. The next step continues after them."""


class _CannotServeError(Exception):
    """A follower has skipped empty batches, and has reached an offset that it may not serve (`_may_serve`)."""


class _UncertainError(Exception):
    """A gap in the log hides whether the next batch was committed."""


def worth_reading(positions: dict[Partition, CachedPartition]) -> list[CachedPartition]:
    """Return the partitions that may have records or an error for the consumer. Usually it is at the end of most of them."""
    return [
        cached
        for partition, cached in positions.items()
        if (request := cached.request).fetch_offset != partition.log.local.high_watermark
        or partition.leader != partition.node_id
        or request.last_fetched_epoch >= 0
        or (request.current_leader_epoch != partition.leader_epoch and request.current_leader_epoch >= 0)
    ]


def at_end(partition: Partition, *, committed: bool) -> PartitionData:
    """Return what `read_partition` would give a consumer at the end of the log. All consumers share it until an offset changes."""
    log = partition.log.local
    data = partition.read_cache.at_end[committed]
    # Only a tiered partition needs the property, which costs as much as the rest of this function.
    start_offset = log.start_offset if partition.remote.start_offset < 0 else partition.log_start_offset
    # A last stable offset that has reached the high watermark cannot change before it.
    if (
        data is None
        or not data.last_stable_offset == data.high_watermark == log.high_watermark
        or data.log_start_offset != start_offset
    ):
        offsets = log.high_watermark, partition.last_stable_offset, start_offset
        data = partition.read_cache.at_end[committed] = SharedPartitionData(
            partition.index, 0, *offsets, NO_DIVERGENCE, NO_LEADER, NO_SNAPSHOT, [] if committed else None, -1, b""
        )
    return data


def read_partition(
    partition: Partition,
    position: FetchPartition,
    max_bytes: int,
    remote: RemoteReads | RemoteTurns,
    loading: list[Watched],
    *,
    at_least_one: bool,
    committed: bool,
    connection: int = OWN_WORK,
    replica_id: int = -1,
    from_follower: bool = False,
) -> PartitionData:
    """Return the response for one partition of a Fetch, with at most `max_bytes` of records.

    With `at_least_one`, the first batch may be larger. `committed` means the isolation level read_committed. A
    `replica_id` of 0 or more is a follower. With `from_follower`, a consumer may read here although another
    broker is the leader (KIP-392). If the records must come from `remote` or the disk first, `loading` gets what to wait for.
    """
    log = partition.log
    offset, start_offset = position.fetch_offset, partition.log_start_offset
    if response := _check_position(
        partition, position, start_offset, replica_id, from_follower=from_follower, committed=committed
    ):
        return response
    high_watermark = log.local.high_watermark
    stable = partition.last_stable_offset
    records: Buffer = b""
    aborted: list[AbortedTransaction] | None = [] if committed else None
    end = stable if committed else high_watermark
    has_room = (at_least_one or max_bytes >= HEADER_SIZE) and (
        offset >= log.local.start_offset or len(loading) - from_disk(loading) < MOST_LOADING
    )
    if offset < end and has_room:
        try:
            records, ended = _next_records(
                partition,
                remote,
                offset,
                max_bytes,
                end,
                at_least_one=at_least_one,
                committed=committed,
                connection=connection,
            )
            if committed and ended:
                aborted = [AbortedTransaction(txn.producer_id, txn.first_offset) for txn in ended]
        except _CannotServeError:
            return failed(partition.index, ErrorCode.NOT_LEADER_OR_FOLLOWER)
        except NotLoaded as missing:
            loading.append(missing.entry)
        except NotCached as missing:
            if from_disk(loading) < MOST_LOADING:
                loading.append(log.reader.disk_reads.begin(missing, connection))
        except (DamagedData, Unreadable, _UncertainError):  # each is reported once, and clients try again
            return failed(partition.index, ErrorCode.KAFKA_STORAGE_ERROR)
        except StorageError as failure:
            partition.report(
                "error",
                f"{partition.topic}-{partition.index} cannot be read at offset {offset}: {failure}; check the disk",
            )
            return failed(partition.index, ErrorCode.KAFKA_STORAGE_ERROR)
    offsets = high_watermark, stable, start_offset
    return PartitionData(partition.index, 0, *offsets, NO_DIVERGENCE, NO_LEADER, NO_SNAPSHOT, aborted, -1, records)


def stops_early(partition: Partition, offset: int, data: PartitionData, *, committed: bool) -> bool:
    """Whether more records can be read after `data`, which `read_partition` has just returned for this offset."""
    log = partition.log
    if data.records and offset < log.local.start_offset:
        return True  # the object store has only finished segments
    return (log.local.reader.read_end if data.records else offset) < (
        data.last_stable_offset if committed else data.high_watermark
    )


def _check_position(
    partition: Partition,
    position: FetchPartition,
    start_offset: int,
    replica_id: int,
    *,
    from_follower: bool,
    committed: bool,
) -> PartitionData | None:
    """Return the response if this broker does not read at the position, or else None. The first reason decides the error."""
    offset = position.fetch_offset
    if 0 <= position.current_leader_epoch != partition.leader_epoch:
        return failed(partition.index, partition.check_epoch(position.current_leader_epoch))
    may_read_here = partition.leader == partition.node_id or (
        from_follower and replica_id < 0 and _may_serve(partition, offset)
    )
    if not may_read_here:
        return failed(partition.index, ErrorCode.NOT_LEADER_OR_FOLLOWER)
    if replica_id >= 0 and (replica_id == partition.leader or replica_id not in partition.replicas):
        known = position.current_leader_epoch >= 0
        return failed(partition.index, ErrorCode.UNKNOWN_LEADER_EPOCH if known else ErrorCode.NOT_LEADER_OR_FOLLOWER)
    if offset < start_offset:
        return failed(partition.index, ErrorCode.OFFSET_OUT_OF_RANGE)
    if position.last_fetched_epoch >= 0:  # the reader asks whether this log has its last record (KIP-320)
        epoch, end = end_offset_for_epoch(partition, position.last_fetched_epoch)
        if end < 0:
            return failed(partition.index, ErrorCode.OFFSET_OUT_OF_RANGE)
        if epoch < position.last_fetched_epoch or end < offset:
            offsets = partition.high_watermark, partition.last_stable_offset, start_offset
            diverging = EpochEndOffset(epoch, end)
            aborted: list[AbortedTransaction] | None = [] if committed else None
            return PartitionData(partition.index, 0, *offsets, diverging, NO_LEADER, NO_SNAPSHOT, aborted, -1, b"")
    return failed(partition.index, ErrorCode.OFFSET_OUT_OF_RANGE) if offset > partition.log.local.end_offset else None


def _next_records(
    partition: Partition,
    remote: RemoteReads | RemoteTurns,
    start: int,
    max_bytes: int,
    end: int,
    *,
    at_least_one: bool,
    committed: bool,
    connection: int,
) -> tuple[Buffer, Sequence[Aborted]]:
    """Return the first batches from `start` on that have a record or reach `end`, and the aborted transactions among them."""
    log, offset = partition.log, start
    if partition.read_cache.empty_range is not None:
        state, first, after = partition.read_cache.empty_range
        if state == (partition.leader_epoch, log.version) and first <= start < after < end:
            start, offset = first, after
    for _ in range(MOST_EMPTY_READS):
        if offset != start and not partition.leads and not _may_serve(partition, offset):
            raise _CannotServeError
        tiered = None
        if offset < log.local.start_offset:
            tiered = remote.read(partition, offset, max_bytes, end, at_least_one=at_least_one, connection=connection)
        if tiered is not None:
            records, offset, ended = tiered
        else:
            records = log.reader.read_cached(
                max(offset, log.local.start_offset), max_bytes, end, at_least_one=at_least_one
            )
            if committed and log.local.producers.uncertain:
                records = _with_known_outcome(log, records)
            offset, ended = log.local.reader.read_end, []
            if committed and records and log.local.producers.aborted:
                ended = log.local.producers.aborted_between(parse(records).base_offset, log.reader.read_end)
            if log.reader.is_regular:
                return records, ended
        if not records or offset >= end or has_records(records):
            # No cleaner has seen the batches that this leader put into its active segment. The configs cannot tell
            # that of other batches, because a topic may have been compacted earlier, and by another replica.
            is_as_produced = (
                partition.leader == partition.node_id
                and log.local.active is not None
                and start >= log.local.active.base_offset
                and log.local.epochs.epoch_at(start) == partition.leader_epoch
            )
            return (records if is_as_produced else without_empty_batches(records)), ended
        # The next read may have to wait, and the cache may lose these batches meanwhile.
        partition.read_cache.empty_range = (partition.leader_epoch, log.version), start, offset
    return b"", ()


def _with_known_outcome(log: Log, records: Buffer) -> Buffer:
    """Return the batches before the first one that may be aborted. Raises `_UncertainError` if there are none."""
    uncertain = next(filter(log.local.producers.is_uncertain, batches(records)), None)
    if uncertain is None:
        return records
    if not uncertain.position:
        raise _UncertainError
    log.local.reader.read_end = uncertain.base_offset
    return memoryview(records)[: uncertain.position]


def from_disk(loading: list[Watched]) -> int:
    """Return how many of the reads that a fetch needs are those of the local disk."""
    return sum(type(read) is PendingRead for read in loading)


def _may_serve(partition: Partition, offset: int) -> bool:
    """Whether a follower knows what is at this offset of a tiered partition.

    Its metadata may lack the newest remote segments, or its log may still have to catch up with them. OFFSET_OUT_OF_RANGE would
    then make the consumer skip records, so the follower sends it to the leader.
    """
    remote, log = partition.remote, partition.log
    if remote.start_offset < 0:
        return not (log.local.config.remote_storage_enable and offset < log.local.start_offset)
    return not remote.end_offset <= offset < log.local.start_offset and continues_remote(partition)
