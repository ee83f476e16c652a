"""Each error of a log's recovery says what to do, and an operator who does that loses no record."""

from functools import partial

import pytest

from support.clusters.damaged_cluster import DamagedCluster
from tautolog.core.controller.partitions import UNCLEAN
from tautolog.core.log.checkpoints import manifest
from tautolog.core.log.corruption import aside
from tautolog.core.log.recovery.corrupt import lost_segments
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.sim import requests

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


@pytest.mark.slow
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


def restart_without_segments(world, count, *, start=0, kept=0):
    """Write `count` segments and an active one. Move the leader's old segments away, except the first `kept` ones."""
    for _ in range(count):
        world.write((b"k", b"x"), (b"l", b"y"))
        world.roll(*world.processes)
    world.write((b"k", b"last"))
    log, disk = world.log(world.first), world.processes[world.first].disk
    log.retention.delete_before(start)
    world.run(3000)
    files = {one.log_path: bytes(disk.read(one.log_path, 0, one.size)) for one in log.segments[kept:-1]}
    paths = [path.replace(".log", suffix) for path in files for suffix in (".log", ".index", ".timeindex")]
    world.restart(world.first, meanwhile=lambda: [disk.remove(path) for path in paths])
    world.run(1000)
    return files


@pytest.mark.parametrize(("start", "kept"), [(0, 0), (3, 0), (0, 1)], ids=["first", "after a deletion", "middle"])
def test_several_moved_segments_get_one_error_and_return_to_the_log(start, kept):
    world = DamagedCluster(brokers=1)
    files = restart_without_segments(world, 4, start=start, kept=kept)
    world.write((b"k", b"new"))
    put_back(world, files)
    assert all(offset in world.fetch(offset)[1] for offset in range(start, 10))
    (error,) = world.said("the files with the offsets")
    assert "copy them back, replacing only empty files" in str(error)
    assert f"offsets {start + 2 * kept} to 7 are missing" in str(error)


def add_one_placeholder(folder, facts, _missing):
    """Release 0.8 put a single empty file in place of all first segments, and named it after the start offset."""
    if (bases := folder.offsets(".log")) and facts.start_offset < bases[0]:
        folder.storage.append(folder.file(facts.start_offset), b"")
        folder.suspicions.append(facts.start_offset)
        return [facts.start_offset, *bases]
    return bases


@pytest.mark.parametrize("is_discarded", [False, True], ids=["waiting", "discarded"])
@pytest.mark.parametrize(
    ("start", "returning"), [(0, [0, 2, 4, 6]), (0, [0, 4]), (0, [6]), (3, [2, 4, 6]), (3, [2]), (3, [6])], ids=str
)
def test_returned_segments_that_the_checkpoint_has_forgotten_are_read_or_count_as_acknowledged(
    monkeypatch, start, returning, is_discarded
):
    world = DamagedCluster(brokers=1, log_damage_discard=f"t-0:{start}-7" if is_discarded else "")
    with monkeypatch.context() as old_release:
        old_release.setattr(lost_segments, "add_placeholders", add_one_placeholder)
        files = restart_without_segments(world, 4, start=start)
    assert bool(world.problems(world.first)) != is_discarded
    copy_back(world, {path: content for path, content in files.items() if int(path[-24:-4]) in returning})
    served = {base for base in returning if max(base, start) in world.fetch(max(base, start))[1]}
    assert served | set_aside_batches(world) >= set(returning)
    assert served == set(returning) or is_discarded


def set_aside_batches(world):
    """The base offsets of the batches that an operator can save, and is told to."""
    disk = world.processes[world.first].disk
    entries = [entry for entry in aside.entries(disk) if entry.acknowledged]
    return {batch.base_offset for entry in entries for batch, _ in aside.batches(disk, entry)}


def without_any_segment():
    world = DamagedCluster(brokers=1)
    world.fill()
    world.log(world.first).retention.delete_before(3)
    world.run(3000)
    files = restart_damaged(world, "all segments removed")
    world.run(3000)
    return world, files


@pytest.mark.parametrize("gives_up", [False, True])
def test_log_takes_all_its_segments_back_although_it_starts_inside_the_first(gives_up):
    world, files = without_any_segment()
    if gives_up:
        give_up(world)
    world.restart(world.first)
    put_back(world, files)
    assert all(offset in world.fetch(offset)[1] for offset in range(3, 24))
    assert world.write((b"k", b"new")) == 24


@pytest.mark.parametrize("cleanly", [False, True], ids=["kill", "stop"])
@pytest.mark.parametrize("count", [1, 5, 7], ids=["gap", "ends at a returned file", "overlap"])
def test_returned_segments_do_not_displace_the_records_that_followed_give_up(count, cleanly):
    world, files = without_any_segment()
    give_up(world)
    for _ in range(count):
        world.write((b"k", b"new"))
    new, disk = world.stored(world.first), world.processes[world.first].disk
    world.restart(world.first, cleanly=cleanly, meanwhile=lambda: [disk.append(*file) for file in files.items()])
    world.run(3000)
    assert world.stored(world.first) == new
    assert all(offset in world.fetch(offset)[1] for offset in range(3, 3 + count))
    assert set_aside_batches(world) == set(range(2, 24, 2))
    assert not world.said("older copy")


