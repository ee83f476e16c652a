"""Changes by operators and crashes lose no acknowledged record, and they end."""

from __future__ import annotations

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.controller.partition_changes import change_record
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.records import FeatureLevelRecord, ProducerIdsRecord
from tautolog.core.quorum import snapshots
from tautolog.core.quorum.member import TOPIC as METADATA
from tautolog.core.replication import elections
from tautolog.core.runtime.node import CONTROLLERS, Peer
from tautolog.core.runtime.ports import StorageError, StorageFull
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest, BrokerHeartbeatResponse
from tautolog.protocol.messages.vote import VoteRequest, VoteRequestPartitionData, VoteRequestTopicData
from tautolog.sim import requests
from tautolog.sim.stepped.cluster import ReplyTo

pytestmark = pytest.mark.slow

TOPIC = 2


def state(world):
    """The partition, according to the latest metadata of all brokers."""
    up = [process.broker for process in world.processes.values() if process.up]
    return max(up, key=lambda broker: broker.metadata.end_offset).image.partition("orders", 0)


def reassign(world, node_id, replicas):
    return world.ask(node_id, requests.reassign("orders", 0, replicas), 1).responses[0].partitions[0]


def test_smaller_min_isr_removes_eligible_replicas():
    world = ClusterWorld(1, brokers=5).start()
    world.create("orders", factor=3)
    leader = state(world).leader
    followers = [node for node in state(world).replicas if node != leader]
    other = next(node for node in world.processes if node not in state(world).replicas)
    for node_id in followers:
        world.processes[node_id].kill()
    assert world.run(6000, lambda: state(world).isr == [leader])
    assert state(world).elr
    world.produce(leader, "orders", 0, b"waits for a follower", acks=1)
    world.run(100)
    partition = world.processes[leader].broker.replicas.get("orders", 0)
    assert partition.high_watermark == 0
    body = requests.alter_configs("orders", {"min.insync.replicas": "1"}, TOPIC)
    assert world.ask(other, body, 1).responses[0].error_code == 0
    world.run(100)
    assert partition.high_watermark == 1
    world.produce(leader, "orders", 0, b"on the leader alone")
    assert world.run(1000, lambda: 1 in world.acknowledged.get(("orders", 0), {}))
    world.processes[leader].kill()
    for node_id in followers:
        world.processes[node_id].start()
    world.run(8000)
    assert state(world).leader == -1  # no other broker has the record
    world.processes[leader].start()
    assert world.run(8000, lambda: state(world).leader == leader)


def test_reassignment_cannot_be_cancelled_if_only_new_replicas_are_in_sync():
    world = ClusterWorld(3, brokers=5, min_insync_replicas=1).start()
    world.create("orders", factor=1)
    old = state(world).leader
    new, dead, other, _ = [node for node in world.processes if node != old]
    world.processes[dead].kill()
    world.run(3000)
    assert reassign(world, other, [new, dead]).error_code == 0
    assert world.run(3000, lambda: new in state(world).isr)
    world.processes[old].kill()
    assert world.run(5000, lambda: state(world).leader == new)
    assert reassign(world, other, None).error_code == ErrorCode.INVALID_REPLICA_ASSIGNMENT
    assert state(world).leader == new


def test_replaced_reassignment_keeps_a_replica_that_the_first_one_would_remove():
    """Apache Kafka 4.4.0 still removes it."""
    world = ClusterWorld(3, brokers=5, min_insync_replicas=1).start()
    world.create("orders", factor=1)
    old = state(world).leader
    new, dead, other, _ = [node for node in world.processes if node != old]
    world.processes[dead].kill()
    world.run(3000)
    assert reassign(world, other, [new, dead]).error_code == 0
    assert world.run(1000, lambda: state(world).removing == [old])
    assert reassign(world, other, [old, new, dead]).error_code == 0
    world.processes[dead].start()
    assert world.run(10_000, lambda: not state(world).adding)
    assert (state(world).replicas, state(world).removing) == ([old, new, dead], [])


