"""Continues a cluster from the metadata of one stopped node, after a majority of the voters has lost its disks, or each voter a part of its log.

This gives up the guarantee of Raft: changes that only the lost voters had are gone. The result is one new snapshot, so a crash leaves either
the old state or the new one. In this snapshot:

* This node is the only voter. The places of the others are vacant, so each gets its vote again when it has copied the snapshot.
* If the log or its snapshot is damaged, the intact changes count (`quorum/remains.py`), as far as they fit the metadata without the damaged ones.
* The lost disks are given up (`quorum/given_up.py`).
* Only replicas that remain can lead. Otherwise the controller would wait for the lost leader of a partition, elect it when it returns with an
  empty disk, and the remaining replica would delete its records.
* Retention and compaction are paused (`confirmed_metadata.py`), because a lost change may have told them to keep more.
* No upload of a tiered partition counts as garbage, because the lost changes may have published it.
* Followers compare their old records with those of their leaders (`core/repair/comparing.py`).
* Offsets, epochs and producer ids jump ahead, because the lost changes may have used the next ones. Brokers and clients may still know those.

A cluster that was restored from a backup has lost changes in the same way, but only its operator knows that. A backup
can be restored more than once, so its leader epochs and producer ids jump to those of the clock (`from_clock.py`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from tautolog.common.steps import finish
from tautolog.core.configs.definitions import Resource
from tautolog.core.confirmed_metadata import PAUSED
from tautolog.core.controller import from_clock
from tautolog.core.errors import InvariantBroken
from tautolog.core.log.corruption import aside
from tautolog.core.metadata.image import Image, PartitionImage
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import (
    NO_LEADER,
    BrokerRegistrationChangeRecord,
    ConfigRecord,
    RemoveTopicRecord,
    decode,
)
from tautolog.core.quorum import given_up, remains, snapshots, state
from tautolog.core.quorum.log import MetadataLog
from tautolog.core.quorum.losses import UNKNOWN, UnreadableMetadataError
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.quorum.remains import Remains
from tautolog.core.quorum.snapshots import SnapshotId
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.topic_partition import TopicPartition

RELOAD_AFTER_EXCEPTION = Part.QUORUM

SKIPPED_EPOCHS: Final = 10_000
SKIPPED_OFFSETS: Final = 100_000_000


class NotRecoverable(Exception):  # noqa: N818  # it describes the node
    """A recovery is not possible or not needed. The text says why."""


class ClusterRecovery:
    """The recovery from the disk of `runtime`, without the nodes in `lost`. Only `write` changes the metadata.

    `kept_data` is what a start would find (`Losses.kept_data`). Raises `NotRecoverable` or `StorageError`.
    """

    def __init__(
        self,
        runtime: Runtime,
        node_id: int,
        directory_id: bytes,
        lost: Collection[int],
        *,
        kept_data: bool = False,
        restored: bool = False,
    ) -> None:
        self._runtime = runtime
        self._node_id = node_id
        self._lost = lost
        self.is_restored = restored
        given_up.check_start(runtime.storage)
        self._metadata = Metadata()
        log, found = self._open(kept_data=kept_data)
        self._losses = log.losses
        self._last_written_ms = log.opened_timestamp_ms
        if found is not None and found.batches:
            last_batch, _ = found.batches[-1]
            self._last_written_ms = last_batch.max_timestamp
        self.damaged_from = None if found is None else found.first_missing
        """The offset at which the metadata of this node has a loss."""
        self.position = log.position if found is None else found.end
        """Of several remaining nodes, the one with the highest position has the newest metadata."""
        self.lost_changes = 0 if found is None else self._use(log, found)
        """At most so many records of this node no longer count."""
        self.unknown_topics, self.unknown_partitions = self._unknown_folders()
        """The topics with a folder on this node that the metadata does not know, and such partitions of the topics that it knows.
        A start sets their records aside."""
        self.before = log.voters.latest
        self._was_alone = found is not None and log.losses.voters == 1
        self._epoch = max(self.position.epoch, state.load(runtime.storage).epoch)
        self._check()
        self.voters = self._new_voters(directory_id)
        self.in_sync: list[TopicPartition] = []
        """The partitions with a lost replica of which a remaining one had all committed records, as far as this node knows."""
        self.behind: list[TopicPartition] = []
        """The partitions whose remaining replicas may lack committed records."""
        self.gone: list[TopicPartition] = []
        """The partitions without a remaining replica. They begin again without records, except the records in an object store."""
        self.tiered = [name for name, _ in self._partitions() if self._image.topics[name[0]].tiered]
        """All partitions with tiered storage. The store may have segments of them that this node does not know."""
        for name, partition in self._partitions():
            remaining = self._remaining(partition.replicas)
            if remaining != partition.replicas:
                complete = self._remaining(partition.isr + partition.elr)
                (self.in_sync if complete else self.behind if remaining else self.gone).append(name)

    @property
    def _image(self) -> Image:
        return self._metadata.image

    @property
    def nodes(self) -> set[int]:
        """The ids of all nodes that this metadata knows."""
        return {*self.before.ids, *self.before.vacant, *self._image.brokers}

    def _open(self, *, kept_data: bool) -> tuple[MetadataLog, Remains | None]:
        """Apply what a start would find. If the metadata has a loss, also return its other intact batches."""
        log, storage = MetadataLog(self._runtime, Voters([])), self._runtime.storage
        log.losses.kept_data = kept_data
        try:
            content = log.open()
        except UnreadableMetadataError:
            log = MetadataLog(self._runtime, Voters([]))
            log.losses.kept_data = kept_data
            log.losses.load()
            return log, remains.of_unreadable(storage, log.losses.required)
        finish(self._metadata.restoring(content.values, log.snapshot.offset))
        # This node cannot know whether its last records were committed, so they count.
        for end_offset, _, values in log.values(log.snapshot.offset, log.end_offset):
            self._metadata.commit(values, end_offset)
        end = max(log.position, log.losses.required)
        return log, remains.behind_loss(storage, log.position, end) if log.has_loss else None

    def _use(self, log: MetadataLog, found: Remains) -> int:
        """Apply these batches, and return the number of lost records."""
        image = self._image
        unfit = sum(not self._apply(value) for value in log.values_of(found.batches))
        # A snapshot can have a topic in one batch, and its partitions in the next one.
        for topic in [topic for topic in image.topics.values() if not topic.partitions]:
            image.apply(RemoveTopicRecord(topic.topic_id))
            del image.deleted_topics[topic.topic_id]  # or the brokers would delete its folders
        return min(found.missing + unfit, found.end.offset)

    def _unknown_folders(self) -> tuple[list[str], list[TopicPartition]]:
        folders = filter(None, (aside.partition_of(name.removesuffix("/")) for name in self._runtime.storage.list("")))
        topics: set[str] = set()
        partitions: set[TopicPartition] = set()
        for name, topic_id, index in folders:
            topic = self._image.by_id.get(topic_id)
            if topic is None and topic_id not in self._image.deleted_topics:
                topics.add(name)
            elif topic is not None and index >= len(topic.partitions):
                partitions.add((topic.name, index))
        return sorted(topics), sorted(partitions)

    def _apply(self, value: bytes) -> bool:
        """A record behind a loss may need a lost one, such as the creation of its topic."""
        try:
            self._image.apply(decode(value))
        except (LookupError, InvariantBroken):
            return False
        return True

    def _partitions(self) -> Iterator[tuple[TopicPartition, PartitionImage]]:
        for name, topic in sorted(self._image.topics.items()):
            for index, partition in enumerate(topic.partitions):
                yield (name, index), partition

    def _remaining(self, nodes: list[int]) -> list[int]:
        return [node_id for node_id in nodes if node_id not in self._lost]

    def _check(self) -> None:
        voters, brokers = self.before, self._image.brokers
        if not voters and self.damaged_from is None:
            raise NotRecoverable("its metadata log does not name the voters; choose a node that has run in the cluster")
        if self._node_id in self._lost:
            raise NotRecoverable(f"it belongs to node {self._node_id}, so that node is not lost: remove it from --lost")
        for node_id in sorted({*self._lost} - self.nodes):
            raise NotRecoverable(f"its metadata has no node {node_id}; the voters are {_ids(voters.ids)}")
        # A voter that has registered with another disk has lost its vote, too.
        voting = [
            node_id
            for node_id in self._remaining(voters.ids)
            if node_id not in brokers or any(voters.has(node_id, one) for one in brokers[node_id].log_dirs)
        ]
        if self.is_restored and from_clock.leader_epoch(self._runtime.now.wall_ms) not in from_clock.LEADER_EPOCHS:
            raise NotRecoverable("the new leader epochs come from the clock, whose year is wrong: set the clock")
        if self.damaged_from is not None or self.is_restored:
            return  # the voters that remain may all have a loss, and only the operator can know that
        if not self._lost:
            raise NotRecoverable(
                "its metadata is intact; if other voters have lost their disks, name them with --lost"
                "; after the restore of a backup, add --restored"
            )
        if len(voting) >= voters.majority:
            text = f"a majority of the voters {_ids(voters.ids)} remains: start {_ids(voting)}, and nothing is lost"
            raise NotRecoverable(text)

    def _new_voters(self, directory_id: bytes) -> Voters:
        before, brokers = self.before, self._image.brokers
        places = {**before.vacant, **{voter.voter_id: voter for voter in before}}
        disks = [voter.voter_directory_id for voter in places.values() if voter.voter_id in self._lost]
        disks += [one for node_id in sorted(self._lost) if node_id in brokers for one in brokers[node_id].log_dirs]
        own = places.pop(self._node_id, None)
        address = brokers[self._node_id].endpoint(CONTROLLERS) if self._node_id in brokers else None
        if own is None and address is not None:
            own = Voter(self._node_id, directory_id, [VoterEndpoint(CONTROLLERS, *address)])
        if own is None and self._was_alone:
            # The node's address is lost, too. An only voter notes the right address when it is elected.
            own = Voter(self._node_id, directory_id, [VoterEndpoint(CONTROLLERS, "127.0.0.1", 0)])
        if own is None:
            raise NotRecoverable(
                f"its metadata has node {self._node_id} neither as a voter nor as a broker; choose another node"
            )
        return Voters(
            [own._replace(voter_directory_id=directory_id)],
            places.values(),
            (node_id for node_id in before.removed if node_id != self._node_id),
            dict.fromkeys(disk for disk in (*before.lost, *disks) if any(disk)),
        )

    def write(self) -> None:
        """Store the new metadata durably. Raises `StorageError` or `SyncFailed`."""
        image = self._image
        for broker in list(image.brokers.values()):
            image.apply(BrokerRegistrationChangeRecord(broker.node_id, broker.epoch, fenced=1))
        for _, partition in self._partitions():
            self._without_leader(partition)
        # The lost metadata may have switched tiered storage on for any topic. Followers read this epoch, too.
        for topic in image.topics.values():
            for partition in topic.partitions:
                partition.remote.unknown_below_epoch = partition.leader_epoch
        for name in [name for kind, name in image.configs if kind == Resource.BROKER]:
            image.apply(ConfigRecord(Resource.BROKER, name, PAUSED, None))  # the value of one broker would win
        image.apply(ConfigRecord(Resource.BROKER, "", PAUSED, "true"))
        wall_ms = self._runtime.now.wall_ms
        of_clock = from_clock.producer_id(wall_ms)
        known = image.next_producer_id or of_clock - 1  # a lost first block of ids began at an earlier time
        image.next_producer_id = self._unused(known, from_clock.SKIPPED_PRODUCER_IDS, of_clock)
        snapshot = SnapshotId(self.position[1] + SKIPPED_OFFSETS, self._epoch + SKIPPED_EPOCHS)
        # A start may compare its date with this timestamp (`last_time.py`), and today's date may be wrong.
        timestamp_ms = self._last_written_ms or wall_ms
        data = snapshots.encode(self._metadata.snapshot(), self.voters, epoch=snapshot.epoch, wall_ms=timestamp_ms)
        self._runtime.storage.replace(snapshot.path, data)
        self._runtime.storage.sync_all()
        if self._losses.required == UNKNOWN:  # or else this node would wait for the lost voters before it leads
            self._losses.end_unknown()
            self._runtime.storage.sync_all()

    def _without_leader(self, partition: PartitionImage) -> None:
        """Give a partition the state that it has when all brokers have stopped. The usual elections of KIP-966 then continue it."""
        complete = self._remaining(partition.isr + partition.elr)
        last_leaders = [node_id for node_id in (partition.leader, *partition.last_known_elr) if node_id != NO_LEADER]
        best = [*self._remaining(last_leaders), *complete, *self._remaining(partition.replicas), *partition.replicas]
        partition.leader, partition.isr, partition.elr, partition.last_known_elr = NO_LEADER, [], complete, best[:1]
        of_clock = from_clock.leader_epoch(self._runtime.now.wall_ms)
        partition.leader_epoch = self._unused(partition.leader_epoch, SKIPPED_EPOCHS, of_clock)
        partition.partition_epoch += SKIPPED_EPOCHS

    def _unused(self, known: int, skipped: int, of_clock: int) -> int:
        """A number above those that the lost changes have used after `known`."""
        if not self.is_restored:
            return known + skipped
        if of_clock > known:
            return of_clock
        # An earlier recovery has jumped ahead of the clock, or the clock was set back. Two restores must still differ.
        return known + skipped + of_clock % skipped


def _ids(nodes: Collection[int]) -> str:
    return ", ".join(map(str, nodes))
