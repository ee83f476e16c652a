"""JoinGroup: decides whether a client can join a group, chooses its member id, and starts a rebalance if necessary.

    a dynamic member     joins twice: the first answer contains its member id (MEMBER_ID_REQUIRED, from version 4, KIP-394),
                         and it joins again with this id; so a client that stops in between leaves no member in the group
    a static member      joins once, with its instance id; a new process with the same instance id replaces the old one,
                         which is then fenced (KIP-345); there is no rebalance if the group is Stable, its protocol stays,
                         and the old process did not owe one
    a known member       joins again because of a rebalance, because its metadata has changed, or because it is the leader
                         and wants a rebalance; otherwise it gets the current generation

If a JoinGroup has to wait for other members, `rebalances` answers it later.
"""

from __future__ import annotations

from typing import cast

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.journal import Journal
from tautolog.core.groups.classic.answers import in_version, join_refused, joined
from tautolog.core.groups.classic.applicant import Applicant
from tautolog.core.groups.classic.group import ClassicGroup, GroupState
from tautolog.core.groups.classic.members import ClassicGroupMember
from tautolog.core.groups.classic.rebalances import NEW_MEMBER_WAIT_MS, Rebalances
from tautolog.core.groups.classic.records import group_value
from tautolog.core.groups.consumer.classic_members import ClassicMembers
from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.group import Group
from tautolog.core.groups.records import group_key, too_long
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.groups.table import Groups
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupResponse
from tautolog.protocol.records.record import Pair

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class Joining:
    """JoinGroup for all groups of this broker. `groups` is the coordinator's table."""

    def __init__(
        self,
        runtime: Runtime,
        config: BrokerConfig,
        groups: Groups,
        journal: Journal,
        rebalances: Rebalances,
        classic_members: ClassicMembers,
    ) -> None:
        self._runtime = runtime
        self._config = config
        self._groups = groups
        self._journal = journal
        self._rebalances = rebalances
        self._classic_members = classic_members

    def join(self, peer: Peer, request: Request) -> JoinGroupResponse | None:
        """Return the answer to a JoinGroup, or None if it waits for other members."""
        body = cast("JoinGroupRequest", request.body)
        answer = self._join(Applicant(peer, request, body), body.group_id)
        return None if answer is None else in_version(answer, request.version)

    def _join(self, applicant: Applicant, group_id: str) -> JoinGroupResponse | None:
        member_id = applicant.member_id
        config = self._config
        if not group_id or too_long(group_id):
            return join_refused(ErrorCode.INVALID_GROUP_ID, member_id)
        shortest_ms = config.get_int("group.min.session.timeout.ms")
        longest_ms = config.get_int("group.max.session.timeout.ms")
        if not shortest_ms <= applicant.session_timeout_ms <= longest_ms:
            return join_refused(ErrorCode.INVALID_SESSION_TIMEOUT, member_id)
        if applicant.too_long():
            return join_refused(ErrorCode.INVALID_REQUEST, member_id)
        error = self._journal.check(group_id)
        if error:
            return join_refused(error)
        group = self._groups.get(group_id)
        if isinstance(group, ShareGroup) or (isinstance(group, StreamsGroup) and not group.is_empty()):
            return join_refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
        if not isinstance(group, ClassicGroup):
            if isinstance(group, ConsumerGroup) and not group.is_empty():
                return self._classic_members.join(group, applicant)
            if member_id:
                return join_refused(ErrorCode.UNKNOWN_MEMBER_ID, member_id)
            error, group = self._create(group_id, group)
            if error:
                return join_refused(error)
        # a static member that comes back does not count (Kafka refuses one that restarts in a full group)
        known_as = member_id or group.static.get(applicant.instance_id or "", "")
        if not group.has_room(known_as, config.get_int("group.max.size")):
            return self._turn_away(group, member_id)
        if not group.supports(applicant.protocol_type, applicant.protocols):
            return join_refused(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, member_id)
        return self._known(group, applicant) if member_id else self._unknown(group, applicant)

    def _create(self, group_id: str, before: Group | None) -> tuple[ErrorCode, ClassicGroup]:
        """Create a group. If a consumer group or a streams group has no members any more, the new group gets its offsets."""
        group = ClassicGroup(group_id, self._runtime.now.wall_ms)
        records: list[Pair] = [(group_key(group_id), group_value(group))]
        if isinstance(before, ExclusiveGroup):
            group.offsets = before.offsets
            records = [*before.tombstones(), *records]
        error = self._journal.write(group_id, records)
        if not error:
            self._groups[group_id] = group
        return error, group

    def _turn_away(self, group: ClassicGroup, member_id: str) -> JoinGroupResponse:
        """The group is full. A member above the limit is removed."""
        self._rebalances.forget_reservation(group, member_id)
        member = group.members.get(member_id)
        if member is not None:
            self._rebalances.remove(group, member)
        self._rebalances.complete_if_joined(group)
        return join_refused(ErrorCode.GROUP_MAX_SIZE_REACHED)

    # -- without a member id

    def _unknown(self, group: ClassicGroup, applicant: Applicant) -> JoinGroupResponse | None:
        instance_id = applicant.instance_id
        name = applicant.client_id if instance_id is None else instance_id
        member_id = f"{name}-{_uuid_text(self._runtime.chance.uuid())}"
        if instance_id is None and applicant.version >= 4:
            self._rebalances.reserve(group, member_id, applicant.session_timeout_ms)
            return join_refused(ErrorCode.MEMBER_ID_REQUIRED, member_id)
        if instance_id is not None and instance_id in group.static:
            return self._replace_static_member(group, applicant, instance_id, member_id)
        self._enter(group, applicant, member_id)
        return None

    def _enter(self, group: ClassicGroup, applicant: Applicant, member_id: str) -> None:
        member = ClassicGroupMember(
            member_id,
            applicant.instance_id,
            client_id=applicant.client_id,
            client_host=applicant.client_host,
            session_timeout_ms=applicant.session_timeout_ms,
            rebalance_timeout_ms=applicant.rebalance_timeout_ms,
            protocols=applicant.protocols,
        )
        member.is_new = True
        member.join = applicant.parked
        group.grew = group.grew or group.initial
        group.add(member, applicant.protocol_type)
        self._rebalances.expect(group, member, NEW_MEMBER_WAIT_MS)
        self._rebalances.rebalance(group)

    def _replace_static_member(
        self, group: ClassicGroup, applicant: Applicant, instance_id: str, member_id: str
    ) -> JoinGroupResponse | None:
        """A static member has restarted: it gets a new member id and keeps its assignment. The old process is fenced.

        The new process does not know that the old one owed a rebalance. Kafka then leaves the released partitions without an owner.
        """
        leader_before = group.leader_id or ""
        old, member = group.rename_static(instance_id, member_id)
        self._update(group, member, applicant)
        unchanged = group.state is GroupState.STABLE and group.select_protocol() == group.protocol_name
        if not unchanged or group.owes_rebalance(old):
            self._rebalances.dismiss(old, ErrorCode.FENCED_INSTANCE_ID)
            self._rebalances.expect(group, member, member.session_timeout_ms)
            self._rebalances.park_join(member, applicant.parked)
            self._rebalances.rebalance(group)
            return None
        error = self._journal.write(group.group_id, [(group_key(group.group_id), group_value(group))])
        if error:
            self._undo(group, old, member)
            return join_refused(error)
        group.learn_subscription()  # the topics of the member may have changed, even if its assignment stays
        self._rebalances.dismiss(old, ErrorCode.FENCED_INSTANCE_ID)
        self._rebalances.expect(group, member, member.session_timeout_ms)
        answer = joined(group, member)
        if applicant.version >= 9:
            # the leader must watch for changes but send no assignment, because the generation has one (KIP-814)
            answer.skip_assignment = member.member_id == group.leader_id
        else:
            # before version 9, a leader sends no assignment only if it does not recognise itself as the leader
            answer.leader = leader_before
            answer.members = []
        return answer

    @staticmethod
    def _undo(group: ClassicGroup, old: ClassicGroupMember, member: ClassicGroupMember) -> None:
        group.update(
            member,
            old.protocols,
            session_timeout_ms=old.session_timeout_ms,
            rebalance_timeout_ms=old.rebalance_timeout_ms,
        )
        group.rename_static(old.instance_id or "", old.member_id)
        group.members[old.member_id] = old

    # -- with a member id

    def _known(self, group: ClassicGroup, applicant: Applicant) -> JoinGroupResponse | None:
        """A member joins again (`rejoin_eager` and `rejoin_cooperative` in the model)."""
        member_id = applicant.member_id
        if member_id in group.pending_joins and applicant.instance_id is None:
            self._rebalances.forget_reservation(group, member_id)
            self._enter(group, applicant, member_id)
            return None
        error = group.check_member(member_id, applicant.instance_id)
        if error:
            return join_refused(error, member_id)
        member = group.members[member_id]
        nothing_new = member.protocols == applicant.protocols
        if group.state is GroupState.COMPLETING_REBALANCE and nothing_new:
            return joined(group, member)  # the first answer may have been lost
        # Only the leader watches the partitions of all subscribed topics, and a new join is its only way to ask for a rebalance.
        if group.state is GroupState.STABLE and nothing_new and member_id != group.leader_id:
            return joined(group, member)
        self._update(group, member, applicant)
        self._rebalances.park_join(member, applicant.parked)
        self._rebalances.rebalance(group)
        return None

    @staticmethod
    def _update(group: ClassicGroup, member: ClassicGroupMember, applicant: Applicant) -> None:
        group.update(
            member,
            applicant.protocols,
            session_timeout_ms=applicant.session_timeout_ms,
            rebalance_timeout_ms=applicant.rebalance_timeout_ms,
        )


def _uuid_text(raw: bytes) -> str:
    """The text form of a UUID.

    >>> _uuid_text(bytes(range(16)))
    '00010203-0405-0607-0809-0a0b0c0d0e0f'
    """
    text = raw.hex()
    return "-".join((text[:8], text[8:12], text[12:16], text[16:20], text[20:]))
