"""Requests to followers and to brokers without a replica, and consumers that read in their rack (KIP-392)."""

from __future__ import annotations

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.partition.fetch.fetches import BY_RACK
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from tautolog.sim import requests

NOT_LEADER = ErrorCode.NOT_LEADER_OR_FOLLOWER


def cluster(seed=1, **settings):
    """Three brokers and a topic with one record. Returns the cluster, the leader and a follower."""
    world = ClusterWorld(seed, **settings).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    world.produce(leader, "orders", 0, b"first")
    assert world.run(1000, lambda: world.acknowledged)
    return world, leader, leader % 3 + 1


def fetch(world, node_id, *, version=12, rack="", offset=0):
    topic_id = world.processes[node_id].broker.image.topics["orders"].topic_id
    body = requests.fetch("orders", offset, topic_id=topic_id, max_wait_ms=3000, min_bytes=1, rack_id=rack)
    return world.ask(node_id, body, version).responses[0].partitions[0]


def delete(world, node_id, offset, timeout_ms=3000):
    body = requests.delete_records("orders", offset, timeout_ms=timeout_ms)
    return world.ask(node_id, body, 2).topics[0].partitions[0]


def list_end(world, node_id, replica_id=-1):
    return world.ask(node_id, requests.list_offsets("orders", -1, replica_id=replica_id), 7).topics[0].partitions[0]


def test_follower_refuses_clients_with_not_leader():
    world, leader, follower = cluster()
    epoch = OffsetForLeaderEpochRequest(-1, [OffsetForLeaderTopic("orders", [OffsetForLeaderPartition(0, -1, 0)])])
    assert world.ask(follower, epoch, 4).topics[0].partitions[0].error_code == NOT_LEADER
    assert list_end(world, follower).error_code == NOT_LEADER
    assert delete(world, follower, 1).error_code == NOT_LEADER
    assert fetch(world, follower, version=10).error_code == NOT_LEADER
    assert list_end(world, leader).offset == 1


def test_debug_client_may_list_offsets_of_a_follower():
    world, _, follower = cluster()
    assert list_end(world, follower, replica_id=-2).offset == 1


def test_broker_without_a_replica_names_the_leader():
    world = ClusterWorld(1, min_insync_replicas=1).start()
    world.create("orders", factor=1)
    leader = world.leader("orders", 0)
    other = leader % 3 + 1
    found = fetch(world, other, version=16)
    assert (found.error_code, found.current_leader.leader_id) == (NOT_LEADER, leader)
    assert list_end(world, other).error_code == NOT_LEADER


@pytest.mark.parametrize(
    ("version", "error"), [(7, ErrorCode.OFFSET_NOT_AVAILABLE), (4, ErrorCode.LEADER_NOT_AVAILABLE)]
)
def test_new_leader_lists_no_end_offset_before_its_high_watermark_is_known(version, error):
    world, leader, _ = cluster(
        replica_fetch_wait_max_ms=60_000
    )  # the followers have not heard that the record is committed
    others = [process for process in world.processes.values() if process.node_id != leader]
    for process in others:
        process.broker.replicas.get("orders", 0).log.local.high_watermark = 0
    world.processes[leader].kill()
    assert world.run(1000, lambda: world.leader("orders", 0) not in {leader, -1})
    new = world.leader("orders", 0)
    wanted = ListOffsetsTopic("orders", [ListOffsetsPartition(0, -1, -1)])
    answers = []
    partition = world.processes[new].broker.replicas.get("orders", 0)
    assert world.run(1000, lambda: partition.leads)
    assert partition.high_watermark == 0
    world.processes[new].request(ListOffsetsRequest(-1, 0, [wanted]), version, answers.append)
    world.run(1000, lambda: answers)
    assert answers[0].topics[0].partitions[0].error_code == error
    assert world.run(1000, lambda: partition.high_watermark == 1)
    assert list_end(world, new).offset == 1


