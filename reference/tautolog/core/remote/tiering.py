"""Tiered storage on one broker: decides when each tiered partition is looked at, and how many of them use the store at once.

Each replica rolls an idle segment, and deletes local segments. It deletes only below the remote end in its own image, which is
committed, and only with `evidence` from its own store. The configs must be confirmed, too, because the local copies become the only ones
when tiered storage is switched off. The leader also has the tasks of `leading`.

A small disk fills in seconds, so nothing waits for the interval: a partition is looked at when a segment ends, when its remote state
changes, and when one of its tasks ends. A broker without tiered topics sets no timer.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final

from tautolog.common.steps import FILE, RECORD, Steps
from tautolog.core.channel import ControllerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Resource
from tautolog.core.log.log import Log
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.replicas import Replicas
from tautolog.core.partition.storage.permits import Permit
from tautolog.core.remote import policy
from tautolog.core.remote.ages import Ages
from tautolog.core.remote.backpressure import Backpressure
from tautolog.core.remote.claim_view import ClaimView
from tautolog.core.remote.evidence import Evidence, unwanted_below
from tautolog.core.remote.leading import Leading, Shared
from tautolog.core.remote.place import DirectoryPlace, Origin
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.removals import Removals
from tautolog.core.remote.slots import Slots
from tautolog.core.remote.sweeps import Findings
from tautolog.core.remote.uploads import WHOLE_SHARE, Copies
from tautolog.core.runtime.disk_reads import awaiting_disk
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.problems import OwnProblem, deletion, named
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Job, Work
from tautolog.core.runtime.store_calls import URL
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.topic_partition import TopicPartition

INTERVAL: Final = "remote.log.manager.task.interval.ms"
COPIES_AT_ONCE: Final = 2
"""The number of large segments that are uploaded at once. A small segment mostly waits for answers and needs little
memory, so it counts as a fraction."""
UPKEEPS_AT_ONCE: Final = 8
_FIRST_POLL_MS: Final = 10
_LONGEST_POLL_MS: Final = 1000


class Tiering:
    """The tiered partitions of `replicas`."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        replicas: Replicas,
        store: ObjectStore,
        channel: ControllerChannel,
        *,
        node_id: int,
        cluster_id: str,
        place: DirectoryPlace | None,
    ) -> None:
        self.removed_objects = 0
        self.backpressure = Backpressure(runtime, config, store.outages, self._make_room)
        self.copies = Copies(runtime, config, store, self.backpressure)
        origin = Origin(runtime, place if store.url else None)
        self.claim = ClaimView(runtime, metadata, store, origin, self._claim_changed, cluster_id=cluster_id)
        self._claim_version = self.claim.version
        self.evidence = Evidence(runtime, metadata, store, self.claim, self.look, cluster_id, sweep=self._sweep)
        self.slots = Slots(runtime, COPIES_AT_ONCE * WHOLE_SHARE), Slots(runtime, UPKEEPS_AT_ONCE)
        """The slots for the copies of segments, and the slots for the upkeep."""
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._replicas = replicas
        self._node_id = node_id
        self._shared = Shared(
            runtime,
            metadata,
            channel,
            self.copies,
            self.claim,
            cluster_id,
            self._interval_ms,
            self._count,
            {},
            *self.slots,
            {},
            replicas.permits,
        )
        self._removals = Removals(
            runtime,
            metadata,
            store,
            channel,
            claim=self.claim,
            node_id=node_id,
            cluster_id=cluster_id,
            interval_ms=self._interval_ms,
            count=self._count,
        )
        self._tiered: dict[TopicPartition, None] = {}
        self._folders: dict[str, TopicPartition] = {}
        self._leading: dict[TopicPartition, Leading] = {}
        self._ages: dict[TopicPartition, Ages] = {}
        self._due: dict[TopicPartition, None] = {}
        self._permitted: dict[TopicPartition, tuple[Permit, int] | None] = {}
        """The offset below which confirmed configs let local records go. None while the confirmation is awaited."""
        self._polls: dict[TopicPartition, tuple[Timer, int]] = {}
        self._disk_is_full = False
        self._job: Job | None = None
        self._soon: Timer | None = None
        self._round: Timer | None = None
        replicas.watch.rolled = self._rolled
        replicas.remote_reads.damage.sweep, replicas.remote_reads.damage.gaps = self._sweep, self._gaps
        replicas.replication.backpressure = self.backpressure
        replicas.restarts.counting_stored = self.evidence.counting_stored
        runtime.problems.watch(self._problems)

    def _interval_ms(self) -> int:
        return self._config.get_int(INTERVAL)

    def _count(self, removed: int) -> None:
        self.removed_objects += removed

    def lag_bytes(self) -> int:
        """Return the size of the complete segments that this broker has still to upload."""
        return sum(
            segment.size
            for partition in (leading.partition for leading in self._leading.values())
            if not partition.log.config.remote_log_copy_disable
            for segment in partition.log.segments[:-1]
            if partition.log.integrity.end_of(segment) > partition.remote.end_offset
        )

    def _giving_up(self, key: TopicPartition, findings: Findings) -> str:
        """The commands that end a report of missing objects. If the local log still has their records, a backup saves all of them."""
        partition = self._leading[key].partition
        is_local = partition.log.start_offset <= max(findings.gaps[0].start, partition.remote.start_offset)
        return f"tautolog backup {key[0]} FILE, then " * is_local + deletion(key, findings.gaps[0].stop)

    def _problems(self) -> Iterator[OwnProblem]:
        if self._tiered and not self.copies.store.url:
            advice = f"start it with the {URL} of the other brokers"
            yield OwnProblem(
                "remote-data-missing",
                "has tiered partitions, but no object store is configured",
                advice,
                list(self._tiered),
            )
        findings = {
            key: one.upkeep.findings
            for key, one in self._leading.items()
            if one.upkeep.findings and one.partition.remote.segments
        }
        if absent := [key for key, found in findings.items() if found.has_none]:
            text = f"finds none of the remote segments of {named(absent)} in its store, and does not upload them"
            advice = f"correct {URL}; if the objects are lost, then to delete these records of {named(absent[:1])}, "
            advice += "including those that are still on the disks, run: "
            yield OwnProblem(
                "remote-data-missing", text, advice + self._giving_up(absent[0], findings[absent[0]]), absent
            )
        if damaged := [key for key, found in findings.items() if found.incomplete and not found.has_none]:
            end = findings[damaged[0]].gaps[0].stop
            advice = f"restore the objects, whose folders are named in the broker's log; or to delete all records of {named(damaged[:1])} "
            advice += f"before offset {end}, including the readable ones, run: {self._giving_up(damaged[0], findings[damaged[0]])}"
            yield OwnProblem(
                "remote-data-missing", f"is missing objects of remote segments of {named(damaged)}", advice, damaged
            )
        if foreign := [key for key, one in self._leading.items() if one.upkeep.foreign_segments]:
            text = "finds segments of another cluster with the same ids in its store, and retention will delete them"
            advice = (
                "if their records are needed, save them with `tautolog restore --foreign`; "
                "then delete each object NAME.foreign in the store, after all other objects NAME.*"
            )
            yield OwnProblem("remote-foreign-segments", text, advice, foreign)
        for (topic_id, index), gap in self._shared.gaps.items():
            topic = self._metadata.image.by_id.get(topic_id)
            if topic is not None and 0 <= topic.partitions[index].remote.start_offset < gap.stop:
                text = f"has lost the offsets {gap.start} to {gap.stop - 1} of {topic.name}:{index} in a recovery, and consumers skip them"
                advice = (
                    "to clear this problem, restart the broker, or to delete the records before the gap, too, run: "
                )
                advice += deletion((topic.name, index), gap.stop)
                yield OwnProblem("remote-data-missing", text, advice, [(topic.name, index)])

    # when

    def changed(self, changes: Changes) -> None:
        """Called after each change of the metadata, when the partitions have it."""
        image = self._metadata.image
        keys = [(topic.name, index) for topic in changes.deleted for index in range(len(topic.partitions))]
        for topic_id, index in (*changes.partitions, *changes.remote):
            if (topic := image.by_id.get(topic_id)) is not None:
                keys.append((topic.name, index))
        for kind, name in changes.configs:
            if kind == Resource.BROKER:
                keys += self._tiered
            elif kind == Resource.TOPIC and name in image.topics:
                keys += [(name, index) for index in range(len(image.topics[name].partitions))]
        for key in keys:
            if key in self._tiered or self._is_tiered(key):
                self._tiered[key] = None
                self.evidence.note_change(key)
                self.look(key)
                if key in self._leading:  # a published upload makes room now, and not after a look at all that are due
                    self._runtime.after(0, self._leading[key].wake)
        if self._tiered and self._round is None:
            self._look_at_all_later()
        self.claim.changed(in_use=bool(self._tiered))
        self._removals.look()

    def _claim_changed(self) -> None:
        self.evidence.begin()
        if self._claim_version != self.claim.version:
            self._claim_version = self.claim.version
            self._removals.look()
            for key in self._tiered:
                self.look(key)

    def _is_tiered(self, key: TopicPartition) -> bool:
        topic = self._metadata.image.topics.get(key[0])
        if topic is None or not topic.tiered or key[1] >= len(topic.partitions):
            return False
        return self._node_id in topic.partitions[key[1]].replicas

    def _look_at_all_later(self) -> None:
        def due() -> None:
            self._round = None
            if self._tiered:
                self._look_at_all_later()
                self._due.update(self._tiered)
                self._run_soon()

        delay_ms = min(self._interval_ms(), max(1, self._config.get_int("log.retention.check.interval.ms")))
        self._round = self._runtime.after(delay_ms, due)

    def tell_disk(self, *, full: bool) -> None:
        """While the disk is full, local retention keeps nothing: the records stay readable, and producers can continue."""
        self._disk_is_full = full
        self._make_room()

    @property
    def needs_room(self) -> bool:
        """Whether the disk is full, or will soon be full of records that are not uploaded."""
        return self._disk_is_full or self.backpressure.disk_is_short

    def _make_room(self) -> None:
        for key in self._tiered if self.needs_room else ():
            self.look(key)

    def _rolled(self, folder: str) -> None:
        if folder in self._folders:
            self.look(self._folders[folder])

    def look(self, key: TopicPartition) -> None:
        """Look at a partition in a later step, because something has happened."""
        self._polls.pop(key, None)
        self._look_again(key)

    def _look_again(self, key: TopicPartition) -> None:
        self._due[key] = None
        self._run_soon()

    def _sweep(self, key: TopicPartition) -> None:
        if key in self._leading:
            self._leading[key].upkeep.sweep_soon()
            self.look(key)

    def _gaps(self, key: TopicPartition) -> Sequence[range]:
        findings = self._leading[key].upkeep.findings if key in self._leading else None
        return () if findings is None else findings.gaps

    def _poll(self, key: TopicPartition) -> None:
        """Look again after a growing pause. A hook at the high watermark would cost each append of each partition."""
        timer, delay_ms = self._polls.get(key, (None, _FIRST_POLL_MS // 2))
        if timer is None or timer.action is None:
            delay_ms = min(2 * delay_ms, _LONGEST_POLL_MS)
            self._polls[key] = self._runtime.after(delay_ms, partial(self._look_again, key)), delay_ms

    def _run_soon(self) -> None:
        def run() -> None:
            self._soon = None
            if self._job is None or not self._job.running:
                self._job = self._runtime.slices.start("tiered storage", self._looking_at_due())

        if self._soon is None:
            self._soon = self._runtime.after(0, run)

    # what

    def _looking_at_due(self) -> Work:
        while self._due:
            key = next(iter(self._due))
            del self._due[key]
            partition = self._track(key)
            if partition is not None:
                log = partition.log
                try:
                    for cost in self._looking(key, partition):
                        yield cost
                        if self._replicas.partitions.get(key) is not partition or partition.log is not log:
                            self._due[key] = None
                            break
                except StorageError as error:
                    self._runtime.report(
                        "warning",
                        f"{log.folder}: tiered storage failed and will be retried: {error}; if this persists, see `tautolog cluster health`",
                    )
                except Exception:
                    self._run_soon()  # for the other partitions
                    raise
            yield 10 * RECORD

    def _track(self, key: TopicPartition) -> Partition | None:
        """Return a partition if it is tiered and open, and give its leader the tasks of its epoch."""
        partition, leading = self._replicas.partitions.get(key), self._leading.get(key)
        if leading is not None:
            leading.wake()
            if leading.partition is not partition or not leading.current:
                del self._leading[key]
        if not self._is_tiered(key):
            for known in (self._tiered, self._polls, self._ages, self._permitted, self._shared.state_keys):
                known.pop(key, None)
            self.evidence.forget(key)
            self.backpressure.note(key, None)
            if len(self._folders) > 2 * len(self._tiered):
                self._folders = {folder: one for folder, one in self._folders.items() if one in self._tiered}
            return None
        if partition is None or not partition.log.config.remote_storage_enable:  # both happen in slices
            self.backpressure.note(key, None)
            self._poll(key)
            return None
        self._folders[partition.log.folder] = key
        if key not in self._ages or self._ages[key].log is not partition.log:
            if key in self._ages:  # it may be another topic of the same name
                self.evidence.forget(key)
            self._ages[key] = Ages(self._runtime.storage, partition.log)
        if partition.leads and key not in self._leading:
            self._leading[key] = Leading(self._shared, partition, partial(self.look, key))
        return partition

    def _looking(self, key: TopicPartition, partition: Partition) -> Work:
        ages, log = self._ages[key], partition.log
        yield from ages.keeping(self._runtime.clock)
        stable_offset = partition.last_stable_offset if partition.leads else None
        self.backpressure.note(key, policy.unsent(log, partition.remote, self._runtime.now.wall_ms, stable_offset))
        # The leader's part comes first, because a full disk can refuse the other one, and only uploads make room.
        leading = self._leading.get(key)
        waits = leading is not None and (yield from self._queueing(leading))
        if leading is not None:
            leading.publish_forgotten()
            yield from leading.moving_start()
        yield from self._deleting(key, partition, ages)
        partition.announce_start()
        partition.purgatory.try_deletions()
        if (
            waits
            or _needs_checkpoint(log)
            or _deletable_below(partition) < min(partition.remote.end_offset, log.end_offset)
        ):
            self._poll(key)
        else:
            self._polls.pop(key, None)

    def _queueing(self, leading: Leading) -> Steps[bool]:
        """Let a leader's tasks wait for their turn. Return whether an upload waits for something else."""
        leading.begin_upkeep()
        segment = yield from awaiting_disk(self._runtime.storage, leading.next_segment)
        if segment is None or not leading.is_stable(segment):
            return segment is not None or leading.pauses
        leading.begin_copy(segment)
        return False

    def _deleting(self, key: TopicPartition, partition: Partition, ages: Ages) -> Work:
        """Apply the start offset and the local retention to the log of any replica."""
        log, below = partition.log, _deletable_below(partition)
        start_offset = min(partition.remote.start_offset, below)
        if self.needs_room and log.segments and below > log.start_offset:
            wanted = log.integrity.segment_of(below).base_offset
            start_offset = max(start_offset, self._checked_below(key, partition, wanted))
        if start_offset > log.start_offset:
            log.retention.delete_before(start_offset)
            yield 4 * FILE
        # A short local retention must not make a remote segment of each few records.
        interval = self._runtime.now.monotonic_ms // self._interval_ms()
        is_old = ages.rolled_in != interval and policy.is_old(log, self._runtime.now.wall_ms)
        if not partition.truncating and (is_old or policy.should_roll(log, disk_is_full=self.needs_room)):
            ages.rolled_in = interval
            log.local.roll(self._runtime.now)
            yield FILE
        # Segments leave long before the usual checkpoint. Without one, their deletion would read them all in one step.
        yield from log.checkpoints.completing()
        if _needs_checkpoint(log) and not partition.truncating and not self._disk_is_full:
            yield from log.checkpoints.beginning()
        if Protection.REMOTE_COPY_BEFORE_DELETE in self._runtime.without:
            yield from log.retention.deleting_expired(self._runtime.now, lambda: log.end_offset)

        def remote_end() -> int:
            return min(_deletable_below(partition), log.checkpoints.written.segment)

        # Most looks find no segment that may go, and a broker makes thousands in a round.
        if log.size_bytes and log.integrity.end_of(log.segments[0]) <= max(remote_end(), log.start_offset):
            expiry_ms = self._runtime.clock.expiry_ms
            wanted = yield from unwanted_below(log, remote_end(), expiry_ms)
            wanted = min(max(wanted, policy.ended_long_ago(log, expiry_ms, remote_end())), remote_end())
            offset = self._checked_below(key, partition, wanted)
            if offset == log.end_offset and log.segments[-1].size:
                log.local.roll(self._runtime.now)
            log.retention.delete_before(offset)
            log.retention.drop_segments_below_start()
            yield RECORD if wanted < 0 else 4 * FILE

    def _checked_below(self, key: TopicPartition, partition: Partition, wanted: int) -> int:
        """Return the end of the whole local segments below `wanted` whose copies this broker has found in its store."""
        log, offset = partition.log, self.evidence.permitted(key, partition, wanted)
        offset = min(offset, self._confirmed_below(key, partition, wanted))
        return (
            offset if offset <= log.start_offset or offset == wanted else log.integrity.segment_of(offset).base_offset
        )

    def _confirmed_below(self, key: TopicPartition, partition: Partition, wanted: int) -> int:
        """Return the offset below which the records were due by confirmed configs. If that is less than `wanted`, ask again."""
        permits, permit = self._replicas.permits, Permit.of(partition)

        def known() -> int:
            found = self._permitted.get(key)
            return found[1] if found is not None and permits.holds(found[0]) else -1

        def confirmed() -> None:
            self._permitted[key] = permit, wanted
            self.look(key)

        offset, is_awaited = known(), self._permitted.get(key, ()) is None
        if wanted > max(offset, partition.log.start_offset) and not is_awaited and permits.holds(permit):
            self._permitted[key] = None
            permits.when_confirmed(confirmed)
        return max(offset, known())


def _needs_checkpoint(log: Log) -> bool:
    return len(log.segments) > 1 and log.checkpoints.written.segment < log.segments[-1].base_offset


def _deletable_below(partition: Partition) -> int:
    """Return the offset below which local segments may be deleted, or -1.

    A follower may have other records than the published ones, so it keeps its segments until it has compared its log
    with the leader's.
    """
    if partition.truncating or not policy.agrees(partition.log, partition.remote):
        return -1
    return min(partition.remote.end_offset, partition.high_watermark)
