"""A broker whose disk has lost a log or its synced end must not say that it has all its data."""

import errno
import os
import shutil
from unittest.mock import Mock

import pytest

from tautolog.core.log.checkpoint import FILE, Checkpoint
from tautolog.core.log.segment import LOG, file_name
from tautolog.core.partition.folders import DELETED, folder_of
from tautolog.net.disk import inventory
from tautolog.net.disk.directory import LAST_RUN, claim, joined, kept_data, stopped_cleanly
from tautolog.net.disk.storage import FileStorage
from tautolog.net.disk.system import REAL
from tautolog.sim.disk import ROOT, SimDisk

FOLDER = folder_of("orders", bytes(16), 0)
POINT = Checkpoint(recovery_point=30, segment=20, position=700)


def stopped(root, size, checkpoint=None, folder=FOLDER):
    """The directory after a clean stop. The segment of the recovery point has `size` bytes, or is missing."""
    os.close(claim(root)[1])
    kept_data(root)
    joined(root)
    stopped_cleanly(root)
    (root / folder).mkdir()
    (root / folder / FILE).write_bytes(checkpoint or POINT.encode())
    if size is not None:
        (root / file_name(folder, 20, LOG)).write_bytes(bytes(size))
    return root


@pytest.mark.parametrize("size", [699, 0, None])
def test_log_ends_before_its_recovery_point(tmp_path, size):
    assert not kept_data(stopped(tmp_path, size))
    (tmp_path / FOLDER / FILE).unlink()
    assert not kept_data(tmp_path), "the recovery has removed the trace, but the cluster does not know yet"
    joined(tmp_path)
    assert kept_data(tmp_path)


@pytest.mark.parametrize(
    ("size", "checkpoint", "folder"),
    [
        pytest.param(700, None, FOLDER, id="whole"),
        pytest.param(900, None, FOLDER, id="longer"),
        pytest.param(None, None, FOLDER + DELETED, id="deleted topic"),
        pytest.param(None, POINT._replace(start_offset=30).encode(), FOLDER, id="deleted records"),
        pytest.param(None, POINT.scanning_from(20, snapshot=-1).encode(), FOLDER, id="segment without records"),
        pytest.param(700, b"damaged", FOLDER, id="damaged checkpoint"),
    ],
)
def test_no_record_is_missing(tmp_path, size, checkpoint, folder):
    assert kept_data(stopped(tmp_path, size, checkpoint, folder))


def run(root, *folders):
    """Start a broker's storage, and write to these folders."""
    os.close(claim(root)[1])
    kept_data(root)
    joined(root)
    storage = FileStorage(root)
    for folder in folders:
        storage.append(file_name(folder, 0, LOG), b"records")
    storage.close()
    return storage


@pytest.mark.parametrize("clean", [True, False], ids=["clean stop", "kill"])
@pytest.mark.parametrize("earlier", [True, False], ids=["of an earlier run", "of the last run"])
@pytest.mark.parametrize("remove", [shutil.rmtree, lambda folder: (folder / f"{0:020d}{LOG}").unlink()])
def test_folder_is_missing_or_empty(tmp_path, clean, earlier, remove):
    run(tmp_path, FOLDER)
    if earlier:
        run(tmp_path)
    remove(tmp_path / FOLDER)
    if clean:
        stopped_cleanly(tmp_path)
    said = []
    assert not kept_data(tmp_path, say=lambda _, line: said.append(line))
    assert said == [f"{FOLDER}: files are missing or too short, so other replicas lead if they can"]
    joined(tmp_path)
    assert kept_data(tmp_path)


@pytest.mark.parametrize("full", [False, True], ids=["listed", "the list cannot be written"])
@pytest.mark.parametrize(
    "delete",
    [lambda disk: disk.rename(FOLDER, FOLDER + DELETED), lambda disk: disk.remove(file_name(FOLDER, 0, LOG))],
)
def test_folder_that_the_broker_deletes_is_not_missed(tmp_path, monkeypatch, full, delete):
    storage = run(tmp_path, FOLDER)
    with monkeypatch.context() as patch:
        if full:
            patch.setattr(inventory, "write_all", Mock(side_effect=OSError(errno.ENOSPC, "full")))
        delete(storage)
    assert kept_data(tmp_path)


@pytest.mark.parametrize("renames", [False, True])
def test_folder_that_the_broker_deletes_is_not_missed_after_a_power_cut(renames):
    disk, path = SimDisk(), file_name(FOLDER, 0, LOG)
    disk.append(path, b"records")
    disk.sync_all()
    inventory.sync(ROOT, disk.system)
    assert inventory.listed(ROOT, disk.system) == {FOLDER}
    disk.rename(FOLDER, FOLDER + DELETED) if renames else disk.remove(path)
    disk.sync_all()
    disk.power_cut()
    assert not inventory.listed(ROOT, disk.system)


def test_list_does_not_grow_with_deleted_topics(tmp_path, monkeypatch):
    monkeypatch.setattr(inventory, "COMPACT_BYTES", 500)
    storage = run(tmp_path, FOLDER)
    for index in range(1, 100):
        path = file_name(folder_of("short", bytes(16), index), 0, LOG)
        storage.append(path, b"records")
        storage.remove(path)
    assert (tmp_path / inventory.FILE).stat().st_size < 600
    assert inventory.listed(tmp_path, REAL) == {FOLDER}


@pytest.mark.parametrize("synced", [True, False])
def test_only_a_durable_folder_is_missed_after_a_power_cut(tmp_path, synced):
    storage = run(tmp_path)
    storage.append(file_name(FOLDER, 0, LOG), b"records")
    if synced:
        storage.sync_all()
    storage.close()
    (tmp_path / LAST_RUN).write_text("an earlier boot")
    shutil.rmtree(tmp_path / FOLDER)
    for _ in range(2):  # the first start ends before the controller knows it
        kept_data(tmp_path)
        assert inventory.missing(tmp_path, REAL) == ({FOLDER} if synced else set())
    joined(tmp_path)
    assert not inventory.missing(tmp_path, REAL)


@pytest.mark.parametrize("repaired", [False, True])
def test_folder_that_the_broker_creates_again_is_missed_until_it_has_a_segment(tmp_path, repaired):
    storage = run(tmp_path, FOLDER)
    shutil.rmtree(tmp_path / FOLDER)
    storage.replace(f"{FOLDER}/leader-epoch-checkpoint", b"epochs")
    if repaired:
        storage.overwrite(file_name(FOLDER, 0, LOG), 0, b"records")
    storage.sync_all()
    storage.close()
    assert kept_data(tmp_path) == repaired
    assert inventory.missing(tmp_path, REAL) == (set() if repaired else {FOLDER})


def test_folder_that_the_broker_has_removed_itself_needs_no_segment(tmp_path):
    storage = run(tmp_path, FOLDER)
    storage.remove(file_name(FOLDER, 0, LOG))
    storage.replace(f"{FOLDER}/{FILE}", Checkpoint().encode())
    assert kept_data(tmp_path)
