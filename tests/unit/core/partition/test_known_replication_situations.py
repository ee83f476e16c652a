"""Situations in which the replication of Apache Kafka was once wrong, and their relatives."""

import pytest

from support.clusters.operated_cluster import TOPIC, OperatedCluster
from tautolog.core.partition.fetch.fetches import BY_RACK
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic


def cluster(replicas=(2, 3, 4), **settings):
    world = OperatedCluster(**settings)
    assert world.place(list(replicas)) == 0
    world.write(b"first")
    return world


@pytest.mark.parametrize(("asked", "target"), [(2, [3, 4]), (3, [2, 4])], ids=["leader", "follower"])
def test_waiting_fetch_hears_that_its_partition_has_moved(asked, target):
    """KAFKA-13198. With UNKNOWN_TOPIC_OR_PARTITION, a client could take the topic for deleted."""
    world, answers = cluster((2, 3)), []
    world.run(1000)
    topic = FetchTopic("", world.image.topics[TOPIC].topic_id, [FetchPartition(0, -1, 1, -1, -1, 1000)])
    world.send(asked, FetchRequest(topics=[topic], max_wait_ms=30_000, min_bytes=1), 16, answers.append)
    assert world.reassign(target) == 0
    assert world.run(1000, lambda: answers)
    data = answers[0].responses[0].partitions[0]
    assert (data.error_code, data.current_leader.leader_id) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, target[0])


def test_follower_serves_no_other_replica():
    """KAFKA-14078 and KAFKA-13837."""
    world = cluster()
    for replica_id in (4, 1):
        assert world.fetch(3, epoch=0, replica_id=replica_id).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert world.fetch(2, epoch=0, replica_id=1).error_code == ErrorCode.UNKNOWN_LEADER_EPOCH


def test_former_leader_shows_consumers_no_record_that_it_must_cut():
    """KAFKA-14704. The answer that names the divergence has a high watermark above these records."""
    world = cluster()
    world.separate(2)
    world.write(b"lost", b"lost", acks=1)
    assert world.run(6000, lambda: world.replica(3).leads)
    world.write(b"second", b"third", b"fourth")
    world.cut.clear()
    former = world.replica(2)
    assert world.run(8000, lambda: former.high_watermark > 1)
    assert b"lost" not in world.values(2)


def test_consumers_are_sent_only_by_the_leader_and_only_to_replicas_in_sync():
    """KAFKA-13778, KAFKA-14372 and KAFKA-15390."""
    world = cluster(replica_selector_class=BY_RACK, min_insync_replicas=1)
    assert world.fetch(2, rack_id="rack-4").preferred_read_replica == 4
    assert world.fetch(3, rack_id="rack-4").records
    world.stop(4)
    world.separate(3, 2)
    world.write(b"second")
    assert world.run(5000, lambda: world.replica(2).isr == [2])
    assert world.fetch(2, rack_id="rack-3").records
    assert world.fetch(2, rack_id="rack-4").records
