"""A slow disk or a slow link delays records, but it does not stop their replication or the cluster."""

import pytest

from tautolog.core.partition.follower.fetcher import Fetcher
from tautolog.core.quorum.follower import Follower
from tautolog.core.runtime.node import FailureKind, Peer
from tautolog.experiments.cluster import three_brokers
from tautolog.net.server.node import Fsync
from tautolog.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.record import build
from tautolog.sim.choices import Seeded
from tautolog.sim.cluster import Cluster, Topic
from tautolog.sim.scheduler import MILLISECOND
from tautolog.sim.world import World


@pytest.mark.slow
def test_controller_gets_a_successor_while_the_disks_sync_many_files():
    with World(Seeded(1)) as world:
        cluster = Cluster(world, ["a", "b", "c"], {}, Fsync.INTERVAL)
        cluster.start()
        assert world.now_ms < 10_000
        brokers = cluster.brokers
        for broker in brokers:
            broker.machine.sync_ns = 100 * MILLISECOND
            for index in range(2000):
                broker.disk.append(f"busy/{index}", b"x")
        world.run_for(1100)
        (first,) = (broker for broker in brokers if broker.node.quorum.leader)
        first.kill()
        assert world.run_for(2500, lambda: any(broker.node and broker.node.quorum.leader for broker in brokers))


@pytest.mark.slow
def test_follower_copies_a_batch_that_needs_six_seconds():
    with three_brokers(1) as cluster:
        cluster.start([Topic("big", 1, {})])
        cluster.world.run_for(1000)
        leader = cluster.leader("big", 0)
        follower = next(broker for broker in cluster.brokers if broker is not leader)
        cluster.world.network.link(leader.host, follower.host).bytes_per_second = 150_000
        partition = leader.node.replicas.get("big", 0)
        data = build([(None, bytes(900_000))], timestamp=1, base_offset=0, leader_epoch=partition.leader_epoch)
        partition.log.append(data, [parse(data)], leader.node.now)
        partition.sessions[follower.node.node_id].notify(partition)
        leader.node.after(0, lambda: None)
        assert cluster.world.run_for(14_000, lambda: follower.node.replicas.get("big", 0).log.end_offset == 1)


@pytest.mark.quick("1000-1000", "None-3000")
@pytest.mark.parametrize(("configured", "silent_ms"), [("1000", 1000), ("7000", 7000), (None, 3000)])
def test_fetch_is_given_up_after_the_socket_timeout(configured, silent_ms, monkeypatch):
    times, fetched = [], Fetcher._fetched

    def noted(fetcher, outcome):
        if fetcher._node_id == follower.node.node_id:
            times.append((cluster.world.now_ms, getattr(outcome, "kind", None)))
        fetched(fetcher, outcome)

    with three_brokers(1, {"replica.socket.timeout.ms": configured} if configured else {}) as cluster:
        cluster.start([Topic("orders", 1, {})])
        leader = cluster.leader("orders", 0)
        follower = next(broker for broker in cluster.brokers if broker is not leader)
        monkeypatch.setattr(Fetcher, "_fetched", noted)
        cluster.world.run_for(2000)
        leader.pause()
        cluster.wait(lambda: times[-1][1] is FailureKind.TIMED_OUT, "the fetch ends")
        assert times[-1][0] - times[-2][0] == pytest.approx(silent_ms, abs=50)


@pytest.mark.slow
def test_large_forwarded_requests_leave_the_heartbeats_alone():
    def forward(megabytes):
        configs = [CreatableTopicConfig("retention.ms", "x" * (1 << 14))] * 64 * megabytes
        body = CreateTopicsRequest([CreatableTopic("orders", 1, 1, configs=configs)])
        send = broker.node.channel.send
        broker.node.after(0, lambda: send(19, (7, 7), body, outcomes.append, client=Peer(7, "/10.1.2.3")))

    with three_brokers(1, {"broker.session.timeout.ms": "3000", "broker.heartbeat.interval.ms": "500"}) as cluster:
        cluster.start([])
        broker, outcomes = cluster.brokers[0], []
        image = cluster.controllers[0].node.image
        forward(17)
        cluster.world.run_for(1000)
        assert [outcome.kind for outcome in outcomes] == [FailureKind.TOO_LARGE]
        forward(1)
        assert not cluster.world.run_for(5000, lambda: not image.brokers[1].active)
        assert outcomes[1].message.topics[0].error_code


@pytest.mark.slow
def test_voter_without_a_majority_warns_but_not_at_each_election():
    with World(Seeded(1)) as world:
        alone, *_ = Cluster(world, ["a", "b", "c"]).brokers
        lines = []
        alone.report = lambda level, text: lines.append((level, text))
        alone.start()
        world.run_for(30_000)
        assert [level for level, text in lines if "elections have failed" in text] == ["warning"]


@pytest.mark.slow
def test_refusals_that_arrive_in_parts_do_not_keep_a_resigned_controller_in_office(monkeypatch):
    def in_parts(follower, node_id, *arguments):
        follower._receiving(node_id)
        fetched(follower, node_id, *arguments)

    fetched = Follower._fetched
    monkeypatch.setattr(Follower, "_fetched", in_parts)
    with World(Seeded(1)) as world:
        cluster = Cluster(world, ["a", "b", "c"])
        cluster.start()
        quorums = [broker.node.quorum for broker in cluster.brokers]
        (first,) = (quorum for quorum in quorums if quorum.leader)
        epoch = first.epoch
        first.runtime.after(0, first.resign)
        assert world.run_for(6000, lambda: any(quorum.leader and quorum.epoch > epoch for quorum in quorums))


@pytest.mark.parametrize("configs", [{}, {"replica.socket.timeout.ms": "60000"}], ids=["after-a-timeout", "configured"])
def test_follower_does_not_wait_for_a_response_of_the_process_before_a_power_cut(configs):
    def is_copied():
        return follower.node.replicas.get("orders", 0).log.end_offset == 1

    def leads_again():
        partition = leader.node and leader.node.replicas.get("orders", 0)
        return partition is not None and partition.leads

    settings = {"broker.session.timeout.ms": "6000", "leader.imbalance.check.interval.seconds": "1", **configs}
    with three_brokers(1, settings) as cluster:
        cluster.start([Topic("orders", 1, {})])
        leader = cluster.leader("orders", 0)
        follower = next(broker for broker in cluster.brokers if broker is not leader)
        cluster.world.run_for(1000)
        leader.pause()
        cluster.world.run_for(3500)  # a fetch times out, so the next one has the full timeout
        leader.machine.power_off()
        cluster.world.run_for(500)
        leader.machine.power_on()
        assert cluster.world.run_for(15_000, leads_again)
        partition = leader.node.replicas.get("orders", 0)
        data = build([(None, b"v")], timestamp=1, base_offset=0, leader_epoch=partition.leader_epoch)
        partition.log.append(data, [parse(data)], leader.node.now)
        for session in partition.sessions.values():
            session.notify(partition)
        leader.node.after(0, lambda: None)
        assert cluster.world.run_for(4000, is_copied)
