"""Keeps the last replica that leaves the in-sync replicas as a possible leader, until the one that stays has shown that it is alive.

After a power cut of all machines, the controller takes the replicas out one after the other, in the order in which they register or
their sessions end. With `min.insync.replicas=1`, the last one may commit alone, so the others count as behind. If its machine never
returns, the partition would wait for ever, although that replica has been dead all the time.

So the change also notes the follower in `Doubts.crashed`, which lets `by_logs` elect it after `unclean.recovery.timeout.ms`. The note goes as
soon as the leader has fetched it, and the leader commits nothing until it has read that, too (`holds_commits`). So a noted follower has had
all committed records.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tautolog.core.controller.controller import Controller
from tautolog.core.metadata.doubts import SYNCS_FEATURE
from tautolog.core.metadata.image import PartitionImage, Topic
from tautolog.core.metadata.records import MetadataRecord, PartitionDoubtsRecord
from tautolog.core.replication.commits import has_min_isr
from tautolog.core.replication.elections import Roles, Rules
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.timers import Timer

RELOAD_AFTER_EXCEPTION = Part.QUORUM

LOOK_MS: Final = 10


class LastFollowers:
    """The notes about the last followers, on the active controller. `rules` returns the rules of a topic."""

    def __init__(self, controller: Controller, rules: Callable[[Topic], Rules]) -> None:
        self._controller = controller
        self._rules = rules
        self._unheard: dict[int, int] = {}
        """The leaders of partitions with a note, each with the metadata offset of the first one."""
        self._timer: Timer | None = None

    def lead(self) -> None:
        """Go on with the notes of the last controller."""
        for topic in self._controller.image.topics.values():
            for partition in topic.partitions:
                if partition.doubts.crashed and _commits_alone(partition, self._rules(topic)):
                    self._wait_for(partition.leader, self._controller.next_offset - 1)  # the first record of this epoch

    def step_down(self) -> None:
        """Forget the leaders."""
        self._unheard.clear()
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None

    def note(self, topic: Topic, index: int, node_id: int, roles: Roles, rules: Rules) -> list[MetadataRecord]:
        """Return the records that come before the change in which the controller takes `node_id` out of the in-sync replicas."""
        controller, partition = self._controller, topic.partitions[index]
        min_isr = rules.of(partition.replicas, partition.adding).min_isr
        if node_id not in partition.isr or roles.isr != [roles.leader] or min_isr > 1:
            return []
        if roles.leader == controller.quorum.node_id:
            return []
        self._wait_for(roles.leader, controller.next_offset)
        broker = controller.image.brokers.get(node_id)
        doubts = partition.doubts.with_crashed(node_id, synced=broker is not None and broker.has(SYNCS_FEATURE))
        return [PartitionDoubtsRecord(topic.topic_id, index, doubts)]

    def settle(self) -> None:
        """Remove the notes that their leaders have fetched. Call it before a leader is replaced."""
        heard = [node_id for node_id, offset in self._unheard.items() if self._has_fetched(node_id, offset)]
        records: list[MetadataRecord] = [
            PartitionDoubtsRecord(topic.topic_id, index, partition.doubts.with_crashed_among(()))
            for topic in (self._controller.image.topics.values() if heard else ())
            for index, partition in enumerate(topic.partitions)
            if partition.doubts.crashed and partition.leader in heard and _commits_alone(partition, self._rules(topic))
        ]
        if not records or self._controller.write_in_batches(records) is None:
            for node_id in heard:
                self.forget(node_id)

    def forget(self, node_id: int) -> None:
        """Wait no longer for a broker. If it is fenced, the notes of its partitions stay until their next elections."""
        self._unheard.pop(node_id, None)

    def _has_fetched(self, node_id: int, offset: int) -> bool:
        quorum = self._controller.quorum
        progress = None if quorum.leader is None else quorum.leader.progress.get(node_id)
        return node_id == quorum.node_id or (progress is not None and progress.end_offset > offset)

    def _wait_for(self, leader: int, offset: int) -> None:
        self._unheard.setdefault(leader, offset)
        if self._timer is None:
            self._timer = self._controller.runtime.after(LOOK_MS, self._look)

    def _look(self) -> None:
        self._timer = None
        self.settle()
        if self._unheard:
            self._timer = self._controller.runtime.after(LOOK_MS, self._look)


def holds_commits(partition: PartitionImage) -> bool:
    """Whether the leader must wait until the controller has removed a note."""
    return bool(partition.doubts.crashed) and len(partition.isr) == 1


def _commits_alone(partition: PartitionImage, rules: Rules) -> bool:
    min_isr = rules.of(partition.replicas, partition.adding).min_isr
    return partition.leader >= 0 and has_min_isr(partition.isr, partition.replicas, min_isr)
