"""The configs of replication, of the quorum and of the controller change what the nodes of a cluster do."""

from functools import partial
from itertools import pairwise
from unittest.mock import patch

import pytest

from support.clusters.cluster_world import ClusterWorld
from support.config_effects import shows
from tautolog.core.configs.definitions import Resource
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.node import Answer, Failure, FailureKind
from tautolog.core.runtime.ports import StorageFull
from tautolog.core.share.leader import ShareLeader
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import incremental_alter_configs as altering
from tautolog.protocol.messages import share_fetch, vote
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.stepped.cluster import callee_of

FETCH, VOTE, HEARTBEAT = 1, 52, 63


class Watched(ClusterWorld):
    """Three brokers with Kafka's defaults, which keep each call between them with its time and its sender."""

    def __init__(self, settings):
        super().__init__(1)
        self.settings = {"offsets.topic.num.partitions": "1"} | settings
        self.calls = []

    def carry(self, sender, call):
        self.calls.append((self.now_ms, sender.node_id, call))
        super().carry(sender, call)

    def with_topic(self, factor=3, **own):
        self.start()
        self.create("orders", 1, factor)
        changes = [altering.AlterableConfig(name, 0, value) for name, value in own.items()]
        body = altering.IncrementalAlterConfigsRequest(
            [altering.AlterConfigsResource(Resource.TOPIC, "orders", changes)]
        )
        assert self.ask(1, body, 1).responses[0].error_code == 0
        self.run(100)
        return self

    def fetches(self, of_metadata):
        return [
            call
            for _, _, call in self.calls
            if call.key == FETCH
            and call.body.topics
            and (call.body.topics[0].topic_id == (1).to_bytes(16, "big")) == of_metadata
        ]

    def times(self, key, node_id):
        return [at for at, sender, call in self.calls if call.key == key and sender == node_id]

    def other(self):
        """A broker that is not the controller."""
        return next(one for one in self.processes.values() if one is not self.controller())

    def state(self):
        return self.controller().broker.image.partition("orders", 0)


MIB = 1 << 20


@shows(
    ("replica.fetch.wait.max.ms", 100, (500, 10 * MIB, MIB), (100, 10 * MIB, MIB)),
    ("replica.fetch.response.max.bytes", 999, (500, 10 * MIB, MIB), (500, 999, MIB)),
    ("replica.fetch.max.bytes", 999, (500, 10 * MIB, MIB), (500, 10 * MIB, 999)),
)
def test_fetch_of_a_follower(settings):
    body = Watched(settings).with_topic().fetches(of_metadata=False)[0].body
    return body.max_wait_ms, body.max_bytes, body.topics[0].partitions[0].partition_max_bytes


@shows(("replica.fetch.max.bytes", 700_000, 3, 2), ("replica.fetch.response.max.bytes", 1, 3, 1))
def test_batches_in_one_answer_to_a_follower(settings):
    return _most_batches_in_an_answer(settings)


@shows(("replica.fetch.max.bytes", 2 * MIB, 3, 6))
def test_follower_can_ask_for_more_than_the_usual_answer(settings):
    return _most_batches_in_an_answer(settings)


def _most_batches_in_an_answer(settings):
    world = Watched(settings).with_topic(factor=2)
    leader, follower = (world.processes[node_id] for node_id in world.state().replicas)
    follower.paused = True
    for _ in range(8):
        world.produce(leader.node_id, "orders", 0, bytes(300_000), acks=1)
    world.run(20)
    follower.resume()
    world.run(200)
    offsets = [call.body.topics[0].partitions[0].fetch_offset for call in world.fetches(of_metadata=False)]
    assert offsets[-1] == 8
    return max(after - before for before, after in pairwise(offsets))


@shows(("replica.socket.timeout.ms", 50_000, 30_000, 50_000))
def test_longest_wait_of_a_follower_for_a_silent_leader(settings):
    world = Watched(settings | {"broker.session.timeout.ms": "600000"}).with_topic()
    world.processes[world.leader("orders", 0)].paused = True
    world.run(8000)
    return max(call.timeout_ms for call in world.fetches(of_metadata=False))


