"""Each invariant of a simulated cluster notices the bug that it describes."""

from __future__ import annotations

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.invariants.coordinators.owners import only_owners_commit
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.guarantees import CheckFailed


@pytest.fixture
def world():
    """Three brokers with two committed records in one partition."""
    world = ClusterWorld(1).start()
    world.create("orders")
    for value in (b"one", b"two"):
        world.produce(world.leader("orders", 0), "orders", 0, value)
    world.run(2000)
    return world


def follower(world):
    """One follower, and its replica."""
    broker = world.processes[world.leader("orders", 0) % 3 + 1].broker
    return broker, broker.replicas.get("orders", 0)


def test_second_leader_in_an_epoch_is_found(world):
    broker, partition = follower(world)
    partition.leader = broker.node_id
    with pytest.raises(CheckFailed, match="orders-0 has two leaders in epoch 0"):
        world.check()


def test_second_active_controller_in_an_epoch_is_found(world):
    active = world.controller()
    other = world.processes[active.node_id % 3 + 1].broker.quorum
    other.election = other.election._replace(leader_id=other.node_id)
    with pytest.raises(CheckFailed, match="the quorum has two leaders"):
        world.check()


def two_members(world):
    """The coordinator of a consumer group with the members a and b. The partition belongs to a."""
    world.ask(1, FindCoordinatorRequest(key_type=0, coordinator_keys=["readers"]), 4)
    world.run(1000)
    coordinator = world.leader(OFFSETS_TOPIC, 0)
    for member_id in "ab":
        join = ConsumerGroupHeartbeatRequest("readers", member_id, 0, None, None, 1000, ["orders"], topic_partitions=[])
        assert world.ask(coordinator, join, 1).error_code == 0
    return world.processes[coordinator].broker


def test_second_owner_of_a_partition_is_found(world):
    group = two_members(world).groups.groups["readers"]
    world.check()
    group.set_assignment("b", group.assignments["a"])
    with pytest.raises(CheckFailed, match="group readers: orders-0 has two owners, a and b"):
        world.check()


def test_commit_of_a_member_without_the_partition_is_found(world):
    broker = two_members(world)
    only_owners_commit(broker)
    group = broker.groups.groups["readers"]
    epoch = group.assignments["b"].epoch

    def commit(member_id):
        body = requests.commit_offset("readers", "orders", 1, generation_id_or_member_epoch=epoch, member_id=member_id)
        return world.ask(broker.node_id, body, 9).topics[0].partitions[0].error_code

    assert commit("a") == 0
    assert commit("b") == ErrorCode.UNKNOWN_MEMBER_ID
    group.without = frozenset({Protection.KIP_1251_ASSIGNMENT_EPOCH})
    with pytest.raises(CheckFailed, match="accepts a commit of b for orders-0, which this member does not have"):
        commit("b")


def test_commit_for_a_topic_that_nobody_reads_is_no_finding(world):
    broker = two_members(world)
    only_owners_commit(broker)
    for member_id in "abab":  # the second heartbeat confirms the revocation
        epoch = broker.groups.groups["readers"].assignments[member_id].epoch
        idle = ConsumerGroupHeartbeatRequest("readers", member_id, epoch, None, None, -1, [], topic_partitions=[])
        epoch = world.ask(broker.node_id, idle, 1).member_epoch
        world.run(1000)
    body = requests.commit_offset("readers", "orders", 1, generation_id_or_member_epoch=epoch, member_id="b")
    assert world.ask(broker.node_id, body, 9).topics[0].partitions[0].error_code == 0


def test_different_committed_record_is_found(world):
    _, partition = follower(world)
    partition.log.tail_truncation._truncate_now(1, None)  # `truncate` would first wait for a sync
    partition.append_fetched(build([(None, b"2")], base_offset=1, leader_epoch=0), world.instant())
    partition.log.local.set_high_watermark(2)
    with pytest.raises(CheckFailed, match=r"orders-0, offset 1: .* another committed batch"):
        world.check()


def test_different_committed_metadata_is_found(world):
    world.check()
    process = world.processes[follower(world)[0].node_id]
    end = process.broker.quorum.high_watermark
    process.kill()
    process.start()  # first, because a start would take the other records for damage
    log = process.broker.quorum.log
    log.truncate(end - 1)
    while log.end_offset < end:
        log.append([(None, b"another")], 9)
    process.broker.quorum.high_watermark = end
    with pytest.raises(CheckFailed, match=f"controller {process.node_id} has another committed record"):
        world.check()


def test_missing_committed_record_is_found(world):
    broker, partition = follower(world)
    partition.log.tail_truncation._truncate_now(1, None)  # `truncate` would first wait for a sync
    with pytest.raises(CheckFailed, match=f"replica {broker.node_id} ends at 1"):
        world.check()


def test_fenced_broker_in_sync_is_found(world):
    image = world.controller().broker.controller.image
    image.brokers[3].fenced = True
    with pytest.raises(CheckFailed, match="orders-0: broker 3 is fenced and in sync"):
        world.check()


def test_old_committed_offset_is_found(world):
    world.create_groups()
    world.commit(2)
    assert world.run(1000, lambda: world.offset == 2)
    offsets = world.processes[world.leader(OFFSETS_TOPIC, 0)].broker.groups.groups["readers"].offsets["orders"]
    offsets[0] = offsets[0]._replace(offset=1)
    with pytest.raises(CheckFailed, match="group readers has committed offset 2 of orders-0, but"):
        world.check()


def test_check_leaves_the_faults_of_a_disk_to_the_broker(world):
    disk = world.processes[follower(world)[0].node_id].disk
    disk.fail("read")
    world.check()
    with pytest.raises(StorageError):
        disk.read("meta.properties", 0, 1)
