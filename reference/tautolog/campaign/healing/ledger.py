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
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.damage import noted_end
from tautolog.sim.disk import SimDisk
from tautolog.sim.losses import Cause, Loss, Place
from tautolog.sim.world import World

_PARTITION: Final = re.compile(r"[^/]+@[\w-]{22}")
"""The name of a folder continues after this if its records are set aside, or deleted."""


class Kept(NamedTuple):
    """A committed batch. Its retention ends at the time of day `expires_ms`."""

    topic: str
    topic_id: bytes
    partition: int
    offset: int
    end: int
    data: bytes
    expires_ms: int
    folder: str
    epoch: int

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
        self._holders: defaultdict[bytes, set[SimDisk]] = defaultdict(set)
        """For each batch, the machines that still have it unless their own broker has removed it."""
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
        self._after_a_copy: set[Kept] = set()
        """The batches that a disk once had beyond the end of its restored log. The `Loss` of the restore does not name those that were
        gone by then, because of retention or with a replaced disk."""
        self._ends: dict[Replica, int] = {}
        self._first_at: dict[tuple[bytes, int, int], Kept] = {}
        self.reused: list[Kept] = []
        """The batches whose offset another one has got."""
        self._agreed_ms = 0
        """The latest time of day that most clocks have reached together."""

    def owed(self) -> list[Kept]:
        """The batches for which the cluster must account."""
        self._read_clocks()
        return [one for one in self._committed if one not in self._taken and one.expires_ms > self._agreed_ms]

    def is_committed(self, data: bytes) -> bool:
        """Whether a leader has committed this batch."""
        return data in self._data

    def has_records(self, key: TopicIdPartition) -> bool:
        """Whether a partition has ever had committed records."""
        return (*key, 0) in self._first_at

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

    def on_any_disk(self, batches: Iterable[Kept]) -> set[Kept]:
        """Return the given batches of which some disk has a copy."""
        batches = list(batches)
        return set().union(*(self.on(disk, batches) for disk in self._torn))

    def was_taken(self, batch: Kept, causes: Cause) -> bool:
        """Whether such a fault has taken a batch from any log, or has brought back a log from before the batch."""
        if Cause.OLDER_COPY in causes and batch in self._after_a_copy:
            return True
        return any(loss.takes(batch.place) for disk in self._torn for loss in disk.losses.ever(causes, batch.folder))

    def had_last_copy(self, disk: SimDisk, batch: Kept) -> bool:
        """Whether faults have taken a batch from each other machine since that one last appended it."""
        return self._holders[batch.data] <= {disk}

    def looks_torn(self, disk: SimDisk, batch: Kept) -> bool:
        """Whether damage has taken a batch from a log, and no start could tell that from a write that a power cut has torn."""
        return batch in self._unnoted[disk]

    # brokers

    def watch(self, node: Node) -> None:
        """Observe the faults of its disk, and the deletion of its folders."""
        disk = node.disk
        probes.FOLDERS_MAKE_ROOM.around(node.broker.replicas.logs.folders, partial(self._renaming, node))
        if disk not in self._torn:
            self._torn[disk] = set()
            disk.losses.observers.append(partial(self._lose, disk))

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
        make_room(folder)
        self._take(had)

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

    def appending(self, replica: Replica, entry: Entry) -> None:
        self._written.setdefault(entry.data, set()).add((replica.disk, replica.disk.number))
        self._holders[entry.data].add(replica.disk)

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
        partition, retention_ms = replica.partition, replica.log.config.retention_ms
        if partition.topic in INTERNAL:
            return
        for entry in replica.between(self._ends.get(replica, 0), end):
            if entry.data not in self._written:
                continue  # a fault has changed a field that no checksum covers
            expires_ms = entry.batch.max_timestamp + retention_ms if retention_ms >= 0 else 2**63
            one = Kept(
                partition.topic,
                partition.topic_id,
                partition.index,
                entry.base,
                entry.end,
                entry.data,
                expires_ms,
                replica.log.folder,
                entry.epoch,
            )
            self._committed[one] = None
            self._data.add(one.data)
            place = one.topic_id, one.partition, one.offset
            first = self._first_at.setdefault(place, one)
            if first in self._unheard:
                self._first_at[place] = one
            elif first != one and first not in self.reused:
                self.reused.append(first)
        self._ends[replica] = end

    # faults

    def _lose(self, disk: SimDisk, losses: list[Loss]) -> None:
        for loss in losses:
            own = [batch for batch in self._committed if loss.folder.startswith(batch.folder)]
            taken = {batch for batch in own if loss.takes(batch.place)}
            for batch in own:
                if batch in taken:
                    self._holders[batch.data].discard(disk)
                elif batch.place in loss.appeared:
                    self._holders[batch.data].add(disk)
            if loss.cause is Cause.POWER_CUT:
                self._tear(disk, taken)
                continue
            if loss.cause is Cause.OLDER_COPY or (loss.cause is Cause.OTHER_DIRECTORY and loss.appeared):
                self._note_restored_log(disk, own)
            # an old disk or a copy may have returned
            self._taken -= self.on(disk, (batch for batch in own if batch.place in loss.appeared))
            self._strike(disk, taken - self.on(disk, taken))
            if loss.cause is Cause.CORRUPTION and taken:
                if min(loss.destroyed)[0] >= noted_end(disk, loss.folder):
                    self._unnoted[disk] |= taken
                else:
                    self._unnoted[disk] -= taken

    def _note_restored_log(self, disk: SimDisk, batches: list[Kept]) -> None:
        """A log with these batches may be an older copy now. That does not excuse one that its broker had removed before it expired."""
        end = max((batch.end for batch in self.on(disk, batches, aside=False)), default=0)
        self._after_a_copy.update(
            batch
            for batch in batches
            if batch.offset >= end and (disk, disk.number) in self._written[batch.data]
            if disk not in self._holders[batch.data] or batch.expires_ms <= self._agreed_ms
        )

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
