"""One classic consumer group: its state, its members and its committed offsets.

This module decides which requests are valid in the current state. It does not answer, wait or write. `joining`,
`membership`, `offsets` and `rebalances` do this, and change the state.

    state                 meaning                                        next states
    Empty                 no members; offsets may exist                  PreparingRebalance (first member), Dead
    PreparingRebalance    members must join (again)                      CompletingRebalance, Empty (nobody joined), Dead
    CompletingRebalance   new generation; its leader assigns             Stable, PreparingRebalance, Dead
    Stable                each member has its assignment                 PreparingRebalance (members changed), Dead
    Dead                  deleted                                        -

The generation increases by one after each PreparingRebalance. SyncGroup, commits and heartbeats are valid only in
their own generation. So a removed member cannot change anything.
"""

from __future__ import annotations

from enum import Enum
from typing import ClassVar, Final

from tautolog.core.errors import IllegalChange
from tautolog.core.groups.classic.members import ClassicGroupMember
from tautolog.core.groups.classic.subscription import owned_by, read_assignment, topics_of
from tautolog.core.groups.group import CONSUMER, LAST_EPOCH, Group, Protocols
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.timers import Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class GroupState(Enum):
    """The states of a classic group, with Kafka's names."""

    EMPTY = "Empty"
    PREPARING_REBALANCE = "PreparingRebalance"
    COMPLETING_REBALANCE = "CompletingRebalance"
    STABLE = "Stable"
    DEAD = "Dead"


TRANSITIONS: Final = {
    GroupState.EMPTY: (GroupState.PREPARING_REBALANCE, GroupState.DEAD),
    GroupState.PREPARING_REBALANCE: (GroupState.COMPLETING_REBALANCE, GroupState.EMPTY, GroupState.DEAD),
    GroupState.COMPLETING_REBALANCE: (GroupState.STABLE, GroupState.PREPARING_REBALANCE, GroupState.DEAD),
    GroupState.STABLE: (GroupState.PREPARING_REBALANCE, GroupState.DEAD),
    GroupState.DEAD: (),
}
"""The possible next states of each state, as in the table above."""


