"""One partition on this broker: it appends batches, commits them, and reads them.

The leader writes offsets and its leader epoch into each batch, keeps the high watermark, and refuses invalid
batches. A follower appends the batches of the leader without changes. This module does not access the disk
(`tautolog.core.log` does), and never waits (`fetches`, `followers` and `fetcher` do).

`core/replication/` decides when a record is committed, and whether the log of a follower continues this one. With one replica, each append
is committed at once. Followers learn of each append, consumers only of committed records.
"""

from __future__ import annotations

from bisect import insort
from collections import deque
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final, NamedTuple, Protocol, TypeAlias

from tautolog.common.steps import finish
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.log import Log
from tautolog.core.metadata import image
from tautolog.core.metadata.doubts import NO_DOUBTS
from tautolog.core.partition.produce.flushes import Flushes, SyncOrder
from tautolog.core.partition.produce.joining import Following, join
from tautolog.core.partition.produce.validation import Checked, InvalidBatch, check_quickly, reading
from tautolog.core.partition.results import Appended, failed
from tautolog.core.remote.segments import RemoteLog
from tautolog.core.replication import truncation
from tautolog.core.replication.commits import InSync, fence, has_min_isr
from tautolog.core.runtime.ports import Instant, StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.timers import Action
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.fetch import FetchPartition, PartitionData
from tautolog.protocol.records.batch import NO_PRODUCER_ID, Batch, assign, batches, check, parse, stamp
from tautolog.protocol.records.control import EndMarker, build_end_marker
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Pair, build
from tautolog.protocol.records.timestamps import mend


class WaitingConsumer(Protocol):
    """A consumer's fetch that waits for records."""

    @property
    def committed(self) -> bool:
        """Whether the consumer reads with the isolation level `read_committed`."""

    def arrived(self, partition: Partition, size: int) -> None:
        """`size` more bytes can be read."""

    def complete(self) -> None:
        """Send the answer with the available records."""


class ReplicaFollower(Protocol):
    """A follower that copies partitions of this broker."""

    positions: dict[Partition, FetchPartition]
    epoch: int
    """Grows with each fetch."""

    def notify(self, partition: Partition) -> None:
        """The partition has new records or a new high watermark."""

    def forget(self, partition: Partition) -> None:
        """The follower no longer copies this partition from this broker."""

    def invalidate(self) -> None:
        """Let the follower name all its partitions again."""


Committed: TypeAlias = Callable[[ErrorCode], None]
"""Called once: with NONE when the offset is committed, or with the reason why this leader cannot commit it."""

HIGH_WATERMARK: Final = -1
"""In DeleteRecords, this offset means all committed records."""

NO_LEADER_ID: Final = -1
_NONE: Final = ErrorCode.NONE


class ReturnedLog(NamedTuple):
    """The records with which a replica joins a partition. It may have been moved away, and the others may have lost them since."""

    end: tuple[int, int]
    """The last epoch, and the end offset."""
    lacked_from: int
    """The offset from which a leader has said that it lacks the records, or the end offset if no leader has said so."""
    acknowledged: bool
    """Whether there is a sign that the records which the leader lacks may have been acknowledged."""


