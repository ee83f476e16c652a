"""Invariants that one look at a cluster can check, without observing its steps. Each function checks one of them.

* In each epoch, a partition has one leader, and the quorum elects one leader.
* Committed records are the same on all replicas, and committed metadata is the same on all controllers.
* Each in-sync or eligible replica in the controller's state has all committed records.
* No in-sync replica is on a fenced broker, unless it is the only one.
* The coordinator of a group has the offsets that are in the log. Together with the other invariants, this means that
  no committed offset is lost.
* In a group, a partition has one owner (`owners`).

`Invariants.check` raises `CheckFailed`. It reads the brokers' memory and disks, and changes nothing. It reads each record once
at each broker, and again after a change of the leader.
"""

from __future__ import annotations

from collections.abc import Iterable

import attrs

from tautolog.core.broker import Broker
from tautolog.core.coordinator.replay import Replay
from tautolog.core.groups.loading import read_key
from tautolog.core.groups.records import OffsetKey, read_offset
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.invariants.coordinators.owners import partitions_have_one_owner
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.losses import Cause


@attrs.define
class CommittedBatches:
    """All committed batches of one partition: base offset -> leader epoch and checksum."""

    batches: dict[int, tuple[int, int]] = attrs.field(factory=dict)
    end_offset: int = 0


@attrs.define
class Offsets:
    """The offsets that one partition of `__consumer_offsets` has below `end_offset`. None means a tombstone."""

    leader_epoch: int = -1
    end_offset: int = 0
    values: dict[OffsetKey, int | None] = attrs.field(factory=dict)
    replay: Replay = attrs.field(factory=Replay)


@attrs.define
class Checked:
    """The progress of the checks at a broker since its start.

    `partitions` has the leader, the leader epoch and the high watermark of each partition at the last check.
    """

    broker: Broker
    disk: SimDisk
    metadata_end: int = 0
    partitions: dict[Partition, tuple[int, int, int]] = attrs.field(factory=dict)
    groups: dict[int, Offsets] = attrs.field(factory=dict)


