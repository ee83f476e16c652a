"""CreateTopics, DeleteTopics and CreatePartitions."""

from __future__ import annotations

from typing import Any

from conformance.conversations import consumer_groups, share_groups, share_records
from conformance.talk import Talk, conversation
from tautolog.protocol.messages import describe_share_group_offsets as share_offsets
from tautolog.protocol.messages.alter_share_group_offsets import AlterShareGroupOffsetsRequest
from tautolog.protocol.messages.api_versions import ApiVersionsRequest
from tautolog.protocol.messages.create_partitions import (
    CreatePartitionsAssignment,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from tautolog.protocol.messages.create_topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from tautolog.protocol.messages.delete_share_group_offsets import DeleteShareGroupOffsetsRequest
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.messages.streams_group_describe import StreamsGroupDescribeRequest
from tautolog.protocol.messages.unregister_controller import UnregisterControllerRequest
from tautolog.protocol.messages.update_features import FeatureUpdateKey, UpdateFeaturesRequest


def create(talk: Talk, *topics: CreatableTopic, version: int = 7, validate: bool = False) -> Any:
    """Create topics and note the answer without the list of all configs. Another conversation tests the configs."""
    answer = talk.quietly(CreateTopicsRequest(list(topics), 30000, validate), version)
    rows = [
        [t.name, t.error_code, bool(t.error_message), t.num_partitions, t.replication_factor, t.topic_config_error_code]
        for t in answer.topics
    ]
    talk.note(f"v{version}", sorted(rows, key=str))
    return answer


def exists(talk: Talk, name: str, partitions: int = 0) -> None:
    """Note whether a topic exists. With `partitions`, wait until it has this number of partitions."""
    ask = MetadataRequest([MetadataRequestTopic(bytes(16), name)], False, False, False)
    answer = talk.until(lambda: talk.quietly(ask, 9), lambda a: len(a.topics[0].partitions) >= partitions)
    talk.note(name, [[t.error_code, len(t.partitions)] for t in answer.topics])


def gone(talk: Talk, name: str) -> None:
    """Wait until a topic is deleted, and note this."""
    ask = MetadataRequest([MetadataRequestTopic(bytes(16), name)], False, False, False)
    answer = talk.until(lambda: talk.quietly(ask, 9), lambda a: a.topics[0].error_code != 0)
    talk.note(f"{name} is gone", answer.topics[0].error_code)


@conversation
def topics_created(talk: Talk) -> None:
    """Every version, defaults with -1, an existing topic, validate only."""
    for version in range(2, 8):
        create(talk, CreatableTopic(f"topics-created-{version}", 2, 1), version=version)
    create(talk, CreatableTopic("topics-created-default", -1, -1), version=7)
    create(talk, CreatableTopic("topics-created-default", 1, 1))
    create(talk, CreatableTopic("topics-created-validated", 1, 1), validate=True)
    exists(talk, "topics-created-default", 1)
    exists(talk, "topics-created-validated")
    create(talk, CreatableTopic("topics-created-twice", 1, 1), CreatableTopic("topics-created-twice", 1, 1))


@conversation
def topics_refused(talk: Talk) -> None:
    """Invalid names, partition counts, replication factors, configs and assignments."""
    for name in ("", ".", "..", "a b", "x" * 250, "ä"):
        create(talk, CreatableTopic(name, 1, 1))
    create(talk, CreatableTopic("topics-refused-a", 0, 1))
    create(talk, CreatableTopic("topics-refused-a", -2, 1))
    create(talk, CreatableTopic("topics-refused-a", 1, 0))
    create(talk, CreatableTopic("topics-refused-a", 1, 2))
    create(talk, CreatableTopic("topics-refused-a", 1, 1, [], [CreatableTopicConfig("no.such.config", "1")]))
    create(talk, CreatableTopic("topics-refused-a", 1, 1, [], [CreatableTopicConfig("retention.ms", "soon")]))
    create(talk, CreatableTopic("topics-refused-a", 1, 1, [], [CreatableTopicConfig("retention.ms", "-2")]))
    create(talk, CreatableTopic("topics-refused-a", 1, 1, [], [CreatableTopicConfig("cleanup.policy", "burn")]))
    create(talk, CreatableTopic("topics-refused-a", 1, 1, [], [CreatableTopicConfig("retention.ms", None)]))
    create(talk, CreatableTopic("topics-refused-a", 1, 1, [CreatableReplicaAssignment(0, [1])]))
    create(talk, CreatableTopic("topics-refused-a", -1, -1, [CreatableReplicaAssignment(0, [99])]))
    create(talk, CreatableTopic("topics-refused-a", -1, -1, [CreatableReplicaAssignment(0, [1, 1])]))
    create(talk, CreatableTopic("topics-refused-a", -1, -1, [CreatableReplicaAssignment(1, [1])]))
    create(talk, CreatableTopic("topics-refused-a", -1, -1, [CreatableReplicaAssignment(0, [])]))
    create(talk, CreatableTopic("topics-refused-a", 100_001, 1))
    exists(talk, "topics-refused-a")
    create(
        talk,
        CreatableTopic(
            "topics-refused-assigned", -1, -1, [CreatableReplicaAssignment(0, [1]), CreatableReplicaAssignment(1, [1])]
        ),
    )


@conversation
def topics_colliding(talk: Talk) -> None:
    """Names collide if they differ only in '.' and '_', because metric names do not distinguish these."""
    create(talk, CreatableTopic("topics.colliding_x", 1, 1))
    create(talk, CreatableTopic("topics_colliding.x", 1, 1))


@conversation
def topics_deleted(talk: Talk) -> None:
    """By name in every version, by id, twice, unknown, both at once."""
    for version in range(1, 7):
        topic = talk.topic(f"v{version}")
        talk.ask(
            DeleteTopicsRequest([DeleteTopicState(topic, bytes(16))], [topic, "topics-deleted-unknown"], 30000), version
        )
        gone(talk, topic)
    topic = talk.topic("by-id")
    state = DeleteTopicState(None, talk.ids[topic])
    talk.ask(DeleteTopicsRequest([state], [], 30000), 6)
    talk.ask(DeleteTopicsRequest([state], [], 30000), 6)
    topic = talk.topic("both")
    talk.ask(DeleteTopicsRequest([DeleteTopicState(topic, talk.ids[topic])], [], 30000), 6)
    talk.ask(
        DeleteTopicsRequest([DeleteTopicState(topic, bytes(16)), DeleteTopicState(topic, bytes(16))], [], 30000), 6
    )
    exists(talk, topic)


@conversation
def topic_created_anew(talk: Talk) -> None:
    """A topic that is deleted and created again has another id and an empty log."""
    from conformance.batches import batch
    from conformance.conversations.producing import produce
    from conformance.conversations.timestamps import lookup

    topic = talk.topic()
    produce(talk, topic, batch(b"a", b"b"))
    old = talk.ids[topic]
    talk.quietly(DeleteTopicsRequest([DeleteTopicState(topic, bytes(16))], [], 30000), 6)
    wanted = CreateTopicsRequest([CreatableTopic(topic, 1, 1)], 30000, False)
    answer = talk.until(lambda: talk.quietly(wanted, 7), lambda a: a.topics[0].error_code == 0)
    talk.note("another id", answer.topics[0].topic_id != old)
    talk.ids[topic] = answer.topics[0].topic_id
    talk.until(
        lambda: talk.quietly(MetadataRequest([MetadataRequestTopic(bytes(16), topic)], False, False, False), 9),
        lambda a: a.topics[0].error_code == 0 and a.topics[0].partitions[0].leader_id == 1,
    )
    ends = ListOffsetsRequest(-1, 0, [ListOffsetsTopic(topic, [ListOffsetsPartition(0, -1, -1)])])
    talk.until(lambda: talk.quietly(ends, 7), lambda a: a.topics[0].partitions[0].error_code == 0)
    lookup(talk, topic, -1)


@conversation
def partitions_created(talk: Talk) -> None:
    """More, fewer, equal and too many partitions, an unknown topic, assignments, validate only."""
    topic = talk.topic(partitions=2)

    def grow(
        name: str, count: int, assigned: list[list[int]] | None = None, *, validate: bool = False, version: int = 3
    ) -> None:
        given = None if assigned is None else [CreatePartitionsAssignment(ids) for ids in assigned]
        talk.ask(CreatePartitionsRequest([CreatePartitionsTopic(name, count, given)], 30000, validate), version)

    for version in range(4):
        grow(topic, 3 + version, version=version)
    grow(topic, 6)
    grow(topic, 5)
    grow(topic, 0)
    grow(topic, -1)
    grow(topic, 8, validate=True)
    grow("partitions-created-nowhere", 3)
    grow(topic, 7, [[1]])
    grow(topic, 8, [[9]])
    grow(topic, 9, [[1]])
    grow(topic, 8, [[]])
    exists(talk, topic, 7)
    same = CreatePartitionsTopic(topic, 9, None)
    talk.ask(CreatePartitionsRequest([same, same], 30000, False), 3)


@conversation
def features_updated(talk: Talk) -> None:
    """The current level is accepted. One level that is refused stops the whole request."""
    current = {"eligible.leader.replicas.version": 1, "metadata.version": 33}
    lower = {"eligible.leader.replicas.version": 0}
    for version in range(3):
        for levels in (current, lower, {"metadata.version": 99}, current | {"nonsense": 1}, {}):
            updates = [FeatureUpdateKey(name, level) for name, level in levels.items()]
            for only_validated in (False, True)[: version + 1]:
                talk.ask(UpdateFeaturesRequest(30000, updates, only_validated), version)


@conversation
def feature_switched_off(talk: Talk) -> None:
    """Members of KIP-848 cannot join while `group.version` is 0. The type of an update must fit its direction."""
    name, group, upgrade, downgrade = "group.version", consumer_groups.group(talk), 1, 2

    def levels() -> list[int]:
        answer = talk.quietly(ApiVersionsRequest("talk", "1.0"), 4)
        return [feature.max_version_level for feature in answer.finalized_features if feature.name == name]

    for level, kinds, wanted in ((0, (9, upgrade, downgrade), []), (1, (downgrade, upgrade), [1])):
        for only_validated in (True, False):
            talk.note("levels", levels())
            for kind in kinds:
                talk.ask(UpdateFeaturesRequest(30000, [FeatureUpdateKey(name, level, False, kind)], only_validated), 2)
        talk.until(levels, wanted.__eq__)
        body = consumer_groups.request(talk, group, consumer_groups.A, 1)
        talk.note("heartbeat", talk.quietly(body, 1).error_code)


def set_levels(talk: Talk, levels: dict[str, int]) -> None:
    """Switch features on or off, and wait until the broker uses the new levels."""

    def current() -> dict[str, int]:
        answer = talk.quietly(ApiVersionsRequest("talk", "1.0"), 4)
        found = {feature.name: feature.max_version_level for feature in answer.finalized_features}
        return {name: found.get(name, 0) for name in levels}

    updates = [FeatureUpdateKey(name, level, False, 1 if level else 2) for name, level in levels.items()]
    talk.ask(UpdateFeaturesRequest(30000, updates, False), 2)
    talk.until(current, levels.__eq__)


@conversation
def group_features_switched_off(talk: Talk) -> None:
    """Level 0 refuses the other requests of these groups, too. It also ends the share sessions."""
    group = share_records.Group(talk, share_records.filled(talk, 1))
    member, name = share_records.Member(group, "a"), group.name
    member.fetch()
    levels = {"group.version": 1, "share.version": 2, "streams.version": 1}
    set_levels(talk, dict.fromkeys(levels, 0))
    try:
        member.fetch(epoch=1, max_wait_ms=0)
        member.answer((0, 0, [share_records.ACCEPT]), epoch=1)
        share_records.Member(group, "b").fetch(max_wait_ms=0)
        share_groups.describe(talk, name, "")
        consumer_groups.describe(talk, name)
        talk.ask(StreamsGroupDescribeRequest([name], False), 0)
        wanted = share_offsets.DescribeShareGroupOffsetsRequestGroup(name, None)
        talk.ask(share_offsets.DescribeShareGroupOffsetsRequest([wanted]), 1)
        talk.ask(AlterShareGroupOffsetsRequest(name, []), 0)
        talk.ask(DeleteShareGroupOffsetsRequest(name, []), 0)
    finally:
        set_levels(talk, levels)
    member.fetch(epoch=1, max_wait_ms=0)
    share_records.Member(group, "c").fetch()


@conversation
def controller_unregistered(talk: Talk) -> None:
    """The active controller and an unknown one cannot be unregistered."""
    for node_id in (1, 7):
        talk.ask(UnregisterControllerRequest(node_id), 0)