@shows(("replica.fetch.backoff.ms", 4000, 1, 4))
def test_seconds_until_a_follower_appends_again(settings):
    world = Watched(settings).with_topic()
    leader, follower = (world.processes[node_id] for node_id in world.state().replicas[:2])
    partition = follower.broker.replicas.get("orders", 0)

    with patch.object(type(partition), "append_fetched", side_effect=StorageFull("no room")):
        world.produce(leader.node_id, "orders", 0, b"v", acks=1)
        began_ms = world.now_ms
        world.run(100)
    assert world.run(10_000, lambda: partition.log.end_offset == 1)
    return (world.now_ms - began_ms) // 1000


@shows(
    ("controller.quorum.fetch.timeout.ms", 4000, (500, 2000, MIB), (1000, 2000, MIB)),
    ("controller.quorum.request.timeout.ms", 900, (500, 2000, MIB), (500, 900, MIB)),
    ("controller.quorum.fetch.max.bytes", 9999, (500, 2000, MIB), (500, 2000, 9999)),
)
def test_fetch_of_a_voter(settings):
    call = Watched(settings).start().fetches(of_metadata=True)[-1]
    return call.body.max_wait_ms, call.timeout_ms - call.body.max_wait_ms, call.body.max_bytes


def pauses_between_votes(settings, count, outcome):
    """The pauses between the requests for a vote that the only running voter sends to another one. `outcome` ends each request."""

    class Lonely(Watched):
        def carry(self, sender, call):
            if call.key == VOTE:
                self.calls.append((self.now_ms, callee_of(call), call))
                if outcome is not None:
                    self.after(0, lambda: sender.step(sender.broker.answered, call.number, outcome))

    world = Lonely(settings)
    world.processes[1].start()
    assert world.run(30_000, lambda: len(world.times(VOTE, 2)) > count)
    return [second - first for first, second in pairwise(world.times(VOTE, 2))]


@shows(("controller.quorum.election.timeout.ms", 5000, False, True))
def test_election_without_answers_lasts_five_seconds(settings):
    return pauses_between_votes(settings, 1, None)[0] >= 5000


@shows(("controller.quorum.retry.backoff.ms", 300, [20], [300]))
def test_pause_after_a_refused_connection(settings):
    return pauses_between_votes(settings, 1, Failure(FailureKind.REFUSED))


@shows(("controller.quorum.election.backoff.max.ms", 50, True, False))
def test_long_pause_after_a_lost_election(settings):
    refusal = vote.VoteResponseTopicData("__cluster_metadata", [vote.VoteResponsePartitionData(0, 0, -1, 0, False)])
    return max(pauses_between_votes(settings, 10, Answer(2, vote.VoteResponse(0, [refusal])))) > 60


@shows(("broker.heartbeat.interval.ms", 1000, 2, 1))
def test_seconds_between_heartbeats(settings):
    world = Watched(settings).start()
    world.run(7000)
    return max(second - first for first, second in pairwise(world.times(HEARTBEAT, world.other().node_id))) // 1000


@shows(("broker.session.timeout.ms", 3000, False, True))
def test_silent_broker_is_fenced_within_five_seconds(settings):
    world = Watched(settings).start()
    silent = world.other()
    silent.paused = True
    return world.run(5000, lambda: world.controller().broker.image.brokers[silent.node_id].fenced)


def first_replica_leads_again(settings):
    world = Watched(settings | {"broker.session.timeout.ms": "1000"}).with_topic()
    first = world.processes[world.state().replicas[0]]
    first.kill()
    assert world.run(20_000, lambda: world.leader("orders", 0) not in {-1, first.node_id})
    first.start()
    return world.run(5000, lambda: world.leader("orders", 0) == first.node_id)


@pytest.mark.slow
@shows(("leader.imbalance.check.interval.seconds", 2, False, True))
def test_preferred_leader_returns_soon(settings):
    return first_replica_leads_again(settings)


@pytest.mark.slow
@shows(("auto.leader.rebalance.enable", "false", True, False))
def test_preferred_leader_returns_at_all(settings):
    return first_replica_leads_again(settings | {"leader.imbalance.check.interval.seconds": "2"})


