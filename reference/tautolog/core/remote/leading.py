"""What the leader of a tiered partition does in one leader epoch.

Its tasks do not wait for each other:

* The *copy* uploads the next complete segment below the last stable offset, and asks the controller to publish it.
* The *move* asks the controller for a later start offset, for DeleteRecords. It needs no store.
* The *expiry* does the same for retention, when the configs are confirmed (`tautolog.core.partition.storage.permits`).
* The *upkeep* describes the partition in the store, and sweeps its folder (`upkeep`).

None of them changes the log. Each replica deletes its own segments when its image has the result (`tiering`).
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from tautolog.common.steps import Steps
from tautolog.core.channel import ControllerChannel
from tautolog.core.log.corruption.integrity import DamagedData
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.log.segments.segment import Segment
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.storage.permits import Permit, Permits
from tautolog.core.partition.tiered_epochs import continues_remote, first_difference
from tautolog.core.remote import keys, policy
from tautolog.core.remote.changes import asking
from tautolog.core.remote.claim_view import ClaimView
from tautolog.core.remote.keys import UploadName
from tautolog.core.remote.objects import decode_published
from tautolog.core.remote.segments import SEGMENT, RemoteLog
from tautolog.core.remote.slots import Slot, Slots
from tautolog.core.remote.tasks import LONGEST_BACKOFF_MS, Task
from tautolog.core.remote.upkeep import Upkeep
from tautolog.core.remote.uploads import Copies, Upload, share_of
from tautolog.core.runtime.clock import ExpiryCheck
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.store_calls import NotFound
from tautolog.core.runtime.timers import Action
from tautolog.protocol.messages.alter_remote_log import AlterRemoteLogRequest
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicIdPartition, TopicPartition


class Shared(NamedTuple):
    """What the leaders of one broker share."""

    runtime: Runtime
    metadata: Metadata
    channel: ControllerChannel
    copies: Copies
    claim: ClaimView
    cluster_id: str
    interval_ms: Callable[[], int]
    count_removed: Callable[[int], None]
    gaps: dict[TopicIdPartition, range]
    """The offsets that this broker had to leave out of an upload, because a recovery has lost them."""
    copy_slots: Slots
    upkeep_slots: Slots
    state_keys: dict[TopicPartition, str]
    """The last key of a description for each partition. New tasks may begin without new metadata, and must not use it again."""
    permits: Permits


class Leading:
    """The tasks of one partition. `look` is called when one has ended, or has made work for another one."""

    def __init__(self, shared: Shared, partition: Partition, look: Action) -> None:
        self.partition = partition
        self._look = look
        self._shared = shared
        self._runtime = shared.runtime
        self._store = shared.copies.store
        self._epoch = partition.leader_epoch
        self._claim_version = shared.claim.version
        self._name = f"{partition.topic}-{partition.index}"
        self._folder = keys.partition_folder(shared.cluster_id, partition.topic, partition.topic_id, partition.index)
        self._tasks: dict[str, Task] = {}
        self._copy_after_ms = 0
        self.upkeep = Upkeep(
            shared.runtime,
            shared.metadata,
            self._store,
            partition,
            self._folder,
            claim=shared.claim,
            interval_ms=shared.interval_ms,
            count_removed=shared.count_removed,
            look=look,
            state_keys=shared.state_keys,
        )
        if Protection.KAFKA_15351_REMOTE_START in self._runtime.without:
            partition.requested_start_offset = partition.log.start_offset

    @property
    def current(self) -> bool:
        """Whether this is still the leader of a tiered partition, in the same epoch, and with the same rights in the store."""
        if self._claim_version != self._shared.claim.version:
            return False
        partition = self.partition
        topic = self._shared.metadata.image.by_id.get(partition.topic_id)
        return partition.leads and partition.leader_epoch == self._epoch and topic is not None and topic.tiered

    def wake(self) -> None:
        """The metadata has changed, so a task may have ended."""
        for task in list(self._tasks.values()):
            task.wake()

    def _begin(
        self,
        kind: str,
        valid: Callable[[], bool],
        work: Callable[[Task], Work],
        slot: Slot | None = None,
        stop: Callable[[Action], None] = lambda then: then(),
    ) -> None:
        """`stop` calls its argument when the task needs its slot no longer."""

        def ended() -> None:
            del self._tasks[kind]
            stop(task.leave_slot)
            self._look()

        task = Task(self._runtime, f"the {kind} of {self._name}", lambda: self.current and valid(), ended, slot)
        self._tasks[kind] = task
        task.start(work(task))

    def begin_upkeep(self) -> None:
        """Begin those tasks of the upkeep that have work."""

        def begin(kind: str, work: Callable[[Task], Work]) -> None:
            if kind not in self._tasks:
                self._begin(kind, lambda: True, work, Slot(self._shared.upkeep_slots, self.partition.topic))

        self.upkeep.begin_due(begin)

    def _request(self, start_offset: int, segment: bytes | None = None) -> AlterRemoteLogRequest:
        partition = self.partition
        return AlterRemoteLogRequest(
            partition.node_id, partition.topic_id, partition.index, self._epoch, start_offset, segment
        )

    # the start offset

    def moving_start(self) -> Work:
        """Ask for a later start offset, if there is a reason. Raises `StorageError`."""
        partition, log = self.partition, self.partition.log
        if "expiry" not in self._tasks and continues_remote(partition):
            expiry = self._runtime.clock.expiry(ExpiryCheck.LOGS)
            retained = yield from policy.retained_from(log, partition.remote, expiry)
            start_offset = log.start_offset if partition.remote.start_offset < 0 else partition.remote.start_offset
            if start_offset < retained <= log.high_watermark:
                self._begin_expiry(retained)
        offset = partition.requested_start_offset
        if "move" in self._tasks or (partition.remote.start_offset < 0 and offset <= log.start_offset):
            return  # the first segment brings the start
        # Without remote segments, the local start counts. It is higher if this replica has deleted records before the topic was tiered.
        if not self._may_find_forgotten():
            offset = max(offset, partition.log_start_offset)
        if offset > partition.remote.start_offset:
            self._begin("move", lambda: partition.remote.start_offset < offset, partial(self._moving, offset))

    def _begin_expiry(self, offset: int) -> None:
        """The controller checks the leader epoch of a request, but not the retention by which its leader has decided."""
        partition, permits, permit = self.partition, self._shared.permits, Permit.of(self.partition)

        def confirm(then: Callable[[None], None]) -> None:
            permits.when_confirmed(partial(then, None))

        def expiring(task: Task) -> Work:
            yield from task.outcome(confirm)
            yield from self._moving(offset, task)

        if permits.holds(permit):  # else the log has not got its new configs yet
            self._begin("expiry", lambda: partition.remote.start_offset < offset and permits.holds(permit), expiring)

    def _moving(self, offset: int, task: Task) -> Work:
        remote = self.partition.remote
        if Protection.KAFKA_15352_START_BEFORE_DELETE in self._runtime.without and remote.place_of(offset):
            self._store.delete([keys.index_key(self._folder, remote.segments[0])], lambda _failure: None)
        yield from asking(task, self._shared.channel, self._request(offset))

    # the copy

    @property
    def pauses(self) -> bool:
        """Whether the last copy has failed a moment ago."""
        return self._runtime.now.monotonic_ms < self._copy_after_ms

    def next_segment(self) -> Segment | None:
        """Return the segment to upload when it is below the last stable offset. Raises `StorageError`."""
        partition, log, remote = self.partition, self.partition.log, self.partition.remote
        if (
            "copy" in self._tasks
            or not self._shared.claim.may_write
            or self.pauses
            or log.config.remote_log_copy_disable
            or partition.truncating
            or not continues_remote(partition)
            or (not remote.segments and 0 <= remote.start_offset < log.start_offset)  # the start moves first
            or self._may_find_forgotten()
            or (remote.segments and self.upkeep.findings is not None and self.upkeep.findings.has_none)
        ):
            return None
        try:
            segment = policy.next_segment(log, remote)
        except DamagedData:  # the repair reports it, and the start must still move, because that can end the damage
            return None
        if (
            segment is None
            or log.local.is_provisional
            or any(damage.segment is segment for damage in log.integrity.unrepaired)
        ):
            return None
        return segment if policy.lag_is_over(log, segment, self._runtime.now.wall_ms) else None

    def is_stable(self, segment: Segment) -> bool:
        """Whether all records of a segment are committed, and the ends of their transactions, too. Its index must name the aborted ones."""
        if Protection.REMOTE_COMMITTED_ONLY in self._runtime.without:
            return True
        return self.partition.log.integrity.end_of(segment) <= self.partition.last_stable_offset

    def begin_copy(self, segment: Segment) -> None:
        """Upload and publish what the store lacks of a stable segment."""
        partition, log, known_end = self.partition, self.partition.log, self.partition.remote.end_offset
        name = UploadName(log.start_offset if known_end < 0 else known_end, self._epoch, self._runtime.chance.uuid())
        end_offset, start_offset = log.integrity.end_of(segment), log.start_offset
        uploads: list[Upload] = []

        def valid() -> bool:
            return (
                partition.remote.end_offset == known_end
                and partition.log is log
                and log.start_offset <= max(name.base_offset, start_offset)
                and not log.config.remote_log_copy_disable
            )

        def copying(task: Task) -> Work:
            producers = yield from self._producers_at_end(task, name.base_offset)
            if producers is None:
                self._copy_after_ms = self._runtime.now.monotonic_ms + LONGEST_BACKOFF_MS
                return
            upload = Upload(self._shared.copies, task, log, self._folder, name, producers)
            uploads.append(upload)
            try:
                copied = yield from upload.copying(end_offset, segment.modified_ms)
            except StorageError as error:
                self._give_up(upload, error)
                return
            if start_offset > name.base_offset:
                self._shared.gaps[partition.topic_id, partition.index] = range(name.base_offset, start_offset)
                lost = f"offsets {name.base_offset} to {start_offset - 1}"
                self._runtime.report(
                    "error",
                    f"{self._name}: {lost} cannot be read, because they are neither in the remote segments nor in the local log; see `tautolog cluster health`",
                )
            task.leave_slot()
            request = self._request(name.base_offset if known_end < 0 else 0, SEGMENT.encode(copied))
            yield from asking(task, self._shared.channel, request)

        def stop(then: Action) -> None:
            if uploads:
                uploads[0].stop(then)
            else:
                then()

        slot = Slot(self._shared.copy_slots, partition.topic, share_of(log, segment.size))
        self._begin("copy", valid, copying, slot, stop)

    def _give_up(self, upload: Upload, error: StorageError) -> None:
        """Nobody has asked to publish this upload, so its objects can go at once. A sweep would wait until the end has passed them."""
        self._runtime.report(
            "warning", f"{self._name}: the upload failed and will be retried: {error}; if this persists, check the disk"
        )
        self._shared.copies.errors += 1
        self._copy_after_ms = self._runtime.now.monotonic_ms + LONGEST_BACKOFF_MS
        if upload.keys:
            self._store.delete(list(upload.keys), lambda _failure: None)

    def _producers_at_end(self, task: Task, base_offset: int) -> Steps[ProducerStates | None]:
        """Read the states of the producers at the remote end. Return None if this may be another store.

        They come from the last segment, because the log keeps only its newest snapshots. If the records before
        the upload at `base_offset` are deleted, only the log still knows their producers.
        """
        remote, producers = self.partition.remote, ProducerStates()
        if not remote.segments or self.partition.log.start_offset > remote.end_offset:
            return (yield from self.partition.log.producers.copying_below(base_offset))
        last = remote.segments[-1]
        key = keys.index_key(self._folder, last)
        content: bytes | NotFound = yield from task.success(
            partial(self._store.get, key, last.index_bytes, last.producers_bytes)
        )
        findings = self.upkeep.findings
        if isinstance(content, NotFound) and (findings is None or findings.has_none or not findings.incomplete):
            self.upkeep.sweep_soon()
            return None
        if isinstance(content, NotFound) or not (yield from producers.loading(content)):
            self._runtime.report(
                "error",
                f"{key} is missing or damaged: new replicas will lack the state of producers that have not written since; restore this object if you have a backup",
            )
        return producers

    # after `tautolog recover`

    def _may_find_forgotten(self) -> bool:
        """Whether this log may have deleted segments for a publication that the cluster has lost. The store still has them."""
        remote, start_offset = self.partition.remote, self.partition.log.start_offset
        if not remote.unknown_below_epoch or max(remote.end_offset, 0) >= start_offset:
            return False
        base_offset = self._next_forgotten()
        return self.upkeep.findings is None or (base_offset < start_offset and base_offset in self.upkeep.forgotten)

    def _next_forgotten(self) -> int:
        """The base offset of the next such segment. If the cluster has lost even the first publication, the store tells the start."""
        end_offset = self.partition.remote.end_offset
        return end_offset if end_offset >= 0 else min(self.upkeep.forgotten, default=-1)

    def publish_forgotten(self) -> None:
        """Publish the next such segment again, if there is one."""
        partition, known_end = self.partition, self.partition.remote.end_offset
        if "copy" in self._tasks or self.upkeep.findings is None or not self._may_find_forgotten():
            return
        base_offset = self._next_forgotten()
        key = keys.published_key(self._folder, self.upkeep.forgotten[base_offset])

        def publishing(task: Task) -> Work:
            content: bytes | NotFound = yield from task.success(partial(self._store.get, key, 0, None))
            with suppress(RecordsError):
                segment = decode_published(b"" if isinstance(content, NotFound) else content)
                # A guess must not refuse the segment, because it may be the last copy of the records in that gap.
                if first_difference(partition.log, RemoteLog(base_offset, [segment])) >= segment.end_offset:
                    self._runtime.report("info", f"{self._name}: {key} is published again")
                    request = self._request(base_offset if known_end < 0 else 0, SEGMENT.encode(segment))
                    yield from asking(task, self._shared.channel, request)
            self.upkeep.forgotten.pop(base_offset, None)

        self._begin("copy", lambda: partition.remote.end_offset == known_end, publishing)