@pytest.mark.parametrize("adds", [False, True])
def test_smaller_replication_factor_waits_for_all_replicas_that_stay(adds):
    world = ClusterWorld(1, brokers=5).start()
    world.create("orders", factor=3)
    leader, _, dead = state(world).replicas
    new = next(node for node in world.processes if node not in state(world).replicas)
    world.processes[dead].kill()
    assert world.run(6000, lambda: dead not in state(world).isr)
    target = [new if adds else leader, dead]
    assert reassign(world, leader, target).error_code == 0
    world.run(2000)
    world.produce(state(world).leader, "orders", 0, b"needs two replicas")
    assert world.run(1000, lambda: world.acknowledged.get(("orders", 0)))
    world.processes[dead].start()
    assert world.run(8000, lambda: state(world).replicas == target)


def test_leader_knows_its_replicas_after_a_reassignment():
    for seed in range(6):  # the answer to the leader's proposal comes before the metadata, or after it
        world = ClusterWorld(seed, brokers=4).start()
        world.create("orders", factor=3)
        leader, removed = state(world).replicas[:2]
        target = [leader, *(node for node in world.processes if node not in {leader, removed})]
        assert reassign(world, leader, target).error_code == 0
        assert world.run(3000, lambda: state(world).replicas == target)  # noqa: B023  # called at once
        world.run(1000)
        partition = world.processes[leader].broker.replicas.get("orders", 0)
        assert (partition.replicas, partition.in_sync.replicas) == (target, target)
        assert (partition.leader, partition.leader_epoch) == (leader, 1)  # fences the fetches of the removed replica


def test_broker_with_an_only_replica_can_shut_down():
    world = ClusterWorld(1, min_insync_replicas=1).start()
    world.create("orders", factor=1)
    left = world.leave(world.leader("orders", 0))
    assert world.run(500, lambda: left)


def test_leader_that_shuts_down_waits_for_a_follower_that_catches_up():
    for seed in range(1, 20):
        world = ClusterWorld(seed, brokers=5, min_insync_replicas=1).start()
        world.create("orders", factor=3)
        leader = state(world).leader
        if world.controller().node_id not in state(world).replicas:  # the follower must still reach the controller
            break
    follower, other = (node for node in state(world).replicas if node != leader)
    for node_id in (follower, other):
        world.processes[node_id].kill()
    assert world.run(5000, lambda: state(world).isr == [leader])
    world.cut = {(follower, leader)}
    world.processes[follower].start()
    assert world.run(5000, lambda: world.processes[follower].ready)
    left = world.leave(leader)
    world.run(1000)
    assert not left
    world.cut.clear()
    assert world.run(5000, lambda: left)
    assert state(world).leader == follower


def test_observer_finds_the_next_controller():
    world = ClusterWorld(1, brokers=4)
    world.voters = world.voters[:3]
    world.start()
    first = world.controller()
    first.kill()
    assert world.run(5000, lambda: world.controller() is not None)
    second = world.controller().node_id
    assert world.run(1000, lambda: world.processes[4].broker.quorum.leader_id == second)


def test_cluster_can_restart_with_new_addresses():
    world = ClusterWorld(1).start()
    world.create("orders")
    for process in world.processes.values():
        process.kill()
    world.move()
    world.start()
    world.settled()
    assert world.leader("orders", 0) > 0


def test_vote_request_from_another_cluster_is_refused():
    world = ClusterWorld(1).start()
    controller = world.controller()
    broker = controller.broker
    epoch = broker.quorum.epoch
    data = VoteRequestPartitionData(0, epoch + 5, 2, bytes(16), bytes(16), epoch + 5, 1000, pre_vote=False)
    vote = VoteRequest("another", 1, [VoteRequestTopicData(METADATA, [data])])
    answers = []
    controller.step(lambda _: broker.quorum.vote(vote, ReplyTo(answers.append)))
    assert world.run(10, lambda: answers)
    assert answers[0].error_code == ErrorCode.INCONSISTENT_CLUSTER_ID
    assert (broker.quorum.epoch, broker.quorum.leader is None) == (epoch, False)


