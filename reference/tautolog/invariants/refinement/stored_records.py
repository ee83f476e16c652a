"""Notes what happens to the stored records of each partition, for the traces of `replication-healing` and `replication-disks`.

A replica is a disk here, so a clone is another one than its original. After each step and each fault, a partition gets a `View` of each
replica that has changed. The rules of both models treat each record alone, so each `Part` of a trace follows one committed batch through
these views. It ends when retention, compaction or the deletion of its topic may have removed that batch.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from enum import Enum, auto
from functools import partial
from typing import Any, ClassVar, Final, NamedTuple

import attrs

from tautolog.core.broker import Broker
from tautolog.core.log.checkpoints import manifest
from tautolog.core.log.checkpoints.manifest import Note
from tautolog.core.log.log import Log
from tautolog.core.metadata.doubts import Doubts
from tautolog.core.metadata.records import (
    SAME_LEADER,
    MetadataRecord,
    PartitionChangeRecord,
    PartitionDoubtsRecord,
    RemoveTopicRecord,
)
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import Reply
from tautolog.invariants import Check
from tautolog.invariants.refinement.lines import Line, in_parts
from tautolog.invariants.refinement.stored_files import StoredFiles, StoredPartition
from tautolog.invariants.replicas.durable import PARTITION
from tautolog.protocol.messages.discard_set_aside import DiscardSetAsideRequest
from tautolog.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse
from tautolog.protocol.records.batch import Batch
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.damage import notes_on
from tautolog.sim.disk import SimDisk
from tautolog.sim.steps import after_each_step

MOST_PARTS: Final = 24
"""A trace has the records with the most kinds of events."""
CANDIDATES: Final = 12
"""The records of one partition among which it chooses."""


class Cause(Enum):
    """What has changed a replica. An operator who discards records counts as a fault."""

    STEP = auto()
    POWER_CUT = auto()
    FAULT = auto()


class Record(NamedTuple):
    """The first record of a batch. `bit` is the set that has only this batch."""

    offset: int
    epoch: int
    bit: int


class Opened(NamedTuple):
    """An open log, and its partition. `log` only tells one opening from the next."""

    log: Log
    leads: bool
    leader_epoch: int
    start_offset: int
    end_offset: int
    high_watermark: int
    epochs: tuple[tuple[int, int], ...]
    note: Note
    doubts: Doubts
    is_only_replica: bool

    def has(self, record: Record) -> bool:
        """Whether the log has the record, or keeps its place."""
        epoch = next((epoch for epoch, first in reversed(self.epochs) if first <= record.offset), None)
        return record.offset < self.end_offset and epoch == record.epoch


class View(NamedTuple):
    """One replica after a change. `is_member` is the opinion of its broker. The writes of an unreliable disk can hit other records."""

    replica: int
    cause: Cause
    stored: StoredPartition
    opened: Opened | None
    is_member: bool
    is_unreliable: bool


class Reported(NamedTuple):
    """The controller has noted that a broker has lost records."""

    node_id: int


class Joined(NamedTuple):
    """The controller has taken a follower in sync."""

    node_id: int


class Confirmed(NamedTuple):
    """A leader has told a broker that it has the records below `end_offset`."""

    replica: int
    node_id: int
    end_offset: int


Event = View | Reported | Joined | Confirmed


@attrs.define
class Story:
    """One partition. `records` has the batches that brokers have written, and `node_ids` the broker of each replica."""

    key: TopicIdPartition
    node_ids: list[int]
    events: list[Event] = attrs.field(factory=list)
    records: list[Record] = attrs.field(factory=list)
    bits: dict[tuple[int, int, int], int] = attrs.field(factory=dict)
    has_ended: bool = False

    def candidates(self) -> list[Record]:
        """Committed records at which something has happened: the edges of each loss, and the last one before an opening."""
        views = [event for event in self.events if isinstance(event, View)]
        leaders = {(one.log, one.leader_epoch): one for view in views if (one := view.opened) and one.leads}.values()
        committed = sum(
            record.bit
            for record in self.records
            if any(record.offset < one.high_watermark and one.has(record) for one in leaders)
        )
        lost, last = list[int](), [committed.bit_length()]
        before: dict[int, View] = {}
        for view in views:
            old, before[view.replica] = before.get(view.replica, view), view
            gone = old.stored.log & ~view.stored.log & committed
            lost += [gone.bit_length(), (gone & -gone).bit_length()]
            if view.opened and not old.opened:
                last.append((view.stored.log & committed).bit_length())
        by_number = {record.bit.bit_length(): record for record in self.records}
        return [by_number[number] for number in dict.fromkeys([*lost, *last]) if number][:CANDIDATES]


class Part(ABC):
    """The events of a model for one record. A subclass keeps the state of its model, to find the steps that lead to each view."""

    model: ClassVar[str]

    def __init__(self, story: Story, record: Record) -> None:
        self.story = story
        self.record = record
        self.lines: list[Line] = []
        self.has_ended = False
        self._node = ""

    def tell(self) -> None:
        """Write `lines`."""
        for event in self.story.events:
            node_id = self.story.node_ids[event.replica] if isinstance(event, View | Confirmed) else None
            self._node = "controller" if node_id is None else f"broker-{node_id}"
            if isinstance(event, View):
                start_offset = max(event.stored.start_offset, event.opened.start_offset if event.opened else 0)
                self.has_ended |= start_offset > self.record.offset
            if self.has_ended:
                return
            self.follow(event)

    @abstractmethod
    def follow(self, event: Event) -> None:
        """Take the steps for one event."""

    def bounds(self) -> dict[str, int]:
        """The bounds that this part needs."""
        return {"Replica": len(self.story.node_ids), "Offset": 1}

    def take(self, action: str, **values: int) -> None:
        """Add a line."""
        self.lines.append({"action": action, "values": values, "node": self._node})


@attrs.define
class _Replica:
    """One partition on one disk."""

    story: Story
    files: StoredFiles
    view: View | None = None


@attrs.define
class _Disk:
    """A disk with its last process. `changed` has the partitions whose files must be read again; an empty name stands for all."""

    number: int
    disk: SimDisk
    broker: Broker
    replicas: dict[str, _Replica] = attrs.field(factory=dict)
    notes: dict[str, Note] = attrs.field(factory=dict)
    changed: set[str] = attrs.field(factory=set)

    def touch(self, *paths: object) -> None:
        for path in paths:
            if isinstance(path, str):
                self.changed.add(manifest.PREFIX if path.startswith(manifest.PREFIX) else _folder_of(path))


class StoredRecords(Check):
    """The stories of one run."""

    def __init__(self) -> None:
        self._stories: dict[str, Story] = {}
        self._disks: dict[SimDisk, _Disk] = {}
        self._node_ids: list[int] = []
        self._cause = Cause.STEP

    def watch(self, broker: Broker, disk: SimDisk) -> None:
        known = self._disks.get(disk) or self._watch(disk, broker)
        self._look(known, runs=False)
        known.broker = broker
        # Before the broker acts on the verdict of an opening.
        probes.REPLICATION_PLACED.before(broker.replicas.replication, partial(self._placing, known))
        probes.CONTROLLER_WRITE.before(broker.controller, partial(self._deciding, broker))
        after_each_step(broker, partial(self._stepped, known))

    def document(self, kind: type[Part]) -> list[Line]:
        """Return the lines of a trace, or none if no record was committed."""
        parts = [kind(story, record) for story in self._stories.values() for record in story.candidates()]
        for part in parts:
            part.tell()
        parts = list(_most_varied(parts))
        if not parts:
            return []
        bounds = {sort: max(part.bounds()[sort] for part in parts) for sort in parts[0].bounds()}
        return [{"model": kind.model, "bounds": bounds}, *in_parts(part.lines for part in parts)]

    # disks

    def _watch(self, disk: SimDisk, broker: Broker) -> _Disk:
        known = self._disks[disk] = _Disk(len(self._disks), disk, broker)
        self._node_ids.append(broker.node_id)
        for write in probes.DISK_WRITES:
            write.before(disk, known.touch)
        for removal in probes.DISK_REMOVALS:
            removal.before(disk, known.touch)
        disk.observers.append(lambda event, path: known.touch(path) if event == "fsync" else None)
        probes.DISK_POWER_CUT.around(disk, partial(self._fault, known, Cause.POWER_CUT))
        for probe in probes.DISK_LOSSES:
            probe.around(disk, partial(self._fault, known, Cause.FAULT))
        return known

    def _fault(self, known: _Disk, cause: Cause, fault: Callable[..., None], *arguments: Any, **options: Any) -> None:
        self._look(known, runs=known.disk.storage is not None)
        fault(*arguments, **options)
        known.changed |= {"", manifest.PREFIX}
        self._look(known, cause, runs=known.disk.storage is not None)

    def _look(self, known: _Disk, cause: Cause = Cause.STEP, *, runs: bool = True) -> None:
        """Add a view of each replica on this disk that has changed."""
        changed, known.changed, self._cause = known.changed, set(), cause
        if manifest.PREFIX in changed:
            before, known.notes = known.notes, notes_on(known.disk)
            changed |= {folder for folder in known.replicas if before.get(folder) != known.notes.get(folder)}
        partitions = {one.log.folder: one for one in known.broker.replicas.partitions.values()} if runs else {}
        for folder in [*known.replicas, *(folder for folder in partitions if folder not in known.replicas)]:
            partition = partitions.get(folder)
            replica = known.replicas.get(folder) or self._add(known, partitions[folder])
            old, story = replica.view, replica.story
            story.has_ended |= partition is not None and partition.log.config.compacts
            if story.has_ended:
                continue
            is_stale = folder in changed or "" in changed
            stored = replica.files.read(known.notes.get(folder, Note())) if old is None or is_stale else old.stored
            opened = None if partition is None else _opened(partition)
            is_member = opened is not None or _is_member(known.broker, story.key)
            view = View(known.number, cause, stored, opened, is_member, known.disk.is_damaged(folder))
            if old is None or cause is Cause.POWER_CUT or view[2:] != old[2:]:
                replica.view = view
                story.events.append(view)

    def _add(self, known: _Disk, partition: Partition) -> _Replica:
        folder, key = partition.log.folder, (partition.topic_id, partition.index)
        story = self._stories.setdefault(folder, Story(key, self._node_ids))
        known.replicas[folder] = _Replica(story, StoredFiles(known.disk, folder, partial(self._bit_of, story)))
        return known.replicas[folder]

    def _bit_of(self, story: Story, batch: Batch) -> int:
        """No checksum covers the offset and the epoch, so a fault can make a batch that no broker has written."""
        key = batch.base_offset, batch.leader_epoch, batch.crc
        if key not in story.bits:
            story.bits[key] = 1 << len(story.bits)
            if self._cause is Cause.STEP:
                story.records.append(Record(batch.base_offset, batch.leader_epoch, story.bits[key]))
        return story.bits[key]

    # brokers

    def _placing(self, known: _Disk, partition: Partition) -> None:
        replica = known.replicas.get(partition.log.folder)
        opened = replica and replica.view and replica.view.opened
        if not opened or opened.log is not partition.log or opened.leader_epoch != partition.leader_epoch:
            self._look(known)

    def _stepped(self, known: _Disk, request: object) -> None:
        self._look(known, Cause.FAULT if isinstance(request, DiscardSetAsideRequest) else Cause.STEP)
        if not isinstance(request, OffsetForLeaderEpochRequest):
            return
        answers = [effect.message for effect in known.broker.outbox if isinstance(effect, Reply)]
        for topic in answers[-1].topics if answers and isinstance(answers[-1], OffsetForLeaderEpochResponse) else ():
            for found in topic.partitions:
                partition = known.broker.replicas.get(topic.topic, found.partition)
                if partition is not None and not found.error_code:
                    self._note(
                        (partition.topic_id, partition.index),
                        Confirmed(known.number, request.replica_id, found.end_offset),
                    )

    def _deciding(self, broker: Broker, records: Sequence[MetadataRecord], *_: object) -> None:
        for record in records:
            if isinstance(record, PartitionDoubtsRecord):
                for lost in record.doubts.lost:
                    self._note((record.topic_id, record.partition_id), Reported(lost.node_id))
            elif isinstance(record, PartitionChangeRecord) and record.isr and record.leader == SAME_LEADER:
                state = broker.controller.image.by_id[record.topic_id].partitions[record.partition_id]
                for node_id in (one for one in record.isr if one not in state.isr):
                    self._note((record.topic_id, record.partition_id), Joined(node_id))
            elif isinstance(record, RemoveTopicRecord):
                for story in self._stories.values():
                    story.has_ended |= story.key[0] == record.topic_id

    def _note(self, key: TopicIdPartition, event: Event) -> None:
        for story in self._stories.values():
            if story.key == key and not story.has_ended:
                story.events.append(event)


def _folder_of(path: str) -> str:
    """The folder of the partition to which a path belongs, or else that path."""
    found = PARTITION.match(path)
    return found[0] if found else path


def _opened(partition: Partition) -> Opened:
    log = partition.log
    offsets = log.start_offset, log.end_offset, log.high_watermark
    epochs, is_only_replica = tuple(log.epochs.entries), len(partition.replicas) == 1
    return Opened(
        log,
        partition.leads,
        partition.leader_epoch,
        *offsets,
        epochs,
        log.manifest_entry.note,
        partition.doubts,
        is_only_replica,
    )


def _is_member(broker: Broker, key: TopicIdPartition) -> bool:
    topic = broker.image.by_id.get(key[0])
    return topic is not None and key[1] < len(topic.partitions) and broker.node_id in topic.partitions[key[1]].replicas


def _most_varied(parts: list[Part]) -> Iterator[Part]:
    """The parts with the most kinds of events. One with an event that no earlier part has comes first."""
    left = {part: {line["action"] for line in part.lines} for part in parts if part.lines}
    seen: set[str] = set()
    for _ in range(min(MOST_PARTS, len(left))):
        part = max(left, key=lambda one: (len(left[one] - seen), len(left[one])))
        seen |= left.pop(part)
        yield part
