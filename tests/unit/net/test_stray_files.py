"""The files of other programs in a data directory are left alone, and no folder of a partition is mistaken for one."""

from contextlib import closing

import pytest

from tautolog.core.partition.storage.folders import folder_of
from tautolog.net.disk.overlay import Overlay
from tautolog.net.disk.storage import FileStorage


@pytest.mark.parametrize("topic", ["._orders", ".Trash", ".Trash-bin"])
def test_topic_with_the_name_of_a_stray_file_is_visible_to_the_broker_and_to_fsck(tmp_path, topic):
    folder = folder_of(topic, bytes(16), 0)
    for name in (folder, ".Trash-1000"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_bytes(b"records")
    with closing(FileStorage(tmp_path)) as storage:
        assert storage.list("") == Overlay(tmp_path).list("") == [f"{folder}/"]


def test_start_does_not_finish_replacements_in_the_snapshots_of_a_file_system(tmp_path):
    unfinished = tmp_path / ".snapshot" / "hourly.0" / "checkpoint~1~00000000"
    unfinished.parent.mkdir(parents=True)
    unfinished.write_bytes(b"torn")
    FileStorage(tmp_path).close()
    assert unfinished.exists()
