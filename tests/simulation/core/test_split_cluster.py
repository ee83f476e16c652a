"""A cluster in which several nodes were recovered says that it is split, and no other cluster does."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.controller import recovery
from tautolog.core.controller.recovery import ClusterRecovery
from tautolog.core.quorum.snapshots import SnapshotId
from tautolog.core.runtime.runtime import Runtime
from tautolog.net.monitor import health
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.sim.stepped.cluster import callee_of

pytestmark = pytest.mark.slow

SPLIT = "the cluster is split"


def stopped_cluster(count=3, controllers=()):
    world = ClusterWorld(0, count, min_insync_replicas=1)
    world.voters = [
        world.voter(node_id)._replace(voter_directory_id=bytes(16)) for node_id in controllers or range(1, count + 1)
    ]
    for process in world.processes.values():
        if controllers:
            process.settings["process.roles"] = "controller" if process.node_id in controllers else "broker"
    world.start()
    if not controllers:
        world.create("orders", factor=count)
    world.run(1000)
    for process in world.processes.values():
        process.stop()
    return world


def recover(world, *node_ids, lost=()):
    for node_id in node_ids:
        process = world.processes[node_id]
        runtime = Runtime(process.disk, world.stream)
        runtime.now = runtime.now._replace(wall_ms=1_900_000_000_000 + world.now_ms)
        ClusterRecovery(runtime, node_id, process.directory_id, lost, restored=not lost).write()


def start(world, *node_ids, for_ms=5000):
    for node_id in node_ids:
        world.processes[node_id].start()
    world.run(for_ms)


def reported(world, node_id):
    return [
        problem.text for problem in world.processes[node_id].broker.problems.now() if problem.kind == "other-quorum"
    ]


def test_each_node_of_a_restore_on_each_host_names_the_others():
    world = stopped_cluster()
    recover(world, 1, 2, 3)
    start(world, 1, 2, 3)
    for node_id, process in world.processes.items():
        named = {other for other in world.processes for text in reported(world, node_id) if f"node {other} at" in text}
        assert named == world.processes.keys() - {node_id}
        assert len(world.said(f"node {node_id}: this node finds that {SPLIT}")) == 1
        counts = health.problems(process.broker)
        assert (counts["other-quorum"], counts["broker-down"]) == (2, 0)
    assert "Stop all nodes and keep all disks" in world.said(SPLIT)[0]


def test_split_stays_loud_when_a_restart_gives_one_quorum_a_later_epoch():
    world = stopped_cluster()
    recover(world, 1, 2)
    start(world, 1, 2, 3)
    for node_id in (2, 1, 2):
        world.processes[node_id].stop()
        start(world, node_id, for_ms=15_000)
        assert reported(world, world.controller().node_id)


@pytest.mark.quick
def test_quorum_in_an_earlier_epoch_reports_the_split_if_the_other_cannot_reach_it():
    world = stopped_cluster()
    recover(world, 1, 2)
    start(world, 2, for_ms=1000)
    world.processes[2].stop()
    carry = world.carry
    world.carry = lambda sender, call: None if sender.node_id == 2 else carry(sender, call)
    start(world, 1, 2)
    assert world.processes[1].broker.quorum.epoch < world.processes[2].broker.quorum.epoch
    assert reported(world, 1)


def test_split_after_a_lost_majority_is_loud_and_ends_when_one_quorum_is_kept():
    world = stopped_cluster(5)
    recover(world, 4, 5, lost=[1, 2, 3])
    start(world, 4, 5)
    assert reported(world, 4)
    assert reported(world, 5)
    world.produce(4, "orders", 0, b"kept")
    world.run(1000)
    world.processes[4].stop()
    for node_id in (1, 2, 3, 5):
        world.processes[node_id].replace_disk()
    world.settled()
    assert world.acknowledged == {("orders", 0): {0: b"kept"}}
    assert not any(reported(world, node_id) for node_id in world.processes)


def test_nodes_that_have_given_up_each_other_report_the_split():
    world = stopped_cluster()
    recover(world, 1, lost=[2, 3])
    recover(world, 2, lost=[1, 3])
    start(world, 1, 2)
    assert reported(world, 1)
    assert reported(world, 2)


def test_broker_passes_on_the_split_of_separate_controllers():
    world = stopped_cluster(4, controllers=(1, 2, 3))
    recover(world, 1, 2, 3)
    start(world, 1, 2, 3, 4, for_ms=10_000)
    assert all(reported(world, node_id) for node_id in world.processes)


@pytest.mark.parametrize("others_first", [False, True])
def test_recovery_of_one_node_is_no_split(others_first):
    world = stopped_cluster()
    recover(world, 1)
    for node_ids in [(2, 3), (1,)] if others_first else [(1,), (2, 3)]:
        start(world, *node_ids)
    world.settled()
    assert not world.said(SPLIT)


@pytest.mark.quick
def test_node_that_has_only_copied_the_snapshot_is_no_split():
    world = stopped_cluster()
    recover(world, 1)
    start(world, 1)
    first, second = world.processes[1], world.processes[2]
    first.step(lambda _: first.broker.quorum.write_snapshot_now())
    world.run(1000)
    epoch, carry = first.broker.quorum.epoch, world.carry

    def lose_fetches_after_the_snapshot(sender, call):
        if not (isinstance(call.body, FetchRequest) and sender.broker.quorum.committed.position[0] == epoch):
            carry(sender, call)

    world.carry = lose_fetches_after_the_snapshot
    start(world, 2)
    assert second.broker.quorum.committed.position[0] == epoch
    assert 2 not in first.broker.quorum.leader.progress
    assert not world.said(SPLIT)


def test_replaced_node_that_follows_the_successor_of_a_cut_off_controller_is_no_split():
    world = stopped_cluster(5)
    recover(world, 1)
    for process in world.processes.values():
        process.settings["controller.quorum.fetch.timeout.ms"] = "2000" if process.node_id != 1 else "20000"
    start(world, 1, 2, 3, 4)
    former = world.processes[1].broker.quorum
    assert (former.voters.ids, list(former.voters.vacant)) == ([1, 2, 3, 4], [5])
    world.separate(1, 2, 3, 4)
    world.run(8000)
    carry = world.carry
    world.carry = lambda sender, call: None if (sender.node_id, callee_of(call)) == (5, 1) else carry(sender, call)
    world.processes[5].replace_disk()
    start(world, 5, for_ms=10_000)
    assert former.leader is not None
    assert max(former.committed.elsewhere.values())[0] > former.epoch
    assert not world.said(SPLIT)


def test_other_cluster_at_the_address_of_a_vacant_voter_is_no_split():
    world, other = stopped_cluster(), ClusterWorld(1, 2)
    other.start()
    other.run(1000)
    other.processes[2].stop()
    world.processes[2].replace_disk(other.processes[2].replace_disk())
    recover(world, 1, 2)
    start(world, 1, 2)
    assert world.said("separately bootstrapped")
    assert not world.said(SPLIT)


def assert_split_from_1(world, *part):
    """All nodes run, the active controller and the other part report the split, and each part keeps its metadata."""
    before = {node_id: world.processes[node_id].broker.quorum.committed.position for node_id in part}
    start(world, 1, for_ms=20_000)
    for node_id in part:
        quorum = world.processes[node_id].broker.quorum
        assert 1 in quorum.voters.vacant
        assert quorum.committed.position[0] == before[node_id][0]
    assert all(reported(world, node_id) for node_id in (1, *part))
    assert not world.said("older copies")  # that advice would merge the parts


@pytest.mark.parametrize("part", [(2,), (2, 3)])
def test_later_recovery_does_not_replace_the_metadata_of_another_quorum(part):
    world = stopped_cluster()
    recover(world, 1, 1, 2)
    start(world, *part)
    assert world.processes[2].broker.quorum.voters.ids == list(part)
    assert_split_from_1(world, *part)


@pytest.mark.quick
def test_recovery_that_ends_exactly_where_another_quorum_does_is_not_its_continuation(monkeypatch):
    world = stopped_cluster()
    recover(world, 2)
    start(world, 2)
    epoch, offset = world.processes[2].broker.quorum.committed.position
    monkeypatch.setattr(recovery, "SnapshotId", lambda *_: SnapshotId(offset, epoch))  # as from a later backup
    recover(world, 1)
    assert_split_from_1(world, 2)


@pytest.mark.quick
def test_recovered_node_that_a_later_recovery_calls_lost_keeps_its_disk():
    world = stopped_cluster()
    recover(world, 1, lost=[2, 3])
    recover(world, 1)  # so its epoch is the later one
    recover(world, 2, lost=[1, 3])
    start(world, 2)
    assert_split_from_1(world, 2)
