"""Followers of a leader: replication lag, fetched records, and the number of idle requests."""

from __future__ import annotations

import pytest

from support.broker.stepper import WALL_MS
from support.clusters.cluster_world import ClusterWorld
from tautolog.core.runtime.node import Answer, Failure, FailureKind, Peer, Request
from tautolog.core.runtime.ports import StorageFull
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_partition import (
    AlterPartitionResponse,
    AlterPartitionResponsePartitionData,
    AlterPartitionResponseTopicData,
)
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic, ReplicaState
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.stepped.cluster import ReplyTo

pytestmark = pytest.mark.slow


def test_followers_of_an_idle_partition_stay_in_sync():
    world = ClusterWorld(1, replica_lag_time_max_ms=2000).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    world.produce(leader, "orders", 0, b"first")
    world.run(10_000)
    assert world.processes[leader].broker.image.partition("orders", 0).partition_epoch == 0


def test_busy_partition_does_not_delay_the_high_watermark_of_others():
    world = ClusterWorld(1).start()
    world.create("busy")
    leader = world.leader("busy", 0)
    number = next(number for number in range(20) if _leads_new_topic(world, leader, f"calm-{number}"))
    world.produce(leader, f"calm-{number}", 0, b"first")
    for _ in range(200):
        world.produce(leader, "busy", 0, b"more")
        world.run(20)
    logs = [process.broker.replicas.get(f"calm-{number}", 0) for process in world.processes.values()]
    assert [log.high_watermark for log in logs] == [1, 1, 1]


def _leads_new_topic(world, node_id, topic):
    world.create(topic)
    return world.leader(topic, 0) == node_id


def test_paused_follower_leaves_the_isr():
    world = ClusterWorld(1, replica_lag_time_max_ms=2000, broker_session_timeout_ms=60_000).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    world.run(10_000)
    world.processes[leader % 3 + 1].paused = True
    world.produce(leader, "orders", 0, b"first")
    assert world.run(3500, lambda: world.acknowledged)


@pytest.mark.quick
def test_truncation_on_a_follower_does_not_delay_the_new_leader():
    """After the leader's death, one follower has a record that the new leader never got."""
    world = ClusterWorld(1).start()
    world.create("orders")
    world.create("others", partitions=6)  # so that each broker already fetches from each other one
    state = world.processes[1].broker.image.partition("orders", 0)
    first, second, third = state.replicas
    world.run(200)
    world.cut |= {(first, second), (second, first)}
    world.produce(first, "orders", 0, b"only in two logs", acks=1)
    log = world.processes[third].broker.replicas.get("orders", 0).log
    assert world.run(100, lambda: log.end_offset == 1)
    world.processes[first].kill()
    world.cut.clear()
    assert world.run(1000, lambda: log.end_offset == 0), "the follower removes the record"
    world.produce(second, "orders", 0, b"in all logs")
    assert world.run(60, lambda: world.acknowledged)


def move_log_that_starts_inside_a_batch():
    """Return the world, the leader, and the broker that will get a replica."""
    world = ClusterWorld(1, brokers=4).start()
    world.create("orders", factor=3)
    leader = world.leader("orders", 0)
    data = bytearray(build([(None, b"%d" % number) for number in range(10)], timestamp=WALL_MS))
    world.ask(leader, requests.produce("orders", data, timeout_ms=3000), 9)
    world.ask(leader, requests.delete_records("orders", 5, timeout_ms=3000), 2)
    old = world.processes[leader].broker.image.partition("orders", 0).replicas
    new = next(node for node in world.processes if node not in old)
    world.send(leader, requests.reassign("orders", 0, [leader, new]), 1, lambda _: None)
    return world, leader, new


@pytest.mark.quick("0")
@pytest.mark.parametrize("write_errors", [0, 1])
def test_new_replica_copies_a_log_that_starts_inside_a_batch(write_errors):
    world, leader, new = move_log_that_starts_inside_a_batch()
    if write_errors:
        world.processes[new].disk.fail("replace", "orders*", times=write_errors, full=True)
    world.run(3000)
    assert sorted(world.processes[leader].broker.image.partition("orders", 0).isr) == sorted([leader, new])
    log = world.processes[new].broker.replicas.get("orders", 0).log
    assert (log.start_offset, log.end_offset) == (5, 10)


