"""After tiered storage is switched off, each in-sync replica has all that clients can still read."""

import pytest

from support.tiered.tiered_cluster import TOPIC, TieredCluster
from tautolog.protocol.errors import ErrorCode

pytestmark = pytest.mark.slow

SWITCH_OFF = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}


def starts(world):
    return [replica.log.start_offset for replica in world.replicas]


def follower_of(world):
    return next(replica for replica in world.replicas if not replica.leads)


def test_new_replica_copies_the_whole_local_log_and_keeps_it_as_leader():
    world = TieredCluster(3).create_tiered({"local.retention.bytes": "3000"})
    leader, late = world.partition.node_id, follower_of(world).node_id
    world.stop(late)
    world.write(25)
    world.uploaded(24)
    start = world.partition.log.start_offset
    assert 0 < start < 18
    world.rejoins(late)
    assert world.alter(SWITCH_OFF)[0] == 0
    world.run(1000)
    assert starts(world) == [start] * 3
    world.stop(leader)
    assert world.run(10_000, lambda: world.leader(TOPIC, 0) not in {-1, leader})
    world.run(200)
    assert world.partition.log_start_offset == start


def test_leader_begins_where_a_follower_with_fewer_segments_begins():
    world = TieredCluster(3).create_tiered({"local.retention.bytes": "3000"})
    world.write(25)
    world.uploaded(24)
    process = world.processes[follower_of(world).node_id]
    process.step(lambda _now: process.broker.tiering.tell_disk(full=True))
    world.run(500)
    assert min(starts(world)) < max(starts(world)) == 24
    assert world.alter(SWITCH_OFF)[0] == 0
    world.run(1000)
    assert (starts(world), len(world.partition.isr)) == ([24] * 3, 3)


@pytest.mark.quick
def test_follower_cannot_make_its_leader_give_up_records_from_after_the_switch():
    world = TieredCluster(3).create_tiered({"local.retention.bytes": "-2"})
    world.write(4)
    assert world.alter(SWITCH_OFF)[0] == 0
    world.run(300)
    world.write(9)
    follower = follower_of(world)
    world.processes[follower.node_id].step(lambda _now: follower.log.retention.delete_before(10))
    world.write(1)
    world.run(1000)
    assert world.partition.log_start_offset == 4


@pytest.mark.parametrize("is_paused", [False, True])
def test_deletion_is_acknowledged_only_when_it_would_outlive_the_start_in_the_metadata(is_paused):
    """Switching off removes that start. A follower that learns both changes at once never applies the first."""
    world = TieredCluster(3, broker_session_timeout_ms=20_000).create_tiered({"local.retention.bytes": "-2"})
    world.write(10)
    world.uploaded(9)
    others = world.processes.keys() - {world.partition.node_id, world.controller().node_id}
    world.processes[min(others)].paused = is_paused
    error, _ = world.delete_records(5)
    assert error == (ErrorCode.REQUEST_TIMED_OUT if is_paused else 0)
    assert min(starts(world)) == (0 if is_paused else 5)