class Invariants:
    """Remembers the committed records and all leaders of a run."""

    def __init__(self) -> None:
        self._leaders: dict[tuple[bytes, int, int], int] = {}
        self._committed: dict[TopicIdPartition, CommittedBatches] = {}
        self._metadata: dict[int, int] = {}
        """Offsets below which the metadata is committed, each with the epoch of the last record before it."""
        self._checked: dict[int, Checked] = {}
        self._controller_epoch = 0

    def check(self, brokers: Iterable[tuple[Broker, SimDisk]]) -> None:
        """Check the running brokers with their disks. Raises `CheckFailed`."""
        running = {}
        for broker, disk in brokers:
            running[broker.node_id] = broker
            checked = self._checked.get(broker.node_id)
            if checked is None or checked.broker is not broker:
                checked = self._checked[broker.node_id] = Checked(broker, disk)
            self._check_partitions(checked)
            self._committed_metadata_is_equal(checked)
        self._replicas_have_committed_records(running)
        for node_id, broker in running.items():
            self._groups_have_their_offsets(self._checked[node_id])
            partitions_have_one_owner(broker)

    def _check_partitions(self, checked: Checked) -> None:
        """Check the leaders and the committed records of the partitions that have changed since the last check."""
        broker = checked.broker
        if broker.quorum.leader_id == broker.node_id:
            self._one_leader_in_each_epoch((b"", 0, broker.quorum.epoch), broker.node_id, "the quorum")
        for partition in broker.replicas.partitions.values():
            before = checked.partitions.get(partition)
            now = partition.leader, partition.leader_epoch, partition.log.high_watermark
            if now == before:
                continue
            if partition.leads:
                term = partition.topic_id, partition.index, partition.leader_epoch
                self._one_leader_in_each_epoch(term, broker.node_id, f"{partition.topic}-{partition.index}")
            if len(partition.replicas) == 1:
                continue  # its high watermark passes records before their sync, and only the answers wait
            _, epoch, start = before or (-1, -1, 0)
            if epoch != partition.leader_epoch or partition.high_watermark < start:
                start = 0  # the log may have been truncated
            with checked.disk.without_faults():
                self._committed_records_are_equal(broker.node_id, partition, start)
            checked.partitions[partition] = now

    def _one_leader_in_each_epoch(self, term: tuple[bytes, int, int], node_id: int, name: str) -> None:
        other = self._leaders.setdefault(term, node_id)
        if other != node_id:
            text = f"{name} has two leaders in epoch {term[2]}: brokers {other} and {node_id}"
            raise CheckFailed(node_id, text, Guarantee.ONE_LEADER if term[0] else Guarantee.ONE_CONTROLLER)

    def _committed_metadata_is_equal(self, checked: Checked) -> None:
        """Logs that have a record with the same offset and epoch have the same records before it."""
        quorum = checked.broker.quorum
        if quorum.conflict and not any(
            other.disk.losses.ever(Cause.MISTAKE, METADATA_FOLDER) for other in self._checked.values()
        ):
            raise CheckFailed(quorum.node_id, quorum.conflict, Guarantee.METADATA_SURVIVES)
        log, end = quorum.log, quorum.high_watermark
        # The epoch before the start of the log is known only if the snapshot ends there. A crash can leave a later snapshot.
        start = max(checked.metadata_end, log.start_offset - (log.snapshot.offset == log.start_offset))
        if end <= start:
            return
        self._metadata.setdefault(end, log.epoch_at(end - 1))
        for offset, epoch in self._metadata.items():
            if start < offset <= end and log.epoch_at(offset - 1) != epoch:
                node_id = checked.broker.node_id
                text = f"the metadata before offset {offset}: controller {node_id} has another committed record than the others"
                raise CheckFailed(node_id, text, Guarantee.METADATA_SURVIVES)
        checked.metadata_end = end

    def _committed_records_are_equal(self, node_id: int, partition: Partition, start: int) -> None:
        """Compare the committed batches of a replica from `start` on with those of the others."""
        committed = self._committed.setdefault((partition.topic_id, partition.index), CommittedBatches())
        for batch, _ in partition.log.reader.batches(start, skip_damaged=True):
            if batch.next_offset > partition.high_watermark:
                return
            found = batch.leader_epoch, batch.crc
            committed.end_offset = max(committed.end_offset, batch.next_offset)
            if committed.batches.setdefault(batch.base_offset, found) != found and not partition.log.config.compacts:
                where = f"{partition.topic}-{partition.index}, offset {batch.base_offset}"
                raise CheckFailed(
                    node_id,
                    f"{where}: broker {node_id} has another committed batch than the others",
                    Guarantee.REPLICAS_AGREE,
                )

    def _replicas_have_committed_records(self, running: dict[int, Broker]) -> None:
        controllers = [broker for broker in running.values() if broker.quorum.leader is not None]
        latest = max(controllers, key=lambda broker: broker.quorum.epoch, default=None)
        if latest is None or latest.quorum.epoch < self._controller_epoch:
            return  # a paused controller does not know that it was replaced
        self._controller_epoch, image = latest.quorum.epoch, latest.controller.image
        all_fenced = {node_id for node_id, known in image.brokers.items() if known.fenced}
        for (topic_id, index), committed in self._committed.items():
            topic = image.by_id.get(topic_id)
            if topic is None or not (committed.end_offset or all_fenced):
                continue
            state = topic.partitions[index]
            if len(state.isr) > 1 and not all_fenced.isdisjoint(state.isr):
                fenced = next(node_id for node_id in state.isr if node_id in all_fenced)
                raise CheckFailed(
                    fenced, f"{topic.name}-{index}: broker {fenced} is fenced and in sync", Guarantee.FENCED_BROKER
                )
            for node_id in (*state.isr, *state.elr):
                held = running[node_id].replicas.get(topic.name, index) if node_id in running else None
                if held is not None and held.log.end_offset < committed.end_offset:
                    text = (
                        f"{topic.name}-{index}: the records below offset {committed.end_offset} are committed, but "
                        f"replica {node_id} ends at {held.log.end_offset} (in-sync: {state.isr}, eligible: {state.elr})"
                    )
                    raise CheckFailed(node_id, text, Guarantee.RECORDS_SURVIVE)

    def _groups_have_their_offsets(self, checked: Checked) -> None:
        groups = checked.broker.groups
        for index in groups.journal.epochs:
            partition = checked.broker.replicas.partitions.get((OFFSETS_TOPIC, index))
            if partition is None or not partition.leads or index in groups.journal.unread:
                continue
            offsets = checked.groups.get(partition.index)
            if offsets is None or offsets.leader_epoch != partition.leader_epoch:
                offsets = checked.groups[partition.index] = Offsets(partition.leader_epoch)
            if offsets.end_offset == partition.log.end_offset:
                continue
            with checked.disk.without_faults():
                appended = list(partition.log.reader.batches(offsets.end_offset, skip_damaged=True))
            for batch, chunk in appended:
                for raw, value in offsets.replay.add(batch, chunk, offsets.end_offset):
                    key = None if raw is None else read_key(raw)
                    if isinstance(key, OffsetKey):
                        offsets.values[key] = None if value is None else read_offset(value).offset
            offsets.end_offset = partition.log.end_offset
            for key, logged in offsets.values.items():
                group = groups.groups.get(key.group_id)
                known = None if group is None else group.offsets.get(key.topic, {}).get(key.partition)
                if logged != (None if known is None else known.offset):
                    text = f"group {key.group_id} has committed offset {logged} of {key.topic}-{key.partition}"
                    raise CheckFailed(
                        checked.broker.node_id, f"{text}, but its coordinator has {known}", Guarantee.COMMITTED_OFFSETS
                    )