def test_replica_can_be_deleted_while_its_log_restarts():
    world, _, new = move_log_that_starts_inside_a_batch()
    replicas = world.processes[new].broker.replicas
    assert world.run(1000, lambda: replicas.get("orders", 0))
    log = replicas.get("orders", 0).log
    assert world.run(1000, lambda: log.start_offset == 5)
    assert world.run(1000, lambda: log.start_offset == 0)
    world.processes[new].step(lambda _: replicas._delete(replicas._metadata.image.topics["orders"], 0))
    world.run(1000)
    assert world.processes[new].disk.list(log.folder) == []


def test_deleted_topics_cause_no_more_fetches():
    world = ClusterWorld(1).start()
    fetches = []
    carry = world.carry

    def count(sender, call):
        if call.channel == "replication":
            fetches.append(call)
        carry(sender, call)

    world.carry = count
    world.create("orders")
    for number in range(6):
        world.send(1, requests.create_topic(f"t{number}", 4, timeout_ms=5000), 7, lambda _: None)
        world.run(world.rng.randrange(2, 15))
        world.send(1, DeleteTopicsRequest(topic_names=[f"t{number}"], timeout_ms=3000), 5, lambda _: None)
        world.run(100)
    world.run(2000)
    fetches.clear()
    world.run(3000)
    assert len(fetches) < 50


def test_answer_to_an_old_isr_change_does_not_complete_the_new_one():
    """The controller may have accepted the new ISR already. Until the leader knows, the new member counts."""
    world = ClusterWorld(1).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    partition = world.processes[leader].broker.replicas.get("orders", 0)
    changes = world.processes[leader].broker.replicas.replication._isr_changes
    sent = []
    changes._channel.send = lambda key, versions, body, then, **_: sent.append(then)
    changes._propose(partition, [leader])
    world.processes[leader].take_effects()
    world.run(10)
    assert len(sent) == 1
    partition.partition_epoch += 1  # another state came with the metadata, and a proposal for it is made
    partition.in_sync.update(partition.replicas, [leader])
    changes._propose(partition, list(partition.replicas))
    refused = AlterPartitionResponsePartitionData(0, ErrorCode.INELIGIBLE_REPLICA)
    answer = AlterPartitionResponse(0, 0, [AlterPartitionResponseTopicData(partition.topic_id, [refused])])
    world.processes[leader].step(lambda _: sent[0](Answer(3, answer)))
    world.run(1000)
    assert list(partition.in_sync.proposal) == list(partition.replicas)


def test_follower_does_not_fetch_during_a_truncation():
    """Otherwise a power cut could mix the old records with the new ones."""
    world = ClusterWorld(1).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    for value in (b"first", b"second"):
        world.produce(leader, "orders", 0, value)
    world.run(1000)
    follower = world.processes[leader % 3 + 1]
    partition = follower.broker.replicas.get("orders", 0)
    fetcher = follower.broker.replicas.replication._fetchers[leader]
    partition.truncate(1, lambda: None)
    fetcher.follow(partition)  # a new leader epoch has begun
    assert fetcher._positions() == []
    follower.take_effects()
    world.settled()


def test_late_fetch_of_a_broker_before_its_restart_is_refused():
    """The broker may have lost the records that this fetch acknowledges."""
    world = ClusterWorld(1).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    follower = world.processes[leader % 3 + 1]
    partition = world.processes[leader].broker.replicas.get("orders", 0)
    old_epoch = follower.broker.image.brokers[follower.node_id].epoch
    follower.kill()
    world.run(1000)
    follower.start()
    assert world.run(5000, lambda: follower.ready and len(partition.isr) == 3)
    follower.paused = True
    world.produce(leader, "orders", 0, b"first")
    world.run(100)
    wanted = FetchPartition(0, partition.leader_epoch, 1, partition.leader_epoch, 0, 1 << 20)
    late = FetchRequest(
        replica_state=ReplicaState(follower.node_id, old_epoch),
        session_epoch=0,
        topics=[FetchTopic("", partition.topic_id, [wanted])],
    )
    answers = []
    world.processes[leader].request(late, 17, answers.append, peer=Peer(10**6, "/host", "CONTROLLER"))
    world.run(100)
    assert not world.acknowledged
    assert [answer.error_code for answer in answers] == [ErrorCode.STALE_BROKER_EPOCH]


