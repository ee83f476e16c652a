"""A clean stop vouches only for durable files, also if a killed process wrote them."""

import errno
from contextlib import nullcontext

import pytest

from support.clusters.sim_lab import Lab
from tautolog.core.runtime.ports import SyncFailed
from tautolog.net.disk import clean_stop
from tautolog.net.disk.clean_stop import CleanStop
from tautolog.net.disk.directory import claim, joined, kept_data, stopped_cleanly, was_stopped_cleanly
from tautolog.net.disk.syncing import sync_paths
from tautolog.net.disk.system import write_file
from tautolog.net.server.node import Fsync
from tautolog.protocol.records.crc32c import crc32c
from tautolog.sim.disk import ROOT, SimDisk
from tautolog.sim.guarantees import CheckFailed
from tautolog.sim.process import NodeFailed, State
from tautolog.sim.storage_checks import check_clean_stop


def stop(lab):
    lab.broker.stop()
    assert lab.until(lambda: lab.broker.state is State.DOWN)


def run_without_the_log(lab, reason):
    """Start the broker, and stop it before it has opened the log of `orders`."""
    if reason == "no controller":
        for other in lab.brokers[1:]:
            other.kill()
    else:
        lab.broker.disk.fail("read", "orders*", times=10_000)
    lab.broker.start()
    lab.run(1000)
    assert lab.broker.node.replicas.get("orders", 0) is None
    stop(lab)


def segments(disk):
    return {path: data for path, data in disk.files().items() if path.startswith("orders") and path.endswith(".log")}


@pytest.mark.quick("1-read error")
@pytest.mark.parametrize(("brokers", "reason"), [(3, "no controller"), (1, "read error")])
def test_stop_syncs_the_records_of_a_killed_broker_in_a_log_that_is_not_open(brokers, reason):
    lab = Lab(brokers, fsync=Fsync.NEVER)
    lab.write(3)
    lab.broker.kill()
    disk = lab.broker.disk
    written = segments(disk)
    assert segments(disk.copy(durable=True)) != written
    run_without_the_log(lab, reason)
    assert was_stopped_cleanly(ROOT, disk.system)
    assert segments(disk.copy(durable=True)) == written


def test_simulator_finds_a_false_clean_stop_without_a_power_cut(monkeypatch):
    monkeypatch.setattr(clean_stop, "sync_paths", lambda *_: None)
    lab = Lab(fsync=Fsync.NEVER)
    lab.write(1)
    lab.broker.kill()
    with pytest.raises(NodeFailed, match="records a clean stop, but the bytes of orders"):
        run_without_the_log(lab, "read error")


@pytest.mark.parametrize("is_whole", [False, True])
def test_only_a_replacement_that_the_next_start_uses_must_be_durable(is_whole):
    lab = Lab()
    stop(lab)
    system, content = lab.broker.disk.system, b"new content"
    system.mkdir(f"{ROOT}/other", 0o777)
    write_file(system, f"{ROOT}/other/mark~1~{crc32c(content):08x}", content if is_whole else content[:3])
    sync_paths([str(ROOT), f"{ROOT}/other"], system)
    with pytest.raises(CheckFailed, match="the bytes of other/mark") if is_whole else nullcontext():
        check_clean_stop(system)


@pytest.mark.slow
def test_first_stop_and_an_early_stop_after_it_are_clean_without_a_sync_of_all_files(monkeypatch):
    monkeypatch.delattr(clean_stop, "sync_paths")
    lab = Lab(3, fsync=Fsync.NEVER)
    lab.write(1)
    stop(lab)
    run_without_the_log(lab, "no controller")
    assert was_stopped_cleanly(ROOT, lab.broker.disk.system)


CHANGES = {
    "bytes of a/old": lambda disk: disk.append("a/old", b"more"),
    "name of a/new": lambda disk: disk.rename("a/old", "a/new"),
    "removal of a/old": lambda disk: disk.remove("a/old"),
}


def killed_after(change):
    disk = SimDisk()
    claim(ROOT, system=disk.system)
    kept_data(ROOT, disk.system)
    joined(ROOT, disk.system)
    for path in ("a/old", "a/other"):
        disk.append(path, b"records")
    disk.sync_all()
    CHANGES[change](disk)
    disk.close()
    return disk


@pytest.mark.parametrize("change", CHANGES)
def test_each_kind_of_change_is_synced_and_checked(change):
    disk = killed_after(change)
    CleanStop(ROOT, disk.system).record(pytest.fail)
    assert disk.copy(durable=True).files() == disk.files()

    disk = killed_after(change)
    stopped_cleanly(ROOT, disk.system)
    with pytest.raises(CheckFailed, match=change):
        check_clean_stop(disk.system)


@pytest.mark.parametrize(("call", "path"), [("open", "a/old"), ("listdir", "a")])
def test_stop_that_cannot_reach_a_file_counts_as_a_crash(call, path, monkeypatch):
    disk, said = killed_after("bytes of a/old"), []
    allowed = getattr(type(disk.system), call)

    def refusing(system, target, *more):
        if target == f"{ROOT}/{path}":
            raise OSError(errno.EACCES, "Permission denied", target)
        return allowed(system, target, *more)

    monkeypatch.setattr(type(disk.system), call, refusing)
    CleanStop(ROOT, disk.system).record(lambda _level, text: said.append(text))
    assert f"{ROOT}/{path}" in said[0]
    assert not was_stopped_cleanly(ROOT, disk.system)
    assert kept_data(ROOT, disk.system), "the page cache still has all writes"


def test_stop_whose_sync_fails_is_not_clean():
    disk = killed_after("bytes of a/old")
    disk.fail("sync", "a/old")
    with pytest.raises(SyncFailed):
        CleanStop(ROOT, disk.system).record(pytest.fail)
    assert not was_stopped_cleanly(ROOT, disk.system)
