"""The consumer group protocol of KIP-848: heartbeats, revocation, fencing, static members, commits with epochs."""

from __future__ import annotations

from typing import Any

from conformance.conversations import groups as classic
from conformance.conversations.configs import GROUP, change
from conformance.conversations.groups import ready
from conformance.conversations.offsets import commit, fetch
from conformance.talk import Talk, conversation
from tautolog.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from tautolog.protocol.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatRequestTopicPartitions,
)
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.describe_groups import DescribeGroupsRequest
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)

A, B, C = (letter * 22 for letter in "ABC")
"""Member ids. Since version 1 of the heartbeat, the client chooses them."""


def group(talk: Talk, suffix: str = "group") -> str:
    """A group that computes each target assignment at once, instead of one a second."""
    name, interval = talk.group(suffix), "consumer.assignment.interval.ms"
    ready(talk)
    change(talk, GROUP, name, (interval, 0, "0"))
    shown = DescribeConfigsRequest([DescribeConfigsResource(GROUP, name, [interval])], False, False)
    talk.until(lambda: talk.quietly(shown, 4, "setup"), lambda a: a.results[0].configs[0].value == "0")
    return name


def request(
    talk: Talk, name: str, member: str, epoch: int, owned: dict[str, list[int]] | None = None, **fields: Any
) -> ConsumerGroupHeartbeatRequest:
    """A heartbeat. `owned` are the partitions that the member owns, by topic."""
    parts = None
    if owned is not None:
        parts = [ConsumerGroupHeartbeatRequestTopicPartitions(talk.ids[topic], part) for topic, part in owned.items()]
    return ConsumerGroupHeartbeatRequest(name, member, epoch, topic_partitions=parts, **fields)


def beat(
    talk: Talk,
    name: str,
    member: str,
    epoch: int,
    owned: dict[str, list[int]] | None = None,
    *,
    who: str = "a",
    version: int = 1,
    **fields: Any,
) -> Any:
    """Send a heartbeat and note the answer."""
    return talk.ask(request(talk, name, member, epoch, owned, **fields), version, who)


def join(talk: Talk, name: str, member: str, *topics: str, who: str = "a", version: int = 1, **fields: Any) -> Any:
    """Join with a subscription and note the answer."""
    options: dict[str, Any] = {"subscribed_topic_names": list(topics), "rebalance_timeout_ms": 60000} | fields
    return beat(talk, name, member, 0, {}, who=who, version=version, **options)


def describe(talk: Talk, *names: str, version: int = 1) -> Any:
    """Describe groups and note the answer."""
    return talk.ask(ConsumerGroupDescribeRequest(list(names), False), version, "admin")


@conversation
def consumer_group_rebalances(talk: Talk) -> None:
    """A second member joins. The first one revokes half of its partitions, and only then the second one gets them."""
    topic, name = talk.topic(partitions=4), group(talk)
    first = join(talk, name, A, topic)
    beat(talk, name, A, first.member_epoch)
    second = join(talk, name, B, topic, who="b")
    describe(talk, name)
    beat(talk, name, A, first.member_epoch)
    beat(talk, name, A, first.member_epoch)
    beat(talk, name, A, first.member_epoch, {topic: [0, 1, 2, 3]})
    beat(talk, name, B, second.member_epoch, who="b")
    describe(talk, name, version=0)
    moved = beat(talk, name, A, first.member_epoch, {topic: [0, 1]})
    beat(talk, name, B, second.member_epoch, who="b")
    beat(talk, name, B, second.member_epoch, {topic: [2, 3]}, who="b")
    describe(talk, name)
    beat(talk, name, A, -1)
    describe(talk, name)
    beat(talk, name, A, moved.member_epoch)
    last = beat(talk, name, B, second.member_epoch, who="b")
    beat(talk, name, B, last.member_epoch, {topic: [0, 1, 2, 3]}, who="b")
    beat(talk, name, B, -1, who="b")
    describe(talk, name)


@conversation
def consumer_group_range(talk: Talk) -> None:
    """The range assignor gives the same partitions of all topics to a member."""
    one, two, name = talk.topic("one", 3), talk.topic("two", 4), group(talk)
    join(talk, name, A, one, two, server_assignor="range")
    join(talk, name, B, one, two, who="b", server_assignor="range")
    describe(talk, name)
    join(talk, name, C, one, two, who="c", server_assignor="range", instance_id="0")
    describe(talk, name)


