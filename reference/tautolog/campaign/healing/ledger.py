"""Knows the committed batches of a run, and those whose last copy a fault has taken. The cluster must account for all others.

A disk has a batch if any file in a folder of its partition contains these bytes. So the ledger relies on no index and no opinion of a broker, and it works
on damaged disks. Only the losses that the disks have recorded count (`tautolog.sim.losses`), so it never blames a fault for what a broker has removed.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final, NamedTuple

from tautolog.core.metadata.names import INTERNAL
from tautolog.core.partition.storage.folders import DELETED
from tautolog.invariants.hook_names import no_hook
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.damage import noted_end
from tautolog.sim.disk import ROOT, SimDisk
from tautolog.sim.losses import Cause, Loss, Place, top_folder
from tautolog.sim.world import World

_PARTITION: Final = re.compile(r"[^/]+@[\w-]{22}")
"""The name of a folder continues after this if its records are set aside, or deleted."""
_NO_FAULT: Final = Cause(0)
_OF_WHOLE_LOGS: Final = Cause.OLDER_COPY | Cause.OTHER_DIRECTORY | Cause.WIPE | Cause.MISSING_FOLDER


class Kept(NamedTuple):
    """A batch. Its retention ends at the time of day `expires_ms`."""

    topic: str
    topic_id: bytes
    partition: int
    offset: int
    end: int
    data: bytes
    expires_ms: int
    folder: str
    epoch: int

    @classmethod
    def of(cls, replica: Replica, entry: Entry) -> Kept:
        """The batch of an entry in a log."""
        partition, retention_ms = replica.partition, replica.log.config.retention_ms
        expires_ms = entry.batch.max_timestamp + retention_ms if retention_ms >= 0 else 2**63
        name = partition.topic, partition.topic_id, partition.index
        return cls(*name, entry.base, entry.end, entry.data, expires_ms, replica.log.folder, entry.epoch)

    @property
    def place(self) -> Place:
        """What identifies the batch in its partition."""
        return self.offset, self.epoch

    def __str__(self) -> str:
        """The batch, for people."""
        return f"the committed record at offset {self.offset} of {self.topic}-{self.partition}"


class Ledger(Rule):
    """The batches of the users' topics. Coordinators compact their own topics, so a batch there may disappear at any time."""

    requests = (OffsetForLeaderEpochRequest,)

    def __init__(self, observer: Observer, world: World) -> None:
        super().__init__(observer)
        self._world = world
        self._written: dict[bytes, set[tuple[SimDisk, int]]] = {}
        """For each batch, the machines that have appended it, each with the number of its disk."""
        self._appended: defaultdict[str, dict[bytes, Kept]] = defaultdict(dict)
        """The batches of each folder by their bytes, committed or not, because a fault may take a copy just before the commit."""
        self._copies: defaultdict[tuple[str, bytes], dict[SimDisk, Cause]] = defaultdict(dict)
        """For each batch, the machines that must have it, each with the faults that have taken it since its log last had it."""
        self._rewritten: set[str] = set()
        """The folders in which the current step may have repaired a segment."""
        self._committed: dict[Kept, None] = {}
        self._data: set[bytes] = set()
        self._taken: set[Kept] = set()
        self._torn: dict[SimDisk, set[Kept]] = {}
        """For each disk, the batches that a power cut has taken from its logs. They count again when a log has them."""
        self._left_out: defaultdict[SimDisk, set[Kept]] = defaultdict(set)
        """The batches in `_torn` that a recovery has not taken into its log. The recovery may have set them aside."""
        self._confirmed: dict[tuple[int, str], tuple[SimDisk, set[Kept]]] = {}
        """For the folder of a former replica: the disk of the leader that it has asked last, and what faults have taken there since."""
        self._unheard: set[Kept] = set()
        self._unnoted: defaultdict[SimDisk, set[Kept]] = defaultdict(set)
        """The batches that damage has taken from a log, beyond the end that its disk had noted as synced."""
        self._reported: set[tuple[str, bytes]] = set()
        self._ends: dict[Replica, int] = {}
        self._first_at: dict[tuple[bytes, int, int], Kept] = {}
        self.reused: list[Kept] = []
        """The batches whose offset another one has got."""
        self._faults_at_reuse: dict[Kept, list[Cause]] = {}
        self._agreed_ms = 0
        """The latest time of day that most clocks have reached together."""

    @no_hook
    def owed(self) -> list[Kept]:
        """The batches for which the cluster must account."""
        self._read_clocks()
        return [one for one in self._committed if one not in self._taken and one.expires_ms > self._agreed_ms]

    @no_hook
    def is_committed(self, data: bytes) -> bool:
        """Whether a leader has committed this batch."""
        return data in self._data

    @no_hook
    def has_records(self, key: TopicIdPartition) -> bool:
        """Whether a partition has ever had committed records."""
        return (*key, 0) in self._first_at

    @no_hook
    def on(
        self, disk: SimDisk, batches: Iterable[Kept], *, durable: bool = False, deleted: bool = True, aside: bool = True
    ) -> set[Kept]:
        """Return the given batches that a disk has.

        With `deleted`, folders that await their removal count. Without `aside`, only logs count.
        """
        contents: defaultdict[str, bytearray] = defaultdict(bytearray)
        for path, content in disk.files(durable=durable).items():
            if match := _PARTITION.match(path):
                suffix = path[match.end() :].partition("/")[0]
                if (deleted or DELETED not in suffix) and (aside or not suffix):
                    contents[match[0]] += content
        return {one for one in batches if one.data in contents[one.folder]}

    @no_hook
    def on_any_disk(self, batches: Iterable[Kept]) -> set[Kept]:
        """Return the given batches of which some disk has a copy."""
        batches = list(batches)
        return set().union(*(self.on(disk, batches) for disk in self._torn))

    @no_hook
    def was_taken_everywhere(self, batch: Kept, causes: Cause) -> bool:
        """Whether faults have taken each copy of a batch, and one of these `causes` was among them.

        The moment at which its offset was reused counts, too, because a backup may have brought the batch back since.
        """
        moments = self._faults_at_reuse.get(batch, []), list(self._copies_of(batch).values())
        return any(all(faults) and any(fault & causes for fault in faults) for faults in moments)

    @no_hook
    def was_reported(self, batch: Kept) -> bool:
        """Whether a broker has warned about the partition of a batch. A warning from before the batch cannot mean its loss."""
        return (batch.folder, batch.data) in self._reported

    @no_hook
    def had_last_copy(self, disk: SimDisk, batch: Kept) -> bool:
        """Whether faults have taken a batch from each other machine, and none of them has fetched or repaired it since."""
        return all(faults for other, faults in self._copies_of(batch).items() if other is not disk)

    def _copies_of(self, batch: Kept) -> dict[SimDisk, Cause]:
        return self._copies[batch.folder, batch.data]

    @no_hook
    def looks_torn(self, disk: SimDisk, batch: Kept) -> bool:
        """Whether damage has taken a batch from a log, and no start could tell that from a write that a power cut has torn."""
        return batch in self._unnoted[disk] and bool(self._copies_of(batch).get(disk))

    # brokers

    def watch(self, node: Node) -> None:
        """Observe the faults of its disk, and the deletion of its folders."""
        disk = node.disk
        probes.FOLDERS_MAKE_ROOM.around(node.broker.replicas.logs.folders, partial(self._renaming, node))
        if disk not in self._torn:
            self._torn[disk] = set()
            disk.losses.observers.append(partial(self._lose, disk))
            for probe in probes.DISK_REMOVALS:
                probe.before(disk, lambda path, *_: self._rewritten.add(top_folder(path)))

    @no_hook
    def warned(self, text: str) -> None:
        """A broker has logged a warning or an error."""
        names = re.findall(r"[\w.-]+-\d+", text)
        for folder, batches in self._appended.items():
            if folder.partition("@")[0] in names:
                self._reported.update((folder, data) for data in batches)

    def stepped(self, node: Node) -> None:
        """A repair overwrites or replaces a segment, so its batches return without an append."""
        if self._rewritten:
            for replica in node.replicas.values():
                if replica.log.folder in self._rewritten:
                    self._count_again(replica)
            self._rewritten.clear()

    def _count_again(self, replica: Replica) -> None:
        """A fault no longer excuses the batches that are intact in the log."""
        disk, log = replica.disk, replica.log
        batches = (batch for batch in self._appended[log.folder].values() if batch.end <= log.end_offset)
        if lost := [batch for batch in batches if self._copies_of(batch).get(disk)]:
            for batch in self.on(disk, lost, aside=False):
                self._copies_of(batch)[disk] = _NO_FAULT

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """A leader tells a former replica how much of its folder it has."""
        for topic in answer.topics:
            for found in topic.partitions:
                if not found.error_code and (replica := node.replica(topic.topic, found.partition)) is not None:
                    self._confirmed[asked.body.replica_id, replica.log.folder] = node.disk, set()

    def _renaming(self, node: Node, make_room: Callable[[str], None], folder: str) -> None:
        """No broker can know of a fault that strikes the leader between its response and the deletion of the folder."""
        _, struck = self._confirmed.pop((node.node_id, folder), (node.disk, set[Kept]()))
        had = self.on(node.disk, struck, deleted=False) if struck else struck
        existed = _has_folder(node.disk, folder)
        make_room(folder)
        self._take(had)
        if existed and not _has_folder(node.disk, folder):
            for batch in self._appended[folder].values():
                if batch in had or not self.had_last_copy(node.disk, batch):  # the replica has handed it over
                    self._copies_of(batch).pop(node.disk, None)

    def stepping(self, node: Node, now: Any, arguments: tuple[Any, ...]) -> None:  # noqa: ARG002  # only the time matters
        """Follow the clocks. If most of them are wrong in the same way, no node can know it."""
        if now.wall_ms > self._agreed_ms + 1000:
            self._read_clocks()

    def _read_clocks(self) -> None:
        machines = [self._world.machines[f"broker-{node_id}"] for node_id in self.observer.nodes]
        times = sorted(machine.clock.instant(self._world.now_ns).wall_ms for machine in machines)
        self._agreed_ms = max(self._agreed_ms, times[(len(times) - 1) // 2])

    def opened(self, replica: Replica) -> None:
        """A recovery has decided about the unsynced batches of its log."""
        partition, torn = replica.partition, self._torn[replica.disk]
        own = {one for one in torn if (one.topic_id, one.partition) == (partition.topic_id, partition.index)}
        torn -= own
        found = {one for one in own if (entry := replica.at(one.offset)) and entry.data == one.data}
        self._left_out[replica.disk] = (self._left_out[replica.disk] | own) - found
        self._taken -= found
        self._unheard -= found
        self._count_again(replica)

    def appending(self, replica: Replica, entry: Entry) -> None:
        self._written.setdefault(entry.data, set()).add((replica.disk, replica.disk.number))
        if replica.partition.topic not in INTERNAL:
            batch = self._appended[replica.log.folder][entry.data] = Kept.of(replica, entry)
            self._copies_of(batch)[replica.disk] = _NO_FAULT

    def replicating(self, replica: Replica, entry: Entry) -> None:
        if entry.data in self._written:
            self.appending(replica, entry)

    def leading(self, replica: Replica) -> None:
        """A new leader shows all below its high watermark."""
        self._ends.pop(replica, None)
        self._commit(replica, replica.log.high_watermark)

    def advanced(self, replica: Replica, before: int) -> None:  # noqa: ARG002  # the ledger has its own position
        if replica.leads:
            self._commit(replica, replica.high_watermark)

    def _commit(self, replica: Replica, end: int) -> None:
        if replica.partition.topic in INTERNAL:
            return
        for entry in replica.between(self._ends.get(replica, 0), end):
            if entry.data not in self._written:
                continue  # a fault has changed a field that no checksum covers
            one = Kept.of(replica, entry)
            self._committed[one] = None
            self._data.add(one.data)
            place = one.topic_id, one.partition, one.offset
            first = self._first_at.setdefault(place, one)
            if first in self._unheard:
                self._first_at[place] = one
            elif first != one and first not in self.reused:
                self.reused.append(first)
                self._faults_at_reuse[first] = list(self._copies_of(first).values())
        self._ends[replica] = end

    # faults

    def _lose(self, disk: SimDisk, losses: list[Loss]) -> None:
        for loss in losses:
            own = [batch for batch in self._committed if loss.folder.startswith(batch.folder)]
            taken = {batch for batch in own if loss.takes(batch.place)}
            self._lose_copies(disk, loss)
            if loss.cause is Cause.POWER_CUT:
                self._tear(disk, taken)
                continue
            # an old disk or a copy may have returned
            self._taken -= self.on(disk, (batch for batch in own if batch.place in loss.appeared))
            self._strike(disk, taken - self.on(disk, taken))
            if loss.cause is Cause.CORRUPTION and taken:
                if min(loss.destroyed)[0] >= noted_end(disk, loss.folder):
                    self._unnoted[disk] |= taken
                else:
                    self._unnoted[disk] -= taken

    def _lose_copies(self, disk: SimDisk, loss: Loss) -> None:
        match = _PARTITION.match(loss.folder)
        if match is None:
            return
        batches, is_log = self._appended[match[0]].values(), loss.folder == match[0]
        in_log = self.on(disk, batches, aside=False)
        end = max((batch.end for batch in in_log), default=0)
        segments = (re.fullmatch(rf"{re.escape(match[0])}/(\d+)\.log", path) for path in disk.files())
        bases = [int(found[1]) for found in segments if found]  # after retention, only a name says where the log ends
        for batch in batches:
            copies = self._copies_of(batch)
            if loss.takes(batch.place) and (is_log or batch not in in_log):
                copies[disk] = copies.get(disk, _NO_FAULT) | loss.cause
            elif batch.place in loss.appeared and (batch in in_log or not is_log):
                # A directory returns with its corruption, so only the recovery shows whether the log has such a batch.
                copies[disk] = copies.get(disk, _NO_FAULT) & ~_OF_WHOLE_LOGS
            # The loss does not name a batch that retention or another fault had removed, but the log has forgotten its offset, too.
            was_gone = disk in copies and (copies[disk] or batch.expires_ms <= self._agreed_ms)
            if is_log and loss.cause in _OF_WHOLE_LOGS and was_gone and batch.offset >= end:
                is_own_disk = (disk, disk.number) in self._written[batch.data]
                is_restored = is_own_disk and bases and max(bases) <= batch.offset
                copies[disk] |= Cause.OLDER_COPY if is_restored else loss.cause

    def _tear(self, disk: SimDisk, batches: set[Kept]) -> None:
        """An unsynced batch can survive behind one that is lost. A recovery cannot tell it from any other torn write."""
        self._torn[disk] |= batches
        self._strike(disk, batches)
        if self.observer.always:  # each answer waits for the sync, so no client has heard of these offsets
            self._unheard |= batches & self._taken

    def _strike(self, disk: SimDisk, batches: set[Kept]) -> None:
        for (_, folder), (asked, struck) in self._confirmed.items():
            if asked is disk:
                struck.update(one for one in batches if one.folder == folder)
        self._take(batches)

    def _take(self, batches: set[Kept]) -> None:
        """A folder that was deleted before the fault is no copy: when its broker decided, another one existed."""
        for disk, torn in self._torn.items():
            copies = self.on(disk, batches, deleted=False) - torn if batches else batches
            if left_out := copies & self._left_out[disk]:  # they count only if the replica has fetched them again
                copies -= left_out - self.on(disk, left_out, aside=False)
            batches = batches - copies
        self._taken |= batches


def _has_folder(disk: SimDisk, folder: str) -> bool:
    return disk.system.find(f"{ROOT}/{folder}") is not None
