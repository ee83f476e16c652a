"""All partitions on this broker. The committed metadata has the list of partitions, their leaders and their configs.

This module opens and deletes their logs, applies each change of the metadata, and finds the partition for a request.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from tautolog.core.channel import ControllerChannel
from tautolog.core.configs import effective
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Resource
from tautolog.core.errors import ErrorCode
from tautolog.core.log.config import LogConfig
from tautolog.core.log.epochs import NO_EPOCH
from tautolog.core.log.log import Log
from tautolog.core.log.work import RecoveryWork
from tautolog.core.metadata.image import Topic
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.node import Durable
from tautolog.core.partition.folders import Folders, folder_of, owned_folders
from tautolog.core.partition.maintenance import Maintenance
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.replication import Replication
from tautolog.core.ports import StorageError
from tautolog.core.runtime import Runtime

OPEN_AGAIN_MS: Final = 5000


class Replicas:
    """All partitions on this broker, by topic and index."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        channel: ControllerChannel,
        *,
        node_id: int,
    ) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._node_id = node_id
        self._started = False
        self._log_configs: dict[tuple[tuple[str, str], ...], LogConfig] = {}
        self._folders = Folders(runtime)
        self._work = RecoveryWork()
        self.partitions: dict[tuple[str, int], Partition] = {}
        self.replication = Replication(runtime, channel, metadata, config, self.partitions, node_id=node_id)

    def get(self, topic: str, index: int) -> Partition | None:
        """Return the partition, or None if it is not on this broker."""
        return self.partitions.get((topic, index))

    def leader(self, topic: str, index: int, epoch: int = NO_EPOCH) -> Partition | ErrorCode:
        """Return the partition if this broker leads it in the client's epoch, or else the error for the client."""
        partition = self.partitions.get((topic, index))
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
        for topic in changes.deleted:
            for index in range(len(topic.partitions)):
                self._delete(topic.name, index)
        for topic_id, index in changes.partitions:
            found = self._metadata.image.by_id.get(topic_id)
            if found is not None:
                self._update(found, index)
        self._configure(changes)
        for node_id in changes.brokers:
            self.replication.broker_changed(node_id)

    def _start(self) -> None:
        self._started = True
        runtime = self._runtime
        try:
            self._folders.start(owned_folders(self._metadata.image, self._node_id))
        except StorageError as error:
            runtime.report("error", f"the folders of old partitions cannot be renamed: {error}")
        Maintenance(
            self.partitions, runtime.timers, self._config, lambda: runtime.now, runtime.report, self._work
        ).start()
        self.replication.start()

    def _update(self, topic: Topic, index: int) -> None:
        """Apply the new state of one partition."""
        state = topic.partitions[index]
        if self._node_id not in state.replicas:
            self._delete(topic.name, index)
            return
        partition = self.partitions.get((topic.name, index))
        if partition is None:
            try:
                partition = self._open(topic, index)
            except StorageError as error:
                self._runtime.report("error", f"{topic.name}-{index} cannot be opened: {error}")
                self._runtime.after(OPEN_AGAIN_MS, partial(self._metadata.repeat, topic.topic_id, index))
                return
            self.partitions[topic.name, index] = partition
        partition.update(state, self._runtime.now, self._runtime.without)
        self.replication.placed(partition)

    def _open(self, topic: Topic, index: int) -> Partition:
        runtime = self._runtime
        folder = folder_of(topic.name, topic.topic_id, index)
        when_durable = partial(runtime.when_durable, after=Durable.DATA)
        log = Log(runtime.storage, folder, self.log_config(topic), runtime.report, when_durable, self._work)
        log.open(runtime.now)
        return Partition(topic.name, topic.topic_id, index, log, node_id=self._node_id, report=runtime.report)

    def log_config(self, topic: Topic) -> LogConfig:
        """Return the current configs of a topic for its logs."""
        key = tuple(topic.configs.items())
        found = self._log_configs.get(key)
        if found is None:
            found = self._log_configs[key] = effective.log_config(self._config, topic.configs)
        return found

    def _configure(self, changes: Changes) -> None:
        """Apply changed configs of topics or brokers to the logs."""
        if any(kind == Resource.BROKER for kind, _ in changes.configs):
            self._log_configs.clear()
            changed = list(self._metadata.image.topics)
        else:
            changed = [name for kind, name in changes.configs if kind == Resource.TOPIC]
        for name in changed:
            topic = self._metadata.image.topics.get(name)
            if topic is not None:
                for partition in self.of_topic(name):
                    partition.log.config = self.log_config(topic)
                    if partition.leads:  # fewer replicas may be enough now
                        partition.advance_high_watermark()
                        partition.announce()

    def _delete(self, topic: str, index: int) -> None:
        """Delete one partition and its files."""
        partition = self.partitions.pop((topic, index), None)
        if partition is None:
            return
        partition.close()
        self.replication.removed(partition)
        try:
            partition.log.abandon()
            self._folders.delete(partition.log.folder)
        except StorageError as error:
            self._runtime.report("warning", f"{topic}-{index} is deleted, but its files remain: {error}")

    def close(self) -> None:
        """Stop cleanly: write high watermarks, producer snapshots and the marks of a clean shutdown."""
        for partition in self.partitions.values():
            try:
                partition.log.prepare_close()
            except StorageError as error:
                self._runtime.report("error", f"{partition.log.folder} was not closed cleanly: {error}")
        self._runtime.storage.sync_all()
        for partition in self.partitions.values():
            partition.log.close()
