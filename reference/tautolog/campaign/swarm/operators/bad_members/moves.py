"""The operator: each step draws a member and a move. Every few steps, a *phase* begins, with other protocols."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import Any, Final

import attrs

from tautolog.campaign.swarm.operators.bad_members.classic import ClassicMembers
from tautolog.campaign.swarm.operators.bad_members.group import INSTANCE_IDS, PERCENT, BadMember, Group, GroupProtocol
from tautolog.campaign.swarm.operators.bad_members.heartbeats import Consumers, HeartbeatMembers, StreamThreads
from tautolog.campaign.swarm.operators.operator import ClusterUnderTest
from tautolog.campaign.swarm.operators.zombies import Zombies
from tautolog.core.groups.epoch_member import LEFT
from tautolog.protocol.messages import offset_commit as committing
from tautolog.protocol.messages import offset_delete as deleting
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from tautolog.protocol.messages.streams_group_heartbeat import StreamsGroupHeartbeatRequest
from tautolog.sim.choices import Stream
from tautolog.sim.clients.scripts import Script


class _Move(Enum):
    REPEAT_A_REQUEST = auto()
    SETTLE = auto()
    RESTART_A_STATIC_MEMBER = auto()
    CHANGE_THE_TOPIC = auto()
    ACT_EVEN_IF_WAITING = auto()
    ACT = auto()
    COMMIT = auto()
    PRETEND = auto()
    LEAVE = auto()


_PERCENT_OF_STEPS: Final = {
    _Move.REPEAT_A_REQUEST: 7,
    _Move.SETTLE: 7,
    _Move.RESTART_A_STATIC_MEMBER: 7,
    _Move.CHANGE_THE_TOPIC: 6,
    _Move.ACT_EVEN_IF_WAITING: 8,
    _Move.ACT: 35,
    _Move.COMMIT: 12,
    _Move.PRETEND: 12,
    _Move.LEAVE: 6,
}
_MOVES: Final = [move for move, percent in _PERCENT_OF_STEPS.items() for _ in range(percent)]

_CLASSIC: Final = (GroupProtocol.CLASSIC,)
_CONSUMER: Final = (GroupProtocol.CONSUMER,)
_STREAMS: Final = (GroupProtocol.STREAMS,)
_MIXED: Final = (GroupProtocol.CLASSIC, GroupProtocol.CLASSIC, GroupProtocol.CONSUMER)
_NEXT_PHASES: Final[Mapping[str, Sequence[Sequence[GroupProtocol]]]] = {
    GroupProtocol.CLASSIC: (_CLASSIC, _MIXED, _MIXED, _CONSUMER, _CONSUMER, _STREAMS, _STREAMS),
    GroupProtocol.CONSUMER: (_CLASSIC, _CLASSIC, _MIXED),
    GroupProtocol.STREAMS: (_CLASSIC, _CLASSIC, _STREAMS),
}
"""For each type of group, the protocols that new members may have in the next phase. A repeated entry is likelier."""

_STEPS_OF_A_PHASE: Final = 24
_MAX_MEMBERS: Final = 3
_NEW_INSTANCE_IDS: Final = (None, None, None, "first", "first", "second")
"""Half of the new members are static, and they often have the same instance id."""
_SETTLING_ROUNDS: Final = 4
_SETTLING_PAUSE_MS: Final = 3


class BadMembers(Zombies):
    """Plays the members of a group that has this operator's name.

    A topic of that name grows and is replaced, and from time to time the protocols change.
    """

    name = "crowd"  # stored plans have this name

    def __init__(self, cluster: ClusterUnderTest, stream: Stream) -> None:
        super().__init__(cluster, stream)
        self._group = Group(self)
        self._senders: Mapping[GroupProtocol, ClassicMembers | HeartbeatMembers] = {
            GroupProtocol.CLASSIC: ClassicMembers(self._group),
            GroupProtocol.CONSUMER: Consumers(self._group),
            GroupProtocol.STREAMS: StreamThreads(self._group),
        }
        self._protocols: Sequence[GroupProtocol] = ()
        """The protocols of new members in this phase."""
        self._step_count = 0
        self._member_count = 0

    def step(self) -> Script[None]:
        """Make one move."""
        group = self._group
        broker = yield from self.locate(self.name)
        if broker is None or not self.cluster.serving():
            return
        if self._step_count % _STEPS_OF_A_PHASE == 0:
            yield from self._begin_phase(broker)
        self._step_count += 1
        has_room = len(group.members) < _MAX_MEMBERS
        if not group.members or (has_room and self.stream.happens(20 * PERCENT)):
            self._add_member(self.stream.pick(_NEW_INSTANCE_IDS))
        idle = [member for member in group.members if not group.is_waiting(member)]
        member = self.stream.pick(idle or group.members)
        yield from self._make_move(self.stream.pick(_MOVES), broker, member)

    def _make_move(self, move: _Move, broker: int, member: BadMember) -> Script[None]:
        if move is _Move.REPEAT_A_REQUEST:
            yield from self.repeat()
        elif move is _Move.SETTLE:
            yield from self._settle(broker)
        elif move is _Move.RESTART_A_STATIC_MEMBER:
            yield from self._restart_static_member(broker)
        elif move is _Move.CHANGE_THE_TOPIC:
            yield from self._group.change_topic()
        elif move is _Move.ACT_EVEN_IF_WAITING:  # as a client does after a timeout
            yield from self._act(broker, member)
        elif self._group.is_waiting(member):
            return
        elif move is _Move.ACT or not member.epoch:  # the other moves need a member that has joined
            yield from self._act(broker, member)
        elif move is _Move.COMMIT:
            yield from self._commit(broker, member)
        elif move is _Move.PRETEND:
            yield from self._pretend(broker, member)
        else:
            yield from self._leave(broker, member)

    def _begin_phase(self, broker: int) -> Script[None]:
        """Choose the protocols of new members. They find other members, the offsets of an empty group, or no group."""
        stream = self.stream
        group_type = getattr(self._group_in(broker), "type", GroupProtocol.CLASSIC)
        self._protocols = stream.pick(_NEXT_PHASES[group_type])
        # Threads of Kafka Streams share no group with other members.
        needs_empty_group = GroupProtocol.STREAMS in {group_type, *self._protocols}
        empties_group = needs_empty_group or stream.below(2)
        if not empties_group:
            return
        self._group.members = []
        yield from self._remove_dead_members(broker)
        if stream.happens(15 * PERCENT):
            yield from self.send(broker, DeleteGroupsRequest([self.name]))
        elif stream.happens(70 * PERCENT):
            no_member = BadMember("", None, GroupProtocol.CLASSIC, epoch=-1)
            yield from self._commit(broker, no_member)

    def _add_member(self, instance_id: str | None) -> BadMember:
        """Begin to play a new member. It joins with its first request."""
        stream = self.stream
        group = self._group
        protocol = stream.pick(self._protocols)
        self._member_count += 1
        member_id = f"member-{self._member_count}"
        if protocol is GroupProtocol.CLASSIC:
            member_id = ""  # the coordinator chooses it
        member = BadMember(member_id, instance_id, protocol, is_stubborn=stream.happens(15 * PERCENT))
        member.session_timeout_ms = stream.pick([group.short_session_ms, group.long_session_ms, group.long_session_ms])
        if member.is_stubborn:  # its time must run out before the next phase
            member.rebalance_timeout_ms = stream.pick([1, 10])
        else:
            member.rebalance_timeout_ms = stream.pick([30, 60, 60, 150, 150, group.long_session_ms])
        group.members.append(member)
        return member

    def _act(self, broker: int, member: BadMember) -> Script[None]:
        """Send the request that comes next in the protocol of a member."""
        return self._senders[member.protocol].act(broker, member)

    def _settle(self, broker: int) -> Script[None]:
        """Let all members act until the group is stable. By chance alone, a rebalance would seldom get to its end."""
        if self.stream.happens(80 * PERCENT):
            yield from self._remove_dead_members(broker)
        for _ in range(_SETTLING_ROUNDS):
            for member in list(self._group.members):
                if not self._group.is_waiting(member):
                    yield from self._act(broker, member)
            yield _SETTLING_PAUSE_MS
            in_broker = self._group_in(broker)
            if in_broker is None:
                return
            if in_broker.state_name() == "Stable" and all(member.epoch for member in self._group.members):
                return

    def _remove_dead_members(self, broker: int) -> Script[None]:
        """Remove the members that have died, and the ids that nobody will use, so that no rebalance waits for them."""
        in_broker = self._group_in(broker)
        alive = [member.member_id for member in self._group.members]
        known = [*getattr(in_broker, "members", ()), *getattr(in_broker, "pending_joins", ())]
        dead = [member_id for member_id in known if member_id not in alive]
        if not dead:
            return
        if in_broker.type == GroupProtocol.STREAMS:
            for member_id in dead:
                yield from self.ask(broker, StreamsGroupHeartbeatRequest(self.name, member_id, LEFT))
        else:
            identities = [MemberIdentity(member_id) for member_id in dead]
            yield from self.ask(broker, LeaveGroupRequest(self.name, "", identities), since=3)

    def _restart_static_member(self, broker: int) -> Script[None]:
        """A static member gets a new process, most often in a stable group, and with the same subscription."""
        stream = self.stream
        if self._static_member() is None:
            self._add_member(INSTANCE_IDS[0])
        if stream.happens(70 * PERCENT):
            yield from self._settle(broker)
        old = self._static_member()
        if old is None:  # it was fenced meanwhile
            return
        sender = self._senders[old.protocol]
        if isinstance(sender, HeartbeatMembers) and stream.happens(80 * PERCENT):
            yield from sender.leave_for_a_moment(broker, old)
        if stream.happens(70 * PERCENT):  # otherwise the old process goes on, and must be fenced
            self._group.forget(old)
        new = self._add_member(old.instance_id)
        new.topics = old.topics
        new.assignors = old.assignors
        new.is_stubborn = False
        yield from self._act(broker, new)

    def _pretend(self, broker: int, member: BadMember) -> Script[None]:
        """Send a request with another epoch or instance id. A copy sends it, so the member gets no response."""
        stream = self.stream
        copy = attrs.evolve(member, must_join=False)
        if stream.happens(70 * PERCENT):
            copy.epoch = max(1, member.epoch + stream.pick([-1, -1, -2, 1]))
        else:
            copy.instance_id = stream.pick(INSTANCE_IDS)
        copy.assignments = stream.pick([None, []])  # with a list, the next request of a classic member is SyncGroup
        send = stream.pick([self._commit, self._act])
        yield from send(broker, copy)

    def _commit(self, broker: int, member: BadMember) -> Script[None]:
        """Commit an offset of an owned partition or any other. Then perhaps fetch the offsets, or delete this one."""
        stream = self.stream
        any_partition = stream.pick(self._group.partitions())
        topic, index = stream.pick([*member.owned, any_partition])
        partitions = [committing.OffsetCommitRequestPartition(index, self._step_count)]
        topics = [committing.OffsetCommitRequestTopic(topic, partitions=partitions)]
        sender = member.epoch, member.member_id, member.instance_id
        if stream.happens(10 * PERCENT):  # as a tool does, which is no member
            sender = -1, "", None
        body = committing.OffsetCommitRequest(self.name, *sender, topics=topics)
        if member.protocol is GroupProtocol.CLASSIC and stream.happens(40 * PERCENT):
            # In old versions, the client chooses the retention, and there are no instance ids.
            body.group_instance_id = None
            body.retention_time_ms = stream.pick([1, self._group.long_session_ms])
            yield from self.send(broker, body, since=2, until=4)
        else:
            yield from self.send(broker, body, since=9, until=9)
        if stream.happens(20 * PERCENT):
            asked = OffsetFetchRequestGroup(self.name, member.member_id, member.epoch, None)
            yield from self.send(broker, OffsetFetchRequest(groups=[asked]), since=9)
        if stream.happens(15 * PERCENT):
            deleted = deleting.OffsetDeleteRequestTopic(topic, [deleting.OffsetDeleteRequestPartition(index)])
            yield from self.send(broker, deleting.OffsetDeleteRequest(self.name, [deleted]))

    def _leave(self, broker: int, member: BadMember) -> Script[None]:
        """Leave the group, or die without a request."""
        self._group.forget(member)
        dies = self.stream.happens(25 * PERCENT)
        if not dies:
            yield from self._senders[member.protocol].leave(broker, member)

    def _static_member(self) -> BadMember | None:
        return next((member for member in self._group.members if member.instance_id), None)

    def _group_in(self, broker: int) -> Any:
        """The group in the memory of its coordinator, or None."""
        node = self.cluster.node(broker)
        return None if node is None else node.groups.groups.get(self.name)