@conversation
def consumer_group_requests_refused(talk: Talk) -> None:
    """Requests with missing or invalid fields."""
    topic, name = talk.topic(), group(talk)
    join(talk, "", A, topic)
    join(talk, name, "", topic)
    join(talk, name, "", topic, version=0)
    join(talk, name, A, topic, rebalance_timeout_ms=-1)
    join(talk, name, A)
    join(talk, name, A, subscribed_topic_names=None)
    join(talk, name, A, topic, instance_id="")
    join(talk, name, A, topic, rack_id="")
    join(talk, name, A, topic, server_assignor="sticky")
    beat(talk, name, A, 0, None, subscribed_topic_names=[topic], rebalance_timeout_ms=60000)
    beat(talk, name, A, 0, {topic: [0]}, subscribed_topic_names=[topic], rebalance_timeout_ms=60000)
    beat(talk, name, A, -3)
    beat(talk, name, "", 1)
    beat(talk, name, A, -2)
    beat(talk, name, A, 1)
    beat(talk, name, A, -1)
    beat(talk, talk.group("nobody"), A, 1)
    beat(talk, talk.group("nobody"), A, -1)


@conversation
def consumer_group_fences(talk: Talk) -> None:
    """A member with another epoch is fenced. It may repeat its last request, because the answer may be lost."""
    topic, name = talk.topic(partitions=2), group(talk)
    first = join(talk, name, A, topic).member_epoch
    beat(talk, name, A, first + 1)
    beat(talk, name, A, first - 1)
    join(talk, name, B, topic, who="b")
    beat(talk, name, A, first)
    moved = beat(talk, name, A, first, {topic: [0]}).member_epoch
    beat(talk, name, A, first)
    beat(talk, name, A, first, {topic: [0]})
    beat(talk, name, A, first, {topic: [0, 1]})
    beat(talk, name, A, moved, subscribed_topic_names=[topic], rebalance_timeout_ms=60000)
    beat(talk, name, A, moved, {topic: [0]}, subscribed_topic_names=[topic], rebalance_timeout_ms=60000)
    join(talk, name, A, topic)
    describe(talk, name)


@conversation
def consumer_group_subscriptions_change(talk: Talk) -> None:
    """A member subscribes to another topic, to a missing one, and to one that is created later."""
    one, two, name = talk.topic("one", 2), talk.topic("two", 2), group(talk)
    epoch = join(talk, name, A, one).member_epoch
    beat(talk, name, A, epoch, subscribed_topic_names=[one, two])
    epoch = beat(talk, name, A, epoch, {one: [0, 1]}).member_epoch
    beat(talk, name, A, epoch, subscribed_topic_names=[two])
    epoch = beat(talk, name, A, epoch, {two: [0, 1]}).member_epoch
    later = f"{talk.name}.later".replace("_", "-")
    epoch = beat(talk, name, A, epoch, subscribed_topic_names=[later]).member_epoch
    epoch = beat(talk, name, A, epoch, {}).member_epoch
    describe(talk, name)
    talk.topic("later", 3)
    talk.until(lambda: talk.quietly(request(talk, name, A, epoch), 1), lambda a: a.assignment is not None)
    describe(talk, name)


@conversation
def consumer_group_static_members(talk: Talk) -> None:
    """A static member leaves for a moment (epoch -2). Its next process gets the same partitions."""
    topic, name = talk.topic(partitions=4), group(talk)
    join(talk, name, A, topic, instance_id="one")
    join(talk, name, B, topic, who="b", instance_id="two")
    beat(talk, name, A, 2, instance_id="one")
    beat(talk, name, A, 2, {topic: [0, 1]}, instance_id="one")
    beat(talk, name, B, 3, {topic: []}, who="b", instance_id="two")
    describe(talk, name)
    join(talk, name, C, topic, who="c", instance_id="two")
    beat(talk, name, B, -2, who="b", instance_id="two")
    describe(talk, name)
    beat(talk, name, B, 3, who="b", instance_id="two")
    join(talk, name, C, topic, who="c", instance_id="two")
    describe(talk, name)
    beat(talk, name, B, 3, who="b", instance_id="two")
    beat(talk, name, B, 3, who="b")
    beat(talk, name, B, -1, who="b", instance_id="two")
    beat(talk, name, B, -1, who="b", instance_id="three")
    beat(talk, name, C, 3, who="c", instance_id="one")
    beat(talk, name, C, -1, who="c", instance_id="two")
    beat(talk, name, A, -1)
    describe(talk, name)


