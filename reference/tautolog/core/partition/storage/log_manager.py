"""Loads and closes the logs of this broker, and computes their configs.

A log that cannot be loaded fails only its own partition: requests for it get NOT_LEADER_OR_FOLLOWER, the broker reports a
problem, and it tries again every `OPEN_AGAIN_MS`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import filterfalse
from typing import Final

from tautolog.common.steps import Steps
from tautolog.core.configs import effective
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.errors import InvariantBroken
from tautolog.core.log.checkpoints.recovery_work import RecoveryWork
from tautolog.core.log.config import LogConfig
from tautolog.core.log.corruption.aside import is_entry
from tautolog.core.log.log import Log
from tautolog.core.log.watch import Watch
from tautolog.core.metadata.image import Topic
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.losses.former_replicas import FormerReplicas
from tautolog.core.partition.losses.log_reports import would_repeat_offsets
from tautolog.core.partition.losses.manifest_writer import ManifestWriter
from tautolog.core.partition.losses.set_aside_store import SetAsideStore
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.storage.folders import Folders, folder_of, owned_folders
from tautolog.core.runtime.ports import StorageError, SyncFailed
from tautolog.core.runtime.problems import OwnProblem, named
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.timers import Action
from tautolog.protocol.topic_partition import TopicPartition

OPEN_AGAIN_MS: Final = 5000
OPENING: Final = "opening"


class LogManager:
    """The data directory of one broker, and all that its logs share."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        partitions: Mapping[TopicPartition, Partition],
        node_id: int,
    ) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._node_id = node_id
        self._log_configs: dict[tuple[tuple[str, str], ...], LogConfig] = {}
        self.failures: dict[TopicPartition, set[str]] = {}
        """For each partition with a failure, the work that has failed: `OPENING`, or a task of `maintenance`."""
        self._retried: set[TopicPartition] = set()
        """The partitions with a timer for the next attempt to open them."""
        self.recovery_work = RecoveryWork(runtime.limits)
        self.manifest_writer = ManifestWriter(runtime)
        self.folders = Folders(runtime, self.manifest_writer.forget)
        self.aside = SetAsideStore(runtime, metadata, self.folders, partitions)
        self.watch = Watch()
        self.watch.manifest = self.manifest_writer.manifest
        self.watch.set_aside, self.watch.sets_aside = self.aside.found_soon, True
        if Protection.SET_ASIDE in runtime.without:
            self.watch.sets_aside = False
        self.former_replicas = FormerReplicas(
            runtime, metadata, self.folders, self.aside, self.watch, self.log_config, node_id
        )

    def start(self) -> None:
        """Sort out the folders that earlier processes have left, once the metadata says which of them are in use."""
        runtime, owned = self._runtime, owned_folders(self._metadata.image, self._node_id)
        others: list[str] = []
        try:
            others = self.folders.start(owned)
        except StorageError as error:
            runtime.report("error", f"the folders of old partitions cannot be renamed: {error}; check the disk")
        former = list(filterfalse(is_entry, others))
        # The manifest comes first, because deleting a former replica removes its entry.
        self.watch.manifest.load([*owned.values(), *former], kept_data=self.watch.kept_data)
        self.aside.start([folder for folder in others if is_entry(folder)])
        for folder in former:
            self.former_replicas.add(folder)

    def loading(self, topic: Topic, index: int, when_durable: Callable[[Action], None]) -> Steps[Log | None]:
        """Recover a log from its files. If that fails, note the failure and try again later."""
        runtime, key = self._runtime, (topic.name, index)
        folder = folder_of(topic.name, topic.topic_id, index)
        log = Log(
            runtime.storage,
            folder,
            self.log_config(topic),
            runtime.report,
            when_durable,
            self.recovery_work,
            self.watch,
            runtime.disk_reads,
        )
        try:
            self.folders.make_room(folder)
            has_peers = len(topic.partitions[index].replicas) > 1
            leader_epoch = topic.partitions[index].leader_epoch if has_peers else None
            yield from log.opening(runtime.now, leader_epoch=leader_epoch)
            state = self._metadata.image.by_id[topic.topic_id].partitions[index]
            if repeats := would_repeat_offsets(log, state):
                # Only the first missing offset counts as lost, because the later ones may never have been committed.
                self.watch.manifest.note_loss_from(folder, log.end_offset)
        except Exception as error:  # a failure stays in its partition
            why = str(error)
            if OPENING not in self.failures.get(key, ()) and not isinstance(error, StorageError):
                runtime.contain(f"the opening of {topic.name}-{index}", error)
            elif isinstance(error, (SyncFailed, InvariantBroken)):
                raise
        else:
            if repeats:  # the report of the loss ends this epoch
                written_end = log.manifest_entry.note.written_end
                why = f"its log ends at offset {log.end_offset}, but this leader has written up to {written_end}"
                text = f"{topic.name}-{index} needs another leader: {why}"
                runtime.report("error", f"{text}; see `tautolog cluster health`")
            return log
        log.abandon()
        self._retry_later(key, why)
        return None

    def _retry_later(self, key: TopicPartition, why: str) -> None:
        runtime = self._runtime
        if OPENING not in self.failures.get(key, ()):
            runtime.reached.add(Situation.UNOPENED_LOG)
            self.failures[key] = {OPENING}
            runtime.report("error", f"{key[0]}-{key[1]} cannot be opened: {why}")
        if key not in self._retried:
            self._retried.add(key)
            runtime.after(OPEN_AGAIN_MS, partial(self._open_again, key))

    def _open_again(self, key: TopicPartition) -> None:
        self._retried.discard(key)
        if OPENING in self.failures.get(key, ()):
            self._metadata.repeat(self._metadata.image.topics[key[0]].topic_id, key[1])

    def problems(self) -> Iterator[OwnProblem]:
        """The logs that cannot be opened, for the health check."""
        if closed := [key for key, failed in self.failures.items() if OPENING in failed]:
            advice = (
                "see the broker's log for the reason, such as wrong file ownership; the broker retries automatically"
            )
            yield OwnProblem("log-not-open", f"cannot open the log of {named(closed)}", advice, closed)

    def log_config(self, topic: Topic) -> LogConfig:
        """Return the current configs of a topic for its logs."""
        key = tuple(topic.configs.items())
        found = self._log_configs.get(key)
        if found is None:
            convert = effective.tiered_log_config if topic.tiered else effective.log_config
            found = self._log_configs[key] = convert(self._config, topic.configs)
        return found

    def is_configured(self, partition: Partition) -> bool:
        """Whether a log has the configs of the applied metadata. A change reaches the logs in slices."""
        topic = self._metadata.image.by_id.get(partition.topic_id)
        return topic is not None and partition.log.config == self.log_config(topic)

    def invalidate_configs(self) -> None:
        """The broker's defaults for topics have changed."""
        self._log_configs.clear()

    def release(self, topic: Topic, index: int, partition: Partition | None, *, was_queued: bool) -> None:
        """This broker is not a replica of a partition. If it has a folder for it, `former_replicas` decides when that is deleted."""
        self._log_configs.pop(tuple(topic.configs.items()), None)
        had_files = self.failures.pop((topic.name, index), None) is not None or was_queued
        former = self.former_replicas
        if partition is not None:
            _close_removed_segments(partition.log)
            with suppress(StorageError):  # the cleaner's file is deleted with the folder
                partition.log.abandon()
            former.add(partition.log.folder, partition.log, in_sync=self._node_id in partition.isr)
        elif had_files or former.folders:
            folder = folder_of(topic.name, topic.topic_id, index)
            if had_files or folder in former.folders:
                former.add(folder)

    def reclaim(self, topic: Topic, index: int) -> None:
        """This broker has become a replica of a partition. If it still has a folder from an earlier time, that must stay."""
        if self.former_replicas.folders:
            self.former_replicas.remove(folder_of(topic.name, topic.topic_id, index))

    def close(self, logs: list[Log]) -> None:
        """Shut down cleanly, with one sync for all logs."""
        prepared = [log for log in logs if self._closes(log, log.prepare_close)]
        self._runtime.storage.sync_all()
        self.manifest_writer.close()
        for log in prepared:
            self._closes(log, log.close)

    def _closes(self, log: Log, action: Action) -> bool:
        """Return whether a part of the stop of one log has succeeded. If not, the next start recovers this log."""
        try:
            action()
        except StorageError as error:
            self._runtime.report("error", f"{log.folder} was not closed cleanly: {error}; check the disk")
        except Exception as error:  # noqa: BLE001  # the other logs are still closed
            self._runtime.contain(f"the last checkpoint of {log.folder}", error)
        else:
            return True
        return False


def _close_removed_segments(log: Log) -> None:
    """Free the space of the open files that somebody has removed. The deletion of a folder finds only named ones."""
    with suppress(StorageError):
        for segment in log.segments:
            if segment.size and not segment.storage.named_size(segment.log_path):
                segment.remove()
