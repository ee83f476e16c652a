"""Periodic work on the logs of this broker: retention, compaction and checkpoints.

This module decides when; `tautolog.core.log` decides what to delete or compact. Each task is one job of `slices` that takes the partitions
one after another. So its cost in a step, and the memory of the cleaner, do not grow with their number.

A round of retention or compaction first notes what is due in all logs, and removes it once the configs are confirmed to be current (`permits`).

If a task raises an exception, the log is opened again from its files and goes on to serve clients, but this
task skips it, because it would fail in the same way. A change of the topic's configs or a restart ends this. An error of the disk is only
reported, and the next run tries again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final

from tautolog.common.steps import ENTRY, RECORD, Steps
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.log.checkpoints.recovery_work import RecoveryWork
from tautolog.core.log.compaction.rounds import Due
from tautolog.core.log.log import Log
from tautolog.core.metadata import names
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.storage.permits import Permit, Permits
from tautolog.core.runtime.clock import ExpiryCheck
from tautolog.core.runtime.jumps import NO_EXPIRY
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Job, Work
from tautolog.core.runtime.timers import Action, TimerName
from tautolog.protocol.topic_partition import TopicPartition

RETENTION: Final = "retention"
COMPACTION: Final = "compaction"
CHECKPOINT: Final = "checkpoint"


def _cleanable_below(log: Log) -> int:
    """Return 0 if the cleaner has seen all complete segments, so that an idle broker asks for no confirmation."""
    return log.high_watermark if len(log.segments) > 1 and log.local.cleaned_to < log.segments[-1].base_offset else 0


class Maintenance:
    """Maintains the logs of `partitions`.

    `work` counts how much a recovery would have to read. `failures` has the failed tasks of each partition. `reload` opens a log again.
    """

    def __init__(
        self,
        runtime: Runtime,
        config: BrokerConfig,
        partitions: Mapping[TopicPartition, Partition],
        work: RecoveryWork,
        failures: dict[TopicPartition, set[str]],
        reload: Callable[[Partition], None],
        permits: Permits,
    ) -> None:
        self._runtime = runtime
        self._config = config
        self._partitions = partitions
        self._work = work
        self._failures = failures
        self._reload = reload
        self._jobs: dict[str, Job] = {}
        self._permits = permits
        self._retention_waits = False
        self._uncleaned: deque[tuple[Permit, Due]] = deque()
        self._cleaner_may_expire = False
        self._due_checkpoints: dict[Partition, int] = {}  # with what each log had to scan when it was chosen
        self._due_cost = self._planned_cost = 0  # the sum of that: now, and after the last choice
        self._checkpoint_waits = False
        work.exceeded = partial(self._begin, CHECKPOINT, self._checkpoints)
        work.start = runtime.slices.start

    def start(self) -> None:
        config = self._config
        self._every("log.retention.check.interval.ms", self.retain, first=config.get_int("log.initial.task.delay.ms"))
        self._every("log.flush.offset.checkpoint.interval.ms", self._work.exceeded)
        if config.get_bool("log.cleaner.enable"):
            self._clean_later()

    def retain(self) -> None:
        """Run retention in all logs."""
        self._begin(RETENTION, self._retention)

    def complete_checkpoint(self, partition: Partition) -> None:
        """Write a checkpoint that has waited for its commit now, and not at the next interval."""
        self._runtime.slices.start(CHECKPOINT, self._completing([partition]))

    def _every(self, interval: str, work: Action, first: int | None = None) -> None:
        """Repeat `work`. The broker config `interval` has the time between two runs."""
        delay_ms = max(1, self._config.get_int(interval))  # with 0, the timer would be due again in the same step

        def again() -> None:
            self._every(interval, work)
            work()

        self._runtime.after(delay_ms if first is None else min(first, delay_ms), again, TimerName.MAINTENANCE)

    def _begin(self, task: str, work: Callable[[], Work]) -> None:
        """Start a task, unless its last run has not ended yet."""
        if task not in self._jobs or not self._jobs[task].running:
            self._jobs[task] = self._runtime.slices.start(task, work())

    def _retention(self) -> Work:
        expired: list[tuple[Permit, Due]] = []
        for partition in list(self._partitions.values()):
            yield from self._guarded(RETENTION, partition, partial(self._finding_expired, partition, expired))
        if expired and not self._retention_waits:
            self._retention_waits = True
            self._permits.when_confirmed(partial(self._begin_removing, expired))

    def _begin_removing(self, expired: list[tuple[Permit, Due]]) -> None:
        self._runtime.slices.start(RETENTION, self._removing(expired))

    def _finding_expired(self, partition: Partition, expired: list[tuple[Permit, Due]], log: Log) -> Work:
        """Add to `expired` what the configs allow to delete. What depends on no config is done at once, even without a controller."""
        yield from self._retaining(partition, Due(NO_EXPIRY, log.start_offset), log)
        permit, expiry = Permit.of(partition), self._runtime.clock.expiry(ExpiryCheck.LOGS)
        offset = yield from log.retention.finding_expired(expiry if self._deletes_by_time(partition) else NO_EXPIRY)
        has_idle = yield from log.producers.finding_idle(expiry, log.config.producer_id_expiration_ms)
        if offset > log.start_offset or has_idle:
            expired.append((permit, Due(expiry, offset)))

    def _removing(self, expired: list[tuple[Permit, Due]]) -> Work:
        self._retention_waits = False
        for permit, due in expired:
            yield from self._guarded(RETENTION, permit.partition, partial(self._permitted, permit, due))

    def _permitted(self, permit: Permit, due: Due, log: Log) -> Work:
        if self._permits.holds(permit):
            yield from self._retaining(permit.partition, due, log)

    def _deletes_by_time(self, partition: Partition) -> bool:
        """A follower deletes by time only what its leader has deleted: each response to a fetch has the leader's start offset."""
        if Protection.RETENTION_FOLLOWS_LEADER in self._runtime.without:
            return True
        return partition.leads

    def _retaining(self, partition: Partition, due: Due, log: Log) -> Work:
        runtime, by_time = self._runtime, self._deletes_by_time(partition)
        emptied = log.start_offset == log.end_offset and log.segments and log.segments[-1].size
        if emptied and not partition.truncating and not log.config.remote_storage_enable:
            log.local.roll(runtime.now)  # else the last segment would stay until the next append
        led, expiry = partition.leads, runtime.clock.expiry(ExpiryCheck.LOGS).at_most(due.expiry.now_ms)
        for cost in log.retention.retaining(runtime.now, expiry, by_time=by_time, below=due.end_offset):
            yield cost
            if led and not partition.leads:
                return  # the clock of the new leader decides now

    def _completing(self, partitions: Iterable[Partition]) -> Work:
        for partition in [partition for partition in partitions if partition.log.checkpoints.awaits_commit]:
            yield from self._guarded(CHECKPOINT, partition, lambda log: log.checkpoints.completing())

    def _checkpoints(self) -> Work:
        # First, or these logs would be chosen again for data that their checkpoints already cover.
        yield from self._completing(self._partitions.values())
        logs = dict.fromkeys(self._work.most_unscanned())
        partitions = [partition for partition in self._partitions.values() if partition.log.checkpoints in logs]
        yield ENTRY * len(self._partitions)
        self._due_checkpoints |= {partition: partition.log.checkpoints.unscanned for partition in partitions}
        self._due_cost = self._planned_cost = sum(self._due_checkpoints.values())
        if not self._checkpoint_waits:
            yield from self._beginning_checkpoints()

    def _beginning_checkpoints(self) -> Work:
        """Begin the due checkpoints. With `--fsync always`, each response waits for their files, so they take turns.

        A turn has one log, or as many as it takes to finish evenly before the next ones are chosen. So a recovery never
        has more to scan than if all began at once.
        """
        runtime = self._runtime
        while self._due_checkpoints:
            partition = next(iter(self._due_checkpoints))
            self._due_cost -= self._due_checkpoints.pop(partition)
            yield from self._guarded(CHECKPOINT, partition, lambda log: log.checkpoints.beginning())
            if runtime.syncs_always and self._due_cost <= self._planned_cost * self._work.share_left:
                break
        if self._due_checkpoints and not self._checkpoint_waits:
            self._checkpoint_waits = True
            # One sync is for the files to which a checkpoint refers, and one for the checkpoint itself.
            runtime.when_durable(partial(runtime.when_durable, self._next_checkpoints, Durable.DATA), Durable.DATA)

    def _next_checkpoints(self) -> None:
        self._checkpoint_waits = False
        self._runtime.slices.start(CHECKPOINT, self._beginning_checkpoints())

    # compaction

    def _clean_later(self) -> None:
        self._runtime.after(max(1, self._config.get_int("log.cleaner.backoff.ms")), self._clean)

    def _clean(self) -> None:
        """Begin a round, or continue the one that an exception has ended."""
        if not self._uncleaned:
            runtime = self._runtime
            self._cleaner_may_expire = runtime.clock.may_expire
            # A round also runs while the clock is in doubt. `_cleaning` then lets it remove nothing by age.
            expiry = runtime.clock.expiry(ExpiryCheck.LOGS)._replace(now_ms=runtime.now.wall_ms)
            self._uncleaned.extend(
                (Permit.of(partition), Due(expiry, _cleanable_below(partition.log)))
                for partition in self._partitions.values()
                if partition.log.config.compacts
            )
            if any(due.end_offset for _, due in self._uncleaned):
                self._permits.when_confirmed(self._continue_cleaning)
                return
        self._continue_cleaning()

    def _continue_cleaning(self) -> None:
        self._runtime.slices.start(COMPACTION, self._compaction(), self._clean_later)

    def _compaction(self) -> Work:
        """Run one round in each log. The job ends when a round waits for a sync, and a new one continues."""
        while self._uncleaned:
            permit, due = self._uncleaned[0]
            partition = permit.partition
            ran = yield from self._guarded(COMPACTION, partition, partial(self._cleaning, permit, due))
            if ran and partition.log.compaction.awaits_sync:
                self._runtime.when_durable(self._continue_cleaning, Durable.DATA)
                return
            if ran and partition.log.compaction.uncleanable:
                self._skip(COMPACTION, partition, "its log is damaged")
            self._uncleaned.popleft()
        self._clean_later()

    def _cleaning(self, permit: Permit, due: Due, log: Log) -> Work:
        partition = permit.partition
        self._roll_journal(partition, log)
        # A round uses the time at which it began, so the clock must have been trusted then, too.
        may_expire = self._cleaner_may_expire and self._runtime.clock.may_expire
        if not self._permits.holds(permit):
            due = due._replace(end_offset=0)

        def removes_tombstones() -> bool:
            return may_expire and all(node_id in partition.isr for node_id in partition.replicas)

        purge_to = None if partition.leads else log.compaction.leader_purged_to
        if Protection.RETENTION_FOLLOWS_LEADER in self._runtime.without:
            purge_to = None
        if may_expire or not log.config.min_compaction_lag_ms or log.compaction.is_running:
            yield from log.compaction.cleaning(self._runtime.now, removes_tombstones, purge_to, due)

    def _roll_journal(self, partition: Partition, log: Log) -> None:
        """Close a large active segment of an internal topic, so that the next round can compact it.

        A new coordinator decodes each record of its partition, also the overwritten ones, and its clients wait for
        that. With `segment.bytes` alone, these would be the commits of up to a week. That config is stored with the
        topic, so a smaller default would not help an existing cluster.
        """
        is_large = bool(log.segments) and log.segments[-1].size > self._runtime.limits.journal_segment_bytes
        if is_large and partition.topic in names.INTERNAL and not partition.truncating:
            log.local.roll(self._runtime.now)

    # failures

    def _guarded(self, task: str, partition: Partition, work: Callable[[Log], Steps[object]]) -> Steps[bool]:
        """Run a task for one partition. Return False if it was skipped or has failed."""
        yield RECORD
        key, log = (partition.topic, partition.index), partition.log
        if self._partitions.get(key) is not partition or task in self._failures.get(key, ()):
            return False
        try:
            for cost in work(log):
                yield cost
                if self._partitions.get(key) is not partition or partition.log is not log:
                    return False  # deleted or opened again in the meantime
        except StorageError as error:
            self._runtime.report(
                "warning", f"{log.folder}: {task} failed and will be retried: {error}; if this persists, check the disk"
            )
        except Exception as error:  # noqa: BLE001  # a failure stays in its partition
            self._failed(task, partition, error)
        else:
            return True
        return False

    def when_durable(self, key: TopicPartition, action: Action) -> None:
        """Run what the log of this partition has to do after a sync, which mostly is to write its checkpoint."""

        def guarded() -> None:
            try:
                action()
            except Exception as error:  # a failure stays in its partition
                if key not in self._partitions:
                    raise
                self._failed(CHECKPOINT, self._partitions[key], error)

        self._runtime.when_durable(guarded, Durable.DATA)

    def _failed(self, task: str, partition: Partition, error: Exception) -> None:
        self._runtime.contain(f"the {task} of {partition.topic}-{partition.index}", error)
        self._skip(task, partition, repr(error))
        self._reload(partition)

    def _skip(self, task: str, partition: Partition, why: str) -> None:
        self._failures.setdefault((partition.topic, partition.index), set()).add(task)
        line = f"{partition.topic}-{partition.index}: {task} is suspended until its configs change or the broker restarts: {why}"
        self._runtime.report("error", line)
