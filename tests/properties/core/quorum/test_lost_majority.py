"""A recovery continues the cluster from one node, says what it loses, and stops the disks that it has given up."""

from __future__ import annotations

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.controller.recovery import ClusterRecovery, NotRecoverable
from tautolog.core.quorum.voter_changes import remove_voter
from tautolog.core.runtime.ports import DiskGivenUpError
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.messages.create_topics import CreatableReplicaAssignment
from tautolog.sim import requests
from tautolog.sim.scheduler import EPOCH_WALL_MS

pytestmark = pytest.mark.slow


def cluster(brokers=3, **settings):
    world = ClusterWorld(0, brokers, **settings)
    world.voters = [voter._replace(voter_directory_id=bytes(16)) for voter in world.voters]
    world.start()
    return world


def place(world, name, *replicas):
    body = requests.create_topic(name, -1, assignments=[CreatableReplicaAssignment(0, list(replicas))], timeout_ms=5000)
    assert world.ask(1, body, 7).topics[0].error_code == 0
    world.run(200)


def write(world, topic, value):
    world.produce(world.leader(topic, 0), topic, 0, value)
    assert world.run(2000, lambda: value in world.acknowledged.get((topic, 0), {}).values())


def recovery(world, node_id, lost):
    for process in world.processes.values():
        process.kill()
    process = world.processes[node_id]
    runtime = Runtime(process.disk, world.stream)
    runtime.now = runtime.now._replace(wall_ms=EPOCH_WALL_MS + 3_600_000)
    return ClusterRecovery(runtime, node_id, process.directory_id, lost)


def all_vote(world):
    voters = world.controller() and world.controller().broker.quorum.voters
    return voters and all(voters.has(one.node_id, one.directory_id) for one in world.processes.values())


@pytest.mark.parametrize("minimum", [1, 2])
@pytest.mark.parametrize("power_cut", [False, True])
def test_remaining_replica_keeps_its_records_although_the_empty_disks_start_first(minimum, power_cut):
    world = cluster(min_insync_replicas=minimum)
    place(world, "orders", 1, 2, 3)
    write(world, "orders", b"before")
    if power_cut:
        world.processes[3].power_off()
    found = recovery(world, 3, [1, 2])
    assert (found.in_sync, found.behind, found.gone) == ([("orders", 0)], [], [])
    found.write()
    for node_id in (1, 2):
        world.processes[node_id].replace_disk()
        world.processes[node_id].start()
    world.run(3000)
    world.settled()
    write(world, "orders", b"after")
    world.settled()
    assert world.acknowledged["orders", 0] == {0: b"before", 1: b"after"}
    assert all_vote(world)


def test_losses_are_named_and_each_partition_gets_a_leader():
    world = cluster(min_insync_replicas=1)
    place(world, "behind", 1, 3)
    place(world, "gone", 2, 1)
    world.processes[3].kill()
    assert world.run(10_000, lambda: world.processes[1].broker.image.partition("behind", 0).isr == [1])
    world.processes[3].start()
    third = world.processes[3].broker
    assert world.run(5000, lambda: third.lifecycle.epoch >= 0 and third.metadata.end_offset > third.lifecycle.epoch)
    found = recovery(world, 3, [1, 2])
    assert (found.in_sync, found.behind, found.gone) == ([], [("behind", 0)], [("gone", 0)])
    found.write()
    for node_id in (1, 2):
        world.processes[node_id].replace_disk()
    world.settled()
    assert (world.leader("behind", 0), world.leader("gone", 0)) == (3, 2)


