"""Builds the answers to JoinGroup and SyncGroup from the state of a group."""

from __future__ import annotations

from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.classic.members import ClassicGroupMember
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.join_group import JoinGroupResponse, JoinGroupResponseMember
from tautolog.protocol.messages.sync_group import SyncGroupResponse

RELOAD_AFTER_EXCEPTION = Part.GROUPS


def join_refused(error: ErrorCode, member_id: str = "") -> JoinGroupResponse:
    """A JoinGroup that failed."""
    return JoinGroupResponse(error_code=error, member_id=member_id, protocol_name=None)


def joined(group: ClassicGroup, member: ClassicGroupMember) -> JoinGroupResponse:
    """Return the answer for a member of the new generation.

    The leader also gets the other members, so that it can assign partitions.
    """
    leads = member.member_id == group.leader_id
    return JoinGroupResponse(
        generation_id=group.generation,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        leader=group.leader_id or "",
        member_id=member.member_id,
        members=[
            JoinGroupResponseMember(other.member_id, other.instance_id, other.metadata(group.protocol_name))
            for other in (group.members.values() if leads else ())
        ],
    )


def in_version(answer: JoinGroupResponse, version: int) -> JoinGroupResponse:
    """Return the same answer for an older version. Before version 7, a missing protocol name is an empty string."""
    if version < 7 and answer.protocol_name is None:
        answer.protocol_name = ""
    return answer


def sync_refused(error: ErrorCode) -> SyncGroupResponse:
    """A SyncGroup that failed."""
    return SyncGroupResponse(error_code=error)


def synchronized(group: ClassicGroup, member: ClassicGroupMember) -> SyncGroupResponse:
    """Return the answer with a member's assignment."""
    return SyncGroupResponse(
        protocol_type=group.protocol_type, protocol_name=group.protocol_name, assignment=member.assignment
    )