@pytest.mark.quick("unclean.leader.election.enable")
@shows(("unclean.leader.election.enable", "true", False, True), of="topic")
def test_replica_that_lacks_records_can_lead(settings, own):
    world = Watched(settings | {"replica.lag.time.max.ms": "1000", "broker.session.timeout.ms": "1000"}).with_topic(
        2, **own
    )
    leader, follower = (world.processes[node_id] for node_id in world.state().replicas)
    follower.kill()
    assert world.run(20_000, lambda: world.controller() and len(world.state().isr) == 1)
    leader.kill()
    follower.start()
    return world.run(6000, lambda: world.leader("orders", 0) == follower.node_id)


@shows(("min.insync.replicas", 3, 0, ErrorCode.NOT_ENOUGH_REPLICAS), of="topic")
def test_write_without_one_follower(settings, own):
    world = Watched(settings).with_topic(**own)
    world.other().kill()
    assert world.run(20_000, lambda: len(world.state().isr) == 2)
    world.run(100)
    answer = world.ask(world.leader("orders", 0), requests.produce("orders", bytearray(build([(None, b"v")]))), 9)
    return answer.responses[0].partition_responses[0].error_code


@shows(("offsets.commit.timeout.ms", 1000, 5, 1))
def test_seconds_until_a_commit_without_its_followers_fails(settings):
    world = Watched(settings).with_topic()
    world.create_groups()
    coordinator = world.leader(OFFSETS_TOPIC, 0)
    for process in world.processes.values():
        process.paused = process.node_id != coordinator
    topic = OffsetCommitRequestTopic("orders", partitions=[OffsetCommitRequestPartition(0, 1)])
    began_ms = world.now_ms
    assert world.ask(coordinator, OffsetCommitRequest("g", topics=[topic]), 9).topics[0].partitions[0].error_code
    return (world.now_ms - began_ms) // 1000


def created(name, settings):
    """The number of replicas of a topic that a broker creates, and how many of them a write needs."""
    small = {"transaction.state.log.num.partitions": "1", "share.coordinator.state.topic.num.partitions": "1"}
    world = Watched(small | settings).start()
    process = world.processes[1]
    process.step(lambda _: process.broker.topic_creation.create([name], lambda _: None))
    assert world.run(2000, lambda: name in process.broker.image.topics)
    topic = process.broker.image.topics[name]
    return len(topic.partitions[0].replicas), process.broker.replicas.logs.log_config(topic).min_insync_replicas


test_replicas_of_a_new_topic = shows(("default.replication.factor", 2, (3, 1), (2, 1)))(partial(created, "t"))
test_replicas_of_offsets = shows(("offsets.topic.replication.factor", 2, (3, 1), (2, 1)))(
    partial(created, OFFSETS_TOPIC)
)
test_replicas_of_transactions = shows(
    ("transaction.state.log.replication.factor", 2, (3, 2), (2, 2)),
    ("transaction.state.log.min.isr", 3, (3, 2), (3, 3)),
)(partial(created, TRANSACTIONS_TOPIC))
test_replicas_of_share_states = shows(
    ("share.coordinator.state.topic.replication.factor", 2, (3, 2), (2, 2)),
    ("share.coordinator.state.topic.min.isr", 3, (3, 2), (3, 3)),
)(partial(created, SHARE_STATE_TOPIC))


@shows(("share.coordinator.write.timeout.ms", 1000, 5, 1))
def test_seconds_until_a_leader_gives_up_a_request_to_the_share_coordinator(settings):
    """The topic of the share coordinators does not exist."""
    world = Watched(settings).with_topic()
    leader = world.processes[world.leader("orders", 0)]
    topic = share_fetch.FetchTopic(leader.broker.image.topics["orders"].topic_id, [share_fetch.FetchPartition(0)])
    body = share_fetch.ShareFetchRequest("g", "a", 0, 20_000, 1, MIB, 10, 10, topics=[topic])
    began_ms = world.now_ms
    with patch.object(ShareLeader, "_loaded") as loaded:
        world.send(leader.node_id, body, 2, lambda _: None)
        assert world.run(10_000, lambda: loaded.called)
    assert loaded.call_args.args[-1] is ErrorCode.COORDINATOR_NOT_AVAILABLE
    return round((world.now_ms - began_ms) / 1000)
