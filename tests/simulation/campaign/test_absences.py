"""The focus `absences`, and the checks of the start of a log."""

from unittest.mock import Mock

import pytest

from support.clusters import sim_lab
from support.sizes import seeds
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import make_run
from tautolog.campaign.swarm.features import Feature, Focus, draw_mix
from tautolog.core.broker import Broker
from tautolog.core.partition.follower import fetcher
from tautolog.core.partition.partition import Partition
from tautolog.core.remote.segments import RemoteLog
from tautolog.invariants import steps
from tautolog.invariants.log.cleanup import Retention
from tautolog.invariants.observer import Observer
from tautolog.invariants.replicas.starts import LogStarts
from tautolog.invariants.replicas.terms import LeaderEpochs
from tautolog.net.server.node import Fsync
from tautolog.protocol.messages.alter_remote_log import AlterRemoteLogRequest
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.link import Destination
from tautolog.sim.cluster import PORT
from tautolog.sim.process import NodeFailed

pytestmark = pytest.mark.slow


def run(seed):
    mix = draw_mix(Seeded(seed), focus=Focus.ABSENCES, features=[Feature.RETENTION, Feature.COMPACTION])
    return make_run(Seeded(seed), PROFILES["swarm"], None, seed=seed, mix=mix, clients=["operator-absences"]).execute()


@pytest.mark.parametrize("first", seeds(1, 5))
def test_seeds_find_a_follower_that_keeps_its_start_after_an_unclean_election(monkeypatch, first):
    """In some seeds, the model of replication notices the bug before the check of the log's start does."""
    for seed in range(first, first + 50):
        with monkeypatch.context() as patch:
            patch.setattr(fetcher, "starts_in_remote", lambda _: True)  # such a log never lowers its start
            result = run(seed)
        if result.outcome:
            assert not run(seed).outcome
            if "nobody has deleted the batch" in result.verdict.reason:
                return
    pytest.fail("no seed shows the missing batch")


UNDONE = "deletion below 2 was acknowledged, but the new leader starts at 0"


@pytest.fixture
def observed(monkeypatch):
    observer = Observer(Fsync.ALWAYS, steps.RULES)

    def watched(disk, *arguments, **options):
        broker = Broker(disk, *arguments, **options)
        observer.watch(broker, disk)
        return broker

    monkeypatch.setattr(sim_lab, "Broker", watched)
    return observer


@pytest.mark.parametrize("minimum", ["1", "3"])
@pytest.mark.usefixtures("observed")
def test_leader_that_has_rejoined_without_an_acknowledged_deletion_is_found(monkeypatch, minimum):
    follow = Partition.follow
    with sim_lab.Lab(3, configs={"min.insync.replicas": minimum}) as lab:
        lab.write(3)
        leader = lab.leader
        partition = leader.node.replicas.get("orders", 0)
        successor = lab.brokers[partition.replicas[1] - 1]
        successor.kill()
        assert lab.until(lambda: len(partition.isr) == 2)
        lab.admin("delete_records", ("orders", 0), 2)
        monkeypatch.setattr(Partition, "follow", lambda self, high_watermark, _: follow(self, high_watermark, 0))
        monkeypatch.setattr(Partition, "starts_after", lambda *_: False)
        successor.start()
        assert lab.until(lambda: len(partition.isr) == 3)
        leader.stop()
        with pytest.raises(NodeFailed, match=UNDONE):
            lab.run(5000)


def delete_below_2(lab):
    admin, results = lab.client("deleter", Admin), []
    admin.node.any_broker = lambda: Destination(lab.leader.host, PORT)
    admin.act(admin.node.delete_records, ("orders", 0), 2)
    assert lab.until(lambda: results.extend(admin.node.take()) or results)
    assert results[0].outcome == "ok"


def elect_follower_alone(lab, *, deletes_before_it_leaves):
    """Return the replica that has missed the deletion below offset 2, when it leads."""
    lab.write(3)
    leader, follower = lab.leader, lab.follower
    partition = leader.node.replicas.get("orders", 0)
    if deletes_before_it_leaves:
        delete_below_2(lab)
    follower.stop()
    assert lab.until(lambda: len(partition.isr) == 1 and follower.node is None)
    if not deletes_before_it_leaves:
        delete_below_2(lab)
    leader.kill()
    follower.start()
    assert lab.until(lambda: lab.cluster.serving("orders", 0) is follower)
    lab.run(1000)
    return follower.node.replicas.get("orders", 0)


@pytest.mark.usefixtures("observed")
def test_absent_replica_that_is_elected_alone_may_undo_a_deletion():
    with sim_lab.Lab(2, configs={"min.insync.replicas": "2"}, controller="controller") as lab:
        assert elect_follower_alone(lab, deletes_before_it_leaves=False).log_start_offset == 0


