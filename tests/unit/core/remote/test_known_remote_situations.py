"""Situations in which the tiered storage of Apache Kafka was once wrong, and their relatives."""

import pytest

from support.broker.stepper import WALL_MS
from support.tiered.tiered_cluster import TIERED, TOPIC, TieredCluster, value_of
from tautolog.protocol.errors import ErrorCode
from tautolog.sim import requests


@pytest.mark.slow
@pytest.mark.parametrize("deleted", [False, True])
def test_search_in_a_slow_store_ends_when_its_broker_no_longer_leads(deleted):
    """KAFKA-15859. The later answers of its connection wait for it."""
    world = TieredCluster(3).create_tiered()
    world.write(7)
    world.only_remote(6).store_delay_ms = 20_000
    leader, answers = world.processes[world.leader(TOPIC, 0)], []
    world.send(leader.node_id, requests.list_offsets(TOPIC, WALL_MS, timeout_ms=30_000), 10, answers.append)
    assert not world.run(500, lambda: answers)
    if deleted:
        world.delete_topic()
    else:
        leader.step(leader.broker.leave)
    assert world.run(1000, lambda: answers)
    assert answers[0].topics[0].partitions[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


@pytest.mark.slow
def test_new_leader_counts_its_local_copies_once_for_the_retention():
    """KAFKA-20732."""
    world = TieredCluster(3, log_retention_check_interval_ms=500)
    world.create_tiered({"retention.bytes": "5000", "local.retention.bytes": "5000"}).write(13)
    world.uploaded(12)
    world.stop(world.leader(TOPIC, 0))
    world.run(1500)
    assert world.consume() == list(range(13))


def test_consumer_passes_the_gaps_of_a_topic_that_was_compacted():
    """KAFKA-15388. The last offsets of some remote segments have no record."""
    world = TieredCluster(log_cleaner_backoff_ms=200)
    world.try_create({"cleanup.policy": "compact", "internal.segment.bytes": "1024", "min.cleanable.dirty.ratio": "0"})
    for offset, key in enumerate(b"abzczzdzzzzze"):
        world.append([(bytes([key]), value_of(offset))])
    world.run(2000)
    kept = world.consume()
    assert kept == [0, 1, 3, 6, 11, 12]
    assert world.alter(TIERED | {"cleanup.policy": "delete"})[0] == 0
    world.claimed().only_remote(12)
    for offset in range(13):
        assert world.consume(offset) == [one for one in kept if one >= offset]