def test_waiting_heartbeat_fails_when_the_controller_loses_its_role():
    world = ClusterWorld(1).start()
    controller = world.controller()
    broker = controller.broker
    sender = next(node_id for node_id in world.processes if node_id != controller.node_id)
    broker.controller.write([FeatureLevelRecord("kraft.version", 1)])  # not committed yet
    body = BrokerHeartbeatRequest(sender, broker.image.brokers[sender].epoch, broker.metadata.end_offset - 1)
    answers = []
    controller.request(body, 1, answers.append, peer=Peer(99, "/host", CONTROLLERS))
    assert not answers
    data = VoteRequestPartitionData(0, broker.quorum.epoch + 1, sender, bytes(16), bytes(16), 0, 0, pre_vote=False)
    vote = VoteRequest(broker.cluster_id, controller.node_id, [VoteRequestTopicData(METADATA, [data])])
    controller.step(lambda _: broker.quorum.vote(vote, ReplyTo(lambda _: None)))
    world.run(10)
    assert [type(answer) for answer in answers] == [BrokerHeartbeatResponse]
    assert answers[0].error_code == ErrorCode.NOT_CONTROLLER


def test_dead_broker_is_fenced_after_a_disk_error_ends(monkeypatch):
    world = ClusterWorld(1).start()
    controller = world.controller()
    dead = next(process for process in world.processes.values() if process is not controller)
    quorum = controller.broker.quorum
    append, until = quorum.append, world.now_ms + 5000  # longer than the session of the dead broker

    def refuse(values):
        if world.now_ms < until:
            raise StorageError("the disk is full")
        return append(values)

    monkeypatch.setattr(quorum, "append", refuse)
    dead.kill()
    assert world.run(10_000, lambda: controller.broker.image.brokers[dead.node_id].fenced)
    assert world.now_ms >= until


@pytest.mark.parametrize("seed", range(3))
def test_broker_that_dies_before_its_first_heartbeat_to_a_new_controller_is_fenced_at_once(seed):
    world = ClusterWorld(seed, brokers=5, broker_session_timeout_ms=600_000).start()
    world.create("orders", factor=5)
    world.run(3000)
    world.controller().kill()
    assert world.run(5000, lambda: world.controller() is not None)
    world.run(50)
    new = world.controller()
    dead = next(process for process in world.processes.values() if process.up and process is not new)
    dead.kill()
    assert world.run(1000, lambda: new.broker.image.brokers[dead.node_id].fenced)


def test_controller_can_change_while_a_follower_syncs_a_snapshot():
    """The first fetch for the next controller has an offset of the old log. The answer asks for a truncation of that log."""
    world = ClusterWorld(1, brokers=5).start()
    slow = world.controller()
    others = [process for process in world.processes.values() if process is not slow]
    world.cut = {(slow.node_id, one.node_id) for one in others} | {(one.node_id, slow.node_id) for one in others}
    slow.step(lambda _: slow.broker.controller.write([FeatureLevelRecord("kraft.version", 1)]))
    world.run(10_000)
    second = world.controller()
    metadata = second.broker.metadata
    second.step(lambda _: second.broker.quorum.log.write_snapshot(metadata.snapshot(), metadata.end_offset))
    world.run(100)
    world.cut.clear()
    assert world.run(10_000, lambda: snapshots.stored(slow.disk))
    end_sync, held = slow.end_sync, []
    slow.end_sync = lambda *sync: held.append(sync)
    second.kill()
    assert world.run(5000, lambda: slow.broker.quorum.leader_id not in {-1, second.node_id})
    world.run(10)
    assert held
    slow.end_sync = end_sync
    for sync in held:
        end_sync(*sync)
    world.run(5000)
    assert slow.broker.metadata.end_offset == world.controller().broker.metadata.end_offset


def test_controller_with_a_full_disk_resigns(monkeypatch):
    world = ClusterWorld(1).start()
    full = world.controller()

    def refuse(_values):
        raise StorageFull("no space")

    monkeypatch.setattr(full.broker.quorum, "append", refuse)
    assert full.broker.controller.write([ProducerIdsRecord(1, 0, 1000)]) is not None
    assert world.run(1000, lambda: world.controller() not in {None, full})
    world.create("orders")


