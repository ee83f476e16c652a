"""The members of share groups (KIP-932): heartbeats, epochs, groups of other types with the same name, start offsets."""

from __future__ import annotations

from typing import Any

from conformance.conversations import consumer_groups
from conformance.conversations import groups as classic
from conformance.conversations.configs import GROUP, change
from conformance.conversations.offsets import commit, fetch
from conformance.talk import Talk, conversation
from tautolog.protocol.messages import alter_share_group_offsets as alter
from tautolog.protocol.messages import describe_share_group_offsets as offsets
from tautolog.protocol.messages import offset_delete
from tautolog.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.delete_share_group_offsets import (
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic,
)
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.messages.share_group_describe import ShareGroupDescribeRequest
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

A, B = "A" * 22, "B" * 22
"""Member ids. The client chooses them."""


def group(talk: Talk, suffix: str = "group") -> str:
    """A share group that computes each target assignment at once, instead of one a second."""
    name, interval = talk.group(suffix), "share.assignment.interval.ms"
    classic.ready(talk)
    change(talk, GROUP, name, (interval, 0, "0"))
    shown = DescribeConfigsRequest([DescribeConfigsResource(GROUP, name, [interval])], False, False)
    talk.until(lambda: talk.quietly(shown, 4, "setup"), lambda a: a.results[0].configs[0].value == "0")
    return name


def beat(talk: Talk, name: str, member: str, epoch: int, *topics: str, who: str = "a", rack: str | None = None) -> Any:
    """Send a heartbeat and note the answer."""
    return talk.ask(ShareGroupHeartbeatRequest(name, member, epoch, rack, list(topics) or None), 1, who)


def settled(talk: Talk, name: str, *partitions: int) -> None:
    """Wait until members have these numbers of partitions. Their state must be initialized first."""
    epochs: dict[str, int] = {}

    def members() -> Any:
        """Let each member send a heartbeat, and return the group."""
        found = talk.quietly(ShareGroupDescribeRequest([name], False), 1, "admin").groups[0]
        for member in found.members:
            epoch = epochs.get(member.member_id, member.member_epoch)
            answer = talk.quietly(ShareGroupHeartbeatRequest(name, member.member_id, epoch), 1, member.client_id)
            epochs[member.member_id] = answer.member_epoch
        return found

    def counts(found: Any) -> list[int]:
        return sorted(sum(len(t.partitions) for t in m.assignment.topic_partitions) for m in found.members)

    talk.until(
        members, lambda found: counts(found) == sorted(partitions) and found.group_epoch == found.assignment_epoch
    )


def describe(talk: Talk, *names: str) -> Any:
    """Describe groups and note the answer."""
    return talk.ask(ShareGroupDescribeRequest(list(names), False), 1, "admin")


@conversation
def share_group_members(talk: Talk) -> None:
    """Two members share one partition. Both get it, and the epochs increase with each change."""
    topic, name = talk.topic(), group(talk)
    first = beat(talk, name, A, 0, topic)
    settled(talk, name, 1)
    describe(talk, name)
    beat(talk, name, A, first.member_epoch)
    beat(talk, name, A, first.member_epoch + 1, topic)
    beat(talk, name, B, 0, topic, who="b", rack="r")
    settled(talk, name, 1, 1)
    describe(talk, name)
    beat(talk, name, B, -1, who="b")
    describe(talk, name)
    settled(talk, name, 1)
    beat(talk, name, A, -1)
    beat(talk, name, A, -1)
    describe(talk, name)
    beat(talk, name, A, 0, topic)
    describe(talk, name)


@conversation
def share_group_many_partitions(talk: Talk) -> None:
    """Members share the partitions evenly. If there are more members than partitions, members have the same partition."""
    topic, name = talk.topic(partitions=4), group(talk)
    for letter, counts in zip(
        "ABCDEF", ([4], [2, 2], [1, 1, 2], [1] * 4, [1, 1, 2, 2, 2], [1, 1, 1, 1, 2, 2]), strict=True
    ):
        talk.quietly(ShareGroupHeartbeatRequest(name, letter * 22, 0, None, [topic]), 1, letter)
        settled(talk, name, *counts)
        talk.note("partitions of the members", counts)


@conversation
def share_group_subscriptions_change(talk: Talk) -> None:
    """A member subscribes to another topic, and to one that is created later."""
    one, two, name = talk.topic("one"), talk.topic("two"), group(talk)
    later = f"{talk.name}.later".replace("_", "-")
    beat(talk, name, A, 0, one)
    settled(talk, name, 1)
    beat(talk, name, B, 0, one, two, who="b")
    settled(talk, name, 1, 2)
    epoch = describe(talk, name).groups[0].assignment_epoch
    beat(talk, name, B, epoch, later, who="b")
    describe(talk, name)
    talk.topic("later")
    settled(talk, name, 1, 1)
    describe(talk, name)


@conversation
def share_group_requests_refused(talk: Talk) -> None:
    """Requests with missing or invalid fields, and with wrong epochs."""
    topic, name = talk.topic(), group(talk)
    beat(talk, "", A, 0, topic)
    beat(talk, name, A, 0, topic, rack="")
    beat(talk, name, A, 0)
    talk.ask(ShareGroupHeartbeatRequest(name, A, 0, None, []), 1)
    beat(talk, name, A, -2)
    beat(talk, name, A, 1)
    beat(talk, name, A, -1)
    epoch = beat(talk, name, A, 0, topic).member_epoch
    beat(talk, name, B, epoch)
    beat(talk, name, B, -1)
    beat(talk, name, A, epoch + 7)
    settled(talk, name, 1)
    for known in (epoch - 1, epoch, epoch + 1, epoch + 2):
        beat(talk, name, A, known)
    describe(talk, "", talk.group("nobody"))


