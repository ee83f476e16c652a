"""Each check of the simulated disk fires if the shipped storage or the start of a process has the matching bug."""

import pytest

from support.clusters.sim_lab import BROKER, Lab
from tautolog.core.errors import InvariantBroken
from tautolog.net.disk import directory, syncing
from tautolog.net.disk.storage import FileStorage
from tautolog.net.disk.unsynced import Unsynced
from tautolog.sim import server_process
from tautolog.sim.disk import ROOT, SimDisk
from tautolog.sim.process import NodeFailed


def nothing(*_arguments, **_options):
    return None


def work(disk):
    disk.check_storage()
    disk.open(descriptors=8)
    for name in range(12):
        disk.append(f"a/{name}", b"12")
    disk.replace("a/mark", b"whole")
    disk.sync_all()
    disk.append("a/0", b"3")
    disk.truncate("a/0", 1)
    assert (disk.size("a/0"), disk.dirty) == (1, True)
    sync = disk.begin_sync()
    disk.remove("a/0")
    sync.run()
    disk.end_sync(sync)
    disk.sync_all()


def test_shipped_storage_passes():
    disk = SimDisk()
    work(disk)
    assert len(disk.durable_files("a")) == 12


@pytest.mark.parametrize(
    ("change", "left"),
    [
        (lambda disk: disk.append("a/0", b"3"), b"123"),
        (lambda disk: disk.truncate("a/0", 1), b"1"),
        (lambda disk: disk.overwrite("a/0", 0, b"3"), b"32"),
    ],
    ids=["append", "truncate", "overwrite"],
)
def test_synced_change_survives_in_a_file_that_a_killed_process_has_created(change, left):
    disk = SimDisk()
    disk.check_storage()
    disk.append("a/0", b"12")
    disk.close()
    change(disk)
    disk.sync_all()
    disk.power_cut()
    assert disk.files() == {"a/0": left}


@pytest.mark.parametrize(
    ("owner", "name", "bug", "text"),
    [
        (Unsynced, "add_file", nothing, "the bytes of a/0 are not durable"),
        (Unsynced, "add_name", nothing, "the name of a/0 is not durable"),
        (FileStorage, "_name_gone", nothing, "the removal of a/0 is not durable"),
        (Unsynced, "__bool__", lambda _: False, "needs no sync"),
        (FileStorage, "size", lambda *_: 3, "the length is 3 in the storage, but 1 on the disk"),
        (syncing, "_call", nothing, "a/mark is renamed before its bytes are durable"),
        (FileStorage, "_close_one", nothing, "file descriptors are in use"),
        (syncing.OpenFile, "pins", property(lambda _: 0, nothing), "used after it was closed"),
    ],
)
def test_bug_of_the_storage_is_found_without_a_power_cut(monkeypatch, owner, name, bug, text):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(InvariantBroken, match=text):
        work(SimDisk())


def test_failed_fsync_that_the_storage_hides_is_found(monkeypatch):
    real = syncing._write_back_each
    monkeypatch.setattr(syncing, "_write_back_each", lambda *arguments: real(*arguments) and {})
    disk = SimDisk()
    disk.check_storage()
    disk.append("a", b"1")
    disk.fail("sync")
    with pytest.raises(InvariantBroken, match="the fsync of a has failed"):
        disk.sync_all()


@pytest.mark.parametrize(
    ("owner", "name", "bug", "text"),
    [
        (directory, "sync_folder", nothing, "meta.properties is not durable"),
        (server_process, "kept_data", lambda *both: directory.kept_data(*both) or True, "may have lost some"),
    ],
)
def test_bug_of_the_start_is_found(monkeypatch, owner, name, bug, text):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(NodeFailed, match=text):
        Lab()


def test_files_of_one_sync_become_durable_at_different_times():
    lab = Lab()
    machine, times = lab.world.machine(BROKER), []
    disk = machine.disk
    for name in range(6):
        disk.append(f"other/{name}", b"1")
    disk.observers.append(lambda event, _path: event == "fsync" and times.append(lab.world.now_ns))
    began_ns = lab.world.now_ns
    duration_ns = machine.schedule(disk.begin_sync("other"), lambda step: step(None))
    lab.world.run_for(10, lambda: len(times) == 3)
    assert began_ns < times[0] < times[1] < times[2] < began_ns + duration_ns
    assert 0 < sum(file.durable == b"1" for file in disk.system.find(f"{ROOT}/other").files()) < 6


def test_clean_stop_keeps_a_mark_of_lost_data_that_it_cannot_read():
    disk = SimDisk()
    directory.claim(ROOT, system=disk.system)
    assert not directory.kept_data(ROOT, disk.system)
    disk.fail("read", directory.LAST_RUN)
    directory.stopped_cleanly(ROOT, disk.system)
    assert not directory.kept_data(ROOT, disk.system)


def rename_twice_and_sync_the_first_name(disk):
    disk.check_storage()
    disk.append("a/0", b"1")
    disk.sync_all()
    disk.append("a/0", b"2")
    disk.append("other/0", b"1")
    disk.rename("a", "b")
    disk.rename("b", "c")
    assert disk.dirty_in("a")
    disk.begin_sync_of(["a"]).run()
    disk.end_sync()


def test_sync_of_a_folder_covers_its_writes_after_it_was_renamed():
    disk = SimDisk()
    rename_twice_and_sync_the_first_name(disk)
    assert [disk.dirty_in(folder) for folder in ("a", "b", "c", "other")] == [False, False, False, True]
    disk.power_cut()
    assert disk.files() == {"c/0": b"12"}


def test_sync_that_misses_the_writes_of_a_renamed_folder_is_found(monkeypatch):
    monkeypatch.setattr(Unsynced, "add_move", lambda unsynced, path, _: unsynced.add_name(path, levels=2))
    with pytest.raises(InvariantBroken, match="the bytes of c/0 are not durable"):
        rename_twice_and_sync_the_first_name(SimDisk())


def test_sync_of_a_folder_covers_the_new_name_of_a_file_that_has_left_it():
    disk = SimDisk()
    disk.check_storage()
    disk.append("a/0", b"1")
    disk.append("a/1", b"2")
    disk.sync_all()
    disk.rename("a/1", "aside/1")
    disk.begin_sync_of(["a"]).run()
    disk.power_cut()
    assert disk.files() == {"a/0": b"1", "aside/1": b"2"}