class ClassicGroup(Group):
    """One group with the classic protocol.

    `leader_id` is the member that assigns partitions. `state_since_ms` is wall clock time, or None if it is
    unknown.
    """

    __slots__ = (
        "_awaited",
        "generation",
        "grew",
        "initial",
        "join_timer",
        "leader_id",
        "members",
        "pending_joins",
        "pending_syncs",
        "protocol_name",
        "state",
        "state_since_ms",
        "static",
        "subscribed",
        "supporters",
        "sync_timer",
    )

    type: ClassVar = "classic"

    def __init__(self, group_id: str, state_since_ms: int | None = None) -> None:
        super().__init__(group_id)
        self.state = GroupState.EMPTY
        self.state_since_ms = state_since_ms
        self.generation = 0
        self.protocol_name: str | None = None
        self.leader_id: str | None = None
        self.members: dict[str, ClassicGroupMember] = {}
        self.static: dict[str, str] = {}  # instance id to member id
        self.pending_joins: dict[str, Timer] = {}  # ids sent with MEMBER_ID_REQUIRED, and not used yet
        self.pending_syncs: dict[str, None] = {}  # members of this generation that have not sent SyncGroup
        self.subscribed: frozenset[str] | None = None  # None: unknown
        self.supporters: dict[str, int] = {}  # protocol -> the number of members that support it
        self.initial = False  # the current rebalance began in Empty
        self.grew = False  # a member has joined during the initial delay
        self.join_timer: Timer | None = None
        self.sync_timer: Timer | None = None
        self._awaited: list[str] = []  # the members that had not joined at the last look at all of them

    # -- states and generations

    def state_name(self) -> str:
        return self.state.value

    def is_empty(self) -> bool:
        return self.state is GroupState.EMPTY

    def offsets_can_expire(self) -> bool:
        """Offsets do not expire during a rebalance, or if the topics of the group are unknown."""
        if self.protocol_type is None or self.state is GroupState.EMPTY:
            return True
        return self.protocol_type == CONSUMER and self.state is GroupState.STABLE and self.subscribed is not None

    def unused_since_ms(self) -> int | None:
        """The end of the last generation, or None if the group never had members or still has some."""
        return self.state_since_ms if self.protocol_type is not None and self.state is GroupState.EMPTY else None

    def become(self, state: GroupState, wall_ms: int) -> None:
        """Change the state. A change that is not in `TRANSITIONS` is a bug."""
        if state not in TRANSITIONS[self.state]:
            text = f"group {self.group_id!r} cannot go from {self.state.value} to {state.value}"
            raise IllegalChange(text, "a classic group passes its states in their order")
        self.initial = state is GroupState.PREPARING_REBALANCE and self.state is GroupState.EMPTY
        self.state = state
        self.state_since_ms = wall_ms

    def next_generation(self, wall_ms: int) -> None:
        """End the rebalance: start a new generation with the current members.

        Without members, the group becomes Empty.
        """
        self.generation = self.generation + 1 if 0 <= self.generation < LAST_EPOCH else 1
        self.pending_syncs.clear()
        if self.members:
            self.protocol_name = self.select_protocol()
            self.become(GroupState.COMPLETING_REBALANCE, wall_ms)
        else:
            self.protocol_name = None
            self.become(GroupState.EMPTY, wall_ms)
        self.learn_subscription()

    def can_rebalance(self) -> bool:
        """Return whether a rebalance can start now."""
        return GroupState.PREPARING_REBALANCE in TRANSITIONS[self.state]

    # -- members

    def add(self, member: ClassicGroupMember, protocol_type: str) -> None:
        """Add a member.

        The first member sets the protocol type of the group, and is the leader until the next generation.
        """
        if not self.members:
            self.protocol_type = protocol_type
        if self.leader_id is None:
            self.leader_id = member.member_id
        self.members[member.member_id] = member
        if member.instance_id is not None:
            self.static[member.instance_id] = member.member_id
        self._count(member.protocols, 1)

    def remove(self, member_id: str) -> ClassicGroupMember | None:
        """Remove a member.

        If it was the leader, another member becomes the leader. The caller answers its waiting requests.
        """
        self.pending_syncs.pop(member_id, None)
        member = self.members.pop(member_id, None)
        if member is None:
            return None
        self._count(member.protocols, -1)
        if member.instance_id is not None:
            del self.static[member.instance_id]
        if self.leader_id == member_id:
            self.leader_id = next(iter(self.members), None)
        return member

    def rename_static(self, instance_id: str, member_id: str) -> tuple[ClassicGroupMember, ClassicGroupMember]:
        """Give a static member a new id after a restart of its client. Return the old and the new member."""
        old = self.members[self.static[instance_id]]
        new = old.renamed(member_id)
        self.members = {
            new.member_id if member is old else member.member_id: new if member is old else member
            for member in self.members.values()
        }
        self.static[instance_id] = member_id
        if self.leader_id == old.member_id:
            self.leader_id = member_id
        if old.member_id in self.pending_syncs:
            del self.pending_syncs[old.member_id]
            self.pending_syncs[member_id] = None
        return old, new

    def update(
        self, member: ClassicGroupMember, protocols: Protocols, *, session_timeout_ms: int, rebalance_timeout_ms: int
    ) -> None:
        """Use the new data of a member that joins again."""
        self._count(member.protocols, -1)
        member.protocols = protocols
        self._count(protocols, 1)
        member.session_timeout_ms = session_timeout_ms
        member.rebalance_timeout_ms = rebalance_timeout_ms

    def check_member(self, member_id: str, instance_id: str | None) -> ErrorCode:
        """Return whether this member is in the group.

        With an instance id, it must also be the current member with this instance id.
        """
        if instance_id is not None:
            holder = self.static.get(instance_id)
            if holder is None:
                return ErrorCode.UNKNOWN_MEMBER_ID
            if holder != member_id:
                return ErrorCode.FENCED_INSTANCE_ID
        return ErrorCode.NONE if member_id in self.members else ErrorCode.UNKNOWN_MEMBER_ID

    def has_room(self, member_id: str, max_size: int) -> bool:
        """Return whether the group can have this member.

        During a rebalance, only members that have joined count. So a group that is too large loses the members that
        join last.
        """
        if self.state in {GroupState.EMPTY, GroupState.DEAD} or len(self.members) < max_size:
            return True
        member = self.members.get(member_id)
        if self.state is not GroupState.PREPARING_REBALANCE:
            return member is not None
        if member is not None and member.join is not None:
            return True
        return sum(other.join is not None for other in self.members.values()) < max_size

    def all_joined(self) -> bool:
        """Return whether all members and all clients with a new member id have joined. Each join asks, so it seldom looks at all."""
        if self.pending_joins:
            return False
        while self._awaited:
            member = self.members.get(self._awaited[-1])
            if member is not None and member.join is None:
                return False
            self._awaited.pop()
        self._awaited = [member.member_id for member in self.members.values() if member.join is None]
        return not self._awaited

    def elect_joined_leader(self) -> bool:
        """Make sure that the leader has joined. Return False if no member has joined."""
        if self.leader_id is None:
            return False
        if self.members[self.leader_id].join is None:
            joined = next((member.member_id for member in self.members.values() if member.join is not None), None)
            if joined is None:
                return False
            self.leader_id = joined
        return True

    def rebalance_timeout_ms(self) -> int:
        """The time that members have to join again: the largest timeout of all members."""
        return max((member.rebalance_timeout_ms for member in self.members.values()), default=0)

    # -- protocols

    def supports(self, protocol_type: str, protocols: Protocols) -> bool:
        """Return whether a member with these protocols can join: all members need one common protocol."""
        if self.state is GroupState.EMPTY:
            return bool(protocol_type and protocols)
        everybody = len(self.members)
        return protocol_type == self.protocol_type and any(
            self.supporters.get(name, 0) == everybody for name, _ in protocols
        )

    def select_protocol(self) -> str:
        """Return the protocol with the most votes, out of those that all members support.

        With equal votes, the first one wins.
        """
        candidates = {name for name, count in self.supporters.items() if count == len(self.members)}
        votes: dict[str, int] = {}
        for member in self.members.values():
            vote = member.vote(candidates)
            if vote is None:
                raise RuntimeError(f"group {self.group_id!r} has no protocol that all its members know")
            votes[vote] = votes.get(vote, 0) + 1
        return max(votes, key=votes.__getitem__)

    def _count(self, protocols: Protocols, step: int) -> None:
        for name in dict(protocols):
            count = self.supporters.get(name, 0) + step
            if count:
                self.supporters[name] = count
            else:
                del self.supporters[name]

    # -- subscriptions

    def learn_subscription(self) -> None:
        """Find the topics of a consumer group in the metadata of its members."""
        self.subscribed = None
        if self.protocol_type != CONSUMER:
            return
        names: list[str] = []
        for member in self.members.values():
            topics = topics_of(member.metadata(self.protocol_name))
            if topics is None:
                return
            names.extend(topics)
        self.subscribed = frozenset(names)

    def owes_rebalance(self, member: ClassicGroupMember) -> bool:
        """Whether the member has to give up a partition that no other member has got.

        This is the first half of a cooperative rebalance (KIP-429). The member must start the second half by joining again.
        """
        if self.protocol_type != CONSUMER:
            return False
        try:
            given_up = set(owned_by(member.metadata(self.protocol_name))) - set(read_assignment(member.assignment))
            for other in self.members.values() if given_up else ():
                given_up.difference_update(read_assignment(other.assignment))
        except RecordsError:  # the clients use another format
            return False
        return bool(given_up)

    def is_subscribed(self, topic: str) -> bool:
        if self.subscribed is None:
            return self.protocol_type == CONSUMER
        return topic in self.subscribed
