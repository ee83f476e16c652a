"""A leader with old metadata gives no fatal error for a gap, because the next leader may have the missing batches."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.record import build
from tautolog.sim import requests


def produce(world, node_id, sequence):
    records = build(
        [(None, b"v")], timestamp=world.instant().wall_ms, producer_id=1, producer_epoch=0, base_sequence=sequence
    )
    return world.ask(node_id, requests.produce("t", records), 9).responses[0].partition_responses[0].error_code


@pytest.mark.parametrize("is_cut_off", [True, False])
def test_gap_at_a_former_leader_is_no_fatal_error(is_cut_off):
    world = ClusterWorld(1).start()
    controller = world.controller().node_id
    former, other = sorted({1, 2, 3} - {controller})
    world.ask(controller, requests.place_topic("t", [(former, other, controller)], timeout_ms=5000), 7)
    world.run(100)
    assert (produce(world, former, 0), produce(world, former, 2)) == (0, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
    if is_cut_off:
        world.separate(former)
        assert world.run(10_000, lambda: world.processes[other].broker.replicas.get("t", 0).leads)
        assert produce(world, other, 1) == 0
    else:
        world.processes[former].broker.quorum.behind = True  # as while it fetches a snapshot
    assert produce(world, former, 2) == ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_former_leader_that_has_refused_the_first_batch_gives_no_fatal_error_for_the_second():
    world = ClusterWorld(1).start()
    controller = world.controller().node_id
    former, other = sorted({1, 2, 3} - {controller})
    assert produce(world, former, 0) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    world.ask(controller, requests.place_topic("t", [(former, other, controller)], timeout_ms=5000), 7)
    world.run(100)
    assert produce(world, former, 1) == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    world.separate(former)
    assert world.run(10_000, lambda: world.processes[other].broker.replicas.get("t", 0).leads)
    assert (produce(world, other, 0), produce(world, former, 1)) == (0, ErrorCode.NOT_LEADER_OR_FOLLOWER)


def test_leader_that_has_only_just_been_replaced_reports_no_gap():
    """The producer would send the batch in a new epoch, while its first attempt can still reach the next leader."""
    world = ClusterWorld(1).start()
    controller = world.controller().node_id
    former, other = sorted({1, 2, 3} - {controller})
    world.ask(controller, requests.place_topic("t", [(former, other, controller)], timeout_ms=5000), 7)
    world.run(100)
    assert produce(world, former, 0) == 0
    world.delays_ms[controller, former] = 600
    world.ask(controller, requests.reassign("t", 0, [other, controller], timeout_ms=5000), 0)
    assert world.run(100, lambda: world.processes[other].broker.replicas.get("t", 0).leads)
    assert produce(world, other, 1) == 0
    stale = world.processes[former].broker
    assert stale.replicas.get("t", 0).leads
    assert not stale.quorum.may_be_stale
    assert produce(world, former, 2) in {ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.REQUEST_TIMED_OUT}
