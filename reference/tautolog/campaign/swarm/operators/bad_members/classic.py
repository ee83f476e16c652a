"""The members of the classic protocol: JoinGroup, then SyncGroup, and then heartbeats until one gets an error."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from tautolog.campaign.swarm.operators.bad_members.group import GONE, PERCENT, BadMember, Group
from tautolog.campaign.swarm.operators.operator import error_of
from tautolog.core.groups.classic.subscription import read_assignment, write_assignment
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from tautolog.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from tautolog.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment
from tautolog.sim.clients.protocol import Subscription, write_subscription
from tautolog.sim.clients.scripts import Script

_COMPATIBLE: Final = (["range"], ["sticky", "range"], ["range", "sticky"])
_ASSIGNORS: Final = (*_COMPATIBLE, *_COMPATIBLE, *_COMPATIBLE, ["sticky"])
"""One of ten members lacks `range`, so the group may have no assignor in common with it."""


class ClassicMembers:
    """Sends the requests of classic members. It does not wait for a rebalance, so that several members can be in it."""

    def __init__(self, group: Group) -> None:
        self._group = group
        self._operator = group.operator
        self._stream = group.operator.stream
        self._is_cooperative = self._stream.happens(40 * PERCENT)
        """Whether the members claim all partitions as theirs, and their leader often gives some to nobody."""

    def act(self, broker: int, member: BadMember) -> Script[None]:
        """Send the next request of a member."""
        if self._syncs_now(member):
            yield from self._sync(broker, member)
        elif self._joins_now(member):
            yield from self._join(broker, member)
        else:
            body = HeartbeatRequest(self._group.name, member.epoch, member.member_id, member.instance_id)
            response = yield from self._operator.send(broker, body, since=3)
            self._take_error(member, response)

    def leave(self, broker: int, member: BadMember) -> Script[None]:
        """Leave the group. Half of the static members name only their instance id, as an admin client does."""
        identity = MemberIdentity(member.member_id, member.instance_id)
        if member.instance_id and self._stream.below(2):
            identity = MemberIdentity("", member.instance_id)
        yield from self._operator.send(broker, LeaveGroupRequest(self._group.name, member.member_id, [identity]))

    def _syncs_now(self, member: BadMember) -> bool:
        """A member syncs after it has joined. A stubborn one mostly puts that off, so that its time may run out."""
        if member.assignments is None:
            return False
        puts_off = member.is_stubborn and self._stream.happens(70 * PERCENT)
        return not puts_off

    def _joins_now(self, member: BadMember) -> bool:
        """A member joins at first, after an error, and sometimes without a cause. A stubborn one joins only once."""
        if not member.epoch:
            return True
        if member.is_stubborn:
            return False
        return member.must_join or self._stream.happens(15 * PERCENT)

    def _join(self, broker: int, member: BadMember) -> Script[None]:
        if not member.assignors or self._stream.happens(30 * PERCENT):
            self._change_subscription(member)
        member.waits_until_ms = self._operator.now_ms + self._group.long_session_ms
        body = JoinGroupRequest(
            self._group.name,
            member.session_timeout_ms,
            member.rebalance_timeout_ms,
            member.member_id,
            member.instance_id,
            "consumer",
            member.assignors,
        )
        min_version = 5 if member.instance_id else 1
        yield from self._operator.post(broker, body, partial(self._joined, member), since=min_version)

    def _change_subscription(self, member: BadMember) -> None:
        """Choose the topics of a member, the partitions that it claims to own, and its assignors."""
        self._group.subscribe(member)
        claimed = self._group.partitions() if self._is_cooperative else self._stream.pick([[], member.owned])
        metadata = write_subscription(Subscription(member.topics, claimed))
        member.assignors = [JoinGroupRequestProtocol(name, metadata) for name in self._stream.pick(_ASSIGNORS)]

    def _joined(self, member: BadMember, response: Any) -> None:
        error = self._take_error(member, response)
        if not error:
            member.member_id = response.member_id
            member.epoch = response.generation_id
            member.chosen_assignor = response.protocol_name
            member.assignments = self._assign([joined.member_id for joined in response.members])
        elif error == ErrorCode.MEMBER_ID_REQUIRED:
            member.member_id = response.member_id
            if self._stream.happens(15 * PERCENT):  # it dies, so the group waits for it in vain
                self._group.forget(member)

    def _assign(self, member_ids: list[str]) -> list[SyncGroupRequestAssignment]:
        """Give the partitions to the members in turn. Only the leader learns their ids."""
        partitions = self._group.partitions()
        if self._is_cooperative and self._stream.happens(70 * PERCENT):  # the first half of a cooperative rebalance
            partitions = self._stream.some(partitions, 50 * PERCENT)
        return [
            SyncGroupRequestAssignment(member_id, write_assignment(0, partitions[number :: len(member_ids)]))
            for number, member_id in enumerate(member_ids)
        ]

    def _sync(self, broker: int, member: BadMember) -> Script[None]:
        assert member.assignments is not None
        sender = self._group.name, member.epoch, member.member_id, member.instance_id
        body = SyncGroupRequest(*sender, "consumer", member.chosen_assignor, member.assignments)
        member.assignments = None
        member.waits_until_ms = self._operator.now_ms + self._group.long_session_ms
        yield from self._operator.post(broker, body, partial(self._synced, member), since=3)

    def _synced(self, member: BadMember, response: Any) -> None:
        error = self._take_error(member, response)
        if not error:
            member.owned = read_assignment(bytes(response.assignment))

    def _take_error(self, member: BadMember, response: Any) -> int:
        """End the wait of a member, let it react to the error of a response, and return that error."""
        error = error_of(response)
        member.waits_until_ms = 0
        member.must_join = bool(error)
        if error in GONE:
            self._group.forget(member)
        elif error == ErrorCode.INCONSISTENT_GROUP_PROTOCOL:
            member.assignors = []  # it chooses others for its next JoinGroup
        return error