def test_other_remaining_voter_follows_although_it_had_newer_metadata():
    world = cluster(5)
    place(world, "orders", 1, 4, 5)
    world.processes[4].kill()
    world.run(5000)
    write(world, "orders", b"only on 1 and 5")
    epoch = world.processes[5].broker.image.partition("orders", 0).leader_epoch
    used_ids = world.controller().broker.controller.allocate_producer_ids(1, 1)
    recovery(world, 4, [1, 2, 3]).write()
    for node_id in (1, 2, 3):
        world.processes[node_id].replace_disk()
    world.acknowledged.clear()  # node 4 still took itself for in sync
    world.settled()
    assert all_vote(world)
    image = world.processes[5].broker.image
    assert image.partition("orders", 0).leader_epoch > epoch
    assert image.next_producer_id > used_ids


def test_node_without_a_vote_can_continue_the_cluster():
    world = cluster(4)
    place(world, "orders", 1, 2, 3, 4)
    write(world, "orders", b"before")
    leader = world.controller()
    leader.step(lambda _: remove_voter(leader.broker.quorum, None, 4, world.processes[4].directory_id))
    world.run(3000)
    recovery(world, 4, [1, 2, 3]).write()
    for node_id in (1, 2, 3):
        world.processes[node_id].replace_disk()
    world.settled()
    assert all_vote(world)
    write(world, "orders", b"after")
    assert world.acknowledged["orders", 0] == {0: b"before", 1: b"after"}


@pytest.mark.quick("False")
@pytest.mark.parametrize("already_run", [False, True])
def test_disks_that_were_given_up_stop_for_ever(already_run):
    world = cluster()
    recovery(world, 3, [1, 2]).write()
    old = [world.processes[1], world.processes[2]]
    first, later = (old, [world.processes[3]]) if already_run else ([world.processes[3]], old)
    for processes in (first, later):
        world.run(0 if processes is first else 3000)
        for process in processes:
            process.start()
    for _ in old:
        with pytest.raises(DiskGivenUpError) as stopped:
            world.run(10_000)
        (process,) = [
            one for one in old if one.up and any(one is entry.locals.get("self") for entry in stopped.traceback)
        ]
        process.power_off()
    assert world.run(3000, world.controller)
    assert world.controller().broker.quorum.voters.ids == [3]
    for process in old:
        with pytest.raises(DiskGivenUpError):
            process.start()


@pytest.mark.quick("lost0-remains: start 2, 3")
@pytest.mark.parametrize(
    ("lost", "complaint"),
    [([1], "remains: start 2, 3"), ([1, 3], "so that node is not lost"), ([1, 7], "has no node 7")],
)
def test_needless_or_wrong_recovery_is_refused(lost, complaint):
    with pytest.raises(NotRecoverable, match=complaint):
        recovery(cluster(), 3, lost)


def test_voter_whose_new_disk_has_no_vote_yet_is_no_part_of_a_majority():
    world = cluster(controller_quorum_fetch_timeout_ms=20_000)
    kept = world.controller().node_id
    replaced, lost = (one for one in world.processes.values() if one.node_id != kept)
    replaced.replace_disk()
    replaced.start()
    assert world.run(10_000, lambda: replaced.ready)
    recovery(world, kept, [lost.node_id]).write()
    lost.replace_disk()
    world.settled()
    assert all_vote(world)


def test_restores_differ_even_if_the_clock_is_behind_the_backup_and_refuse_a_clock_that_was_never_set():
    world = cluster(1)
    place(world, "orders", 1)
    process = world.processes[1]
    process.kill()

    def restore(disk, wall_seconds):
        runtime = Runtime(disk, world.stream)
        runtime.now = runtime.now._replace(wall_ms=wall_seconds * 1000)
        found = ClusterRecovery(runtime, 1, process.directory_id, [], restored=True)
        found.write()
        return found._image.partition("orders", 0).leader_epoch, found._image.next_producer_id

    of_backup = restore(process.disk, 1_900_000_000)
    first, second = (restore(process.disk.copy(), 1_800_000_000 + seconds) for seconds in (0, 60))
    assert all(known < earlier < later for known, earlier, later in zip(of_backup, first, second, strict=True))
    with pytest.raises(NotRecoverable, match="set the clock"):
        restore(process.disk, 0)
