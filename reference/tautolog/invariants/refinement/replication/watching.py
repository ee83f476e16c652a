"""Notes the history of each partition of a simulated cluster. The brokers do not know it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from tautolog.core.broker import Broker
from tautolog.core.configs import min_insync
from tautolog.core.configs.definitions import Resource
from tautolog.core.configs.tiering import is_true
from tautolog.core.controller.partitions import UNCLEAN, TopicAndIndex
from tautolog.core.log.log import Log
from tautolog.core.metadata import disks
from tautolog.core.metadata.image import Topic
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.metadata.records import MetadataRecord, RegisterBrokerRecord, RemoveTopicRecord
from tautolog.core.partition.partition import Partition
from tautolog.invariants.refinement.replication.history import Decision, PartitionHistory, Registration, ReplicaView
from tautolog.protocol.topic_partition import TopicIdPartition, TopicPartition
from tautolog.sim import probes
from tautolog.sim.disk import SimDisk
from tautolog.sim.losses import Cause


class PartitionHistories:
    """The histories of all partitions of one run."""

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self.now_ns = now_ns
        self.histories: dict[TopicIdPartition, PartitionHistory] = {}
        self._latest: dict[TopicPartition, PartitionHistory] = {}
        self._processes: dict[int, list[_Replicas]] = {}
        self._broker_epochs: dict[int, int] = {}
        self._metadata_end = 0
        self._asked_unclean: set[tuple[bytes, int, int]] = set()
        """The partitions and leader epochs for which an operator has asked for an unclean election."""

    def watch(self, broker: Broker, disk: SimDisk) -> Callable[..., None]:
        """Observe a process that has not started yet. Return the function to call after each of its steps."""
        processes = self._processes.setdefault(broker.node_id, [])
        replicas = _Replicas(self, broker, disk, len(processes))
        processes.append(replicas)
        probes.METADATA_APPLY.around(broker.metadata, partial(self._apply, broker, replicas.look))
        probes.REPLICATION_PLACED.before(broker.replicas.replication, replicas.notice_log)
        probes.PARTITIONS_ELECT.around(broker.partitions, self._elect)
        return replicas.look

    def on_new_log(self, broker: Broker, watch: Callable[[Partition], None]) -> None:
        """Call `watch` for each log that the latest process of a broker opens or reloads, before it gets records."""
        self._processes[broker.node_id][-1].log_watchers.append(watch)

    def keeps_group_record(self, log_end: tuple[int, int, int]) -> bool:
        """`PartitionHistory.keeps` for an index of `__consumer_offsets`, a leader epoch and an offset."""
        index, epoch, end = log_end
        return self._latest[OFFSETS_TOPIC, index].keeps(epoch, end)

    def of(self, topic: str, topic_id: bytes, index: int) -> PartitionHistory:
        """Return the history of a partition, which may be new."""
        if (topic_id, index) not in self.histories:
            self.histories[topic_id, index] = self._latest[topic, index] = PartitionHistory(topic, index)
        return self.histories[topic_id, index]

    def _elect(self, elect: Callable[..., Any], partitions: Iterable[TopicAndIndex], kind: int) -> Any:
        asked = list(partitions)
        if kind == UNCLEAN:
            for topic, index in asked:
                self._asked_unclean.add((topic.topic_id, index, topic.partitions[index].leader_epoch))
        return elect(asked, kind)

    def _apply(
        self,
        broker: Broker,
        look: Callable[[], None],
        apply: Callable[..., None],
        records: list[MetadataRecord],
        end: int,
    ) -> None:
        look()  # one step can commit records, and then apply several batches
        try:
            apply(records, end)
        finally:
            if self._metadata_end < end == broker.metadata.end_offset:  # each broker applies it, and the first counts
                self._metadata_end = end
                self._decided(broker, records)
        look()

    def _decided(self, broker: Broker, records: list[MetadataRecord]) -> None:
        registered = [
            self._registration(record)
            for record in records
            if isinstance(record, RegisterBrokerRecord)
            and self._broker_epochs.get(record.broker_id) != record.broker_epoch  # else it only marks a disk
        ]
        deleted = {record.topic_id for record in records if isinstance(record, RemoveTopicRecord)}
        for (topic_id, _), history in self.histories.items() if deleted else ():
            if topic_id in deleted:
                history.is_deleted = True
        brokers = broker.image.brokers
        active = frozenset(node_id for node_id, known in brokers.items() if known.active)
        without_disk = frozenset(node_id for node_id, known in brokers.items() if disks.is_offline(known))
        controller = broker.quorum.leader_id if broker.quorum.leader_id in self._processes else broker.node_id
        when = self.now_ns(), controller, self._metadata_end
        for topic in broker.image.topics.values():
            min_isr = int(_setting(broker, topic, "min.insync.replicas"))
            is_auto = min_insync.is_auto(broker.image.configs.get((Resource.BROKER, ""), {}), topic.configs)
            is_unclean = is_true(_setting(broker, topic, "unclean.leader.election.enable"))
            for index, state in enumerate(topic.partitions):
                decisions = self.of(topic.name, topic.topic_id, index).decisions
                replicas = frozenset(state.replicas)
                default = min_insync.by_replicas(replicas, state.adding) if is_auto else 1
                is_asked = bool(decisions) and (topic.topic_id, index, decisions[-1].epoch) in self._asked_unclean
                decision = Decision(
                    *when,
                    replicas,
                    frozenset(state.isr),
                    frozenset(state.elr),
                    state.leader,
                    state.leader_epoch,
                    state.partition_epoch,
                    min(max(min_isr, default), len(replicas)),
                    active & replicas,
                    tuple(registration for registration in registered if registration.node_id in replicas),
                    without_disk & replicas,
                    frozenset(state.doubts.crashed),
                    any(election.leader_epoch == state.leader_epoch for election in state.doubts.elections),
                    is_unclean or is_asked,
                )
                if not decisions or decision[len(when) :] != decisions[-1][len(when) :]:
                    decisions.append(decision)

    def _registration(self, record: RegisterBrokerRecord) -> Registration:
        self._broker_epochs[record.broker_id] = record.broker_epoch
        incarnations = [process.incarnation_id for process in self._processes.get(record.broker_id, ())]
        process = incarnations.index(record.incarnation_id) if record.incarnation_id in incarnations else -1
        return Registration(record.broker_id, process, record.broker_epoch)


def _setting(broker: Broker, topic: Topic, name: str) -> str:
    """A config of a topic by the committed metadata. The controller's own image is ahead of that."""
    defaults: Mapping[str, str] = broker.image.configs.get((Resource.BROKER, ""), {})
    return topic.configs.get(name) or defaults.get(name) or broker.config.text(name) or ""