def test_returned_checkpoint_does_not_delete_the_records_that_followed_give_up():
    world = DamagedCluster(brokers=1)
    world.fill()
    log, disk = world.log(world.first), world.processes[world.first].disk
    log.retention.delete_before(8)
    world.run(3000)
    world.restart(world.first)
    paths = [f"{log.folder}/{name}" for name in disk.list(log.folder)]
    files = {path: bytes(disk.read(path, 0, disk.size(path))) for path in paths}
    manifests = [name for name in disk.list("") if name.startswith(manifest.PREFIX)]  # they know the start offset
    world.restart(world.first, meanwhile=lambda: [disk.remove(path) for path in (*files, *manifests)])
    give_up(world)
    assert world.write((b"k", b"new")) == 0

    def return_files():
        for path, content in files.items():
            write = disk.replace if path.endswith("checkpoint") else disk.append
            write(path, content)

    world.restart(world.first, cleanly=False, meanwhile=return_files)
    world.run(3000)
    assert (world.fetch(8)[1][0], set_aside_batches(world)) == (8, {0})


def test_returned_segment_does_not_displace_new_records_after_a_loss_that_left_no_trace():
    """The files of release 0.9 look the same once it has started without the segment."""
    world = DamagedCluster(brokers=1)
    world.write((b"k", b"deleted"), (b"l", b"deleted"))
    log, disk = world.log(world.first), world.processes[world.first].disk
    log.retention.delete_before(2)
    world.write((b"k", b"old"))
    path, old = log.segments[0].log_path, world.stored(world.first)
    manifests = [name for name in disk.list("") if name.startswith(manifest.PREFIX)]
    world.restart(world.first, cleanly=False, meanwhile=lambda: [disk.remove(name) for name in (path, *manifests)])
    world.run(3000)
    assert world.write((b"k", b"new")) == 2
    new = world.stored(world.first)
    world.restart(world.first, cleanly=False, meanwhile=lambda: disk.append(path, old))
    world.run(3000)
    assert (world.stored(world.first), set_aside_batches(world)) == (new, {2})


def test_corrupt_epoch_at_the_end_of_a_segment_does_not_pass_for_give_up():
    world = DamagedCluster(brokers=1)
    world.fill()
    world.run(3000)
    world.restart(world.first, cleanly=False, meanwhile=partial(world.put, world.first, *epoch_of(world, 7), b"\1"))
    world.run(3000)
    assert (world.fetch(8)[1][0], set_aside_batches(world)) == (8, set())


def epoch_of(world, offset):
    """The file and the position of the leader epoch of a batch."""
    path, position, _ = world.place(world.first, offset)
    return path, position + 12


def give_up(world):
    world.ask(world.first, ElectLeadersRequest(UNCLEAN, None), 2)
    assert world.run(3000, lambda: world.leader("t", 0) == world.first)


def test_returned_segment_with_the_start_offset_is_kept_although_the_checkpoint_is_lost(monkeypatch):
    world = DamagedCluster(brokers=1)
    with monkeypatch.context() as old_release:
        old_release.setattr(lost_segments, "add_placeholders", add_one_placeholder)
        files = restart_without_segments(world, 4, start=3)
    process, folder = world.processes[world.first], world.log(world.first).folder
    copy_back(world, files, meanwhile=lambda: process.disk.remove(f"{folder}/log-checkpoint"))
    assert all(offset in world.fetch(offset)[1] for offset in range(3, 9))
    assert not world.problems(world.first)


@pytest.mark.slow
@pytest.mark.parametrize("kept", [0, 1])
def test_many_missing_segments_are_all_repaired_without_a_read(kept):
    world = DamagedCluster()
    restart_without_segments(world, 70, kept=kept)
    assert world.run(5000, lambda: world.stored(world.first) == world.stored(world.second))


@pytest.mark.parametrize("kept", [0, 1])
def test_one_entry_discards_consecutive_missing_segments(kept):
    world = DamagedCluster(brokers=1, log_damage_discard=f"t-0:{2 * kept}-7")
    restart_without_segments(world, 4, kept=kept)
    assert (world.problems(world.first), world.fetch(8)) == ([], (0, [8]))
    assert world.fetch(0)[1][:2] == [0, 1] or not kept


@pytest.mark.parametrize("is_discarded", [False, True], ids=["waiting", "discarded"])
def test_removed_oldest_segment_does_not_stop_retention(is_discarded):
    discard = "t-0:0-7" if is_discarded else ""
    world = DamagedCluster(brokers=1, log_damage_discard=discard, log_retention_check_interval_ms=500)
    world.fill()
    world.run(60_000)
    world.write((b"k", b"new"))
    path, disk = world.log(world.first).segments[0].log_path, world.processes[world.first].disk
    world.restart(world.first, meanwhile=lambda: disk.remove(path))
    world.run(1000)
    assert bool(world.problems(world.first)) != is_discarded
    world.ask(world.first, requests.alter_configs("t", {"retention.ms": 50_000}), 1)
    world.run(20_000)
    assert world.log(world.first).start_offset == (16 if is_discarded else 0)
    world.run(20_000)
    world.write((b"k", b"newer"))
    world.run(20_000)  # now the last start is older than the retention
    assert (world.log(world.first).start_offset, world.problems(world.first)) == (16, [])


def copy_back(world, files, meanwhile=lambda: None):
    process = world.processes[world.first]
    process.stop()
    meanwhile()
    for path, content in files.items():
        process.disk.remove(path)
        process.disk.append(path, content)
    process.start()
    world.run(3000)


def put_back(world, files):
    copy_back(world, files)
    assert world.problems(world.first) == []
