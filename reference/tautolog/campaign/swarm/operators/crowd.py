"""Plays the members of one group at the same time, with the classic protocol, that of KIP-848, or both.

They wait in the same rebalance, replace each other as static members, lose answers, and use wrong epochs and instance ids. Some die, and some
stay alive but never join again or never revoke a partition.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

import attrs

from tautolog.campaign.swarm.operators.operator import Scene, error_of
from tautolog.campaign.swarm.operators.zombies import Zombies
from tautolog.core.errors import ErrorCode
from tautolog.core.groups.classic.subscription import read_assignment, write_assignment
from tautolog.core.messages import offset_commit as committing
from tautolog.core.messages import offset_delete as deleting
from tautolog.core.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatRequestTopicPartitions,
)
from tautolog.core.messages.delete_groups import DeleteGroupsRequest
from tautolog.core.messages.heartbeat import HeartbeatRequest
from tautolog.core.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from tautolog.core.messages.leave_group import LeaveGroupRequest, MemberIdentity
from tautolog.core.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment
from tautolog.core.topic_partition import TopicPartition
from tautolog.sim.choices import Stream
from tautolog.sim.clients.protocol import Subscription, write_subscription
from tautolog.sim.clients.scripts import Script

_MOST_MEMBERS: Final = 3
_PROTOCOLS: Final = (*[["range"], ["sticky", "range"], ["range", "sticky"]] * 3, ["sticky"])
_INSTANCE_IDS: Final = (None, None, None, "first", "first", "second")
_GONE: Final = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_INSTANCE_ID, ErrorCode.GROUP_ID_NOT_FOUND)


@attrs.define(eq=False)
class _Member:
    """What a member knows. The `epoch` of a classic member is its generation."""

    member_id: str
    instance_id: str | None
    classic: bool
    stubborn: bool
    epoch: int = 0
    topics: list[str] = attrs.field(factory=list)
    protocols: list[JoinGroupRequestProtocol] = attrs.field(factory=list)
    owned: list[TopicPartition] = attrs.field(factory=list)
    chosen: str | None = None
    """The protocol of its generation."""
    joins: bool = True
    shares: list[SyncGroupRequestAssignment] | None = None
    """What it sends in SyncGroup, if that is its next request."""
    waits_until_ms: int = 0


class Crowd(Zombies):
    """Its name is also that of its group. From time to time, the share of classic members changes."""

    name = "crowd"

    def __init__(self, scene: Scene, stream: Stream) -> None:
        super().__init__(scene, stream)
        self._members: list[_Member] = []
        self._steps, self._classic_ppm = 0, stream.pick([0, 1_000_000])
        self._session_ms = int(scene.settings.get("group.min.session.timeout.ms", 6000))
        self._rebalance_ms = stream.pick([60, 60, 150, 2 * self._session_ms])

    def step(self) -> Script[None]:
        """Let one member act."""
        stream = self.stream
        broker = yield from self.locate(self.name)
        if broker is None:
            return
        if not self._steps % 40:
            self._classic_ppm = stream.pick(
                [0, 0, 600_000, 1_000_000] if self._classic_ppm else [1_000_000] * 3 + [600_000]
            )
            yield from self._disband(broker)
        self._steps += 1
        if not self._members or (len(self._members) < _MOST_MEMBERS and stream.happens(200_000)):
            classic = stream.happens(self._classic_ppm)
            member_id = "" if classic else f"member-{self._steps}"
            self._members.append(_Member(member_id, stream.pick(_INSTANCE_IDS), classic, stream.happens(120_000)))
        member = stream.pick([one for one in self._members if one.waits_until_ms <= self.now_ms] or self._members)
        roll = stream.below(100)
        if roll < 7:
            yield from self.repeat()
        elif member.waits_until_ms > self.now_ms and roll > 15:
            return
        elif roll < 70 or not member.epoch:
            yield from (self._classic if member.classic else self._heartbeat)(broker, member)
        elif roll < 82:
            yield from self._commit(broker, member)
        elif roll < 94:
            yield from self._pretend(broker, member)
        else:
            yield from self._leave(broker, member)

    def _disband(self, broker: int) -> Script[None]:
        """Sometimes remove all members, also the dead ones. The next ones find the offsets of an empty group, or no group."""
        node = self.scene.node(broker)
        members = getattr(node and node.groups.groups.get(self.name), "members", {})
        if members and self.stream.happens(700_000):
            self._members = []
            yield from self.send(broker, LeaveGroupRequest(self.name, "", list(map(MemberIdentity, members))), 3)
            if self.stream.happens(200_000):
                yield from self.send(broker, DeleteGroupsRequest([self.name]))

    def _pretend(self, broker: int, member: _Member) -> Script[None]:
        """Send a request with another epoch or instance id. The member does not learn the answer."""
        stream, other = self.stream, attrs.evolve(member)
        if stream.happens(700_000):
            other.epoch = max(1, member.epoch + stream.pick([-1, -1, -2, 1]))
        else:
            other.instance_id = stream.pick(["first", "second"])
        other.joins, other.shares = False, stream.pick([None, []])
        yield from stream.pick([self._commit, self._classic if member.classic else self._heartbeat])(broker, other)

    def _partitions(self) -> list[TopicPartition]:
        return [(topic, index) for topic, count in self.scene.topics.items() for index in range(count)]

    def _commit(self, broker: int, member: _Member) -> Script[None]:
        stream = self.stream
        topic, index = stream.pick([*member.owned, stream.pick(self._partitions())])
        part = committing.OffsetCommitRequestPartition(index, self._steps)
        topics = [committing.OffsetCommitRequestTopic(topic, partitions=[part])]
        sender = (-1, "", None) if stream.happens(100_000) else (member.epoch, member.member_id, member.instance_id)
        yield from self.send(broker, committing.OffsetCommitRequest(self.name, *sender, topics=topics), 9, 9)
        if stream.happens(150_000):
            deleted = deleting.OffsetDeleteRequestTopic(topic, [deleting.OffsetDeleteRequestPartition(index)])
            yield from self.send(broker, deleting.OffsetDeleteRequest(self.name, [deleted]))

    def _leave(self, broker: int, member: _Member) -> Script[None]:
        """Leave, leave for a moment, or die."""
        self._forget(member)
        if self.stream.happens(250_000):
            return
        if member.classic:
            member_id = "" if member.instance_id and self.stream.below(2) else member.member_id
            leavers = [MemberIdentity(member_id, member.instance_id)]
            yield from self.send(broker, LeaveGroupRequest(self.name, member.member_id, leavers))
        else:
            epoch = self.stream.pick([-1, -2, -2]) if member.instance_id else -1
            yield from self.send(
                broker, ConsumerGroupHeartbeatRequest(self.name, member.member_id, epoch, member.instance_id)
            )

    def _forget(self, member: _Member) -> None:
        self._members = [other for other in self._members if other is not member]

    def _subscribe(self, member: _Member) -> None:
        member.topics = self.stream.some(list(self.scene.topics), 800_000) or list(self.scene.topics)

    # KIP-848

    def _heartbeat(self, broker: int, member: _Member) -> Script[None]:
        stream, image = self.stream, self.image()
        if image is None or not self.scene.topics.keys() <= image.topics.keys():
            return
        ids = {name: image.topics[name].topic_id for name in self.scene.topics}
        body = ConsumerGroupHeartbeatRequest(self.name, member.member_id, member.epoch, member.instance_id)
        if not member.epoch or stream.happens(150_000):
            self._subscribe(member)
            body.subscribed_topic_names, body.rebalance_timeout_ms = member.topics, self._rebalance_ms
            body.server_assignor = stream.pick([None, "range", "uniform"])
        if not member.epoch or stream.happens(750_000):
            owned = [ConsumerGroupHeartbeatRequestTopicPartitions(ids[name], [index]) for name, index in member.owned]
            body.topic_partitions = owned
        answer = yield from self.send(broker, body)
        error = error_of(answer)
        if error == ErrorCode.FENCED_MEMBER_EPOCH:
            member.epoch, member.owned = 0, []
        elif error in _GONE or error == ErrorCode.UNRELEASED_INSTANCE_ID:
            self._forget(member)
        elif not error and stream.happens(900_000):  # else the answer is lost
            member.epoch = answer.member_epoch
            if answer.assignment is not None:
                given = {one.topic_id: one.partitions for one in answer.assignment.topic_partitions}
                kept = member.owned if member.stubborn else []
                member.owned = [
                    one for one in self._partitions() if one in kept or one[1] in given.get(ids[one[0]], ())
                ]

    # the classic protocol

    def _classic(self, broker: int, member: _Member) -> Script[None]:
        stream, sender = self.stream, (self.name, member.epoch, member.member_id, member.instance_id)
        if member.shares is not None and not (member.stubborn and stream.happens(700_000)):
            member.waits_until_ms, shares, member.shares = self.now_ms + self._session_ms, member.shares, None
            body = SyncGroupRequest(*sender, "consumer", member.chosen, shares)
            yield from self.post(broker, body, partial(self._synced, member), 3)
        elif not member.epoch or (not member.stubborn and (member.joins or stream.happens(80_000))):
            if not member.protocols or stream.happens(300_000):
                self._subscribe(member)
                metadata = write_subscription(Subscription(member.topics, stream.pick([[], member.owned])))
                member.protocols = [JoinGroupRequestProtocol(name, metadata) for name in stream.pick(_PROTOCOLS)]
            member.waits_until_ms = self.now_ms + self._session_ms
            timeouts = self._session_ms, self._rebalance_ms
            join = JoinGroupRequest(self.name, *timeouts, *sender[2:], "consumer", member.protocols)
            yield from self.post(broker, join, partial(self._joined, member), 5 if member.instance_id else 1)
        else:
            self._refused(member, (yield from self.send(broker, HeartbeatRequest(*sender), 3)))

    def _refused(self, member: _Member, answer: Any) -> bool:
        error, member.waits_until_ms = error_of(answer), 0
        member.joins = bool(error)
        if error in _GONE:
            self._forget(member)
        elif error == ErrorCode.INCONSISTENT_GROUP_PROTOCOL:
            member.protocols = []
        return bool(error)

    def _joined(self, member: _Member, answer: Any) -> None:
        if not self._refused(member, answer):
            count, partitions = len(answer.members), self._partitions()
            member.member_id, member.epoch, member.chosen = answer.member_id, answer.generation_id, answer.protocol_name
            member.shares = [
                SyncGroupRequestAssignment(one.member_id, write_assignment(0, partitions[number::count]))
                for number, one in enumerate(answer.members)
            ]
        elif error_of(answer) == ErrorCode.MEMBER_ID_REQUIRED:
            member.member_id = answer.member_id

    def _synced(self, member: _Member, answer: Any) -> None:
        if not self._refused(member, answer):
            member.owned = read_assignment(bytes(answer.assignment))
