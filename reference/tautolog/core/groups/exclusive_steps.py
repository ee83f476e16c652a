"""The steps of a heartbeat that consumer groups (KIP-848) and streams groups (KIP-1071) add to `heartbeat_steps`.

They fence members with a wrong epoch, replace static members, and remove a member that does not revoke its partitions in time.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from typing import TypeAlias, TypeVar

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.journal import Journal
from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.classic.rebalances import Rebalances
from tautolog.core.groups.epoch_member import LEFT, LEFT_FOR_A_MOMENT, NOTHING, Assignment, MemberState, Subscription
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.heartbeat_steps import JOINING, HeartbeatSteps, Refused
from tautolog.core.groups.records import too_long
from tautolog.core.groups.table import Groups
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import TimerName
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS

G = TypeVar("G", bound=ExclusiveGroup)
Heartbeat: TypeAlias = ConsumerGroupHeartbeatRequest | StreamsGroupHeartbeatRequest


class ExclusiveSteps(HeartbeatSteps[G]):
    """The groups of one type on this broker. `groups` is the coordinator's table."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        groups: Groups,
        journal: Journal,
        rebalances: Rebalances,
    ) -> None:
        super().__init__(runtime, metadata, config, groups, journal)
        self._rebalances = rebalances

    def _find_member(
        self,
        group: G,
        member_id: str,
        body: Heartbeat,
        owned: AbstractSet[TopicIdPartition] | None,
        max_size: int,
    ) -> None:
        """Raise `Refused` unless the member may send this request. A static member that comes back gets its place."""
        joins = body.member_epoch == JOINING
        holder = None if body.instance_id is None else group.static.get(body.instance_id)
        if joins:
            full = len(group.members) >= max_size
            if full and member_id not in group.members and holder is None:
                raise Refused(ErrorCode.GROUP_MAX_SIZE_REACHED, "The group is full.")
            if holder is not None and holder != member_id:
                self.replace(group, holder, member_id, classic=False)
            return
        _check_holder(member_id, body.instance_id, holder)
        if member_id not in group.members:
            raise Refused(ErrorCode.UNKNOWN_MEMBER_ID, f"Member {member_id} is not in the group.")
        current = group.assignments[member_id]
        # The answer with the new epoch may have been lost. The epoch before is harmless only if the member owns nothing that it
        # no longer has. With any other epoch it may be processing partitions of others, so it must drop all and join again.
        repeated = (
            body.member_epoch == current.previous_epoch and owned is not None and owned <= current.assigned.keys()
        )
        if body.member_epoch != current.epoch and (body.member_epoch > current.epoch or not repeated):
            text = f"The member epoch is {current.epoch}, not {body.member_epoch}. The member must join again."
            raise Refused(ErrorCode.FENCED_MEMBER_EPOCH, text)

    @staticmethod
    def replace(group: G, old_id: str, new_id: str, *, classic: bool) -> None:
        """A static member is back with a new id and gets its partitions.

        If both processes use the new protocol, the old one must have left, because both would process the same partitions.
        """
        current, target = group.assignments[old_id], group.targets.get(old_id, frozenset())
        if current.epoch != LEFT_FOR_A_MOMENT and not classic and group.members[old_id].classic is None:
            raise Refused(ErrorCode.UNRELEASED_INSTANCE_ID, f"Member {old_id} still uses this instance id.")
        member = group.members[old_id]
        group.remove(old_id)
        group.set_member(new_id, member)
        group.set_target(new_id, target)
        group.set_assignment(new_id, Assignment(assigned=current.assigned))

    def advance(
        self, group: G, member_id: str, member: Subscription, owned: AbstractSet[TopicIdPartition] | None
    ) -> tuple[Assignment, Assignment]:
        """Apply a member's subscription, move the member towards its target, and write the changes.

        Return the member's old and new assignment. If this raises `Refused`, nothing has changed.
        """
        before = group.assignments.get(member_id, NOTHING)
        self._change(group, member_id, member)
        group.reconcile(member_id, owned)
        self._write(group)
        current = group.assignments[member_id]
        if current is not before and current.state is MemberState.UNREVOKED_PARTITIONS and member.classic is None:
            self._expect_revocation(group, member_id, current)
        self.expect(group, member_id)
        return before, current

    def _leave(self, group: G, body: Heartbeat) -> None:
        """A member leaves. A static member can leave for a moment: then it keeps its partitions until its session expires."""
        member_id, instance_id = body.member_id, body.instance_id
        _check_holder(member_id, instance_id, None if instance_id is None else group.static.get(instance_id))
        if member_id not in group.members:
            raise Refused(ErrorCode.UNKNOWN_MEMBER_ID, f"Member {member_id} is not in the group.")
        if body.member_epoch == LEFT:
            error = self.remove(group, member_id)
            if error:
                raise Refused(error)
        else:
            current = group.assignments[member_id]
            away = Assignment(LEFT_FOR_A_MOMENT, current.epoch, assigned=current.assigned)
            group.reassign(member_id, away)
            self._write(group)

    def _expect_revocation(self, group: G, member_id: str, current: Assignment) -> None:
        """Remove the member if it has not revoked its partitions within its rebalance timeout."""
        self._remove_if_overdue(group, member_id, current, group.members[member_id].rebalance_timeout_ms)

    def _remove_if_overdue(self, group: G, member_id: str, current: Assignment, delay_ms: int) -> None:
        def overdue() -> None:
            waits = self._groups.get(group.group_id) is group and group.assignments.get(member_id) is current
            if waits and self.remove(group, member_id):  # the log cannot be written now
                interval_ms = self._setting(group.group_id, self.configs.heartbeat_interval)
                self._remove_if_overdue(group, member_id, current, interval_ms)

        self._runtime.after(delay_ms, overdue, TimerName.REVOCATION, current)

    def loaded(self, group: G) -> None:
        super().loaded(group)
        for member_id, current in group.assignments.items():
            if current.state is MemberState.UNREVOKED_PARTITIONS:
                self._expect_revocation(group, member_id, current)

    def _write(self, group: G) -> None:
        """See `HeartbeatSteps._write`. If the group was a classic one, its members must join again."""
        before = self._groups.of_type(ClassicGroup, group.group_id)
        super()._write(group)
        if before is not None:
            self._rebalances.close(before, ErrorCode.REBALANCE_IN_PROGRESS)
            for member_id in group.members:
                self.expect(group, member_id)