def fetch_as(talk: Talk, name: str, topic: str, member: str | None, epoch: int) -> Any:
    """Fetch a committed offset as a member and note the answer."""
    wanted = [OffsetFetchRequestTopics(topic, talk.ids[topic], [0])]
    one = OffsetFetchRequestGroup(name, member, epoch, wanted)
    return talk.ask(OffsetFetchRequest("", None, [one], False), 9)


@conversation
def consumer_group_commits(talk: Talk) -> None:
    """Commits and fetches with right and wrong epochs, of members and others."""
    topic, name = talk.topic(partitions=2), group(talk)
    commit(talk, name, topic, 1, generation=1, member=A)
    commit(talk, name, topic, 2)
    epoch = join(talk, name, A, topic).member_epoch
    for version in (8, 9, 10):
        commit(talk, name, topic, 10 + version, generation=epoch, member=A, version=version)
        commit(talk, name, topic, 5, generation=epoch + 1, member=A, version=version)
        commit(talk, name, topic, 5, generation=epoch - 1, member=A, version=version)
        commit(talk, name, topic, 5, generation=epoch, member=B, version=version)
        commit(talk, name, topic, 5, version=version)
    fetch(talk, name, {topic: [0, 1]})
    fetch_as(talk, name, topic, A, epoch)
    fetch_as(talk, name, topic, A, epoch + 1)
    fetch_as(talk, name, topic, A, epoch - 1)
    fetch_as(talk, name, topic, B, epoch)
    fetch_as(talk, name, topic, None, -1)
    fetch_as(talk, name, topic, "", epoch)
    fetch_as(talk, talk.group("nobody"), topic, A, epoch)


@conversation
def consumer_group_commits_of_old_epochs(talk: Talk) -> None:
    """A member may commit with the epoch in which it got the partition, or a later one."""
    topic, name = talk.topic(partitions=2), group(talk)
    first = join(talk, name, A, topic).member_epoch
    join(talk, name, B, topic, who="b")
    beat(talk, name, A, first)
    commit(talk, name, topic, 1, generation=first, member=A, index=1)
    moved = beat(talk, name, A, first, {topic: [0]}).member_epoch
    commit(talk, name, topic, 2, generation=first, member=A)
    commit(talk, name, topic, 3, generation=moved, member=A)
    commit(talk, name, topic, 4, generation=first, member=A, index=1)
    commit(talk, name, topic, 5, generation=moved, member=A, index=1)
    fetch(talk, name, {topic: [0, 1]})


@conversation
def consumer_groups_administered(talk: Talk) -> None:
    """List, describe and delete groups of both protocols."""
    topic, name, other = talk.topic(), group(talk), talk.group("offsets-only")
    commit(talk, other, topic, 1)
    join(talk, name, A, topic)
    for states, types in (([], []), (["stable"], []), ([], ["Consumer"]), ([], ["classic"]), (["Empty"], ["consumer"])):
        answer = talk.quietly(ListGroupsRequest(states, types), 5)
        answer.groups = [g for g in answer.groups if g.group_id in {name, other}]
        talk.note("listed", answer)
    for version in (4, 6):
        talk.ask(DescribeGroupsRequest([name, other], False), version)
    describe(talk, name, other, talk.group("nobody"), "")
    talk.ask(ConsumerGroupDescribeRequest([name], True), 1)
    talk.ask(DeleteGroupsRequest([name, other]), 2)
    beat(talk, name, A, -1)
    commit(talk, name, topic, 1)
    fetch(talk, name, {topic: [0]})
    talk.ask(DeleteGroupsRequest([name]), 2)
    describe(talk, name)


def consumer_data(topic: str, *owned: int) -> bytes:
    """The subscription of a classic consumer, with the partitions that it owns."""
    name = len(topic).to_bytes(2, "big") + topic.encode()
    partitions = b"".join(index.to_bytes(4, "big") for index in (len(owned), *owned))
    return b"\0\1" + b"\0\0\0\1" + name + b"\xff\xff\xff\xff" + b"\0\0\0\1" + name + partitions


