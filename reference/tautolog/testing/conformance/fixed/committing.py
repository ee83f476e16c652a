"""The fixed tests of committed offsets."""

from __future__ import annotations

from tautolog.protocol.messages import offset_delete
from tautolog.protocol.messages.offset_commit import OffsetCommitRequestPartition
from tautolog.sim import requests
from tautolog.testing.conformance.fixed.definition import fixed_test
from tautolog.testing.conformance.fixed.group import Group
from tautolog.testing.conformance.fixed.probe import NAME, BrokerProbe
from tautolog.testing.conformance.fixed.topic import OwnTopic
from tautolog.testing.stateful.background.swarm.members import changed_commit


@fixed_test(FindCoordinator=0, OffsetCommit=2, OffsetFetch=1)
def commit_without_member(kafka: BrokerProbe) -> None:
    """A consumer with assign(), or a tool that resets offsets, can commit. The last commit counts, also a lower one."""
    topic, group = OwnTopic(kafka), Group(kafka)
    topic.write(3)
    for offset in (3, 1, 0):
        group.commit(topic, offset)
        group.expect_offset(topic, offset)
    Group(kafka, "new").expect_offset(topic, None)


@fixed_test(FindCoordinator=0, OffsetCommit=2, OffsetFetch=2)
def offsets_of_a_group(kafka: BrokerProbe) -> None:
    """Each group has its own offset for each partition, and OffsetFetch without topics lists them all."""
    orders, events = OwnTopic(kafka, partitions=2), OwnTopic(kafka, "events")
    group, other = Group(kafka), Group(kafka, "billing-2")
    wanted = {(orders, 0): 1, (orders, 1): 2, (events, 0): 3}
    for topic, partition in wanted:
        topic.write(4, partition)
    request = requests.commit_offset(group.real_name, orders.real_name, 1)
    request.topics[0].partitions.append(OffsetCommitRequestPartition(1, 2))
    request.topics += requests.commit_offset(group.real_name, events.real_name, 3).topics
    group.ask(request)
    other.commit(orders, 4)
    other.expect_offset(orders, None, 1)
    for (topic, partition), offset in wanted.items():
        group.expect_offset(topic, offset, partition)
    listed = sorted(
        (entry.name.removeprefix(kafka.prefix), result.partition_index, result.committed_offset)
        for entry in group.fetch(None).topics
        for result in entry.partitions
        if result.committed_offset >= 0
    )
    kafka.expect(
        "lost-commit", "the list of all offsets", listed, [("events", 0, 3), ("orders", 0, 1), ("orders", 1, 2)]
    )


@fixed_test("commit metadata", FindCoordinator=0)
def commit_metadata(kafka: BrokerProbe) -> None:
    """OffsetFetch returns the metadata and the leader epoch of the last commit."""
    topic, group = OwnTopic(kafka), Group(kafka)
    topic.write(2)
    epoch = topic.partitions()[0].leader_epoch
    for offset, metadata in ((1, "commit 1"), (1, "commit 2é"), (2, "")):
        request = requests.commit_offset(group.real_name, topic.real_name, offset)
        request.topics[0].partitions = [OffsetCommitRequestPartition(0, offset, epoch, metadata)]
        group.ask(request)
        found = group.expect_offset(topic, offset)
        is_kept = (found.metadata or "") == metadata and epoch in {found.committed_leader_epoch, -1}
        kafka.check("changed-commit", is_kept, changed_commit(NAME, group.name, topic.name, found, (metadata, epoch)))


@fixed_test(FindCoordinator=0, OffsetCommit=2, OffsetFetch=1, OffsetDelete=0)
def delete_offsets(kafka: BrokerProbe) -> None:
    """OffsetDelete removes the offset of one partition, and keeps the others. A recreated topic has no offsets."""
    topic, group = OwnTopic(kafka, partitions=2), Group(kafka)
    for partition in (0, 1):
        topic.write(1, partition)
        group.commit(topic, 1, partition)
        group.expect_offset(topic, 1, partition)
    deleted = offset_delete.OffsetDeleteRequestTopic(topic.real_name, [offset_delete.OffsetDeleteRequestPartition(0)])
    group.ask(offset_delete.OffsetDeleteRequest(group.real_name, [deleted]))
    group.expect_deleted(topic)
    if kafka.cluster.lacks.isdisjoint({"create topics", "delete topics"}):
        old = OwnTopic(kafka, "events")
        old.write(1)
        group.commit(old, 1)
        group.expect_offset(old, 1)
        # The test delete-topic reports a topic that stays.
        if kafka.cluster.delete_topic(old.name).ok and not kafka.settled(lambda: kafka.session.leaders([old.name]), {}):
            group.expect_deleted(OwnTopic(kafka, old.name), "the deletion of its topic")
    group.expect_offset(topic, 1, 1)
