"""The common part of consumer groups (KIP-848) and streams groups (KIP-1071): at most one member has each partition or active task.

    state          meaning                                                   ends when
    Empty          no members; offsets may exist                             a member joins
    Assigning      the target assignment is older than the group epoch       the coordinator computes it
    Reconciling    some members do not have their target assignment yet      they have revoked and received partitions
    Stable         each member has its target assignment                     the group epoch increases

`epoch_group` explains the epochs. The group moves each member on its own, with the answers to its heartbeats (`reconcile`). First, the
member revokes the partitions that another member will get. A partition is in use until the member confirms this. Only then the other
member gets it. The model `groups-848` proves this.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet

from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.epoch_member import NOTHING, Assignment, MemberState, Subscription
from tautolog.core.groups.positions import FormerPositions
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class ExclusiveGroup(EpochGroup):
    """One group. `without` are the protections that a simulation has switched off."""

    __slots__ = ("former_positions", "in_use", "static")

    def __init__(self, group_id: str, without: frozenset[Protection] = frozenset()) -> None:
        super().__init__(group_id, without)
        self.static: dict[str, str] = {}
        """Instance id to member id."""
        self.in_use: dict[TopicIdPartition, str] = {}
        """The member that has each partition or has not revoked it yet."""
        self.former_positions = FormerPositions()

    # -- questions

    def state_name(self) -> str:
        """Return the state; see the table above."""
        if not self.members:
            return "Empty"
        if self.epoch > self.assignment_epoch:
            return "Assigning"
        settled = all(
            one.state is MemberState.STABLE and one.epoch == self.assignment_epoch for one in self.assignments.values()
        )
        return "Stable" if settled else "Reconciling"

    def offsets_can_expire(self) -> bool:
        return True

    def unused_since_ms(self) -> int | None:
        """The time at which the last member has left. Otherwise a restart of all members could cost the offsets of quiet partitions."""
        return None if self.members else self.assigned_ms

    def unit_of(self, partition: TopicIdPartition) -> TopicIdPartition:
        """Return what a member must have in its assignment to read a partition."""
        return partition

    def may_commit(self, member_id: str, epoch: int, partitions: Iterable[TopicIdPartition]) -> bool:
        """Return whether a member may commit offsets of these partitions (`accepted` in the model).

        It must have had them since the epoch in its request, or since an earlier one. Then no other member can have committed in
        between. The member epoch alone does not show this: a member can lose a partition and keep its epoch, and it can get a new
        epoch while a good commit is on its way (KIP-1251).
        """
        if Protection.MEMBER_EPOCH_FENCE in self.without:
            return True
        if Protection.KIP_1251_ASSIGNMENT_EPOCH in self.without:
            return epoch == self.assignments[member_id].epoch
        current = self.assignments[member_id]
        return 0 <= epoch <= current.epoch and all(_has_had(current, partition, epoch) for partition in partitions)

    # -- changes

    def set_member(self, member_id: str, member: Subscription | None) -> None:
        before = self.members.get(member_id)
        super().set_member(member_id, member)
        if member is None:
            self.former_positions.forget(member_id)
        if before is not None and before.instance_id is not None and self.static.get(before.instance_id) == member_id:
            del self.static[before.instance_id]
        if member is not None and member.instance_id is not None:
            self.static[member.instance_id] = member_id

    def _is_whole(self, member_id: str) -> bool:
        """Of several members with the same instance id, only the last one stays."""
        if not super()._is_whole(member_id):
            return False
        instance_id = self.members[member_id].instance_id
        return instance_id is None or self.static.get(instance_id) == member_id

    def set_assignment(self, member_id: str, new: Assignment | None) -> None:
        before = self.assignments.get(member_id)
        super().set_assignment(member_id, new)
        has: Mapping[TopicIdPartition, int] = {} if new is None else {**new.assigned, **new.revoking}
        self.in_use.update(dict.fromkeys(has, member_id))
        if before is not None:
            # A partition that was being revoked is not always free now: a new target may have given it back to this member.
            released = [partition for partition in (*before.assigned, *before.revoking) if partition not in has]
            if Protection.KAFKA_16147_PARTITION_EPOCH in self.without:
                released += before.revoking
            for partition in released:
                self.in_use.pop(partition, None)

    # -- reconciliation

    def reconcile(self, member_id: str, owned: AbstractSet[TopicIdPartition] | None) -> None:
        """Move a member one step towards its target, if this is possible now.

        `owned` are the partitions that the member still owns, or None if its request does not say this.
        """
        current = self.assignments.get(member_id, NOTHING)
        if current.state is MemberState.STABLE and current.epoch == self.assignment_epoch:
            return
        if current.revoking and _owns_some(owned, current.revoking):
            return  # the member may still process these partitions, so nobody else can get them yet
        new = self._next(member_id, current, self.targets.get(member_id, frozenset()), owned)
        if new != current:
            self.reassign(member_id, new)

    def reassign(self, member_id: str, new: Assignment) -> None:
        """Change the partitions of a member that stays, and note its positions in those that it loses.

        `set_assignment` must not note them: when a load or an undo takes a partition away, its committed offset may be a later owner's.
        """
        before = self.assignments.get(member_id, NOTHING)
        self.set_assignment(member_id, new)
        had = (*before.assigned, *before.revoking)
        self.former_positions.lost(member_id, (unit for unit in had if self.in_use.get(unit) != member_id))

    def _next(
        self,
        member_id: str,
        current: Assignment,
        target: frozenset[TopicIdPartition],
        owned: AbstractSet[TopicIdPartition] | None,
    ) -> Assignment:
        kept = {partition: epoch for partition, epoch in current.assigned.items() if partition in target}
        lost = {partition: epoch for partition, epoch in current.assigned.items() if partition not in target}
        if lost and _owns_some(owned, lost):
            # The member keeps its epoch until it has revoked, and may commit its last offsets (`request_revocation` in the model).
            return Assignment(current.epoch, current.epoch, MemberState.UNREVOKED_PARTITIONS, kept, lost)
        # The member gets the new epoch and the free part of its target. The other partitions follow when their owners
        # release them (`advance_member_epoch`).
        free = {
            partition: self.assignment_epoch
            for partition in sorted(target - kept.keys())
            if self._free(partition, member_id)
        }
        complete = len(kept) + len(free) == len(target)
        state = MemberState.STABLE if complete else MemberState.UNRELEASED_PARTITIONS
        return Assignment(self.assignment_epoch, current.epoch, state, {**kept, **free})

    def can_get_the_rest(self, member_id: str) -> bool:
        """Return whether the member waits for partitions, and all of them are free now."""
        missing = self.targets.get(member_id, frozenset()) - self.assignments[member_id].assigned.keys()
        return bool(missing) and all(self._free(partition, member_id) for partition in missing)

    def _free(self, partition: TopicIdPartition, member_id: str) -> bool:
        if Protection.KIP_848_WITHHOLD_UNRELEASED in self.without:
            return True
        return self.in_use.get(partition, member_id) == member_id


def _has_had(current: Assignment, partition: TopicIdPartition, epoch: int) -> bool:
    """Whether a member got a partition in this epoch or before, and has not revoked it since."""
    since = current.assigned.get(partition, current.revoking.get(partition))
    return since is not None and since <= epoch


def _owns_some(owned: AbstractSet[TopicIdPartition] | None, partitions: Mapping[TopicIdPartition, int]) -> bool:
    return owned is None or not owned.isdisjoint(partitions)
