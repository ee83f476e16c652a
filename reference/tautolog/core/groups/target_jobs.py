"""Computes the target assignment of a group: at once for a usual group, and in slices for a very large one.

Meanwhile the members keep their targets, as they do between any two assignments. A result is stored with the next
heartbeat, and with the group epoch at which its work began. If the group has changed since then, its epoch is higher,
so another assignment follows. To begin again after each change would leave a busy group without any assignment.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.groups.assignors import Assigning
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.slices import Job, Slices, Work
from tautolog.protocol.records.record import Pair
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

AT_ONCE: Final = 60_000
"""The cost that a heartbeat may spend. It is more than a slice, because a later result waits for a heartbeat."""


class TargetJob:
    """One target assignment. `assigning` must copy what it needs of the group before it yields for the first time."""

    def __init__(self, group: EpochGroup, assigning: Assigning, slices: Slices) -> None:
        self.group = group
        self.epoch = group.epoch
        self.is_done = False
        self._members = dict(group.members)
        self._targets: dict[str, frozenset[TopicIdPartition]] = {}
        self._records: dict[str, Pair] = {}
        self._job: Job | None = None
        work = self._compute(assigning)
        spent = 0
        for cost in work:
            spent += cost
            if spent > AT_ONCE:
                self._job = slices.start(f"the target assignment of group {group.group_id!r}", work)
                break

    @property
    def is_sliced(self) -> bool:
        """Whether other steps may have changed the group since the work began."""
        return self._job is not None

    def cancel(self) -> None:
        """Do not continue the work."""
        if self._job is not None:
            self._job.cancel()

    def _compute(self, assigning: Assigning) -> Work:
        group = self.group
        before = dict(group.targets)
        target = yield from assigning
        for member_id, partitions in target.items():
            if partitions == before.get(member_id):
                self._targets[member_id] = before[member_id]  # so `store` need not compare the partitions again
            else:
                self._targets[member_id] = partitions
                self._records[member_id] = group.records.target_record(group.group_id, member_id, partitions)
            yield len(partitions)
        self.is_done = True

    def store(self, now_ms: int) -> None:
        """Give the members their targets. A static member that has replaced another one gets the target of that one."""
        group = self.group
        replacements = {
            member.instance_id: member_id
            for member_id, member in group.members.items()
            if member.instance_id is not None and member_id not in self._members
        }
        for member_id, partitions in self._targets.items():
            if member_id in group.members:
                if partitions is not group.targets.get(member_id):
                    group.set_target(member_id, partitions, self._records.get(member_id))
            elif (instance_id := self._members[member_id].instance_id) in replacements:
                group.set_target(replacements[instance_id], partitions)
        group.set_assignment_epoch(self.epoch, now_ms)
