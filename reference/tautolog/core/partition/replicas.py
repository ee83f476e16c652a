"""All partitions on this broker. The committed metadata has the list of partitions, their leaders and their configs.

This module opens and deletes their logs, applies each change of the metadata, and finds the partition for a request.

A new state of an open partition applies at once. Logs are opened in slices, or when a producer needs them. If a log cannot be opened,
only its partition fails: requests for it get NOT_LEADER_OR_FOLLOWER, and the other partitions go on. See also `maintenance`.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import filterfalse
from typing import Final

import attrs

from tautolog.common.steps import ENTRY, FILE, RECORD, Steps, finish
from tautolog.core.channel import ControllerChannel
from tautolog.core.configs import effective
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller.last_followers import holds_commits
from tautolog.core.errors import InvariantBroken
from tautolog.core.log.checkpoints.recovery_work import RecoveryWork
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption.aside import is_entry
from tautolog.core.log.corruption.integrity import Watch
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.log import Log
from tautolog.core.metadata import image
from tautolog.core.metadata.image import Topic
from tautolog.core.metadata.names import INTERNAL
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.metadata.records import NO_LEADER
from tautolog.core.partition.long_requests import LongRequests
from tautolog.core.partition.losses.former_replicas import FormerReplicas
from tautolog.core.partition.losses.manifest_writer import ManifestWriter
from tautolog.core.partition.losses.set_aside_store import SetAsideStore
from tautolog.core.partition.losses.synced_ends import SyncedEnds
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.produce.flushes import Flushes, SyncOrder, wants_flushes
from tautolog.core.partition.replication import Replication
from tautolog.core.partition.storage.folders import Folders, folder_of, owned_folders
from tautolog.core.partition.storage.maintenance import Maintenance
from tautolog.core.partition.storage.permits import Permits
from tautolog.core.remote.reading import RemoteReads
from tautolog.core.remote.restarting import Restarts
from tautolog.core.remote.searching import Searches
from tautolog.core.runtime.ports import StorageError, SyncFailed
from tautolog.core.runtime.problems import OwnProblem, named
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.slices import Job, Work
from tautolog.core.runtime.timers import Action
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.topic_partition import TopicPartition

OPEN_AGAIN_MS: Final = 5000
OPENING: Final = "opening"


class Replicas:
    """All partitions on this broker, by topic and index."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        channel: ControllerChannel,
        remote_reads: RemoteReads,
        *,
        node_id: int,
        when_confirmed: Callable[[Action], None],
    ) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._node_id = node_id
        self._started = False
        self._log_configs: dict[tuple[tuple[str, str], ...], LogConfig] = {}
        self._notes = ManifestWriter(runtime)
        self._folders = Folders(runtime, self._notes.forget)
        self._work = RecoveryWork(runtime.limits)
        self.watch = Watch()
        self.watch.manifest = self._notes.manifest
        self._unopened: OrderedDict[TopicPartition, Work | None] = OrderedDict()  # with the recovery, if it has begun
        self._opener: Job | None = None
        self._changing = False
        self._retried: set[TopicPartition] = set()
        self.partitions: dict[TopicPartition, Partition] = {}
        self.failures: dict[TopicPartition, set[str]] = {}
        """For each partition with a failure, the work that has failed: `OPENING`, or a task of `maintenance`."""
        self.permits = Permits(when_confirmed, self._is_configured)
        self._maintenance = Maintenance(
            runtime, config, self.partitions, self._work, self.failures, self.reload, self.permits
        )
        self.aside = SetAsideStore(runtime, metadata, self._folders, self.partitions)
        self.leftovers = FormerReplicas(
            runtime, metadata, self._folders, self.aside, self.watch, self.log_config, node_id
        )
        self.watch.set_aside, self.watch.sets_aside = self.aside.found_soon, True
        if Protection.SET_ASIDE in runtime.without:
            self.watch.sets_aside = False
        self.synced_ends = SyncedEnds(runtime, channel, metadata, config, self.partitions, node_id)
        self.changes_configs: Callable[[Log, Mapping[str, str]], bool] = lambda _log, _configs: False
        """`ForgottenConfigs.opened`."""
        self.long_requests = LongRequests(runtime)
        self.remote_reads = remote_reads
        self.searches = Searches(runtime, remote_reads)
        self.restarts = Restarts(runtime, remote_reads, self._state_of, self._leave, self._place_again)
        self.replication = Replication(
            runtime, channel, metadata, config, self.partitions, self.restarts.begin, node_id=node_id
        )
        runtime.problems.watch(self._problems)

    @property
    def opening(self) -> bool:
        """Whether some logs still wait for their slice to be opened."""
        return bool(self._unopened)

    @property
    def flushing(self) -> bool:
        """Whether a sole replica holds records. A start waits for that, or clients would see its high watermark go back."""
        return any(partition.flushing and len(partition.replicas) == 1 for partition in self.partitions.values())

    def get(self, topic: str, index: int) -> Partition | None:
        """Return the partition, or None if it is not on this broker."""
        return self.partitions.get((topic, index))

    def leader(self, topic: str, index: int, epoch: int = NO_EPOCH) -> Partition | ErrorCode:
        """Return the partition if this broker leads it in the client's epoch, or else the error for the client."""
        partition = self.partitions.get((topic, index)) or self.open_now(topic, index)
        if partition is None:
            return self.missing(topic, index)
        error = partition.check_epoch(epoch)
        if error:
            return error
        return partition if partition.leads else ErrorCode.NOT_LEADER_OR_FOLLOWER

    def missing(self, topic: str, index: int) -> ErrorCode:
        """Return the error for a partition that is not on this broker: another broker has it, or it does not exist."""
        known = self._metadata.image.topics.get(topic)
        exists = known is not None and 0 <= index < len(known.partitions)
        return ErrorCode.NOT_LEADER_OR_FOLLOWER if exists else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    def of_topic(self, topic: str) -> list[Partition]:
        """Return the partitions of one topic on this broker, by index."""
        known = self._metadata.image.topics.get(topic)
        indexes = range(0 if known is None else len(known.partitions))
        return [partition for index in indexes if (partition := self.partitions.get((topic, index))) is not None]

    def changed(self, changes: Changes) -> None:
        """Called after each change of the metadata."""
        if not self._started:
            self._start()
        of_brokers = any(kind == Resource.BROKER for kind, _ in changes.configs)
        if of_brokers:
            self._log_configs.clear()
        for topic in changes.deleted:
            for index in range(len(topic.partitions)):
                self._delete(topic, index)
        for topic_id, index in changes.partitions:
            found = self._metadata.image.by_id.get(topic_id)
            if found is not None:
                self._update(found, index)
        if self._unopened and (self._opener is None or not self._opener.running):
            self._changing = True
            try:
                self._opener = self._runtime.slices.urgent.start("the opening of logs", self._opening_all())
            finally:
                self._changing = False
        of_topics = [name for kind, name in changes.configs if kind == Resource.TOPIC]
        self._configure_topics(list(self._metadata.image.topics) if of_brokers else of_topics)
        for node_id in changes.brokers:
            self.replication.broker_changed(node_id)
        own = self._metadata.image.brokers.get(self._node_id)
        if self._node_id in changes.brokers and own is not None and own.active:
            # The broker becomes ready in this step. From then on, only the manifest tells the next start which logs may
            # be torn.
            self.watch.manifest.try_to_write()

    def _start(self) -> None:
        self._started = True
        runtime, owned = self._runtime, owned_folders(self._metadata.image, self._node_id)
        others: list[str] = []
        try:
            others = self._folders.start(owned)
        except StorageError as error:
            runtime.report("error", f"the folders of old partitions cannot be renamed: {error}")
        leftovers = list(filterfalse(is_entry, others))
        # First the manifest, because the deletion of a leftover removes its note.
        self.watch.manifest.load(
            [*owned.values(), *leftovers], kept_data=self.watch.kept_data, syncs_always=self.watch.syncs_always
        )
        self.aside.start([folder for folder in others if is_entry(folder)])
        for folder in leftovers:
            self.leftovers.add(folder)
        self._maintenance.start()
        self.replication.start()

    def _update(self, topic: Topic, index: int) -> None:
        """Apply the new state of one partition."""
        key, state = (topic.name, index), topic.partitions[index]
        if self._node_id not in state.replicas:
            self._delete(topic, index)
        elif (partition := self.partitions.get(key)) is not None:
            if state.elr:
                # Eligible replicas rely on the current `min.insync.replicas`, whose change may still wait for its slice.
                self._configure(partition, topic)
            self._place(partition, state)
        else:
            self._unopened.setdefault(key)
            if self.leftovers.folders:
                self.leftovers.remove(folder_of(topic.name, topic.topic_id, index))

    def _place(self, partition: Partition, state: image.PartitionImage) -> None:
        state = self.replication.reports.permitted(partition, state)
        if _would_repeat_offsets(partition.log, state):
            state = attrs.evolve(state, leader=NO_LEADER, isr=[])  # also if the controller refuses the report
        if not self.restarts.holds_back(partition, state):
            before = partition.leader_epoch, len(partition.replicas)
            held, partition.holds_commits = partition.holds_commits, holds_commits(self._metadata.image, state)
            partition.update(state, self._runtime.now, self._runtime.without)
            if held and partition.leads:
                partition.advance_high_watermark()
                partition.announce()
            self.replication.placed(partition)
            if partition.leads and before != (partition.leader_epoch, len(partition.replicas)):
                self._notes.commits(partition)
                self.synced_ends.leads(partition)

    def _state_of(self, partition: Partition) -> image.PartitionImage | None:
        topic = self._metadata.image.by_id.get(partition.topic_id)
        if topic is None or self.partitions.get((partition.topic, partition.index)) is not partition:
            return None
        return topic.partitions[partition.index]

    def _leave(self, partition: Partition) -> None:
        self.replication.removed(partition)

    def _place_again(self, partition: Partition) -> None:
        """A restart has ended. The other parts of the broker must hear of a leader that has waited for it."""
        self._leave(partition)
        self._metadata.repeat(partition.topic_id, partition.index)

    # opening

    def _opening_all(self) -> Work:
        try:
            while self._unopened:
                yield self._open(*next(iter(self._unopened)))
        except Exception:
            self._runtime.after(OPEN_AGAIN_MS, self._metadata.publish)  # for the other logs
            raise

    def open_now(self, topic: str, index: int) -> Partition | None:
        """Open a log that waits for its slice, so that a client can use a topic as soon as it has created it."""
        if (topic, index) in self._unopened and self._unopened[topic, index] is None:
            self._open(topic, index)
        return self.partitions.get((topic, index))

    def _open(self, name: str, index: int) -> int:
        """Open a partition, and return the cost. If that is long work, do a part of it, and let the rest be the first to continue."""
        key, spent = (name, index), 0
        work = self._unopened.pop(key) or self._opening(self._metadata.image.topics[name], index)
        for cost in work:
            spent += cost
            if spent > 5 * FILE:
                self._unopened[key] = work
                self._unopened.move_to_end(key, last=False)
                return spent
        partition = self.partitions.get(key)
        return spent + FILE + (2 * FILE if partition is None or partition.log.segments else 0)

    def _opening(self, topic: Topic, index: int) -> Work:
        """Recover the log of a partition and begin to serve it."""
        log = yield from self._recovering(topic, index)
        if log is None:
            return
        topic = self._metadata.image.by_id[topic.topic_id]  # it may have changed meanwhile
        runtime, key, state = self._runtime, (topic.name, index), topic.partitions[index]
        if self.changes_configs(log, topic.configs):
            self._log_configs.clear()
            runtime.after(0, partial(self._configure_topics, list(self._metadata.image.topics)))
        log.config = self.log_config(topic)
        partition = Partition(topic.name, topic.topic_id, index, log, node_id=self._node_id, report=runtime.report)
        self.partitions[key] = partition
        if self.failures.pop(key, None) is not None:
            runtime.report("info", f"{topic.name}-{index} is open again")
        partition.sync_order = SyncOrder.of(runtime, topic)
        partition.hold_recovered()
        self._flush_as_configured(partition)
        self.leftovers.opened(partition, state)
        self.replication.reports.opened(partition, log, state)
        self._place(partition, state)
        if topic.name in INTERNAL and not self._changing:
            # The coordinator has heard of the partition before it was open.
            runtime.after(0, partial(self._metadata.repeat, topic.topic_id, index))

    def _recovering(self, topic: Topic, index: int) -> Steps[Log | None]:
        """Recover a log from its files. If that fails, note the failure and try again later."""
        runtime, key = self._runtime, (topic.name, index)
        folder = folder_of(topic.name, topic.topic_id, index)
        when_durable = partial(self._maintenance.when_durable, key)
        log = Log(
            runtime.storage,
            folder,
            self.log_config(topic),
            runtime.report,
            when_durable,
            self._work,
            self.watch,
            runtime.disk_reads,
        )
        try:
            self._folders.make_room(folder)
            has_peers = len(topic.partitions[index].replicas) > 1
            restorable = has_peers or self.replication.reports.possible
            leader_epoch = topic.partitions[index].leader_epoch if has_peers else None
            yield from log.opening(runtime.now, restorable=restorable, leader_epoch=leader_epoch)
            state = self._metadata.image.by_id[topic.topic_id].partitions[index]
            if repeats := _would_repeat_offsets(log, state):
                # Only the first, because the others need not have been committed.
                self.watch.manifest.note_loss_from(folder, log.end_offset)
        except Exception as error:  # a failure stays in its partition
            why = str(error)
            if OPENING not in self.failures.get(key, ()) and not isinstance(error, StorageError):
                runtime.contain(f"the opening of {topic.name}-{index}", error)
            elif isinstance(error, (SyncFailed, InvariantBroken)):
                raise
        else:
            if not repeats:
                return log
            why = f"its log ends at offset {log.end_offset}, but this leader has written up to {log.noted.written_end}"
            if self.replication.reports.possible:  # the report of the loss ends this epoch
                runtime.report("error", f"{topic.name}-{index} needs another leader: {why}")
                return log
        log.abandon()
        if OPENING not in self.failures.get(key, ()):
            runtime.reached.add(Situation.UNOPENED_LOG)
            self.failures[key] = {OPENING}
            runtime.report("error", f"{topic.name}-{index} cannot be opened: {why}")
        if key not in self._retried:
            self._retried.add(key)
            runtime.after(OPEN_AGAIN_MS, partial(self._open_again, key))
        return None

    def _open_again(self, key: TopicPartition) -> None:
        self._retried.discard(key)
        if OPENING in self.failures.get(key, ()):
            self._metadata.repeat(self._metadata.image.topics[key[0]].topic_id, key[1])

    def _problems(self) -> Iterator[OwnProblem]:
        if closed := [key for key, failed in self.failures.items() if OPENING in failed]:
            advice = "its output has the reason, such as a wrong owner of the files; it tries again by itself"
            yield OwnProblem("log-not-open", f"cannot open the log of {named(closed)}", advice, closed)

    def reload(self, partition: Partition) -> None:
        """Open the log of a partition again, because an exception may have left it half changed.

        The partition keeps its followers and its waiting requests. If the log cannot be opened, the partition is closed.
        A log that ends below its former high watermark has lost its end (`reports`). So has a shorter log of a leader with followers.
        """
        key, old = (partition.topic, partition.index), partition.log
        topic = self._metadata.image.by_id.get(partition.topic_id)
        if self.partitions.get(key) is not partition or topic is None:
            return
        old.note_ends(partition.leader_epoch if partition.leads and len(partition.replicas) > 1 else NO_EPOCH)
        with suppress(StorageError):  # recovery removes what remains of a round of the cleaner
            old.abandon()
        log = finish(self._recovering(topic, partition.index))
        state = topic.partitions[partition.index]
        if log is not None and self.replication.reports.opened(partition, log, state, again=True) and partition.leads:
            log.abandon()  # the next opening reports the loss
            log = None
        if log is None:
            for session in partition.sessions.values():
                session.invalidate()
            self._close(self.partitions.pop(key))
            self._runtime.after(0, partial(self._metadata.repeat, partition.topic_id, partition.index))
            return
        partition.log = log
        partition.was_in_sync = partition.was_in_sync and log.end_offset >= old.end_offset
        if partition.flushes is not None:
            partition.flushes.appended(old.end_offset, log.end_offset, log.config)
        partition.hold_recovered()
        if partition.leads:
            if log.epochs.latest < partition.leader_epoch:
                log.epochs.assign(partition.leader_epoch, log.end_offset)
            partition.flushed()
        else:  # the fetcher must name the new position
            self.replication.removed(partition)
            self.replication.placed(partition)

    # configs

    def log_config(self, topic: Topic) -> LogConfig:
        """Return the current configs of a topic for its logs."""
        key = tuple(topic.configs.items())
        found = self._log_configs.get(key)
        if found is None:
            convert = effective.tiered_log_config if topic.tiered else effective.log_config
            found = self._log_configs[key] = convert(self._config, topic.configs)
        return found

    def _is_configured(self, partition: Partition) -> bool:
        """Whether a log has the configs of the applied metadata. A change reaches the logs in slices."""
        topic = self._metadata.image.by_id.get(partition.topic_id)
        return topic is not None and partition.log.config == self.log_config(topic)

    def _configure_topics(self, names: list[str]) -> None:
        if names:
            self._runtime.slices.urgent.start("a change of configs", self._configuring(names))

    def _configuring(self, names: list[str]) -> Work:
        for name in names:
            yield RECORD
            for partition in self.of_topic(name):
                topic = self._metadata.image.by_id.get(partition.topic_id)
                if topic is None or self.partitions.get((name, partition.index)) is not partition:
                    continue
                self._configure(partition, topic)
                yield 5 * ENTRY

    def _configure(self, partition: Partition, topic: Topic) -> None:
        """Give a log the current configs of its topic and of this broker."""
        config = self.log_config(topic)
        partition.sync_order = SyncOrder.of(self._runtime, topic)
        if config != partition.log.config:
            partition.log.config = config
            self.failures.pop((topic.name, partition.index), None)  # the old value may have caused the failure
            partition.log.uncleanable = False
            self._flush_as_configured(partition)
            if partition.leads:  # fewer replicas may be enough now
                partition.advance_high_watermark()
                partition.announce()

    def _flush_as_configured(self, partition: Partition) -> None:
        log = partition.log
        if wants_flushes(log.config):
            if partition.flushes is None:  # an earlier process may not have synced what came after the recovery point
                partition.flushes = Flushes(self._runtime, log.folder, log.recovery_point, partition.flushed)
            partition.flushes.appended(min(log.high_watermark, log.end_offset), log.end_offset, log.config)

    # deleting and stopping

    def retain(self) -> None:
        """Delete what retention does not keep, without waiting for its interval."""
        self._maintenance.retain()

    def _delete(self, topic: Topic, index: int) -> None:
        """Give up one partition. `leftovers` deletes its files if that is safe."""
        key = topic.name, index
        partition = self.partitions.pop(key, None)
        self._log_configs.pop(tuple(topic.configs.items()), None)
        had_files = key in self._unopened or key in self.failures
        self._unopened.pop(key, None)
        self.failures.pop(key, None)
        if partition is not None:
            self._close(partition)
            with suppress(StorageError):  # the file of the cleaner is deleted with the folder
                partition.log.abandon()
            self.leftovers.add(partition.log.folder, partition.log, in_sync=self._node_id in partition.isr)
        elif had_files or self.leftovers.folders:
            folder = folder_of(topic.name, topic.topic_id, index)
            if had_files or folder in self.leftovers.folders:
                self.leftovers.add(folder)

    def _close(self, partition: Partition) -> None:
        partition.close()
        self.replication.removed(partition)

    def close(self) -> None:
        """Stop cleanly: write high watermarks, producer snapshots and the marks of a clean shutdown."""
        self._folders.close()
        for name, index in self._unopened:  # so that the sync covers what a killed process has left in them
            finish(self._recovering(self._metadata.image.topics[name], index))
        prepared = [one.log for one in self.partitions.values() if self._closes(one.log, one.log.prepare_close)]
        self._runtime.storage.sync_all()
        self._notes.close()
        for log in prepared:
            self._closes(log, log.close)

    def _closes(self, log: Log, action: Action) -> bool:
        """Return whether a part of the stop of one log has succeeded. If not, the next start recovers this log."""
        try:
            action()
        except StorageError as error:
            self._runtime.report("error", f"{log.folder} was not closed cleanly: {error}")
        except Exception as error:  # noqa: BLE001  # the other logs are still closed
            self._runtime.contain(f"the last checkpoint of {log.folder}", error)
        else:
            return True
        return False


def _would_repeat_offsets(log: Log, state: image.PartitionImage) -> bool:
    """The followers would not notice it if other records got the same offsets in the same epoch."""
    note = log.noted
    return note.written_epoch == state.leader_epoch and log.end_offset < note.written_end