def classic_assignment(topic: str, *indexes: int) -> bytes:
    """An assignment in the format of classic consumers."""
    name = len(topic).to_bytes(2, "big") + topic.encode()
    partitions = b"".join(index.to_bytes(4, "big") for index in (len(indexes), *indexes))
    return b"\0\1" + b"\0\0\0\1" + name + partitions + b"\xff\xff\xff\xff"


@conversation
def group_changes_its_protocol(talk: Talk) -> None:
    """A consumer with the new protocol joins a classic group, and leaves it again. The classic member works all the time."""
    topic, name = talk.topic(partitions=4), group(talk)
    member, old = classic.joined(talk, name, "c", data=consumer_data(topic))
    classic.sync(talk, name, old, member, {member: classic_assignment(topic, 0, 1, 2, 3)}, "c")
    new = join(talk, name, A, topic).member_epoch
    describe(talk, name)
    classic.beat(talk, name, old, member, "c")
    commit(talk, name, topic, 1, generation=old, member=member, who="c", index=3)
    classic.join(talk, name, "c", member, data=consumer_data(topic, 0, 1, 2, 3))
    classic.sync(talk, name, old, member, who="c")
    beat(talk, name, A, new)
    classic.beat(talk, name, old, member, "c")
    again = classic.join(talk, name, "c", member, data=consumer_data(topic, 0, 1)).generation_id
    classic.sync(talk, name, again, member, who="c")
    classic.beat(talk, name, again, member, "c")
    beat(talk, name, A, new)
    beat(talk, name, A, new, {topic: [2, 3]})
    describe(talk, name)
    classic.beat(talk, name, old, member, "c")
    classic.beat(talk, name, new, A, "a")
    classic.sync(talk, name, old, member, who="c")
    classic.join(talk, name, "d", protocols=("other",), data=consumer_data(topic))
    classic.join(talk, name, "d", kind="connect", data=consumer_data(topic))
    classic.join(talk, name, "d", data=consumer_data(topic))
    for generation in (again, again - 1, again + 1):
        commit(talk, name, topic, 5, generation=generation, member=member, who="c", version=8)
    beat(talk, name, A, -1)
    describe(talk, name)
    classic.describe(talk, name)
    classic.beat(talk, name, again, member, "c")
    last = classic.join(talk, name, "c", member, data=consumer_data(topic))
    classic.sync(talk, name, last.generation_id, member, {member: classic_assignment(topic, 0, 1, 2, 3)}, "c")
    fetch(talk, name, {topic: [0, 3]})


@conversation
def consumer_group_regular_expressions(talk: Talk) -> None:
    """The topics of a new regular expression come with a later heartbeat. Those of a known one come at once."""
    named, matching, name = talk.topic("named"), talk.topic("matching", 2), group(talk)
    other = talk.topic("other")

    def later(member: str, epoch: int) -> int:
        answer = talk.until(lambda: talk.quietly(request(talk, name, member, epoch), 1, "a"), lambda a: a.assignment)
        describe(talk, name)
        return int(answer.member_epoch)

    epoch = later(A, join(talk, name, A, named, subscribed_topic_regex=f"{matching}.*").member_epoch)
    join(talk, name, B, who="b", subscribed_topic_regex=f"{matching}.*")
    describe(talk, name)
    beat(talk, name, B, -1, who="b")
    epoch = beat(talk, name, A, epoch).member_epoch
    beat(talk, name, A, epoch, subscribed_topic_regex=f"{matching}|{other}")
    name = group(talk, "only-expression")
    join(talk, name, A, subscribed_topic_regex=f"{matching}.*")


@conversation
def consumer_group_commits_for_an_unread_topic(talk: Talk) -> None:
    """With its current epoch, a member may commit for a topic to which nobody in its group subscribes."""
    topic, other, name = talk.topic(), talk.topic("other"), group(talk)
    epoch = join(talk, name, A, topic).member_epoch
    for offset, sent in enumerate((epoch, epoch - 1, epoch + 1), 1):
        commit(talk, name, other, offset, generation=sent, member=A)
    fetch(talk, name, {other: [0]})


@conversation
def consumer_group_empty_subscription(talk: Talk) -> None:
    """Members join a new group and an existing one without any topic."""
    topic, name = talk.topic(), group(talk)
    join(talk, name, A)
    describe(talk, name)
    join(talk, name, B, topic, who="b")
    join(talk, name, C, who="c")
    join(talk, name, "D" * 22, who="d", server_assignor="range")
    describe(talk, name)
    beat(talk, name, C, -1, who="c")
    describe(talk, name)