@conversation
def share_group_beside_other_types(talk: Talk) -> None:
    """Requests for a group of another type are refused. All types are listed and deleted in the same way."""
    topic, name = talk.topic(), group(talk)
    other, offsets_only = consumer_groups.group(talk, "consumer"), talk.group("offsets-only")
    beat(talk, name, A, 0, topic)
    settled(talk, name, 1)
    consumer_groups.join(talk, other, A, topic)
    commit(talk, offsets_only, topic, 1)
    classic.join(talk, name, "c")
    classic.join(talk, name, "c", A)
    classic.sync(talk, name, 1, A, who="c")
    classic.beat(talk, name, 1, A, "c")
    classic.leave(talk, name, (A, None))
    consumer_groups.join(talk, name, B, topic)
    consumer_groups.beat(talk, name, A, 1)
    consumer_groups.beat(talk, name, A, -1)
    for version in (8, 9):
        commit(talk, name, topic, 1, version=version)
        commit(talk, name, topic, 1, generation=1, member=A, version=version)
    fetch(talk, name, {topic: [0]})
    part = offset_delete.OffsetDeleteRequestPartition(0)
    talk.ask(offset_delete.OffsetDeleteRequest(name, [offset_delete.OffsetDeleteRequestTopic(topic, [part])]), 0)
    beat(talk, other, A, 0, topic)
    beat(talk, other, A, 1)
    beat(talk, other, A, -1)
    beat(talk, offsets_only, A, 0, topic)
    classic.describe(talk, name)
    talk.ask(ConsumerGroupDescribeRequest([name], False), 1)
    describe(talk, other, offsets_only)
    for states, types in (([], []), (["stable"], []), ([], ["Share"]), ([], ["classic"]), (["Empty"], ["share"])):
        answer = talk.quietly(ListGroupsRequest(states, types), 5)
        answer.groups = [g for g in answer.groups if g.group_id in {name, other, offsets_only}]
        talk.note("listed", answer)
    talk.ask(DeleteGroupsRequest([name, other, offsets_only]), 2)
    beat(talk, name, A, -1)
    classic.join(talk, name, "c")
    consumer_groups.join(talk, name, B, topic)
    talk.ask(DeleteGroupsRequest([name]), 2)
    describe(talk, name)


def alter_offsets(talk: Talk, name: str, places: dict[str, dict[int, int]]) -> Any:
    """Change start offsets and note the answer."""
    topics = [
        alter.AlterShareGroupOffsetsRequestTopic(
            topic, [alter.AlterShareGroupOffsetsRequestPartition(*item) for item in parts.items()]
        )
        for topic, parts in places.items()
    ]
    return talk.ask(alter.AlterShareGroupOffsetsRequest(name, topics), 0)


def describe_offsets(talk: Talk, name: str, places: dict[str, list[int]] | None, version: int = 1) -> Any:
    """Describe start offsets and note the answer."""
    topics = None
    if places is not None:
        topics = [offsets.DescribeShareGroupOffsetsRequestTopic(*item) for item in places.items()]
    group = offsets.DescribeShareGroupOffsetsRequestGroup(name, topics)
    return talk.ask(offsets.DescribeShareGroupOffsetsRequest([group]), version)


def delete_offsets(talk: Talk, name: str, *topics: str) -> Any:
    """Delete the state of topics and note the answer."""
    named = [DeleteShareGroupOffsetsRequestTopic(topic) for topic in topics]
    return talk.ask(DeleteShareGroupOffsetsRequest(name, named), 0)


@conversation
def share_group_offsets(talk: Talk) -> None:
    """Describe, change and delete the start offsets of a group. They can change only while it has no members."""
    topic, other, name = talk.topic(partitions=2), talk.topic("other"), group(talk)
    describe_offsets(talk, name, None)
    describe_offsets(talk, name, {topic: [0, 1], "missing": [0]})
    delete_offsets(talk, name, topic)
    beat(talk, name, A, 0, topic)
    settled(talk, name, 2)
    alter_offsets(talk, name, {topic: {0: 5}})
    delete_offsets(talk, name, topic)
    describe_offsets(talk, name, None)
    beat(talk, name, A, -1)
    alter_offsets(talk, name, {topic: {0: 5, 7: 1}, "missing": {0: 0}, other: {0: 3}})
    for version in (0, 1):
        describe_offsets(talk, name, {topic: [0, 1], other: [0]}, version)
    describe_offsets(talk, name, None)
    delete_offsets(talk, name, topic, "missing", topic)
    describe_offsets(talk, name, None)
    delete_offsets(talk, name, topic)
    alter_offsets(talk, "", {topic: {0: 5}})
    delete_offsets(talk, "", topic)
    alter_offsets(talk, name, {})
    alter_offsets(talk, talk.group("new"), {topic: {1: 2}})
    describe(talk, talk.group("new"))
    describe_offsets(talk, talk.group("new"), None)
