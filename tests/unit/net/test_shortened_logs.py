"""A broker whose disk has lost a log or its synced end must not say that it has all its data."""

import os
import shutil
from contextlib import closing

import pytest

from tautolog.core.log.checkpoint import FILE, Checkpoint
from tautolog.core.log.manifest import Manifest
from tautolog.core.log.segment import LOG, file_name
from tautolog.core.partition.folders import DELETED, folder_of
from tautolog.net.disk.directory import claim, joined, kept_data, stopped_cleanly
from tautolog.net.disk.storage import FileStorage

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
    """Start a broker's storage, write to these folders, and note their ends."""
    os.close(claim(root)[1])
    kept_data(root)
    joined(root)
    with closing(FileStorage(root)) as storage:
        manifest = Manifest(storage)
        manifest.load([FOLDER], kept_data=True)
        for folder in folders:
            storage.append(file_name(folder, 0, LOG), b"records")
            for end in (1, 2):
                manifest.note(folder, synced_end=end)
                manifest.write()
    return manifest


def only_epochs(folder):
    """A running broker has created the removed folder again."""
    (folder / f"{0:020d}{LOG}").rename(folder / "leader-epoch-checkpoint")


@pytest.mark.parametrize("clean", [True, False], ids=["clean stop", "kill"])
@pytest.mark.parametrize("earlier", [True, False], ids=["of an earlier run", "of the last run"])
@pytest.mark.parametrize("remove", [shutil.rmtree, lambda folder: (folder / f"{0:020d}{LOG}").unlink(), only_epochs])
def test_folder_is_missing_or_has_no_segment(tmp_path, clean, earlier, remove):
    run(tmp_path, FOLDER)
    if earlier:
        run(tmp_path)
    remove(tmp_path / FOLDER)
    if clean:
        stopped_cleanly(tmp_path)
    said = []
    assert not kept_data(tmp_path, say=lambda _, line: said.append(line))
    assert said == [f"{FOLDER}: files are missing, damaged or too short, so other replicas lead if they can"]


def test_folder_that_the_broker_deletes_is_not_missed(tmp_path):
    run(tmp_path, FOLDER).forget(FOLDER)
    shutil.rmtree(tmp_path / FOLDER)
    assert kept_data(tmp_path)


@pytest.mark.parametrize("point", [Checkpoint(start_offset=2), Checkpoint(shortenings=1)])
def test_log_that_has_announced_the_removal_of_its_records_needs_no_segment(tmp_path, point):
    run(tmp_path, FOLDER)
    (tmp_path / file_name(FOLDER, 0, LOG)).unlink()
    (tmp_path / FOLDER / FILE).write_bytes(point.encode())
    assert kept_data(tmp_path)


@pytest.mark.parametrize(("at", "is_torn"), [(20, False), (-3, True)])
def test_damaged_manifest_is_a_doubt_until_it_is_written_again(tmp_path, at, is_torn):
    run(tmp_path, FOLDER)
    content = bytearray((tmp_path / "manifest-1").read_bytes())
    content[at] ^= 1
    (tmp_path / "manifest-1").write_bytes(content)
    assert kept_data(tmp_path) == is_torn
    run(tmp_path)
    assert kept_data(tmp_path)