class _Replicas:
    """The replicas of one process."""

    def __init__(self, histories: PartitionHistories, broker: Broker, disk: SimDisk, process: int) -> None:
        self._histories = histories
        self._broker = broker
        self._disk = disk
        self._process = process
        self._partitions = broker.replicas.partitions
        self._states: dict[Partition, tuple[object, ...]] = {}
        self._logs: set[Log] = set()
        self.log_watchers: list[Callable[[Partition], None]] = []

    @property
    def incarnation_id(self) -> bytes:
        return self._broker.lifecycle.incarnation_id

    def notice_log(self, partition: Partition) -> None:
        """Show a log to the watchers, unless they know it."""
        if partition.log not in self._logs:
            self._logs.add(partition.log)
            for watch in self.log_watchers:
                watch(partition)

    def look(self, *_: object) -> None:
        """Note each replica that has changed. This runs after each step, so it does little else."""
        states = self._states
        for partition in self._partitions.values():
            log, in_sync = partition.log.local, partition.in_sync
            state = (
                log.end_offset,
                log.high_watermark,
                log.start_offset,
                partition.partition_epoch,
                partition.leader,
                log,
                log.config,
                in_sync and (in_sync.proposal, [known.broker_epoch for known in in_sync.progress.values()]),
            )
            if state != states.get(partition):
                states[partition] = state
                self._note(partition)

    def _note(self, partition: Partition) -> None:
        log, in_sync = partition.log.local, partition.in_sync
        self.notice_log(partition)
        faults = Cause(0)
        for loss in self._disk.losses.ever(Cause.ANY, partition.log.folder):
            faults |= loss.cause
        epochs = tuple(log.epochs.entries)
        first_known = min(epochs[0][1], log.end_offset) if epochs else log.end_offset
        view = ReplicaView(
            self._histories.now_ns(),
            self._broker.node_id,
            self._process,
            self._broker.metadata.end_offset,
            partition.leader,
            partition.leader_epoch,
            partition.partition_epoch,
            min(partition.min_isr, len(partition.replicas)),
            max(log.start_offset, first_known),
            log.end_offset,
            log.high_watermark,
            epochs,
            () if in_sync is None else tuple((node, known.broker_epoch) for node, known in in_sync.progress.items()),
            None if in_sync is None or in_sync.proposal is None else tuple(in_sync.proposal),
            faults,
            self._broker.syncs_always,
        )
        self._histories.of(partition.topic, partition.topic_id, partition.index).add(view)
