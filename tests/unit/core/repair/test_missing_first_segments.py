"""Missing files never raise the start of a log, because that would look like retention."""

import pytest

from support.clusters.damaged_cluster import DamagedCluster
from support.clusters.modelled_cluster import ModelledCluster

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
    assert (world.stored(victim), world.problems(victim)) == (intact, [])


def test_only_replica_names_its_missing_first_segment():
    world = DamagedCluster(brokers=1)
    world.fill()
    restart_without_first_segment(world, 1)
    world.run(1000)
    assert [one.kind for one in world.processes[1].broker.problems.now()] == ["damaged-segment"]
    assert (world.log(1).start_offset, world.fetch(8)[1][0]) == (0, 8)


def advice_of(world, node_id):
    (problem,) = world.processes[node_id].broker.problems.now()
    assert problem.kind == "damaged-segment"
    return problem.advice


@pytest.mark.parametrize("role", ["first", "second"])
def test_log_without_its_epochs_is_repaired(role):
    world = DamagedCluster()
    world.fill()
    world.run(600)
    victim = getattr(world, role)
    intact = world.stored(victim)
    restart_without_first_segment(world, victim, removed=["log-checkpoint", "leader-epoch-checkpoint"])
    assert world.run(3000, lambda: world.stored(victim) == intact and not world.problems(victim))


def with_wrong_epochs():
    """The second broker has a corrupt batch, and cannot use the copies of the others."""
    world = DamagedCluster()
    world.fill()
    world.run(600)
    victim, intact = world.second, world.stored(world.second)
    world.flip(victim, 2)
    epochs = world.log(victim).epochs
    epochs.clear()
    epochs.assign(7, 0)  # as after bit rot in its file, which has no checksum
    epochs.assign(8, 24)
    world.act(victim, lambda _: world.log(victim).integrity.suspect(2))
    world.run(3000)
    return world, victim, intact


@pytest.mark.quick
def test_advice_keeps_the_records_if_the_epochs_are_wrong():
    world, victim, intact = with_wrong_epochs()
    advice, folder, disk = advice_of(world, victim), world.log(victim).folder, world.processes[victim].disk
    assert "log.damage.discard" not in advice
    assert f"move {folder} out of its data directory" in advice
    assert "no good copy" not in world.problems(victim)[0]
    world.restart(victim, meanwhile=lambda: [disk.remove(f"{folder}/{name}") for name in disk.list(folder)])
    assert world.run(20_000, lambda: world.stored(victim) == intact and not world.problems(victim))


def test_no_discard_is_advised_before_the_other_replicas_have_responded():
    world = DamagedCluster()
    world.fill()
    world.run(600)
    victim = world.second
    world.cut |= {(world.third, victim), (world.first, victim)}
    world.flip(victim, 2)
    world.act(victim, lambda _: world.log(victim).integrity.suspect(2))
    assert world.run(100, lambda: world.problems(victim))
    assert "its repair has begun" in world.problems(victim)[0]
    assert "log.damage.discard" not in advice_of(world, victim)


@pytest.mark.quick("[0]-False-1")
@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize("cleanly", [False, True])
@pytest.mark.parametrize("returned", [[0], [0, 8], [0, 8, 16]], ids=str)
def test_segment_that_has_not_returned_does_not_pass_for_compacted(returned, cleanly, brokers):
    """Without the checkpoint and the indexes, one empty file stands for all missing first segments."""
    world = ModelledCluster(brokers=brokers, log_cleanup_policy="compact", log_cleaner_enable="false")
    for offset in range(25):
        if offset in {8, 16, 24}:
            world.roll(*world.processes)
        world.append(b"%d" % offset)
    world.run(1000)
    victim, disk, folder = world.first, world.processes[world.first].disk, world.log(world.first).folder
    paths = [f"{folder}/{base:020}.log" for base in returned]
    moved = {path: bytes(disk.read(path, 0, disk.size(path))) for path in paths}
    world.holds_repairs = True

    def keep_only_the_last_segment():
        for name in disk.list(folder):
            if name != f"{24:020}.log":
                disk.remove(f"{folder}/{name}")

    world.restart(victim, meanwhile=keep_only_the_last_segment)
    world.run(1000)
    world.restart(victim, cleanly=cleanly, meanwhile=lambda: [disk.append(*file) for file in moved.items()])
    for _ in range(2):  # the second start has a checkpoint with the sizes of the returned files
        world.run(1000)
        world.elect(victim)
        world.check_what_is_served()
        assert "damaged-segment" in world.kinds(victim) or len(world.consume(0, committed=False)[0]) == 25
        world.restart(victim)
    world.holds_repairs = False
    if brokers > 1 or len(returned) == 3:
        assert world.run(30_000, lambda: world.is_healthy), world.problems(victim)
        world.elect(victim)
        world.check_leader()