class TestDeletedRecords:
    def test_answer_waits_for_the_followers(self):
        world, leader, _ = cluster()
        answer = delete(world, leader, 1)
        assert (answer.error_code, answer.low_watermark) == (0, 1)
        assert all(p.broker.replicas.get("orders", 0).log_start_offset == 1 for p in world.processes.values())

    def test_paused_follower_causes_a_timeout(self):
        world, leader, follower = cluster()
        world.processes[follower].paused = True
        answer = delete(world, leader, 1, timeout_ms=500)
        assert (answer.error_code, answer.low_watermark) == (ErrorCode.REQUEST_TIMED_OUT, 0)


class TestConsumersInARack:
    def test_leader_repeats_the_replica_in_a_fetch_session(self):
        world, leader, follower = cluster(replica_selector_class=BY_RACK)
        world.run(1000)
        first = world.ask(leader, requests.fetch("orders", 0, rack_id=f"rack-{follower}", session_epoch=0), 12)
        again = FetchRequest(session_id=first.session_id, session_epoch=1, rack_id=f"rack-{follower}")
        answer = world.ask(leader, again, 12)
        assert [data.preferred_read_replica for topic in answer.responses for data in topic.partitions] == [follower]

    def test_leader_returns_the_replica_in_the_rack(self):
        world, leader, follower = cluster(replica_selector_class=BY_RACK)
        world.run(1000)
        sent = fetch(world, leader, rack=f"rack-{follower}")
        assert (sent.preferred_read_replica, len(sent.records or b"")) == (follower, 0)
        found = fetch(world, follower, rack=f"rack-{follower}")
        assert (found.error_code, found.high_watermark) == (0, 1)
        assert found.records

    def test_leader_serves_the_records_that_the_replica_in_the_rack_has_deleted(self):
        """That replica has led until just after a DeleteRecords, of which its followers have not heard."""
        world, deposed, _ = cluster(replica_selector_class=BY_RACK)
        process = world.processes[deposed]
        process.broker.replicas.get("orders", 0).log.retention.delete_before(1)
        process.kill()
        assert world.run(10_000, lambda: world.leader("orders", 0) not in {deposed, -1, None})
        leader = world.leader("orders", 0)
        process.start()
        assert world.run(10_000, lambda: deposed in world.processes[leader].broker.replicas.get("orders", 0).isr)
        assert fetch(world, deposed).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
        assert fetch(world, leader, rack=f"rack-{deposed}").records
        assert fetch(world, leader, rack=f"rack-{deposed}", offset=1).preferred_read_replica == deposed

    @pytest.mark.parametrize("rack", ["", "rack-9"])
    def test_consumers_in_other_racks_read_from_the_leader(self, rack):
        world, leader, _ = cluster(replica_selector_class=BY_RACK)
        found = fetch(world, leader, rack=rack)
        assert found.preferred_read_replica == -1
        assert found.records

    def test_consumers_read_from_the_leader_without_a_selector(self):
        world, leader, follower = cluster()
        assert fetch(world, leader, rack=f"rack-{follower}").records

    def test_fetch_from_a_follower_returns_new_records_at_once(self):
        world, leader, follower = cluster(replica_selector_class=BY_RACK)
        partition = world.processes[follower].broker.replicas.get("orders", 0)
        assert world.run(1000, lambda: partition.high_watermark == 1)
        world.after(100, lambda: world.produce(leader, "orders", 0, b"second"))
        began = world.now_ms
        assert fetch(world, follower, offset=1).records
        assert world.now_ms - began < 200


def test_follower_gets_records_after_temporary_read_errors():
    world, leader, _ = cluster()
    world.processes[leader].disk.fail("read", times=3)
    world.produce(leader, "orders", 0, b"second")
    copies = [process.broker.replicas.get("orders", 0).log for process in world.processes.values()]
    assert world.run(5000, lambda: all(log.end_offset == 2 for log in copies))