def test_last_replica_leads_again_after_a_reassignment_during_its_shutdown():
    """A broker that shuts down cannot be elected. So the partition loses its leader first, and its in-sync replica later."""
    partition = PartitionImage([2, 1], [1], -1, 1, 1)
    fenced = elections.elect(partition, elections.Rules(lambda _: False, 2), isr=[])
    assert change_record(bytes(16), 0, partition, fenced).last_known_elr == [1]


@pytest.mark.parametrize("empty_one_is_first", [True, False])
def test_last_leader_with_a_new_disk_does_not_empty_the_other_replicas(empty_one_is_first):
    world = ClusterWorld(1, brokers=5, min_insync_replicas=1).start()
    world.create("orders", factor=2)
    leader = state(world).leader
    (follower,) = (node for node in state(world).replicas if node != leader)
    world.produce(leader, "orders", 0, b"on both replicas")
    assert world.run(1000, lambda: world.acknowledged.get(("orders", 0)))
    world.run(2000)
    world.processes[follower].kill()
    assert world.run(20_000, lambda: state(world).isr == [leader])
    world.processes[leader].replace_disk()
    assert world.run(20_000, lambda: state(world).leader == -1)
    for node_id in (leader, follower) if empty_one_is_first else (follower, leader):
        world.processes[node_id].start()
        world.run(15_000)
    assert len(state(world).isr) == 2
    for node_id in (leader, follower):
        assert world.processes[node_id].broker.replicas.get("orders", 0).log.end_offset == 1


@pytest.mark.quick
def test_cancelled_reassignment_does_not_delete_the_last_leader():
    world = ClusterWorld(3, min_insync_replicas=1).start()
    world.create("orders", factor=1)
    old = state(world).leader
    new, dead = [node for node in world.processes if node != old]
    controller = world.controller()
    partition = controller.broker.controller.image.partition("orders", 0)
    # the new replica has led, and is not eligible after a power cut
    partition.replicas, partition.adding, partition.removing = [new, dead, old], [new, dead], [old]
    partition.leader, partition.isr, partition.last_known_elr = -1, [], [new]
    assert reassign(world, controller.node_id, None).error_code == ErrorCode.INVALID_REPLICA_ASSIGNMENT


@pytest.mark.quick
def test_cluster_waits_for_space_if_all_disks_are_full(monkeypatch):
    world = ClusterWorld(1).start()
    epoch = world.controller().broker.quorum.epoch

    def refuse(*_):
        raise StorageFull("no space")

    with monkeypatch.context() as patch:
        patch.setattr("tautolog.sim.disk.SimDisk.append", refuse)
        patch.setattr("tautolog.sim.disk.SimDisk.replace", refuse)
        assert world.controller().broker.controller.write([ProducerIdsRecord(1, 0, 1000)]) is not None
        world.run(10_000)
        assert {process.broker.quorum.epoch for process in world.processes.values()} == {epoch}
    assert world.run(10_000, world.controller)
    world.create("orders")


def test_late_answer_to_a_proposal_does_not_make_a_deleted_replica_a_leader():
    world = ClusterWorld(1).start()
    world.create("orders")
    leader = world.processes[state(world).leader]
    partition = leader.broker.replicas.get("orders", 0)
    follower = next(one for one in world.processes.values() if one not in {leader, world.controller()})
    follower.kill()
    assert world.run(6000, lambda: len(partition.isr) == 2)
    changes, late = leader.broker.replicas.replication._isr_changes, []
    answered, changes._responded = changes._responded, lambda *arguments: late.append(arguments)
    leader.broker.replicas._update = lambda *_: None  # a snapshot has only the deletion, and not the new state
    follower.start()
    assert world.run(6000, lambda: late)
    leader.step(lambda _: leader.broker.replicas._delete(leader.broker.image.topics["orders"], 0))
    leader.step(lambda _: answered(*late[0]))
    assert not partition.leads
