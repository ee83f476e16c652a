"""All partitions on this broker, like Kafka's `ReplicaManager`. It applies the metadata to them, and finds the partition for a request.

A partition that the metadata assigns to this broker goes through these steps:

    queued    `_update`    its log waits in the `OpeningQueue`
    opened    `_opening`   its log is recovered, and it is in `partitions`
    placed    `_place`     it leads or follows; each later state in the metadata is applied at once
    closed    `_delete`    its topic is deleted, or a reassignment has removed this replica
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

from tautolog.common.steps import ENTRY, RECORD, Steps, finish
from tautolog.core.channel import ControllerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller.last_followers import holds_commits
from tautolog.core.errors import require
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.log import Log
from tautolog.core.metadata import image
from tautolog.core.metadata.image import Topic
from tautolog.core.metadata.names import INTERNAL
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.metadata.records import NO_LEADER
from tautolog.core.partition.long_requests import LongRequests
from tautolog.core.partition.losses.synced_ends import SyncedEnds
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.produce.flushes import SyncOrder
from tautolog.core.partition.replication import Replication
from tautolog.core.partition.storage.log_manager import OPEN_AGAIN_MS, LogManager
from tautolog.core.partition.storage.maintenance import Maintenance
from tautolog.core.partition.storage.opening import OpeningQueue
from tautolog.core.partition.storage.permits import Permits
from tautolog.core.remote.reading import RemoteReads
from tautolog.core.remote.restarting import Restarts
from tautolog.core.remote.searching import Searches
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Action
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.topic_partition import TopicPartition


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
        self._node_id = node_id
        self._started = False
        self.partitions: dict[TopicPartition, Partition] = {}
        """The open partitions. The parts below share this mapping, but only this class changes it."""
        self.logs = logs = LogManager(runtime, metadata, config, self.partitions, node_id)
        self.watch, self.aside, self.failures = logs.watch, logs.aside, logs.failures
        self._unopened = OpeningQueue(runtime, metadata, self.partitions, self._opening)
        self.permits = Permits(when_confirmed, logs.is_configured)
        self.maintenance = Maintenance(
            runtime, config, self.partitions, logs.recovery_work, logs.failures, self.reload, self.permits
        )
        self.synced_ends = SyncedEnds(runtime, channel, metadata, config, self.partitions, node_id)
        self.changes_configs: Callable[[Log, Mapping[str, str]], bool] = lambda _log, _configs: False
        """Sees each newly opened log, and returns whether that has changed the broker's defaults (`ForgottenConfigs.opened`)."""
        self.long_requests = LongRequests(runtime)
        self.remote_reads = remote_reads
        self.searches = Searches(runtime, remote_reads)
        self.restarts = Restarts(runtime, remote_reads, self._state_of, self._leave, self.place_again)
        self.replication = Replication(
            runtime, channel, metadata, config, self.partitions, self.restarts.begin, node_id=node_id
        )
        runtime.problems.watch(logs.problems)

    @property
    def opening(self) -> bool:
        """Whether some logs still wait for their slice to be opened."""
        return bool(self._unopened.queued)

    @property
    def flushing(self) -> bool:
        """Whether a sole replica holds records for a sync. The broker is not ready before that, or its high watermark would seem to go back."""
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
            self._started = True
            self.logs.start()
            self.maintenance.start()
            self.replication.start()
        of_brokers = any(kind == Resource.BROKER for kind, _ in changes.configs)
        if of_brokers:
            self.logs.invalidate_configs()
        for topic in changes.deleted:
            for index in range(len(topic.partitions)):
                self._delete(topic, index)
        for topic_id, index in changes.partitions:
            changed_topic = self._metadata.image.by_id.get(topic_id)
            if changed_topic is not None:
                self._update(changed_topic, index)
        self._unopened.start()
        of_topics = [name for kind, name in changes.configs if kind == Resource.TOPIC]
        self._configure_topics(list(self._metadata.image.topics) if of_brokers else of_topics)
        for node_id in changes.brokers:
            self.replication.broker_changed(node_id)
        own = self._metadata.image.brokers.get(self._node_id)
        if self._node_id in changes.brokers and own is not None and own.active:
            # The broker becomes ready in this step. From then on, only the manifest tells the next start which logs may
            # be torn.
            self.watch.manifest.try_to_write()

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
            self._unopened.queued.setdefault(key)
            self.logs.reclaim(topic, index)

    def _place(self, partition: Partition, state: image.PartitionImage) -> None:
        """Give an open partition its role. A replica that has lost records, or is behind the object store, must not lead yet."""
        state = self.replication.reports.permitted(partition, state)
        if state.leader != NO_LEADER and partition.log.lost_snapshots.may_exist:
            self._give_up_lost_end(partition)
        elif not self.restarts.holds_back(partition, state):
            elections = tuple(election.leader_epoch for election in state.doubts.elections)
            partition.log.manifest_entry.note_elections(elections)
            before = partition.leader_epoch, len(partition.replicas)
            partition.apply_metadata(state, self._runtime, holds_commits=holds_commits(state))
            self.replication.placed(partition)
            if partition.leads and before != (partition.leader_epoch, len(partition.replicas)):
                self.logs.manifest_writer.commits(partition)
                self.synced_ends.leads(partition)
                if partition.in_sync is None and partition.log.checkpoints.awaits_commit:
                    # A sole replica has just committed all that it recovered.
                    self.maintenance.complete_checkpoint(partition)

    def _give_up_lost_end(self, partition: Partition) -> None:
        """The partition continues without this log's lost end. It gets its role when those snapshots are gone."""

        def place() -> None:
            if self._state_of(partition) is not None:
                self.place_again(partition)

        log = partition.log
        try:
            log.lost_snapshots.remove(place)
        except StorageError as error:
            text = f"{log.folder} cannot accept records until its old snapshots are removed: {error}; check the disk"
            self._runtime.report("error", text)
            self._runtime.after(OPEN_AGAIN_MS, place)

    def _state_of(self, partition: Partition) -> image.PartitionImage | None:
        topic = self._metadata.image.by_id.get(partition.topic_id)
        if topic is None or self.partitions.get((partition.topic, partition.index)) is not partition:
            return None
        return topic.partitions[partition.index]

    def _leave(self, partition: Partition) -> None:
        self.replication.removed(partition)

    def place_again(self, partition: Partition) -> None:
        """Give a partition its role after a pause. Its state is published again, because the coordinators need it."""
        self._leave(partition)
        self._metadata.repeat(partition.topic_id, partition.index)

    # opening

    def open_now(self, topic: str, index: int) -> Partition | None:
        """Open a log that waits for its slice, so that a client can use a topic as soon as it has created it."""
        self._unopened.prefer((topic, index))
        return self.partitions.get((topic, index))

    def _opening(self, topic: Topic, index: int) -> Work:
        """Recover the log of a partition and begin to serve it."""
        log = yield from self._loading(topic, index)
        if log is None:
            return
        topic = self._metadata.image.by_id[topic.topic_id]  # it may have changed meanwhile
        runtime, key, state = self._runtime, (topic.name, index), topic.partitions[index]
        if self.changes_configs(log, topic.configs):
            self.logs.invalidate_configs()
            runtime.after(0, partial(self._configure_topics, list(self._metadata.image.topics)))
        log.local.config = self.logs.log_config(topic)
        partition = Partition(topic.name, topic.topic_id, index, log, node_id=self._node_id, report=runtime.report)
        require(key not in self.partitions, "a partition has only one open log", partition)
        self.partitions[key] = partition
        if self.failures.pop(key, None) is not None:
            runtime.report("info", f"{topic.name}-{index} is open again")
        partition.start(runtime, SyncOrder.of(runtime, topic))
        self.replication.opened(partition, state, self.logs.former_replicas.returned_log(log, state))
        self._place(partition, state)
        if topic.name in INTERNAL and not self._unopened.in_first_slice:
            # The coordinator has heard of the partition before it was open.
            runtime.after(0, partial(self._metadata.repeat, topic.topic_id, index))

    def _loading(self, topic: Topic, index: int) -> Steps[Log | None]:
        return self.logs.loading(topic, index, partial(self.maintenance.when_durable, (topic.name, index)))

    def reload(self, partition: Partition) -> None:
        """Load the log of a partition from its files again, because an exception may have left it half changed.

        The partition keeps its followers and its waiting requests. It is closed if the log cannot be loaded, or if it leads and
        has lost records: committed ones, or any that a follower may have fetched (`losses/log_reports.py`).
        """
        key, old = (partition.topic, partition.index), partition.log
        topic = self._metadata.image.by_id.get(partition.topic_id)
        if self.partitions.get(key) is not partition or topic is None:
            return
        old.manifest_entry.note_ends(
            partition.leader_epoch if partition.leads and len(partition.replicas) > 1 else NO_EPOCH
        )
        with suppress(StorageError):  # recovery removes what remains of a round of the cleaner
            old.abandon()
        log = finish(self._loading(topic, partition.index))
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
        partition.replace_log(log)
        if not partition.leads:  # the fetcher must send the new position
            self.replication.removed(partition)
            self.replication.placed(partition)

    # configs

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
        config = self.logs.log_config(topic)
        if config != partition.log.config:
            self.failures.pop((topic.name, partition.index), None)  # the old value may have caused the failure
        partition.configure(self._runtime, config, SyncOrder.of(self._runtime, topic))

    # deleting and stopping

    def retain(self) -> None:
        """Delete what retention does not keep, without waiting for its interval."""
        self.maintenance.retain()

    def _delete(self, topic: Topic, index: int) -> None:
        """The topic is deleted, or this broker is not among the replicas of the partition."""
        key = topic.name, index
        was_queued = key in self._unopened.queued
        self._unopened.queued.pop(key, None)
        if (partition := self.partitions.pop(key, None)) is not None:
            self._close(partition)
        self.logs.release(topic, index, partition, was_queued=was_queued)

    def _close(self, partition: Partition) -> None:
        partition.close()
        self.replication.closed(partition)

    def close(self) -> None:
        """Shut down cleanly, so that the next start need not recover the logs."""
        self.logs.folders.close()
        for name, index in self._unopened.queued:  # so that the sync covers what a killed process has left in them
            finish(self._loading(self._metadata.image.topics[name], index))
        self.logs.close([partition.log for partition in self.partitions.values()])

    def check_invariants(self) -> None:
        """Check each partition, and its replication."""
        for key, partition in self.partitions.items():
            require(key not in self._unopened.queued, "an open log is not opened a second time", partition)
            is_former = partition.log.folder in self.logs.former_replicas.folders
            require(not is_former, "the folder of an open log is no candidate for deletion", partition)
            partition.check_invariants()
        self.replication.check_invariants()
        self.logs.former_replicas.check_invariants()
        self.long_requests.check_invariants()