def test_follower_with_a_stale_epoch_does_not_ask_all_the_time():
    """Its metadata may be old for long, if the quorum has no majority."""
    world = ClusterWorld(1).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    follower = leader % 3 + 1
    newer = FetchRequest(replica_state=ReplicaState(follower, 1 << 40), session_epoch=0)
    world.processes[leader].request(newer, 17, lambda _: None, peer=Peer(10**6, "/host", "CONTROLLER"))
    sent, carry = [], world.carry

    def count(sender, call):
        if sender.node_id == follower and call.channel == "replication":
            sent.append(call)
        carry(sender, call)

    world.carry = count
    world.run(10_000)
    assert 10 < len(sent) < 500


ORDERS = MetadataRequest([MetadataRequestTopic(name="orders")])


@pytest.mark.quick
def test_metadata_answer_waits_for_the_next_leader():
    """After an answer without a living leader, librdkafka would wait up to a second before it asks again."""
    world = ClusterWorld(1).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    others = [node_id for node_id in world.processes if node_id != leader]
    world.processes[leader].kill()
    world.run(6)  # the other brokers notice it
    answer = world.ask(others[0], ORDERS, 9)
    assert answer.topics[0].partitions[0].leader_id in others


def test_metadata_answer_does_not_wait_long_if_there_is_no_next_leader():
    """It names the old leader, as Kafka does, because a write of kafka-go fails at once without a leader."""
    world = ClusterWorld(1).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    other, last = (node_id for node_id in world.processes if node_id != leader)
    world.processes[last].kill()
    world.processes[leader].kill()  # now there is no majority of the controllers
    world.run(6)
    answer = world.ask(other, ORDERS, 9, milliseconds=1100)
    assert answer.topics[0].partitions[0].leader_id == leader


def test_metadata_request_that_is_read_before_the_end_of_the_leaders_connection():
    world = ClusterWorld(1).start()
    world.create("orders")
    leader = world.leader("orders", 0)
    other = next(process for process in world.processes.values() if process.node_id != leader)
    fetches = []
    carry = world.carry

    def note(sender, call):
        if sender is other and call.channel == "replication":
            fetches.append(call.number)
        carry(sender, call)

    world.carry = note
    assert world.run(1000, lambda: fetches)
    world.run(10)  # the fetch waits at the leader
    del world.network.at_end[world.processes[leader]]  # this test reports the end itself
    world.processes[leader].kill()
    answers = []
    other.broker.receive(
        world.instant(), Peer(10**6, "/client"), Request(3, 9, "test", ORDERS, ReplyTo(answers.append))
    )
    other.broker.answered(world.instant(), fetches[-1], Failure(FailureKind.RESET))
    other.take_effects()
    world.run(900)
    assert [answer for answer in answers if answer.topics[0].partitions[0].leader_id == leader] == []
    assert world.run(200, lambda: answers)


def test_follower_logs_a_full_disk_once_until_it_has_space_again(monkeypatch):
    world = ClusterWorld(1).start()
    world.create("orders")
    leader = world.leader("orders", 0)

    def refuse(*_):
        raise StorageFull("no space")

    for lines in (2, 4):  # there are two followers
        with monkeypatch.context() as patch:
            patch.setattr("tautolog.core.partition.partition.Partition.append_fetched", refuse)
            world.produce(leader, "orders", 0, b"x")
            world.run(4000)
        world.run(3000)
        assert sum("no space" in line for line in world.reports) == lines


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_write_after_a_change_of_leader_does_not_wait_for_an_older_fetch(seed):
    """The follower's next fetch may still say that it has left the partition, and must end as soon as it follows again."""
    world = ClusterWorld(seed, replica_fetch_wait_max_ms=8000, min_insync_replicas=1).start()
    world.create("idle", 3)
    world.create("orders")
    for offset, replicas in enumerate([[1, 2, 3], [2, 1, 3], [1, 2, 3], [2, 1, 3], [3, 2, 1], [1, 2, 3]]):
        world.ask(1, requests.reassign("orders", 0, replicas), 0)
        world.ask(1, ElectLeadersRequest(0, [TopicPartitions("orders", [0])], 5000), 2)
        partition = world.processes[replicas[0]].broker.replicas.get("orders", 0)
        assert world.run(1000, lambda: partition.leads)  # noqa: B023  # it is called at once
        world.produce(replicas[0], "orders", 0, b"x")
        assert world.run(500, lambda: partition.high_watermark > offset)  # noqa: B023  # as above
