"""A broker whose disk has lost the synced end of a log must not say that it has all its data."""

import os

import pytest

from tautolog.core.log.checkpoint import FILE, Checkpoint
from tautolog.core.log.segment import LOG, file_name
from tautolog.core.partition.folders import DELETED, folder_of
from tautolog.net.directory import claim, joined, kept_data, stopped_cleanly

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
