"""The members that the operator plays, and the topics to which they subscribe."""

from __future__ import annotations

from enum import StrEnum
from typing import Any, Final

import attrs

from tautolog.campaign.swarm.operators.zombies import Zombies
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.join_group import JoinGroupRequestProtocol
from tautolog.protocol.messages.sync_group import SyncGroupRequestAssignment
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim import requests
from tautolog.sim.clients.scripts import Script

PERCENT: Final = 10_000
"""`Stream.happens` counts in millionths."""
GONE: Final = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_INSTANCE_ID, ErrorCode.GROUP_ID_NOT_FOUND)
"""The errors that tell a member that it no longer belongs to the group."""
INSTANCE_IDS: Final = ("first", "second")
_MAX_PARTITIONS: Final = 3


class GroupProtocol(StrEnum):
    """The protocol of a member. Its value is the type of a group that has such members."""

    CLASSIC = "classic"
    CONSUMER = "consumer"
    STREAMS = "streams"


@attrs.define(eq=False)
class BadMember:
    """What a member knows."""

    member_id: str
    instance_id: str | None
    protocol: GroupProtocol
    is_stubborn: bool = False
    epoch: int = 0
    """It is 0 until the member has joined. That of a classic member is its generation."""
    session_timeout_ms: int = 0
    rebalance_timeout_ms: int = 0
    topics: list[str] = attrs.field(factory=list)
    owned: list[TopicPartition] = attrs.field(factory=list)

    # Only a thread of Kafka Streams uses these.
    active_tasks: list[Any] = attrs.field(factory=list)
    standby_tasks: list[Any] = attrs.field(factory=list)

    # Only a classic member uses these.
    assignors: list[JoinGroupRequestProtocol] = attrs.field(factory=list)
    chosen_assignor: str | None = None
    """The assignor of its generation."""
    must_join: bool = True
    assignments: list[SyncGroupRequestAssignment] | None = None
    """What the member sends in SyncGroup, if that is its next request. Only the leader's list has entries."""
    waits_until_ms: int = 0
    """Until when it waits for the response to a JoinGroup or SyncGroup."""


class Group:
    """The members that are alive. The group and its own topic have the name of the `operator`, which sends requests."""

    def __init__(self, operator: Zombies) -> None:
        self.operator = operator
        self.name = operator.name
        self.members: list[BadMember] = []
        self.short_session_ms = int(operator.cluster.settings.get("group.min.session.timeout.ms", 6000))
        self.long_session_ms = 10 * self.short_session_ms

    def forget(self, member: BadMember) -> None:
        """Stop playing a member. The coordinator is not told."""
        self.members = [other for other in self.members if other is not member]

    def is_waiting(self, member: BadMember) -> bool:
        """Whether a member waits for the response to a JoinGroup or SyncGroup."""
        return member.waits_until_ms > self.operator.now_ms

    def subscribe(self, member: BadMember) -> None:
        """Choose the topics of a member, at least one."""
        topics = [*self.operator.cluster.topics, self.name]
        member.topics = self.operator.stream.some(topics, 75 * PERCENT) or topics

    def partitions(self) -> list[TopicPartition]:
        """The partitions of the workload, and those of the group's own topic that a random broker knows."""
        image = self.operator.image()
        own_topic = image.topics.get(self.name) if image else None
        counts = dict(self.operator.cluster.topics)
        counts[self.name] = len(own_topic.partitions) if own_topic else 0
        return [(topic, index) for topic, count in counts.items() for index in range(count)]

    def change_topic(self) -> Script[None]:
        """Create the group's own topic, add a partition or delete it, so that the assignments must change."""
        operator = self.operator
        count = sum(topic == self.name for topic, _ in self.partitions())
        body: Message
        if not count:
            body = requests.create_topic(self.name, 1)
        elif count >= _MAX_PARTITIONS or operator.stream.happens(30 * PERCENT):
            body = requests.delete_topic(self.name)
        else:
            body = requests.create_partitions(self.name, count + 1)
        yield from operator.ask(operator.any_broker(), body)