def _check_holder(member_id: str, instance_id: str | None, holder: str | None) -> None:
    """Raise `Refused` unless this member is the current one with its instance id."""
    if instance_id is None or holder == member_id:
        return
    if holder is None:
        raise Refused(ErrorCode.UNKNOWN_MEMBER_ID, f"No member has the instance id {instance_id}.")
    raise Refused(ErrorCode.FENCED_INSTANCE_ID, f"Member {holder} has the instance id {instance_id} now.")


def invalid_identity(body: Heartbeat) -> str | None:
    """Return the reason if one of the common fields is invalid."""
    if not body.group_id:
        return "the group id is empty"
    if "" in {body.instance_id, body.rack_id}:
        return "the instance id or the rack id is empty"
    if body.member_epoch < LEFT_FOR_A_MOMENT:
        return "the member epoch is invalid"
    if body.member_epoch == LEFT_FOR_A_MOMENT and body.instance_id is None:
        return "only a static member can leave for a moment"
    if body.member_epoch == JOINING and body.rebalance_timeout_ms == -1:
        return "a joining member must send its rebalance timeout"
    return "an id is too long" if too_long(body.group_id) or too_long(body.member_id) else None


def identity(before: Subscription, body: Heartbeat, client_host: str, client_id: str) -> Subscription:
    """Return a member with the common fields. Fields that the request leaves out have not changed."""
    timeout_ms = before.rebalance_timeout_ms if body.rebalance_timeout_ms == -1 else body.rebalance_timeout_ms
    instance_id, rack_id = body.instance_id or before.instance_id, body.rack_id or before.rack_id
    return Subscription(instance_id, rack_id, client_id, client_host, rebalance_timeout_ms=timeout_ms)
