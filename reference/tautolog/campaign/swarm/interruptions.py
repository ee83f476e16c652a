"""Decides from the course of a run whether records that are set aside may wait for an operator, although no operator made a mistake.

A broker cannot know that no disk was restored from an older copy, so it reports some uncommitted records as possibly acknowledged. A user
can accept that only after an event that they could see, too. After plain failovers, health must be green by itself.

    an error about records that are set aside may stay if
    a fault has damaged their log
    an operator has allowed an unclean election, and their partition has had one
    an operator has forced an election after these records, even if its winner turns out to have had all of them
    all replicas were away at once, and a power cut has taken these records from one that may acknowledge before its sync
    they end in a batch that was never committed, and their partition was moved, or all its replicas were away at once

The reason that the broker gives does not count.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from tautolog.core.controller.partitions import UNCLEAN
from tautolog.core.log.corruption import aside
from tautolog.core.log.corruption.aside import SetAsideRecords
from tautolog.core.metadata.records import NO_LEADER, PartitionChangeRecord
from tautolog.core.partition.storage.folders import folder_of
from tautolog.invariants.hook_names import no_hook
from tautolog.invariants.observer import Node, Observer, Replica, Rule
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.disk import SimDisk
from tautolog.sim.losses import Cause


class Interruptions(Rule):
    """Collects the events during a run, for its last phase."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._interrupted: set[TopicIdPartition] = set()
        self._forced: dict[TopicIdPartition, int] = {}
        """The leader epoch before the last election that an operator has forced. It does not wait for any log."""
        self._committed: dict[tuple[bytes, int, int], int] = {}
        """For a partition and a leader epoch, the end of its committed records."""

    def watch(self, node: Node) -> None:
        """See each change of a partition, because one may end before the next look."""
        probes.CONTROLLER_WRITE.around(node.broker.controller, partial(self._write, node))

    def _write(self, node: Node, write: Callable[..., Any], records: Any, *values: Any) -> Any:
        for record in records:
            if isinstance(record, PartitionChangeRecord):
                topic = node.broker.controller.image.by_id[record.topic_id]
                replicas = topic.partitions[record.partition_id].replicas
                moves = record.replicas is not None and {*record.replicas} != {*replicas}
                if moves or (record.leader == NO_LEADER and len(replicas) > 1):
                    self._interrupted.add((record.topic_id, record.partition_id))
                if record.leader >= 0 and _forces_elections(node):
                    epoch = topic.partitions[record.partition_id].leader_epoch
                    self._forced[record.topic_id, record.partition_id] = epoch
        return write(records, *values)

    def advanced(self, replica: Replica, before: int) -> None:
        for entry in replica.between(before, replica.high_watermark) if replica.leads else ():
            key = replica.partition.topic_id, replica.partition.index, entry.epoch
            self._committed[key] = max(entry.end, self._committed.get(key, 0))

    @no_hook
    def excuses(self, disk: SimDisk, entry: SetAsideRecords) -> bool:
        """Whether an entry on this disk may stay as an error."""
        key = entry.topic_id, entry.partition
        history = self.observer.committed.get(key)
        folder = folder_of(entry.topic, *key)
        if disk.losses.of(Cause.OF_SYNCED_DATA, folder) or (history is not None and history.permitted):
            return True
        batches = [batch for batch, _ in aside.batches(disk.copy(), entry)]
        if key in self._forced and all(batch.leader_epoch <= self._forced[key] for batch in batches):
            return True
        if (
            not self.observer.always
            and any(
                node.disk.losses.took(Cause.POWER_CUT, folder, (batch.base_offset, batch.leader_epoch))
                for node in self.observer.nodes.values()
                for batch in batches
            )
            and key in self._interrupted
        ):
            return True
        # An entry may begin with committed records, if the leader has deleted all that they could be compared with.
        last = batches[-1:]
        committed = any(batch.next_offset <= self._committed.get((*key, batch.leader_epoch), 0) for batch in last)
        return key in self._interrupted and not committed


def _forces_elections(node: Node) -> bool:
    body = None if node.request is None else node.request.body
    return isinstance(body, ElectLeadersRequest) and body.election_type == UNCLEAN
