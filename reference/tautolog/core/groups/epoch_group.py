"""The common part of consumer groups (KIP-848), share groups (KIP-932) and streams groups (KIP-1071): epochs, members and assignments.

    group epoch         increases with each change of the members, their subscriptions or the topics
    assignment epoch    the group epoch for which the coordinator has computed the target assignment
    member epoch        the assignment epoch that a member has reached

Each change is also a record. `unwritten` has the records that are not in the log yet. If they cannot be written, `undo` takes the changes
back. The `records` module of each type of group has the formats.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from typing import ClassVar, Protocol

from tautolog.core.groups.epoch_member import Assignment, Subscription
from tautolog.core.groups.epoch_records import EpochKey, RecordKind
from tautolog.core.groups.group import LAST_EPOCH, Group
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.record import Pair
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class Records(Protocol):
    """A module with the formats of the records. Reading raises `RecordsError` if a value is damaged."""

    def epoch_record(self, group_id: str, epoch: int, topics_hash: int, /) -> Pair:
        """The group epoch."""

    def member_record(self, group_id: str, member_id: str, member: Subscription | None, /) -> Pair:
        """A member, or a tombstone."""

    def assignment_epoch_record(self, group_id: str, epoch: int, wall_ms: int, /) -> Pair:
        """The assignment epoch."""

    def target_record(self, group_id: str, member_id: str, partitions: Iterable[TopicIdPartition] | None, /) -> Pair:
        """The target assignment of a member, or a tombstone."""

    def assignment_record(self, group_id: str, member_id: str, current: Assignment | None, /) -> Pair:
        """The current assignment of a member, or a tombstone."""

    def group_tombstones(self, group_id: str, /) -> list[Pair]:
        """The tombstones of a group that has no members."""

    def read_epoch(self, raw: Buffer, /) -> tuple[int, int]:
        """Decode the group epoch."""

    def read_assignment_epoch(self, raw: Buffer, /) -> tuple[int, int]:
        """Decode the assignment epoch."""

    def read_member(self, raw: Buffer, /) -> Subscription:
        """Decode a member."""

    def read_target(self, raw: Buffer, /) -> frozenset[TopicIdPartition]:
        """Decode a target assignment."""

    def read_assignment(self, raw: Buffer, /) -> Assignment:
        """Decode a current assignment."""


class EpochGroup(Group):
    """One group. `without` are the protections that a simulation has switched off."""

    __slots__ = (
        "_owed",
        "_undo",
        "assigned_ms",
        "assignment_epoch",
        "assignments",
        "epoch",
        "members",
        "targets",
        "topics",
        "topics_hash",
        "unwritten",
        "without",
    )

    records: ClassVar[Records]

    def __init__(self, group_id: str, without: frozenset[Protection] = frozenset()) -> None:
        super().__init__(group_id)
        self.protocol_type = self.type
        self.without = without
        self.epoch = 1
        self.topics_hash = 0
        self.assignment_epoch = 1
        self.assigned_ms = 0
        """The time of the last target assignment (wall clock)."""
        self.members: dict[str, Subscription] = {}
        self.topics: Counter[str] = Counter()
        """The number of members that name each topic."""
        self.assignments: dict[str, Assignment] = {}
        self.targets: dict[str, frozenset[TopicIdPartition]] = {}
        self.unwritten: list[Pair] = []
        self._undo: list[Callable[[], None]] = []
        self._owed = 0  # the first records in `unwritten` are those of `repair`, and are never undone

    # -- questions

    def is_empty(self) -> bool:
        return not self.members

    def topics_of(self, subscription: Subscription) -> Iterable[str]:
        """Return the topics that a member reads."""
        return subscription.topics

    def assignable_topics(
        self,
        member_id: str,  # noqa: ARG002  # subclasses use it
        subscription: Subscription,
    ) -> Iterable[str]:
        """Return the topics whose partitions a member can get."""
        return self.topics_of(subscription)

    def subscribed(self) -> dict[str, None]:
        """Return the topics of all members."""
        return dict.fromkeys(self.topics)

    def is_subscribed(self, topic: str) -> bool:
        return topic in self.topics

    # -- changes

    def set_epoch(self, epoch: int, topics_hash: int) -> None:
        """Change the group epoch. `topics_hash` shows later whether the topics have changed."""
        self._changing(partial(self.set_epoch, self.epoch, self.topics_hash))
        self.epoch, self.topics_hash = epoch, topics_hash
        self.unwritten.append(self.records.epoch_record(self.group_id, epoch, topics_hash))

    def set_member(self, member_id: str, member: Subscription | None) -> None:
        """Add, change or remove a member. The member's target and assignment stay as they are."""
        self._changing(partial(self.set_member, member_id, self.members.get(member_id)))
        if member_id in self.members:
            self._count(self.members[member_id], -1)
        if member is None:
            self.members.pop(member_id, None)
        else:
            self.members[member_id] = member
            self._count(member, 1)
        self.unwritten.append(self.records.member_record(self.group_id, member_id, member))

    def _count(self, member: Subscription, step: int) -> None:
        """Count a member that comes or goes, so that no heartbeat must look at all members."""
        count(self.topics, member.topics, step)

    def set_target(
        self, member_id: str, partitions: frozenset[TopicIdPartition] | None, record: Pair | None = None
    ) -> None:
        """Change the target assignment of one member. The caller may have encoded its `record` already."""
        self._changing(partial(self.set_target, member_id, self.targets.get(member_id)))
        if partitions is None:
            self.targets.pop(member_id, None)
        else:
            self.targets[member_id] = partitions
        self.unwritten.append(record or self.records.target_record(self.group_id, member_id, partitions))

    def set_assignment_epoch(self, epoch: int, wall_ms: int) -> None:
        """The target assignment is now the one for this group epoch."""
        self._changing(partial(self.set_assignment_epoch, self.assignment_epoch, self.assigned_ms))
        self.assignment_epoch, self.assigned_ms = epoch, wall_ms
        self.unwritten.append(self.records.assignment_epoch_record(self.group_id, epoch, wall_ms))

    def set_assignment(self, member_id: str, new: Assignment | None) -> None:
        """Change the partitions that a member has."""
        self._changing(partial(self.set_assignment, member_id, self.assignments.get(member_id)))
        if new is None:
            self.assignments.pop(member_id, None)
        else:
            self.assignments[member_id] = new
        self.unwritten.append(self.records.assignment_record(self.group_id, member_id, new))

    def learn(self, key: EpochKey, raw: Buffer) -> None:
        """Apply a record of this group that was read from the log. Raises `RecordsError` if it is damaged."""
        match key.kind:
            case RecordKind.EPOCH:
                self.set_epoch(*self.records.read_epoch(raw))
            case RecordKind.MEMBER:
                self.set_member(key.name, self.records.read_member(raw))
            case RecordKind.ASSIGNMENT_EPOCH:
                self.set_assignment_epoch(*self.records.read_assignment_epoch(raw))
            case RecordKind.TARGET:
                self.set_target(key.name, self.records.read_target(raw))
            case RecordKind.ASSIGNMENT:
                self.set_assignment(key.name, self.records.read_assignment(raw))

    def repair(self) -> str | None:
        """All records were read. Remove what no coordinator can have meant, and return the reason if there was something.

        A removed member joins again. The records of the repair go into the log with the next change of the group.
        """
        problem = None
        if not (0 < self.epoch <= LAST_EPOCH and 0 < self.assignment_epoch <= LAST_EPOCH):
            problem = "its epoch is impossible or used up, so its members must join again"
            for member_id in list(self.members):
                self.remove(member_id)
            self.set_epoch(1, 0)
            self.set_assignment_epoch(1, 0)
        for member_id in self.members | self.assignments | self.targets:
            if not self._is_whole(member_id):
                problem = problem or f"the records of member {member_id[:200]!r} are incomplete or impossible"
                self.remove(member_id)
        if self.unwritten or self.assignment_epoch > self.epoch:
            self.set_epoch(max(self.epoch, self.assignment_epoch) + 1, self.topics_hash)
        self._undo.clear()
        self._owed = len(self.unwritten)
        return problem

    def _is_whole(self, member_id: str) -> bool:
        return member_id in self.members and member_id in self.assignments

    def tombstones(self) -> list[Pair]:
        """Return the records that delete the group from the log."""
        gone = type(self)(self.group_id)
        for member_id in self.members:
            gone.remove(member_id)
        return [*self.unwritten[: self._owed], *gone.unwritten, *self.records.group_tombstones(self.group_id)]

    def remove(self, member_id: str) -> None:
        """Remove a member and free its partitions."""
        self.set_assignment(member_id, None)
        self.set_target(member_id, None)
        self.set_member(member_id, None)

    def _changing(self, undo: Callable[[], None]) -> None:
        self._undo.append(undo)

    def written(self) -> None:
        """The records of all changes are in the log."""
        self.unwritten.clear()
        self._undo.clear()
        self._owed = 0

    def undo(self) -> None:
        """Take back all changes since the last call of `written`."""
        for undo in reversed(self._undo.copy()):
            undo()
        self._undo.clear()
        del self.unwritten[self._owed :]


def count(counter: Counter[str], names: Iterable[str], step: int) -> None:
    """Add `step` to the count of each name. A name with the count 0 is removed."""
    for name in dict.fromkeys(names):
        counter[name] += step
        if not counter[name]:
            del counter[name]