class Partition:
    """One partition on this broker. `update` tells it who leads.

    `leader`, `replicas` and `isr` are node ids. `report(level, text)` writes one line to the log. `waiting` has the
    fetches of consumers that wait for committed records, `sessions` has the followers that wait for appends.
    """

    __slots__ = (
        "_awaited",
        "_flushed",
        "_held",
        "_stable",
        "_storage_failing",
        "_unannounced",
        "_uncommitted",
        "at_end",
        "deletions",
        "doubts",
        "flushes",
        "holds_commits",
        "in_sync",
        "index",
        "isr",
        "leader",
        "leader_epoch",
        "log",
        "lost_in_epoch",
        "node_id",
        "on_commit",
        "partition_epoch",
        "passed",
        "remote",
        "replicas",
        "report",
        "returned_with",
        "sessions",
        "sync_order",
        "topic",
        "topic_id",
        "truncating",
        "waiting",
        "wanted_start",
        "was_in_sync",
    )

    def __init__(
        self,
        topic: str,
        topic_id: bytes,
        index: int,
        log: Log,
        *,
        node_id: int,
        report: Callable[[str, str], None],
    ) -> None:
        self.topic = topic
        self.topic_id = topic_id
        self.index = index
        self.log = log
        self.remote = RemoteLog()
        """The remote segments in the committed metadata. `log` has only the local records."""
        self.doubts = NO_DOUBTS
        self.holds_commits = False
        """Whether the controller may still elect a follower that has left the in-sync replicas (`controller/last_followers.py`)."""
        self.was_in_sync = False
        """Whether this replica has been in sync since its log was opened. Then no older copy has taken the place of its files."""
        self.lost_in_epoch: int | None = None
        """The leader epoch at the opening of the log, if the opening has found a loss that an election may not know
        (`reports`)."""
        self.returned_with: ReturnedLog | None = None
        self.on_commit: Callable[[Partition], None] | None = None
        """On a leader with followers: called when the high watermark has moved."""
        self.wanted_start = -1
        """On the leader of a tiered partition: the start offset that DeleteRecords has asked for."""
        self.node_id = node_id
        self.leader = NO_LEADER_ID
        self.leader_epoch = self.partition_epoch = -1
        self.replicas: list[int] = []
        self.isr: list[int] = []
        self.waiting: dict[WaitingConsumer, None] = {}
        self.at_end: list[PartitionData | None] = [None, None]
        """The last answer without records, for each isolation level (`reads.at_end`)."""
        self.passed: tuple[tuple[int, int], int, int] | None = None
        """A range in which a read has found no record: the leader epoch and the log's version at that time, and the two
        offsets (`reads`)."""
        self.report = report
        self._storage_failing = False
        self._unannounced = 0
        self._stable = 0  # the last stable offset when the waiting fetches were informed
        self._held = False  # whether there were committed records above it
        self.truncating = False
        """On a follower: the log is being truncated. No append is allowed until this is durable."""
        self._uncommitted: deque[tuple[int, int]] = deque()
        self._awaited: deque[tuple[int, Committed]] = deque()
        self._flushed: deque[tuple[int, Committed]] = deque()
        self.flushes: Flushes | None = None
        """None until the configs of the topic or `sync_order` ask for a flush, because appends are faster without it."""
        self.sync_order: SyncOrder | None = None
        self.in_sync: InSync | None = None
        self.sessions: dict[int, ReplicaFollower] = {}
        self.deletions: list[Callable[[], bool]] = []
        """Requests that wait until the followers have deleted records.

        Each function returns whether its request is done.
        """

    def update(self, state: image.PartitionImage, now: Instant, without: frozenset[Protection]) -> None:
        """Apply the state of this partition in the committed metadata."""
        self.remote, self.doubts = state.remote, state.doubts
        if state.partition_epoch <= self.partition_epoch:
            # The answer to a proposal may have brought this state first, but it has no replicas.
            if state.partition_epoch == self.partition_epoch:
                self.replicas = state.replicas
                if self.in_sync is not None:
                    self.in_sync.place(state.replicas)
            return
        led, new_epoch = self.leads, state.leader_epoch > self.leader_epoch
        self.leader, self.leader_epoch = state.leader, state.leader_epoch
        self.partition_epoch = state.partition_epoch
        self.replicas, self.isr = state.replicas, state.isr
        self.was_in_sync = self.was_in_sync or self.node_id in state.isr
        if led and new_epoch:
            self._step_down()
        if not self.leads:
            return
        if new_epoch:
            self.log.epochs.assign(self.leader_epoch, self.log.end_offset)
            self.in_sync, self.at_end = None, [None, None]  # the log may have other records at the same offsets now
        if self.in_sync is not None:
            self.in_sync.update(self.replicas, self.isr)
        elif len(self.replicas) > 1:
            self.in_sync = InSync(
                self.node_id,
                self.replicas,
                self.isr,
                epoch_start=self.log.end_offset,
                now_ms=now.monotonic_ms,
                without=without,
            )
        self.advance_high_watermark()
        self.announce()
        self.look_at_deletions()

    def _step_down(self) -> None:
        """A new leader epoch has started.

        Answer the requests that wait for a commit in the old one, and the waiting fetches. They cannot go on waiting, because another
        leader may put other records at their offsets.
        """
        awaited, self._awaited, self._flushed = self._awaited + self._flushed, deque(), deque()
        self._uncommitted.clear()
        self.wanted_start = -1
        self.in_sync = None
        for session in list(self.sessions.values()):
            session.forget(self)
        for _, committed in awaited:
            committed(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        for fetch in list(self.waiting):
            fetch.complete()
        self.look_at_deletions()

    @property
    def leads(self) -> bool:
        return self.leader == self.node_id

    def close(self) -> None:
        """This broker no longer has the partition: answer all waiting requests."""
        self.leader = NO_LEADER_ID
        self._step_down()
        if self.flushes is not None:
            self.flushes.close()

    @property
    def high_watermark(self) -> int:
        """All records below it are committed."""
        return self.log.high_watermark

    @property
    def log_start_offset(self) -> int:
        """The first offset that is still readable. With remote segments, `log.start_offset` is only the start of the local ones."""
        remote = self.remote
        if remote.segments or remote.start_offset > self.log.start_offset:
            return remote.start_offset
        return self.log.start_offset

    @property
    def low_watermark(self) -> int:
        """No in-sync replica has records below it. Or the metadata has this start offset, so that no later leader serves them."""
        if self.remote.start_offset >= self.log_start_offset:
            return self.log_start_offset
        followers = (self.sessions.get(node_id) for node_id in self.isr if node_id != self.node_id)
        starts = (-1 if session is None else session.positions[self].log_start_offset for session in followers)
        return min([self.log.start_offset, *starts])

    def look_at_deletions(self) -> None:
        """A follower may have deleted records: answer the requests that waited for it."""
        if self.deletions:
            self.deletions = [look for look in self.deletions if not look()]

    @property
    def log_end_offset(self) -> int:
        """The offset that the next record will get."""
        return self.log.end_offset

    @property
    def last_stable_offset(self) -> int:
        """No open transaction has records below it (KIP-98)."""
        log = self.log
        stable = log.producers.last_stable_offset(log.high_watermark)
        if stable < self.remote.start_offset:  # the log applies the start in the metadata a moment later
            stable = min(self.remote.start_offset, log.high_watermark)
        return stable if stable > log.start_offset else log.start_offset  # noqa: FURB136  # `max` is slower

    def epoch_at(self, offset: int) -> int:
        """Return the leader epoch of the local or remote record at `offset`, or -1."""
        return self.remote.epoch_at(offset) if offset < self.log.start_offset else self.log.epochs.epoch_at(offset)

    def end_offset_for_epoch(self, epoch: int) -> tuple[int, int]:
        """`Log.end_offset_for_epoch`, which also knows the epochs of the remote records."""
        log, last = self.log, self.remote.last_epoch
        if 0 <= epoch < last:
            return self.remote.end_offset_for(epoch)
        found, end_offset = log.end_offset_for_epoch(epoch)
        only_remote = end_offset == log.start_offset or (end_offset < 0 and epoch == last)
        if 0 <= last <= epoch and only_remote and log.epochs.epoch_at(log.start_offset) != found:
            return last, log.start_offset
        return found, end_offset

    def continues_remote(self) -> bool:
        """Whether the log reaches the end of the remote segments, and has their history there. True if the topic is not tiered."""
        log, end_offset, epoch = self.log, self.remote.end_offset, self.remote.last_epoch
        if log.end_offset < end_offset:
            return False
        if epoch < 0 or log.start_offset == log.end_offset == end_offset:
            return True
        if log.start_offset >= end_offset:
            return log.start_offset > end_offset or not 0 <= log.epochs.epoch_at(end_offset) < epoch
        if log.epochs.epoch_at(end_offset - 1) == epoch:
            return True
        try:  # if the topic was once compacted, this replica may never have had that batch
            batch = log.batch_at(end_offset - 1)
        except StorageError:
            return False
        return batch is not None and batch.base_offset >= end_offset and batch.leader_epoch >= epoch

    def advance_high_watermark(self) -> None:
        """Commit what `InSync.committed` allows, and respond to those who wait for it. `flushes` and `holds_commits` only delay that."""
        log = self.log
        offset = log.end_offset if self.flushes is None else self.flushed_offset
        if self.in_sync is not None:
            offset = self.in_sync.committed(offset, log.config.min_insync_replicas)
        elif self.leader != self.node_id:
            return
        elif self.flushes is None:  # an only replica has nobody to wait for
            log.set_high_watermark(offset)
            return
        if offset <= log.high_watermark or self.holds_commits:
            return
        log.set_high_watermark(offset)
        if self.on_commit is not None:
            self.on_commit(self)
        uncommitted, awaited = self._uncommitted, self._awaited
        while uncommitted and uncommitted[0][0] <= offset:
            self._unannounced += uncommitted.popleft()[1]
        while awaited and awaited[0][0] <= offset:
            awaited.popleft()[1](ErrorCode.NONE)

    @property
    def knows_committed(self) -> bool:
        """Whether the high watermark includes all commits of earlier leaders. A new leader must first get fetches (KIP-207)."""
        return self.in_sync is None or self.high_watermark >= self.in_sync.epoch_start

    def has_min_isr(self) -> bool:
        """Whether enough replicas are in sync for `acks=all`."""
        return self.in_sync is None or has_min_isr(self.isr, self.replicas, self.log.config.min_insync_replicas)

    def when_committed(self, end_offset: int, then: Committed) -> None:
        """Call `then` when all records below `end_offset` are committed, or with an error if that is not possible."""
        if end_offset <= self.high_watermark:
            then(ErrorCode.NONE)
        elif not self.leads:
            then(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        elif not self._awaited or self._awaited[-1][0] <= end_offset:
            self._awaited.append((end_offset, then))
        else:  # a repeated batch waits for its first copy
            insort(self._awaited, (end_offset, then), key=lambda awaited: awaited[0])

    # flushes

    def hold_recovered(self) -> None:
        """The log was just opened. Hold the records that it may have found only in the page cache, if `sync_order` concerns them."""
        if self.sync_order is not None and self.sync_order.holds_recovered(self.log):
            self._hold(self.sync_order, self.high_watermark)

    def _hold(self, order: SyncOrder, first_offset: int) -> None:
        log = self.log
        if self.flushes is None:
            self.flushes = Flushes(order.runtime, log.folder, log.recovery_point, self.flushed)
        self.flushes.appended(first_offset, log.end_offset, log.config, hold=True)

    @property
    def flushing(self) -> bool:
        """Whether some records are held until a sync has ended."""
        return self.flushes is not None and bool(self.flushes.held)

    @property
    def flushed_offset(self) -> int:
        """No record below it waits for a sync."""
        held = None if self.flushes is None else self.flushes.held
        return min(held[0], self.log.end_offset) if held else self.log.end_offset

    def when_flushed(self, end_offset: int, then: Committed) -> None:
        """Call `then` when no record below `end_offset` waits for a sync, or with an error if the leader changes first."""
        if end_offset <= self.flushed_offset:
            then(ErrorCode.NONE)
        else:  # a repeated batch waits only for the sync of its first copy
            insort(self._flushed, (end_offset, then), key=lambda waiting: waiting[0])

    def flushed(self) -> None:
        """A sync has ended: answer those who waited for it."""
        offset = self.flushed_offset
        while self._flushed and self._flushed[0][0] <= offset:
            self._flushed.popleft()[1](ErrorCode.NONE)
        if self.leads:
            self.advance_high_watermark()
            self.announce()

    # followers

    def check_follower(self, node_id: int, wanted: FetchPartition) -> PartitionData | None:
        """Return None if a follower is in this epoch and has a part of this log, so that its position counts. Otherwise its answer."""
        if not self.leads:
            return failed(self.index, ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if wanted.current_leader_epoch not in {self.leader_epoch, NO_EPOCH}:
            without = frozenset() if self.in_sync is None else self.in_sync.without
            if error := fence(self.leader_epoch, wanted.current_leader_epoch, without):
                return failed(self.index, error)
        if node_id not in self.replicas:
            return failed(self.index, ErrorCode.UNKNOWN_LEADER_EPOCH)
        log, offset, last_epoch = self.log, wanted.fetch_offset, wanted.last_fetched_epoch
        if offset <= log.start_offset:
            return self._check_follower_at_start(wanted)
        if last_epoch >= 0 and (diverging := truncation.divergence(log.epochs, log.end_offset, last_epoch, offset)):
            answer = failed(self.index, ErrorCode.NONE)
            answer.diverging_epoch = diverging
            if diverging.epoch >= 0:
                # The watermark tells the follower whether other records are committed in place of its own.
                answer.high_watermark = self.high_watermark
            return answer
        return failed(self.index, ErrorCode.OFFSET_OUT_OF_RANGE) if offset > log.end_offset else None

    def _check_follower_at_start(self, wanted: FetchPartition) -> PartitionData | None:
        """`check_follower` if this log no longer has the follower's last record, because it was deleted or moved to the object store."""
        log, offset = self.log, wanted.fetch_offset
        is_tiered = self.remote.start_offset < log.start_offset <= self.remote.end_offset
        if offset == log.start_offset:
            # The store has the record before this log. Without it, a record of the same epoch as the first one here is as good.
            epoch = self.remote.epoch_at(offset - 1) if is_tiered else log.epochs.epoch_at(offset)
            has_older = 0 <= wanted.log_start_offset < offset
            if not has_older or wanted.last_fetched_epoch in {NO_EPOCH, epoch}:
                return None
        if is_tiered:  # the follower compares its log with the store, or continues at the remote end
            answer = failed(self.index, ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE)
        elif offset < log.start_offset:
            answer = failed(self.index, ErrorCode.OFFSET_OUT_OF_RANGE)
        else:
            # Its records may never have been committed, so it must remove them before its position counts. An answer without an error
            # and without a high watermark says so.
            answer = failed(self.index, ErrorCode.NONE)
        answer.log_start_offset = log.start_offset
        return answer

    def acknowledged(self, node_id: int, broker_epoch: int, offset: int, now_ms: int) -> None:
        """A follower has all records below `offset`."""
        if self.in_sync is not None:
            self.in_sync.fetched(node_id, broker_epoch, offset, self.log.end_offset, now_ms)
            self.advance_high_watermark()

    def append_fetched(self, records: Buffer, now: Instant) -> tuple[int, int]:
        """On a follower: append the leader's batches, or the first ones if they are many. Return their number and their size.

        Raises `StorageError`, or `RecordsError` if they do not continue this log.
        """
        found = list(islice(batches(records), self.log.limits.fetched_batches_at_once))
        for batch in found:
            if not check(records, batch.position, batch):
                raise RecordsError(f"the batch at offset {batch.base_offset} is damaged")
            mend(records, batch)  # an earlier version may have stored it
        if found[0].base_offset < self.log.end_offset:
            raise RecordsError(f"a batch at offset {found[0].base_offset} comes after {self.log.end_offset}")
        size = found[-1].position + found[-1].size
        self.log.append(records if size == len(records) else memoryview(records)[:size], found, now)
        if self.sync_order is not None and self.sync_order.holds(found):
            self._hold(self.sync_order, found[0].base_offset)
        elif self.flushes is not None:
            self.flushes.appended(found[0].base_offset, self.log.end_offset, self.log.config)
        return len(found), size

    def truncate(self, end_offset: int, then: Action) -> None:
        """On a follower: remove records that the leader does not have.

        `then` is called when the next append is possible.
        """

        def done() -> None:
            self.truncating = False
            then()

        self.log.truncate(end_offset, done)
        self.truncating = True
        self.log.lower_high_watermark(end_offset)

    def discard(self, then: Action) -> None:
        """On a follower: remove all records, because the leader's log begins at the end of this one.

        A record above the high watermark may be one that the leader never had. Then the states of the producers go, too. Otherwise
        this replica would later confirm a repeated batch that is in no log. `then` is called when the next append is possible.
        """
        log = self.log
        if self.high_watermark == log.end_offset:
            log.delete_before(log.end_offset)
            then()
        else:
            self.restart_at(log.end_offset, then)

    def restart_at(self, offset: int, then: Action) -> None:
        """On a follower: remove everything. `then` is called when an append at `offset` is possible."""

        def done() -> None:
            self.truncating = False
            then()

        self.log.restart_at(offset, done)
        self.truncating = True

    def follow(self, high_watermark: int, log_start_offset: int) -> None:
        """On a follower: use the leader's high watermark and start offset (`fetch_high_watermark` in the model).

        Inform the consumers that read here.
        """
        offset = min(high_watermark, self.log.end_offset)
        if log_start_offset > self.log.start_offset:
            self.log.delete_before(min(log_start_offset, self.log.end_offset))
        if offset > self.high_watermark:
            self.log.set_high_watermark(offset)
            stable = self.last_stable_offset
            for fetch in list(self.waiting):
                if not fetch.committed or stable > self._stable:
                    fetch.complete()
            self._stable = stable

    def append(
        self, records: Buffer | None, now: Instant, checked: Checked | None = None, following: Following = ()
    ) -> Appended:
        """Check a client's batch, write the offset and the leader epoch into it, and append it.

        `checked` is the result of `validation`, if the caller has it. The transaction coordinator must know the transaction
        of the batch, if it has one (see `transactions.verification`). A read-only buffer is copied first. Call `announce` after all
        appends of a request, to inform the waiting fetches.

        The first batches of `following` share the write, as far as an append of each would succeed and go to the same segment. The
        result names them. The caller appends the others with further calls, so each error comes from a call of its own.
        """
        log = self.log
        found = (
            checked
            or check_quickly(records, log.config, now.wall_ms)
            or finish(reading(records, log.config, now.wall_ms))
        )
        if isinstance(found, Batch):
            batch = found
        elif isinstance(found, InvalidBatch):
            return self._refused(found)
        else:
            batch, records = found
        assert records is not None
        if batch.producer_id >= 0:
            known = log.producers.check(batch)
            if not isinstance(known, ErrorCode):
                end_offset = known.last_offset + 1
                return Appended(
                    ErrorCode.NONE, known.base_offset, known.timestamp, self.log_start_offset, end_offset=end_offset
                )
            if known:
                return Appended(known, log_start_offset=self.log_start_offset)
        size = batch.size
        data = records if type(records) is memoryview and len(records) == size else memoryview(records)[:size]
        batch.position = 0  # an earlier call may have tried to join it
        batches = [batch]
        if following:
            data = join(data, batches, following, log.producers)
        if data.readonly:
            data = memoryview(bytearray(data))
        append_time = now.wall_ms if log.config.message_timestamp_type == "LogAppendTime" else -1
        offset, leader_epoch = log.end_offset, self.leader_epoch
        for one in batches:
            if append_time >= 0:
                stamp(data, one, append_time, log_append_time=True)
            assign(data, one, offset, leader_epoch)
            offset += one.record_count
        if not self._write(data, batches, now):
            return Appended(ErrorCode.KAFKA_STORAGE_ERROR)
        self._appended(batches)
        base_offset = batch.base_offset
        end_offset = base_offset + batch.record_count
        return Appended(_NONE, base_offset, append_time, self.log_start_offset, None, None, end_offset, batches[1:])

    def _write(self, data: memoryview, batches: list[Batch], now: Instant) -> bool:
        """Append as many of `batches` as the segment and the disk take at once, and remove the others from the list."""
        while True:
            try:
                if len(batches) == 1 or self.log.fits(len(data), batches, now):
                    self.log.append(data, batches, now)
                    return True
            except StorageError as error:
                if len(batches) == 1:
                    self._storage_failed(error)
                    return False
            half = len(batches) // 2
            data = data[: batches[half].position]
            del batches[half:]

    def append_internal(
        self, records: Sequence[Pair], now: Instant, producer: tuple[int, int] | None = None, *, hold: bool = False
    ) -> int:
        """Append records of the broker itself, inform the waiting fetches, and return the first offset.

        With a producer id and epoch, the records belong to the transaction of this producer. Raises `StorageError` if
        nothing was appended. With `hold`, this leader treats them like a batch that `sync_order` holds.
        """
        producer_id, epoch = producer or (NO_PRODUCER_ID, -1)
        return self._append_built(
            build(
                records,
                timestamp=now.wall_ms,
                producer_id=producer_id,
                producer_epoch=epoch,
                transactional=producer is not None,
            ),
            now,
            hold=hold,
        )

    def _append_built(self, data: bytearray, now: Instant, *, hold: bool = False) -> int:
        batch = parse(data)
        assign(data, batch, self.log.end_offset, self.leader_epoch)
        self.log.append(data, [batch], now)
        self._appended([batch], hold=hold)
        self.announce()
        return batch.base_offset

    def end_transaction(
        self,
        producer_id: int,
        epoch: int,
        marker: EndMarker,
        now: Instant,
        *,
        new_epoch: bool,
        without: frozenset[Protection],
    ) -> ErrorCode:
        """Write the marker that ends the open transaction of a producer (`write_commit_marker` and `write_abort_marker` in the model).

        With `new_epoch`, the transaction had an earlier epoch than its marker (KIP-890). Then a marker that comes again
        is recognised.
        """
        refusal = self.log.producers.check_marker(producer_id, epoch, marker, new_epoch=new_epoch, without=without)
        if refusal is not None:
            return refusal
        data = build_end_marker(marker, timestamp=now.wall_ms, producer_id=producer_id, producer_epoch=epoch)
        try:
            self._append_built(data, now)
        except StorageError as error:
            self._storage_failed(error)
            return ErrorCode.KAFKA_STORAGE_ERROR
        return ErrorCode.NONE

    def announce(self) -> None:
        """Tell the followers about new records, and the waiting fetches about new committed records."""
        if self.sessions:
            for session in list(self.sessions.values()):
                if session.positions[self].fetch_offset < self.log.end_offset:
                    session.notify(self)
        size, self._unannounced = self._unannounced, 0
        if size:
            self._wake(size)

    def _wake(self, size: int) -> None:
        """Tell the waiting fetches that `size` more bytes are committed.

        While a transaction is open, a consumer with `read_committed` waits for its end, however much it has asked for.
        """
        before, held = self._stable, self._held
        self._stable = stable = self.last_stable_offset
        self._held = stable < self.high_watermark
        for fetch in list(self.waiting):
            if not fetch.committed or not (held or self._held):
                fetch.arrived(self, size)
            elif stable > before:
                fetch.complete()

    def check_epoch(self, current_leader_epoch: int) -> ErrorCode:
        """Compare the leader epoch of a client with the current one (KIP-320). -1 means that the client knows none."""
        if current_leader_epoch in {self.leader_epoch, NO_EPOCH}:
            return ErrorCode.NONE
        return fence(self.leader_epoch, current_leader_epoch)

    def delete_records(self, before: int) -> ErrorCode:
        """Raise the log start offset to `before`, or to the high watermark for -1. It never decreases.

        The cleanup policy of the topic must contain `delete`. On a tiered topic, this only sets `wanted_start`.
        """
        log = self.log
        if not log.config.deletes:
            return ErrorCode.POLICY_VIOLATION
        offset = self.high_watermark if before == HIGH_WATERMARK else before
        if not 0 <= offset <= self.high_watermark:
            return ErrorCode.OFFSET_OUT_OF_RANGE
        if log.config.remote_storage_enable or self.remote.start_offset >= 0:
            self.wanted_start = max(self.wanted_start, offset)
        elif offset > log.start_offset:
            return self.start_at(offset)
        return ErrorCode.NONE

    def start_at(self, offset: int) -> ErrorCode:
        """On the leader: delete the local records below an offset, and tell the followers."""
        try:
            self.log.delete_before(offset)
        except StorageError as error:
            self._storage_failed(error)
            return ErrorCode.KAFKA_STORAGE_ERROR
        for session in list(self.sessions.values()):
            session.notify(self)
        return ErrorCode.NONE

    def _refused(self, refusal: InvalidBatch) -> Appended:
        start_offset = -1 if refusal.before_log else self.log_start_offset
        return Appended(refusal.code, -1, -1, start_offset, refusal.message, refusal.record_errors)

    def _appended(self, batches: list[Batch], *, hold: bool = False) -> None:
        if self.sync_order is not None and (hold or self.sync_order.holds(batches)):
            self._hold(self.sync_order, batches[0].base_offset)
        elif self.flushes is not None:
            for batch in batches:
                self.flushes.appended(batch.base_offset, batch.base_offset + batch.record_count, self.log.config)
        if self.in_sync is not None or self.flushes is not None:
            for batch in batches:
                self._uncommitted.append((batch.base_offset + batch.record_count, batch.size))
        elif self.waiting:
            self._unannounced += batches[-1].position + batches[-1].size
        self.advance_high_watermark()
        if self._storage_failing:
            self._storage_failing = False
            self.report("info", f"{self.topic}-{self.index} accepts records again")

    def _storage_failed(self, error: StorageError) -> None:
        if not self._storage_failing:
            self._storage_failing = True
            self.report("error", f"{self.topic}-{self.index} accepts no records: {error}")
