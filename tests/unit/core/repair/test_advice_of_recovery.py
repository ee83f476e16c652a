"""Each error of a log's recovery says what to do, and an operator who does that loses no record."""

import pytest

from support.clusters.damaged_cluster import DamagedCluster

ERRORS = {
    "old segment removed": "offsets 8 to 15 are missing",
    "old segment shortened": "bytes, but had",
    "last segment shortened": "synced data up to offset 24 is missing",
    "all segments removed": "everything below offset 24 is lost",
    "batch corrupt": "is kept for a repair",
}


def restart_damaged(world, damage):
    """Damage the files of the leader while it is stopped. Return the former content of the damaged segments."""
    disk, paths = world.processes[world.first].disk, [segment.log_path for segment in world.log(world.first).segments]
    before = {path: bytes(disk.read(path, 0, disk.size(path))) for path in paths}
    damaged = {"old": paths[1:2], "all": paths}.get(damage.split()[0], paths[-1:])
    world.processes[world.first].stop()
    for path in damaged:
        if damage.endswith("removed"):
            disk.remove(path)
        elif damage.endswith("shortened"):
            disk.truncate(path, 100)
        else:
            disk.rot(path, 100, 1)
            disk.remove(path.replace(".log", ".timeindex"))
    world.processes[world.first].start()
    return {path: before[path] for path in damaged}


@pytest.mark.parametrize("damage", ERRORS)
def test_other_replicas_restore_the_records(damage):
    world = DamagedCluster()
    world.fill(size=5000)
    intact = world.stored(world.first)
    world.processes[world.third].stop()
    restart_damaged(world, damage)
    assert world.run(20_000, lambda: world.said(ERRORS[damage]))
    assert "start any node that is down" in str(world.said(ERRORS[damage]))
    world.processes[world.third].start()
    assert world.run(30_000, lambda: world.stored(world.first) == intact)


@pytest.mark.parametrize("damage", ["last segment shortened", "all segments removed"])
def test_sole_replica_gets_its_next_step_from_health(damage):
    world = DamagedCluster(brokers=1)
    world.fill()
    intact, files = world.stored(world.first), restart_damaged(world, damage)
    world.run(3000)
    assert "tautolog cluster health" in str(world.said("this replica has lost records"))
    (problem,) = world.processes[world.first].broker.problems.now()
    assert problem.advice.startswith("if a disk or a newer copy has these records, start the broker with it")
    put_back(world, files)
    assert world.write((b"k", b"new")) == 24
    assert world.stored(world.first).startswith(intact)


def test_moved_file_of_a_sole_replica_is_put_back_without_losing_newer_records():
    world = DamagedCluster(brokers=1)
    world.fill()
    files = restart_damaged(world, "old segment removed")
    world.run(3000)
    assert world.said("put only these files back")
    world.write((b"k", b"new"))
    put_back(world, files)
    assert {offset for start in (0, 8, 16) for offset in world.fetch(start)[1]} == set(range(25))


def put_back(world, files):
    process = world.processes[world.first]
    process.stop()
    for path, content in files.items():
        process.disk.remove(path)
        process.disk.append(path, content)
    process.start()
    world.run(3000)
    assert world.problems(world.first) == []
