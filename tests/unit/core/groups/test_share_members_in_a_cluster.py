"""Share groups in a cluster: the group coordinator initializes the states of partitions on several brokers, and may crash."""

from __future__ import annotations

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC
from tautolog.protocol.messages import alter_share_group_offsets as altering
from tautolog.protocol.messages import describe_share_group_offsets as describing
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tautolog.sim import requests


def cluster():
    """Three brokers. Several of them coordinate the states of share-partitions."""
    world = ClusterWorld(1, share_coordinator_state_topic_num_partitions=6, share_coordinator_state_topic_min_isr=1)
    world.start()
    world.create("orders", 6)
    world.create_groups()
    return world


def beat(world, coordinator, epoch, *topics):
    """Send a heartbeat."""
    body = ShareGroupHeartbeatRequest("workers", "a", epoch, None, list(topics) or None)
    answer = world.ask(coordinator, body, 1)
    assert answer.error_code == 0
    return answer


def describe(world, coordinator):
    """The start offset and the lag of each partition."""
    body = describing.DescribeShareGroupOffsetsRequest(
        [describing.DescribeShareGroupOffsetsRequestGroup("workers", None)]
    )
    (group,) = world.ask(coordinator, body, 1).groups
    assert group.error_code == 0
    return {part.partition_index: (part.start_offset, part.lag) for topic in group.topics for part in topic.partitions}


@pytest.mark.slow
def test_group_continues_after_its_coordinator_has_crashed():
    world = cluster()
    old = world.leader(OFFSETS_TOPIC, 0)
    epoch = beat(world, old, 0, "orders").member_epoch
    world.run(5000)
    assert len({world.leader(SHARE_STATE_TOPIC, index) for index in range(6)}) > 1
    answer = beat(world, old, epoch)
    assert answer.assignment.topic_partitions[0].partitions == [0, 1, 2, 3, 4, 5]
    world.processes[old].kill()
    assert world.run(20_000, lambda: world.leader(OFFSETS_TOPIC, 0) not in {old, -1, None})
    world.run(1000)
    new = world.leader(OFFSETS_TOPIC, 0)
    continued = beat(world, new, answer.member_epoch)
    assert (continued.member_epoch, continued.assignment) == (answer.member_epoch, None)
    assert beat(world, new, -1).member_epoch == -1


def test_start_offsets_are_on_several_brokers():
    world = cluster()
    coordinator = world.leader(OFFSETS_TOPIC, 0)
    for index in range(6):
        world.produce(world.leader("orders", index), "orders", index, b"x")
    assert world.run(2000, lambda: len(world.acknowledged) == 6)
    parts = [altering.AlterShareGroupOffsetsRequestPartition(index, 0) for index in range(6)]
    topic = altering.AlterShareGroupOffsetsRequestTopic("orders", parts)
    answer = world.ask(coordinator, altering.AlterShareGroupOffsetsRequest("workers", [topic]), 0)
    assert [part.error_code for part in answer.responses[0].partitions] == [0] * 6
    assert describe(world, coordinator) == dict.fromkeys(range(6), (0, 1))
    deleted = world.ask(coordinator, DeleteGroupsRequest(["workers"]), 2)
    assert [result.error_code for result in deleted.results] == [0]
    assert describe(world, coordinator) == {}


def test_deleted_records_do_not_count_for_the_lag():
    world = cluster()
    coordinator, leader = world.leader(OFFSETS_TOPIC, 0), world.leader("orders", 0)
    for number in range(5):
        world.produce(leader, "orders", 0, b"%d" % number)
        world.run(200)
    assert len(world.acknowledged["orders", 0]) == 5
    topic = altering.AlterShareGroupOffsetsRequestTopic(
        "orders", [altering.AlterShareGroupOffsetsRequestPartition(0, 1)]
    )
    world.ask(coordinator, altering.AlterShareGroupOffsetsRequest("workers", [topic]), 0)
    for log_start, lag in (0, 4), (3, 2), (5, 0):
        world.ask(leader, requests.delete_records("orders", log_start, timeout_ms=5000), 2)
        assert describe(world, coordinator)[0] == (1, lag)


def test_states_stay_if_the_deletion_of_their_group_is_not_committed():
    world = cluster()
    old = world.leader(OFFSETS_TOPIC, 0)
    parts = [altering.AlterShareGroupOffsetsRequestPartition(index, 0) for index in range(6)]
    topic = altering.AlterShareGroupOffsetsRequestTopic("orders", parts)
    world.ask(old, altering.AlterShareGroupOffsetsRequest("workers", [topic]), 0)
    world.cut |= {(other, old) for other in world.processes}  # it can still send requests, but nobody can fetch from it
    world.run(1000)
    world.send(old, DeleteGroupsRequest(["workers"]), 2, lambda _: None)
    world.run(500)
    world.processes[old].kill()
    assert world.run(30_000, lambda: world.leader(OFFSETS_TOPIC, 0) not in {old, -1, None})
    world.run(5000)
    assert describe(world, world.leader(OFFSETS_TOPIC, 0)) == dict.fromkeys(range(6), (0, 0))
