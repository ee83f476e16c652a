"""Lets a replica continue at the end of the remote segments, if its log ends before it or has other records there.

A follower does this when its leader no longer has the next records on its disk (OFFSET_MOVED_TO_TIERED_STORAGE). It takes the first end
of a remote segment that the leader's disk has, so that it keeps as much as the leader if tiered storage is switched off. It reads only the
states of the producers there, so its time does not depend on the remote size. The metadata has the leader epochs.

A leader does it after an unclean election, before it leads. Otherwise it would give published offsets to new records. Its log may also
lack the markers of transactions with remote records. They had ended before the upload, so no coordinator would send these markers
again, and the last stable offset would stay for ever. The leader writes them itself, with the decisions that the index has.

If the last index object is lost, a follower waits for the next segment. A leader goes on without it, because nobody could even delete the
records of a partition without a leader. It may then accept a repeated batch, as after each unclean election.

The old log is dropped only as far as the store has the same records, or they are below the start of the partition, or
cannot have been committed (`truncation.may_be_committed`). The rest is set aside, and so is the whole log if the store
has lost one of its segments.

After a crash, the log is a part of the old one that ends before the remote end, or it is the new one with all its producers.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from tautolog.common.steps import FILE, Steps
from tautolog.core.log.corruption.aside import Reason
from tautolog.core.log.corruption.integrity import DamagedData
from tautolog.core.log.producers.states import Producer, ProducerStates
from tautolog.core.metadata import image
from tautolog.core.partition.losses.set_aside_truncation import truncate_and_set_aside
from tautolog.core.partition.losses.truncation_guard import reason_for, was_behind
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.tiered_epochs import continues_remote, first_difference, recall_commit_of_gap
from tautolog.core.remote.cache import called_back, loading
from tautolog.core.remote.reading import RemoteReads
from tautolog.core.remote.segments import RemoteSegment
from tautolog.core.remote.tasks import Task
from tautolog.core.replication.truncation import may_be_committed
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.store_calls import StoreFailure
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.errors import RecordsError

AGAIN_MS: Final = 500
WARN_MS: Final = 60_000


class Restarts:
    """The restarts of one broker.

    `state_of` returns the current state of a partition, or None if this broker no longer has it. `leave` stops its replication, and
    `place` applies its current state again.
    """

    def __init__(
        self,
        runtime: Runtime,
        reads: RemoteReads,
        state_of: Callable[[Partition], image.PartitionImage | None],
        leave: Callable[[Partition], None],
        place: Callable[[Partition], None],
    ) -> None:
        self._runtime = runtime
        self._reads = reads
        self._state_of = state_of
        self._leave = leave
        self._place = place
        self._running: dict[Partition, None] = {}
        self._writing: dict[Partition, None] = {}
        self._still_open: dict[Partition, set[int]] = {}
        """For an elected replica: the producers whose transaction began below the remote end, and is really open."""
        self._warn_ms = 0
        self.counting_stored: Callable[[Task, Partition, list[RemoteSegment]], Steps[int | StoreFailure]]
        """`Evidence.counting_stored`. Tiered storage sets it."""
        self.done = 0
        """The number of restarts since the start of this broker."""

    def holds_back(self, partition: Partition, state: image.PartitionImage) -> bool:
        """Whether this broker is elected, but must not lead yet. Then the partition gets no new state until `place`."""
        if not self._must_wait(partition, state):
            self._still_open.pop(partition, None)
            return False
        partition.resign()
        self._leave(partition)
        self.begin(partition)
        return True

    def _must_wait(self, partition: Partition, state: image.PartitionImage) -> bool:
        # Also if it leads now: a snapshot of the metadata can skip the epoch of another leader.
        if state.leader != partition.node_id or (partition.leads and state.leader_epoch <= partition.leader_epoch):
            return False
        partition.remote, partition.doubts = state.remote, state.doubts
        recall_commit_of_gap(partition)
        return partition in self._writing or not continues_remote(partition) or bool(self._unended(partition))

    def begin(self, partition: Partition, leader_start: int = -1) -> None:
        """Do what this replica needs, unless that has begun. `leader_start` is the first offset on the disk of its leader, or -1."""
        if partition not in self._running:
            self._running[partition] = None
            log = partition.log

            def valid() -> bool:
                return partition.log is log and self._state_of(partition) is not None

            task = Task(self._runtime, f"the restart of {log.folder}", valid, partial(self._ended, partition))
            task.start(self._steps(task, partition, leader_start))

    def _ended(self, partition: Partition) -> None:
        del self._running[partition]
        if partition in self._writing:
            del self._writing[partition]
            partition.truncating = False
        if self._state_of(partition) is None:
            self._still_open.pop(partition, None)
        else:
            self._place(partition)

    def _steps(self, task: Task, partition: Partition, leader_start: int) -> Work:
        try:
            if partition.truncating:
                yield from self._syncing(task)
            elif not continues_remote(partition):
                yield from self._restarting(task, partition, leader_start)
            else:
                yield from self._ending_transactions(task, partition)
        except (StorageError, RecordsError) as error:
            if (now_ms := self._runtime.now.monotonic_ms) >= self._warn_ms:
                self._warn_ms = now_ms + WARN_MS
                self._runtime.report(
                    "warning",
                    f"{partition.log.folder} cannot continue its remote segments: {error}; if this persists, check the disk and the object store",
                )
            yield from task.sleep(AGAIN_MS)

    def _syncing(self, task: Task) -> Work:
        yield from called_back(task, partial(self._runtime.when_durable, after=Durable.DATA))

    def _saving_lost_copies(self, task: Task, partition: Partition) -> Steps[bool]:
        """Return whether the store has all objects for the offsets of the log. If not, set the log aside."""
        log, remote = partition.log, partition.remote
        segments = remote.segments[remote.place_of(log.start_offset) : remote.place_of(log.end_offset - 1) + 1]
        if max(log.start_offset, remote.start_offset) >= log.end_offset or not segments:
            return True
        if Protection.REMOTE_CHECK_BEFORE_DELETE in self._runtime.without:
            return True
        before = log.version, log.end_offset
        count = yield from self.counting_stored(task, partition, segments)
        if isinstance(count, StoreFailure):
            raise StorageError(f"the store cannot be listed: {count.text}")
        if count < len(segments):  # retention may have removed it, and this image may not have the new start yet
            yield from task.sleep(AGAIN_MS)
        is_needed = count < len(segments) and remote.segment_at(segments[count].end_offset - 1) == segments[count]
        if is_needed and before == (log.version, log.end_offset) and not (partition.truncating or partition.leads):
            reason = Reason("the object store lacks their copy", acknowledged=True)
            yield from called_back(
                task, partial(truncate_and_set_aside, self._runtime, partition, log.start_offset, reason)
            )
        return count == len(segments)

    def _saving_other_history(self, task: Task, partition: Partition) -> Steps[bool]:
        """Return whether the store has each record of the log that may be committed. If not, set the others aside."""
        log, remote = partition.log, partition.remote
        offset = max(min(first_difference(log, remote), remote.end_offset), log.start_offset)
        end = log.local.last_epoch, log.end_offset
        if offset >= log.end_offset or not may_be_committed(offset, end, log.high_watermark, partition.doubts):
            return True
        if Protection.FOLLOWER_KEEPS_COMMITTED in self._runtime.without:
            return True
        why = "the partition continues after the records in the object store, which lacks them"
        reason = reason_for(partition, offset, why, was_behind=was_behind(partition))
        try:
            log.integrity.find_end(offset)
        except DamagedData:  # nobody can repair another history
            offset = log.start_offset
        yield from called_back(task, partial(truncate_and_set_aside, self._runtime, partition, offset, reason))
        return False

    def _restarting(self, task: Task, partition: Partition, leader_start: int) -> Work:
        log, remote, states = partition.log, partition.remote, ProducerStates()
        last = remote.segment_at(leader_start - 1) or (remote.segments[-1] if remote.segments else None)
        offset = remote.end_offset if last is None else last.end_offset
        before = log.version, log.end_offset
        if self._does_without_index(partition):
            offset = remote.end_offset
            self._runtime.report(
                "error",
                f"{log.folder} loses its producer state, because the last remote index cannot be read; see `tautolog cluster health`",
            )
        elif last is not None:
            if last is not remote.segments[-1] and self._reads.has_lost_index(partition, last):
                last, offset = remote.segments[-1], remote.end_offset
            yield from states.loading((yield from loading(task, partial(self._reads.producers, partition, last))))
        if not (yield from self._saving_lost_copies(task, partition)):
            return
        if before != (log.version, log.end_offset) or partition.truncating:
            return
        if partition.leads or partition.remote.end_offset < offset or continues_remote(partition):
            return
        if not (yield from self._saving_other_history(task, partition)):
            return
        self._leave(partition)
        self._writing[partition], partition.truncating = None, True
        self._runtime.reached.add(Situation.REMOTE_RESTART)
        old_end = log.end_offset
        if old_end >= offset:  # or after a crash, the files above `offset` could pass for those of the new log
            # All of it, because a later end must be searched in batches that may be damaged, and nobody can repair another history.
            yield from called_back(task, partial(log.truncate, log.start_offset))
            if log.end_offset > log.start_offset:
                raise StorageError("its log was not truncated")
        if states.producers:
            log.restarts.prepare(offset, states)
            yield from self._syncing(task)
        start_epoch = partition.remote.epoch_at(offset - 1)
        restart = partial(log.restarts.restart_at, offset, producers=states, start_epoch=start_epoch)
        yield from called_back(task, restart)
        self.done += 1
        text = f"{log.folder} continues at offset {offset}, after its remote segments; its log ended at {old_end}"
        self._runtime.report("info", text)

    def _ending_transactions(self, task: Task, partition: Partition) -> Work:
        if not self._unended(partition):
            return
        log, segment = partition.log, partition.remote.segments[-1]
        index = yield from loading(task, partial(self._reads.index, partition, segment, urgent=True))
        aborted = {ended.producer_id for ended in index.aborted if ended.last_offset >= segment.end_offset}
        yield from self._finding_still_open(task, partition, segment)
        for known in self._unended(partition):
            state = self._state_of(partition)
            if state is None or state.leader != partition.node_id or partition.leads or partition.truncating:
                return
            if partition.remote.segments[-1:] != [segment]:
                return
            if not 0 <= known.current_txn_first_offset < segment.end_offset:
                continue
            kind = ControlType.ABORT if known.producer_id in aborted else ControlType.COMMIT
            data = build_end_marker(
                EndMarker(kind, known.coordinator_epoch),
                timestamp=self._runtime.now.wall_ms,
                producer_id=known.producer_id,
                producer_epoch=known.epoch,
            )
            assign(data, parse(data), log.end_offset, state.leader_epoch)
            partition.append_fetched(data, self._runtime.now)
            yield FILE

    def _finding_still_open(self, task: Task, partition: Partition, segment: RemoteSegment) -> Work:
        """A transaction that began below the start of the partition may have no remote record.

        A leader that has lost its snapshots does not know such a transaction, and uploads although it is open.
        """
        unended = self._unended(partition)
        start_offset = partition.remote.start_offset
        deleted = {known.producer_id for known in unended if known.current_txn_first_offset < start_offset}
        if deleted:
            stored = ProducerStates()
            yield from stored.loading((yield from loading(task, partial(self._reads.producers, partition, segment))))
            ended = {known.producer_id for known in stored.open_below(segment.end_offset)}
            self._still_open.setdefault(partition, set()).update(deleted - ended)

    def _unended(self, partition: Partition) -> list[Producer]:
        """The producers whose open transaction has remote records, if the index can say how it has ended."""
        remote = partition.remote
        if not remote.segments or self._does_without_index(partition):
            return []
        still_open = self._still_open.get(partition, ())
        begun = partition.log.producers.open_below(remote.end_offset)
        return [known for known in begun if known.producer_id not in still_open]

    def _does_without_index(self, partition: Partition) -> bool:
        state, segments = self._state_of(partition), partition.remote.segments
        elected = state is not None and state.leader == partition.node_id
        return elected and bool(segments) and self._reads.has_lost_index(partition, segments[-1])
