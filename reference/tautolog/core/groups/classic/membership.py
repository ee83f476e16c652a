"""SyncGroup, Heartbeat and LeaveGroup.

First, each request is compared with the current generation. The member must be in the group, and its generation
must be the current one. A static member must also be the current process with its instance id. Then the state of
the group decides; see the table in `group`.
"""

from __future__ import annotations

from typing import cast

from tautolog.core.coordinator.journal import TOO_LARGE, Journal
from tautolog.core.groups.classic.answers import sync_refused, synchronized
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.members import Parked
from tautolog.core.groups.classic.rebalances import Rebalances
from tautolog.core.groups.classic.records import group_value
from tautolog.core.groups.consumer.classic_members import ClassicMembers
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.records import group_key
from tautolog.core.groups.table import Groups
from tautolog.core.runtime.node import Request
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.leave_group import LeaveGroupResponse, MemberIdentity, MemberResponse
from tautolog.protocol.messages.sync_group import SyncGroupRequest, SyncGroupResponse

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class Membership:
    """The requests of members of all groups of this broker. `groups` is the coordinator's table."""

    def __init__(
        self,
        runtime: Runtime,
        groups: Groups,
        journal: Journal,
        rebalances: Rebalances,
        classic_members: ClassicMembers,
    ) -> None:
        self._runtime = runtime
        self._groups = groups
        self._journal = journal
        self._rebalances = rebalances
        self._classic_members = classic_members

    # -- SyncGroup

    def sync(self, request: Request) -> SyncGroupResponse | None:
        """Return the answer to a SyncGroup, or None if it waits for the leader's assignment."""
        body = cast("SyncGroupRequest", request.body)
        if request.version >= 5 and (body.protocol_type is None or body.protocol_name is None):
            return sync_refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
        mixed = self._mixed(body.group_id)
        if mixed is not None:
            return self._classic_members.sync(mixed, body)
        group = self._groups.of_type(ClassicGroup, body.group_id)
        error = self._check(body.group_id, group, body.member_id, body.group_instance_id, body.generation_id)
        if error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS:
            error = ErrorCode.REBALANCE_IN_PROGRESS  # as in Kafka: clients treat the other error as fatal here
        if error or group is None:
            return sync_refused(error)
        same_type = body.protocol_type in {None, group.protocol_type}
        if not same_type or body.protocol_name not in {None, group.protocol_name}:
            return sync_refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
        if group.state is GroupState.PREPARING_REBALANCE:
            return sync_refused(ErrorCode.REBALANCE_IN_PROGRESS)
        member = group.members[body.member_id]
        if group.state is GroupState.STABLE:
            self._rebalances.synced(group, member.member_id)
            return synchronized(group, member)
        if member.member_id != group.leader_id:
            self._rebalances.synced(group, member.member_id)
            self._rebalances.park_sync(member, Parked(body.group_id, request.token, request.version))
            return None
        return self._assign(group, body, Parked(body.group_id, request.token, request.version))

    def _assign(self, group: ClassicGroup, body: SyncGroupRequest, parked: Parked) -> SyncGroupResponse | None:
        """The leader has sent the assignments.

        They are written to the log before any member gets an answer, because the next coordinator must know this generation.
        """
        assignments = {given.member_id: bytes(given.assignment) for given in body.assignments}
        key, value = group_key(group.group_id), group_value(group, assignments)
        error = self._journal.write(group.group_id, [(key, value)])
        if error is TOO_LARGE:  # the group is one record, which cannot be split
            self._rebalances.prepare(group, error)
        if error:
            return sync_refused(error)
        leader = group.members[body.member_id]
        self._rebalances.synced(group, leader.member_id)
        self._rebalances.park_sync(leader, parked)
        self._rebalances.assign(group, assignments)
        return None

    # -- Heartbeat

    def heartbeat(self, body: HeartbeatRequest) -> ErrorCode:
        """Restart the session timeout of a member. During a rebalance, the answer tells it to join again."""
        mixed = self._mixed(body.group_id)
        if mixed is not None:
            return self._classic_members.heartbeat(mixed, body)
        group = self._groups.of_type(ClassicGroup, body.group_id)
        error = self._check(body.group_id, group, body.member_id, body.group_instance_id, body.generation_id)
        if error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS:
            return ErrorCode.NONE  # the group is not loaded yet: accept the heartbeat, as Kafka does
        if error or group is None:
            return error
        member = group.members[body.member_id]
        self._rebalances.expect(group, member, member.session_timeout_ms)
        gathering = group.state is GroupState.PREPARING_REBALANCE
        return ErrorCode.REBALANCE_IN_PROGRESS if gathering else ErrorCode.NONE

    # -- LeaveGroup

    def leave(self, version: int, group_id: str, leavers: list[MemberIdentity]) -> LeaveGroupResponse:
        """Remove members: one before version 3, any number since then. Static members can leave by their instance id."""
        error = ErrorCode.INVALID_GROUP_ID if not group_id else self._journal.check(group_id)
        if error:
            return LeaveGroupResponse(error_code=error)
        group = self._groups.of_type(ClassicGroup, group_id)
        if (mixed := self._mixed(group_id)) is not None:
            errors = self._classic_members.leave(mixed, leavers)
        else:
            errors = [self._leave(group_id, leaver) for leaver in leavers]
        results = [
            MemberResponse(leaver.member_id, leaver.group_instance_id, error)
            for leaver, error in zip(leavers, errors, strict=True)
        ]
        if group is not None and not all(result.error_code for result in results):
            self._rebalance_after_leaving(group)
        if version >= 3:
            return LeaveGroupResponse(members=results)
        return LeaveGroupResponse(error_code=results[0].error_code)

    def _leave(self, group_id: str, leaver: MemberIdentity) -> ErrorCode:
        member_id, instance_id = leaver.member_id, leaver.group_instance_id
        group = self._groups.of_type(ClassicGroup, group_id)
        if group is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if not member_id and instance_id is not None:
            member_id = group.static.get(instance_id, "")  # the current member with this instance id
        if member_id in group.pending_joins:
            self._rebalances.forget_reservation(group, member_id)
            return ErrorCode.NONE
        error = group.check_member(member_id, instance_id)
        if not error:
            self._rebalances.remove(group, group.members[member_id])
        return error

    def _rebalance_after_leaving(self, group: ClassicGroup) -> None:
        if group.state in {GroupState.STABLE, GroupState.COMPLETING_REBALANCE}:
            self._rebalances.prepare(group)
        else:
            self._rebalances.complete_if_joined(group)

    # -- common checks

    def _mixed(self, group_id: str) -> ConsumerGroup | None:
        """Return the group if it is a consumer group, which may have classic members."""
        return None if self._journal.check(group_id) else self._groups.of_type(ConsumerGroup, group_id)

    def _check(
        self, group_id: str, group: ClassicGroup | None, member_id: str, instance_id: str | None, generation: int
    ) -> ErrorCode:
        if not group_id:
            return ErrorCode.INVALID_GROUP_ID
        error = self._journal.check(group_id)
        if error:
            return error
        if group is None or group.state is GroupState.EMPTY:
            return ErrorCode.UNKNOWN_MEMBER_ID
        error = group.check_member(member_id, instance_id)
        if error:
            return error
        return ErrorCode.NONE if generation == group.generation else ErrorCode.ILLEGAL_GENERATION