@pytest.mark.usefixtures("observed")
def test_replica_that_was_in_sync_at_the_deletion_has_no_excuse(monkeypatch):
    follow = Partition.follow
    monkeypatch.setattr(Partition, "follow", lambda self, high_watermark, _: follow(self, high_watermark, 0))
    monkeypatch.setattr(Partition, "low_watermark", property(lambda self: self.log_start_offset))
    monkeypatch.setattr(Retention, "answered", lambda *_: None)  # it would fail first
    lab = sim_lab.Lab(2, configs={"min.insync.replicas": "2"}, controller="controller")
    with lab, pytest.raises(NodeFailed, match=UNDONE):
        elect_follower_alone(lab, deletes_before_it_leaves=True)


UNCLEAN = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}


def cut_off_lone_leader(lab):
    """Return a leader that is alone in sync and reaches no other node, its producer, and the stopped follower."""
    producer = lab.producer(idempotent=False)
    assert lab.sent(producer, b"common").outcome == "ok"
    leader, follower = lab.leader, lab.follower
    follower.stop()
    assert lab.until(lambda: len(leader.node.replicas.get("orders", 0).isr) == 1 and follower.node is None)
    assert lab.until(lambda: not leader.node.image.partition("orders", 0).doubts.crashed)
    for other in (follower, lab.controller):
        lab.fault("cut", leader.host, other.host, for_ms=sim_lab.DAY_MS)
    return leader, producer, follower


def elect_and_write(lab, winner):
    winner.start()
    assert lab.until(lambda: lab.cluster.serving("orders", 0) is winner)
    producer = lab.producer("producer-2", idempotent=False)
    producer.node.any_broker = lambda: Destination(winner.host, PORT)
    assert lab.sent(producer, b"of the winner").offset == 1


@pytest.mark.parametrize("commits", ["before the election", "after the election"])
def test_leader_that_an_unclean_election_has_replaced_may_commit_and_delete_its_own_records(observed, commits):
    with sim_lab.Lab(2, configs=UNCLEAN, controller="controller") as lab:
        deposed, producer, winner = cut_off_lone_leader(lab)
        if commits == "after the election":
            elect_and_write(lab, winner)
        assert lab.sent(producer, b"of the deposed leader").offset == 1
        if commits == "before the election":
            elect_and_write(lab, winner)
        admin = lab.client("deleter", Admin)
        admin.node.any_broker = lambda: Destination(deposed.host, PORT)
        admin.act(admin.node.delete_records, ("orders", 0), 2)
        assert lab.until(lambda: deposed.node.replicas.get("orders", 0).log_start_offset == 2)
        observed.rule(LeaderEpochs).look(observed.nodes[deposed.node.node_id])


def test_commit_of_a_deposed_leader_is_found_if_no_operator_has_allowed_the_election(observed):
    with sim_lab.Lab(2, configs=UNCLEAN, controller="controller") as lab:
        _, producer, winner = cut_off_lone_leader(lab)
        elect_and_write(lab, winner)
        for committed in observed.committed.values():
            committed.permitted.clear()
        with pytest.raises(NodeFailed, match="has another committed batch"):
            lab.sent(producer, b"of the deposed leader")


@pytest.mark.parametrize(("remote_epoch", "is_hidden"), [(3, False), (4, True), (-1, True)])
def test_start_hides_no_record_that_the_object_store_has(remote_epoch, is_hidden):
    replica = Mock(start=2, committed=Mock(end=2, at=lambda _: Mock(base=1, end=2, epoch=3)))
    replica.partition.remote = Mock(start_offset=0, epoch_at={1: remote_epoch}.get)
    LogStarts(None)._hides_no_record(replica)
    assert replica.fail.called == is_hidden


@pytest.mark.parametrize(
    ("epoch", "first", "asked", "granted", "is_hidden"),
    [(3, 0, 2, 2, False), (2, 0, 2, 2, True), (3, 2, 2, 2, True), (3, 0, 1, 2, True), (3, 0, 2, 1, True)],
    ids=["deleted", "before the batch", "start of the leader", "not asked for", "not granted"],
)
def test_start_in_the_metadata_deletes_only_what_a_leader_has_asked_for(epoch, first, asked, granted, is_hidden):
    replica = Mock(start=2, first=first, committed=Mock(end=2, at=lambda _: Mock(base=1, end=2, epoch=3)))
    replica.partition.remote = RemoteLog(granted)
    rule, request = LogStarts(None), AlterRemoteLogRequest(1, bytes(16), 0, epoch, asked, None)
    rule._sending(Mock(replica=lambda *_: replica), None, None, request)
    rule._hides_no_record(replica)
    assert replica.fail.called == is_hidden
