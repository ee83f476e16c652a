"""Missing files never raise the start of a log, because that would look like retention."""

import pytest

from support.clusters.damaged_cluster import DamagedCluster

pytestmark = pytest.mark.slow


def restart_without_first_segment(world, node_id, *, damaged=(), removed=()):
    disk, folder = world.processes[node_id].disk, world.log(node_id).folder
    path = world.log(node_id).segments[0].log_path

    def lose():
        for name in damaged:
            disk.rot(f"{folder}/{name}", 0, 0x40)
        for one in (path, *(f"{folder}/{name}" for name in removed)):
            disk.remove(one)

    world.restart(node_id, meanwhile=lose)


@pytest.mark.parametrize("start", [0, 8])
@pytest.mark.parametrize(
    "files",
    [
        {"damaged": ["log-checkpoint"]},
        {"damaged": ["log-checkpoint", "leader-epoch-checkpoint"]},
        {"damaged": ["leader-epoch-checkpoint"], "removed": ["log-checkpoint"]},
    ],
)
def test_replica_without_a_checkpoint_keeps_its_start(files, start):
    world = DamagedCluster()
    world.fill()
    world.run(600)
    for node_id in world.processes:
        world.act(node_id, lambda _, node_id=node_id: world.log(node_id).retention.delete_before(start))
    world.run(600)
    victim, intact = world.first, world.stored(world.first)
    restart_without_first_segment(world, victim, **files)
    world.run(3000)
    assert [world.log(one).start_offset for one in world.processes] == [start] * 3
    if "leader-epoch-checkpoint" in files["damaged"]:  # nothing says any more which batches belong there
        assert len(world.problems(victim)) == 1
    else:
        assert (world.stored(victim), world.problems(victim)) == (intact, [])


def test_only_replica_names_its_missing_first_segment():
    world = DamagedCluster(brokers=1)
    world.fill()
    restart_without_first_segment(world, 1)
    world.run(1000)
    assert [one.kind for one in world.processes[1].broker.problems.now()] == ["damaged-segment"]
    assert (world.log(1).start_offset, world.fetch(8)[1][0]) == (0, 8)
