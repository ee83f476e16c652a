"""Durable stays durable: a broker never removes the last copy of a committed record that a power cut would have left.

After each step in which a broker removes or overwrites bytes of a partition, each committed record that was durable in these bytes must
still be durable somewhere. So the rule needs no fault at the right time. It reads the disks and the object store, and no state of a log.

A copy is *durable* if it stays when all power fails now, whatever becomes of the changes that are not synced. Records that are set aside
count, and health must name them. A record may go if

* retention or DeleteRecords has moved the start of its partition beyond it, in its epoch or a later one
  (`log/cleanup.py` checks that they may);
* an operator has deleted its topic, discarded its folder, or allowed an unclean election since;
* its topic is compacted, and it is aborted or a marker, a client has deleted its key, or a newer value of its key is durable;
* a fault has destroyed one of its durable copies. The broker may have heard of that copy a moment before.

`log/tiering.py` checks the deletions in the object store.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import attrs

from tautolog.core.log.segments.segment import LOG, SWAP
from tautolog.core.partition.storage.folders import DELETED
from tautolog.core.runtime.problems import SET_ASIDE
from tautolog.invariants.logs import Committed, Entry, Starts
from tautolog.invariants.observer import Asked, Due, Node, Observer, Replica, Rule
from tautolog.protocol.messages.discard_set_aside import DiscardSetAsideRequest
from tautolog.protocol.records.batch import Batch, batches, check
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record
from tautolog.sim import probes
from tautolog.sim.disk import ROOT, SimDisk
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.inodes import File, FolderInode
from tautolog.sim.losses import Cause, Loss, Place
from tautolog.sim.object_store import Objects

NAMED_MS: Final = 2000
"""The time until health must name the last copy of records that are set aside."""
PARTITION: Final = re.compile(r"[^/]+@[\w-]{22}")
"""The name of a folder continues after this if its records are set aside, or deleted."""


@attrs.define
class _Partition:
    """What the leaders of a partition have committed in the whole run."""

    topic_id: bytes
    history: Committed
    entries: dict[Place, Entry] = attrs.field(factory=dict)
    starts: Starts = attrs.field(factory=Starts)
    compacted: bool = False
    destroyed: set[Place] = attrs.field(factory=set)
    """The batches of which a fault has destroyed a durable copy."""

    def is_owed(self, entry: Entry) -> bool:
        """Whether neither retention, an unclean election nor a fault excuses the loss of a batch."""
        given_up = any(entry.epoch < epoch for epoch in self.history.permitted)
        return (
            entry.end > self.starts.since(entry.epoch)
            and not given_up
            and (entry.base, entry.epoch) not in self.destroyed
        )

    def is_aborted(self, entry: Entry) -> bool:
        """Whether the next marker of its producer aborts a batch."""
        producer_id = entry.batch.producer_id
        markers = (
            one
            for one in (self.entries.values() if entry.batch.is_transactional else ())
            if one.base > entry.base and one.batch.is_control and one.batch.producer_id == producer_id
        )
        marker = min(markers, key=lambda one: one.base, default=None)
        return marker is not None and not marker.commits


class DurableRecords(Rule):
    """Notes the durable bytes that a step touches, and looks for their records when it has ended."""

    requests = (DiscardSetAsideRequest,)

    def __init__(self, observer: Observer, store: Objects | None = None) -> None:
        super().__init__(observer)
        self._store = store or Objects()
        self._partitions: dict[str, _Partition] = {}
        """By the name of their folder."""
        self._disks: dict[SimDisk, list[tuple[str, bytes]]] = {}
        """For each disk, the folders and the durable bytes that the current step has touched."""
        self._ends: dict[Replica, int] = {}
        self._discarded: set[str] = set()
        self._aside: dict[tuple[SimDisk, str], _Partition] = {}
        """The folders of records that are set aside, if they have had a last copy."""

    # what is committed, and what may go

    def opened(self, replica: Replica) -> None:
        self._partitions.setdefault(replica.log.folder, _Partition(replica.partition.topic_id, replica.committed))
        self._partitions[replica.log.folder].compacted |= replica.log.config.compacts

    def leading(self, replica: Replica) -> None:
        """A new leader shows all below its high watermark."""
        self._ends.pop(replica, None)
        self._commit(replica, replica.log.high_watermark)
        self.removing(replica)

    def advanced(self, replica: Replica, before: int) -> None:  # noqa: ARG002  # the rule has its own position
        if replica.leads:
            self._commit(replica, replica.high_watermark)

    def _commit(self, replica: Replica, end: int) -> None:
        entries = self._partitions[replica.log.folder].entries
        for entry in replica.between(self._ends.get(replica, 0), end):
            entries.setdefault((entry.base, entry.epoch), entry)
        self._ends[replica] = end

    def removing(self, replica: Replica) -> None:
        """A follower applies only the retention by size itself. A tiered partition has its start in the metadata."""
        log, known = replica.log, self._partitions[replica.log.folder]
        decides = replica.leads or replica.partition.leads or log.config.retention_bytes >= 0
        if decides and not replica.partition.remote.segments:
            known.starts.add(replica.partition.leader_epoch, log.start_offset)

    def received(self, node: Node, asked: Asked) -> None:  # noqa: ARG002  # the name of a folder is unique enough
        """An operator gives up records that are set aside."""
        self._discarded.add(asked.body.folder)

    # disks

    def watch(self, node: Node) -> None:
        """Observe the calls that take bytes from its disk: those of the broker, and the faults."""
        disk = node.disk
        if disk not in self._disks:
            for probe in probes.DISK_REMOVALS:
                probe.before(disk, partial(self._touches, disk))
            disk.losses.observers.append(self._lose)
        self._disks[disk] = []

    def _touches(self, disk: SimDisk, path: str, target: object = None, *_: object) -> None:
        for name in (path, target) if isinstance(target, str) else (path,):
            folder, _slash, file_name = name.partition("/")
            match = PARTITION.match(folder)
            if match and match[0] in self._partitions and (not file_name or _has_batches(folder, file_name)):
                node = disk.system.find(f"{ROOT}/{name}")
                files = [file for _, file in durable_files(disk, match[0]) if node in {file, file.folder}]
                self._disks[disk] += [(folder, bytes(file.durable)) for file in files]

    def _lose(self, losses: list[Loss]) -> None:
        for loss in losses:
            match = PARTITION.match(loss.folder)
            if loss.cause is not Cause.POWER_CUT and match and (known := self._partitions.get(match[0])):
                known.destroyed |= loss.destroyed | loss.stranded
                # After damage to an offset or an epoch, a leader shows the same batch at another place, until a repair.
                if loss.cause in Cause.CORRUPTION | Cause.SPOILING | Cause.CHANGED_FILE:
                    known.destroyed |= loss.appeared

    def stepped(self, node: Node) -> None:
        """Look for the committed records in the bytes that this step has touched."""
        if touched := self._disks[node.disk]:
            self._disks[node.disk] = []
            by_partition: defaultdict[str, list[bytes]] = defaultdict(list)
            for folder, content in touched:
                if folder not in self._discarded and (match := PARTITION.match(folder)):
                    by_partition[match[0]].append(content)
            for folder, contents in by_partition.items():
                self._check(node, folder, contents)

    def _check(self, node: Node, folder: str, contents: list[bytes]) -> None:
        known = self._partitions[folder]
        for other in self.observer.nodes.values():
            image = other.broker.image
            if known.topic_id in image.deleted_topics:
                return
            topic = image.by_id.get(known.topic_id)
            if topic is not None and known.history.partition < len(topic.partitions):
                state = topic.partitions[known.history.partition]
                known.starts.add(state.leader_epoch, state.remote.start_offset)
            replica = other.replicas.get((known.history.topic, known.history.partition))
            known.compacted |= replica is not None and any(config.compacts for config in replica.configs)
        owed = [entry for content in contents for entry in _committed_in(content, known) if known.is_owed(entry)]
        if not owed:
            return
        copies = [(disk, name, file) for disk in self._disks for name, file in durable_files(disk, folder)]
        in_logs = [self._stored(known), *(synced_bytes(file) for _, name, file in copies if name == folder)]
        if lacking := _lacking(known, owed, in_logs):
            aside = [(disk, name, synced_bytes(file)) for disk, name, file in copies if name != folder]
            for offset, _ in _lacking(known, owed, [*in_logs, *(content for _, _, content in aside)]):
                text = (
                    f"the committed record at offset {offset} was durable, but this step removes its last durable copy"
                )
                node.fail(f"{known.history.topic}-{known.history.partition}: {text}", Guarantee.LAST_COPY)
            for disk, name, content in aside:
                if any(entry.data in content for _, entry in lacking):
                    self._aside[disk, name] = known

    def _stored(self, known: _Partition) -> bytes:
        """The batches of a partition in the object store. A batch may continue in the next part of its segment."""
        folder, data = f"/{known.topic_id.hex()}/{known.history.partition}/", self._store.data
        return b"".join(data[key] for key in sorted(key for key in data if folder in key and key.endswith(".data")))

    def due(self, node: Node) -> Iterable[Due]:
        """Health names the partition of each last copy that is set aside."""
        for (disk, folder), known in self._aside.items():
            if disk is node.disk and disk.system.find(f"{ROOT}/{folder}") is not None:
                problems = (one for one in node.broker.problems.now() if one.kind in SET_ASIDE.values())
                if not any((known.history.topic, known.history.partition) in one.partitions for one in problems):
                    yield f"{folder} has the last copy of committed records, and health does not name it", NAMED_MS


def _has_batches(folder: str, name: str) -> bool:
    """A start removes deleted folders and unfinished files, so they are no copies."""
    return DELETED not in folder.rpartition("@")[2][22:] and name.endswith((LOG, SWAP))


def batch_files(disk: SimDisk, partition: str, *, durable: bool) -> Iterator[tuple[str, File]]:
    """The files with batches of a partition, each with its folder: as a reader finds them, or by their `durable` names."""
    root = disk.system.find(str(ROOT), durable=durable)
    for name, folder in (root.durable if durable else root.entries).items() if isinstance(root, FolderInode) else ():
        if name.startswith(partition) and isinstance(folder, FolderInode):
            for file_name, file in (folder.durable if durable else folder.entries).items():
                if isinstance(file, File) and _has_batches(name, file_name):
                    yield name, file


def durable_files(disk: SimDisk, partition: str) -> list[tuple[str, File]]:
    """The files with batches of a partition that a power cut leaves, whether it undoes their last moves or not. Each has its folder."""
    durable = {file for _, file in batch_files(disk, partition, durable=True)}
    return [(folder, file) for folder, file in batch_files(disk, partition, durable=False) if file in durable]


def synced_bytes(file: File) -> bytes:
    """The synced bytes of a file, without those that a change may take which is not synced."""
    kept = bytearray(file.durable)
    for _, position, data in file.pending:
        if data is None:
            del kept[position:]
        elif kept[position : position + len(data)] != data:
            kept[position : position + len(data)] = bytes(len(kept[position : position + len(data)]))
    return bytes(kept)


def _batches(content: bytes) -> Iterator[Batch]:
    """The batches up to the first invalid header."""
    with suppress(RecordsError):
        yield from batches(content)


def _place(batch: Batch) -> Place:
    return batch.base_offset, batch.leader_epoch


def _committed_in(content: bytes, known: _Partition) -> Iterator[Entry]:
    """The committed batches in these bytes, as they are there."""
    for batch in _batches(content):
        if (entry := known.entries.get(_place(batch))) is not None:
            if content.startswith(entry.data, batch.position):
                yield entry
            elif known.compacted and check(content, batch.position, batch):
                # The checksum does not cover the offset, so a corrupt batch can stand at the place of another one.
                cleaned = Entry(batch, content, "", batch.position)
                if _contents(cleaned) <= _contents(entry):
                    yield cleaned


def _contents(entry: Entry) -> set[tuple[int, bytes | None, bytes | None]]:
    return {(record.offset, record.key, record.value) for record in entry.records}


def _lacking(known: _Partition, owed: Sequence[Entry], copies: Sequence[bytes]) -> list[tuple[int, Entry]]:
    """The offsets of the records that the copies lack, and may not. Each has its batch."""
    gone = [entry for entry in owed if not any(entry.data in content for content in copies)]
    if not gone or not known.compacted:
        return [(max(entry.base, known.starts.since(entry.epoch)), entry) for entry in gone]
    replaced: dict[bytes | None, int] = {}  # for each key, the offset below which no record is needed

    def replaces(entry: Entry, *, tombstones: bool) -> None:
        for record in _values(known, entry):
            if record.value is None or not tombstones:
                replaced[record.key] = max(record.offset, replaced.get(record.key, -1))

    for entry in known.entries.values():
        replaces(entry, tombstones=True)
    for entry in {one.data: one for content in copies for one in _committed_in(content, known)}.values():
        replaces(entry, tombstones=False)
    return [
        (record.offset, entry)
        for entry in gone
        for record in _values(known, entry)
        if record.key is not None
        and record.offset >= known.starts.since(entry.epoch)
        and record.offset > replaced.get(record.key, -1)
    ]


def _values(known: _Partition, entry: Entry) -> list[Record]:
    return [] if entry.batch.is_control or known.is_aborted(entry) else entry.records
