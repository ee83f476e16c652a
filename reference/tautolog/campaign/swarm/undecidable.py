"""Decides which records a broker may report as possibly acknowledged or as lost, although the faults were within the guarantees.

A broker cannot know that no disk was restored from an older copy. So it must report some records that the simulator knows to be harmless.

    the records are set aside because             an error is right only if
    a leader lacks them (`shortening.py`,         their topic permits unclean elections, and has had one; or they were never committed,
    `leftovers.py`)                               but the broker cannot know that (`leaves_doubt`)
    a start completes such a cut                  their topic permits unclean elections, and has had one
    a start cuts the log (`recovery.py`)          a fault has damaged this disk, and no replica is known to have sent them again
    the metadata lacks their partition,           never, because no fault of `swarm` loses metadata, objects or descriptions
    the store their copy, or their folder
    its description

The facts about an entry are those of the moment in which it appears. A later election must not excuse it, and a later move or the deletion
of its topic must not take its reason away.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Final, NamedTuple

import attrs

from tautolog.core.broker import Broker
from tautolog.core.log import aside
from tautolog.core.log.aside import SetAsideRecords
from tautolog.core.metadata.doubts import DoubtfulElection
from tautolog.core.metadata.image import Topic
from tautolog.core.partition.commit_notes import PAUSE_MS
from tautolog.core.partition.partition import Partition
from tautolog.invariants import Check, Running
from tautolog.invariants.logs import Committed
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.disk import SimDisk

_MOVED: Final = "the replica was moved away"
_LACKED: Final = ("leader ", _MOVED)
_EMPTIED: Final = "their compacted log"
_AT_START: Final = "at a start"
_TAKE_NOTES: Final = frozenset({"disk-full", "write-error", "read-error", "remove-error", "sync-error"})
_DELAY_SYNCS: Final = frozenset({"disk-slow", "disk-stall"})


class Past(NamedTuple):
    """What the metadata of a partition has shown so far."""

    elections: tuple[DoubtfulElection, ...] = ()
    alone_in: int = -1
    """The last leader epoch with one replica, besides those that a move was adding."""
    unclean: bool = False


class Tail(NamedTuple):
    """The end of a log that a leader lacks."""

    node_id: int
    epoch: int
    end_offset: int
    moved: bool = False
    committed: bool = False
    noted: bool = False
    """Whether the broker has written all of it in its last epoch as the leader, and has had the time to note its commits."""


def leaves_doubt(tail: Tail, past: Past, faults: Collection[str], *, syncs_always: bool) -> bool:
    """Whether a tail is uncommitted, but its broker sees the same as after a loss. `faults` has the kinds that have struck this broker."""
    if tail.committed or tail.epoch < 0:
        return False
    shorter = [one for one in past.elections if one.lacked(tail.epoch, tail.end_offset)]
    # A leader that has written nothing may have committed the tail, and the winner may run with a copy from before that.
    outdated = [one for one in past.elections if one.leaders_between and tail.epoch < one.leader_epoch]
    complete = all(one.seemed_complete and (syncs_always or not one.after_crash) for one in shorter + outdated)
    unsynced = "power-off" in faults and not (syncs_always and _DELAY_SYNCS.isdisjoint(faults))
    if tail.noted and complete and not unsynced and _TAKE_NOTES.isdisjoint(faults):
        return False
    if tail.moved:  # no election compares its log, and the metadata does not show what an only replica has lost
        return bool(shorter or outdated) or tail.epoch < past.alone_in
    return bool(shorter) or any(tail.node_id in one.trusted for one in outdated)


@attrs.define
class _Leadership:
    broker: Broker
    epoch: int
    first_offset: int
    began_ms: int
    has_followers: bool

    @property
    def is_noted(self) -> bool:
        """The note waits for one pause at most, and a second one is enough for its sync. The clock of a process stops at its end."""
        return self.has_followers and self.broker.now.monotonic_ms > self.began_ms + 2 * PAUSE_MS


class Undecidable(Check):
    """Collects the facts during a run, for its last phase. `damaged` has the brokers that have ever started on a damaged disk."""

    def __init__(self, committed: Mapping[TopicIdPartition, Committed], *, syncs_always: bool) -> None:
        self.damaged: set[int] = set()
        self._committed = committed
        self._syncs_always = syncs_always
        self._pasts: dict[TopicIdPartition, Past] = defaultdict(Past)
        self._led: dict[tuple[int, TopicIdPartition], _Leadership] = {}
        self._facts: dict[tuple[int, str, int, int], tuple[Tail, Past]] = {}

    def watch(self, broker: Broker, disk: SimDisk) -> None:
        """See each state of a partition, because one may end before the next look."""
        if disk.lost_records:
            self.damaged.add(broker.node_id)
        probes.REPLICATION_PLACED.around(broker.replicas.replication, partial(self._placed, broker))

    def look(self, running: Running) -> None:
        """Keep the facts about each new entry."""
        for broker, disk in running:
            for entry in broker.replicas.aside.entries.values():
                if entry.acknowledged:
                    self._facts_of(broker, disk, entry)

    def explains(self, broker: Broker, disk: SimDisk, entry: SetAsideRecords, faults: Collection[str]) -> bool:
        """Whether an entry may be an error. `faults` has the kinds that have struck this broker."""
        if entry.why.startswith(_AT_START):
            partition = broker.replicas.get(entry.topic, entry.partition)
            if partition is None or partition.topic_id != entry.topic_id:
                return disk.lost_records
            return disk.lost_records and (entry.differs or bool(partition.doubts.elections))
        tail, past = self._facts_of(broker, disk, entry)
        if entry.why.startswith(_LACKED):
            return past.unclean or leaves_doubt(tail, past, faults, syncs_always=self._syncs_always)
        return past.unclean and entry.why.startswith(_EMPTIED)

    def _placed(self, broker: Broker, placed: Callable[[Partition], None], partition: Partition) -> None:
        self._note(broker.image.by_id.get(partition.topic_id), partition.index)
        key, epoch = (broker.node_id, (partition.topic_id, partition.index)), partition.leader_epoch
        if partition.leads and (key not in self._led or self._led[key].epoch != epoch):
            end_offset, now_ms = partition.log.end_offset, broker.now.monotonic_ms
            self._led[key] = _Leadership(broker, epoch, end_offset, now_ms, len(partition.replicas) > 1)
        placed(partition)

    def _note(self, topic: Topic | None, index: int) -> None:
        if topic is None or index >= len(topic.partitions):
            return
        state, past = topic.partitions[index], self._pasts[topic.topic_id, index]
        permits = topic.configs.get("unclean.leader.election.enable") == "true"
        self._pasts[topic.topic_id, index] = Past(
            (*past.elections, *(one for one in state.doubts.elections if one not in past.elections)),
            max(past.alone_in, state.leader_epoch if len(state.replicas) - len(state.adding) == 1 else -1),
            past.unclean or (permits and (state.recovering or state.doubts.unclean.leader_epoch >= 0)),
        )

    def _facts_of(self, broker: Broker, disk: SimDisk, entry: SetAsideRecords) -> tuple[Tail, Past]:
        key = broker.node_id, entry.folder, entry.first_offset, entry.end_offset
        if key not in self._facts:
            self._note(broker.image.by_id.get(entry.topic_id), entry.partition)
            self._facts[key] = self._tail(broker.node_id, disk, entry), self._pasts[entry.topic_id, entry.partition]
        return self._facts[key]

    def _tail(self, node_id: int, disk: SimDisk, entry: SetAsideRecords) -> Tail:
        partition = entry.topic_id, entry.partition
        epoch = max((batch.leader_epoch for batch, _ in aside.batches(disk.copy(), entry)), default=-1)
        committed, led = self._committed.get(partition), self._led.get((node_id, partition))

        def is_committed(offset: int) -> bool:
            found = None if committed is None else committed.at(offset)
            return found is not None and found.epoch == epoch

        own = led is not None and led.is_noted and led.epoch == epoch and led.first_offset <= entry.first_offset
        return Tail(
            node_id,
            epoch,
            entry.end_offset,
            moved=entry.why.startswith(_MOVED),
            # An entry may begin with committed records, if the leader has deleted all that they could be compared with.
            committed=is_committed(entry.end_offset - 1) or (committed is not None and committed.lost),
            noted=own and not is_committed(entry.first_offset),
        )
