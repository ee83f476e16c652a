"""One consumer group with the protocol of KIP-848. Its members never all stop at the same time.

`exclusive_group` has its states, and moves the partitions. This module adds the subscriptions with regular expressions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import partial
from typing import ClassVar

from tautolog.core.groups.classic.subscription import topics_of
from tautolog.core.groups.consumer import records as consumer_records
from tautolog.core.groups.consumer.permissions import Sender, View, hidden_from
from tautolog.core.groups.consumer.searches import PatternSearch
from tautolog.core.groups.epoch_group import count
from tautolog.core.groups.epoch_member import Subscription
from tautolog.core.groups.epoch_records import EpochKey, RecordKind
from tautolog.core.groups.exclusive_group import ExclusiveGroup
from tautolog.core.groups.group import CONSUMER
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.record import Pair
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class ConsumerGroup(ExclusiveGroup):
    """One group. `without` are the protections that a simulation has switched off."""

    __slots__ = ("matches", "patterns", "searches", "sender", "views")

    type: ClassVar = CONSUMER
    records: ClassVar = consumer_records

    def __init__(self, group_id: str, without: frozenset[Protection] = frozenset()) -> None:
        super().__init__(group_id, without)
        self.patterns: Counter[str] = Counter()
        """The number of members with each regular expression."""
        self.matches: dict[str, tuple[str, ...]] = {}
        """The topics of each regular expression."""
        self.views: dict[str, View] = {}
        """What each member with a regular expression may not describe. This is not stored in the log."""
        self.sender: Sender | None = None
        """Set only during a heartbeat that must check the permissions of its member."""
        self.searches: dict[str, PatternSearch] = {}

    # -- questions

    def topics_of(self, subscription: Subscription) -> Iterable[str]:
        """Return the topics that a member reads, by name and by regular expression."""
        return dict.fromkeys(subscription.topics + self.matches.get(subscription.pattern, ()))

    def assignable_topics(self, member_id: str, subscription: Subscription) -> Iterable[str]:
        """Return the topics that a member reads, without the matching ones that it may not describe."""
        hidden = hidden_from(self.views.get(member_id), subscription.pattern).difference(subscription.topics)
        return [name for name in self.topics_of(subscription) if name not in hidden]

    def _free(self, partition: TopicIdPartition, member_id: str) -> bool:
        """An outdated target can have a topic that the member may not describe. See `permissions`."""
        view = self.views.get(member_id)
        if view is not None and self.epoch > self.assignment_epoch and partition[0] in view.hidden_ids:
            return False
        return super()._free(partition, member_id)

    def subscribed(self) -> dict[str, None]:
        """See `EpochGroup.subscribed`. It includes the topics of regular expressions."""
        return super().subscribed() | {name: None for one in self.patterns for name in self.matches.get(one, ())}

    def is_subscribed(self, topic: str) -> bool:
        return topic in self.topics or any(topic in self.matches.get(one, ()) for one in self.patterns)

    def is_unread(self, topic: str, partition: TopicIdPartition) -> bool:
        """Whether no member subscribes to a topic, or still has this partition of it."""
        return partition not in self.in_use and self._knows_its_topics() and not self.is_subscribed(topic)

    def has_only_classic_members(self) -> bool:
        """Whether no member uses the protocol of KIP-848."""
        return all(member.classic is not None for member in self.members.values())

    def _knows_its_topics(self) -> bool:
        return self.patterns.keys() <= self.matches.keys()

    def offsets_can_expire(self) -> bool:
        """Offsets do not expire while the topics of a regular expression are unknown."""
        return self._knows_its_topics()

    def _count(self, member: Subscription, step: int) -> None:
        super()._count(member, step)
        count(self.patterns, [member.pattern] if member.pattern else [], step)

    def _is_whole(self, member_id: str) -> bool:
        """A classic member needs a subscription in the format of consumers."""
        if not super()._is_whole(member_id):
            return False
        classic = self.members[member_id].classic
        return classic is None or (bool(classic.protocols) and topics_of(classic.protocols[0][1]) is not None)

    def assignor(self, known: Sequence[str]) -> str:
        """Return the known assignor that most members ask for. The default is the first one."""
        votes = [member.assignor for member in self.members.values()]
        return max(known, key=votes.count)

    def has_changed_assignor(self, known: Sequence[str], old_vote: str | None, new_vote: str | None) -> bool:
        """Return whether the group had another assignor before one of its members changed its vote."""
        votes = [member.assignor for member in self.members.values()]
        votes[votes.index(new_vote)] = old_vote
        return max(known, key=votes.count) != self.assignor(known)

    # -- changes

    def set_matches(self, pattern: str, topics: tuple[str, ...] | None, wall_ms: int = 0) -> None:
        """Change the topics that match a regular expression."""
        self._changing(partial(self.set_matches, pattern, self.matches.get(pattern)))
        if topics is None:
            self.matches.pop(pattern, None)
        else:
            self.matches[pattern] = topics
        self.unwritten.append(consumer_records.matches_record(self.group_id, pattern, topics, wall_ms))

    def learn(self, key: EpochKey, raw: Buffer) -> None:
        if key.kind is RecordKind.MATCHES:
            self.set_matches(key.name, consumer_records.read_matches(raw))
        else:
            super().learn(key, raw)

    def tombstones(self) -> list[Pair]:
        gone = ConsumerGroup(self.group_id)
        for pattern in self.matches:
            gone.set_matches(pattern, None)
        return [*gone.unwritten, *super().tombstones()]
