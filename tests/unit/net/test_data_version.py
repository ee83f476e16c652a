"""Data directories name their data version, so that no program gets data that it cannot read."""

import os

import pytest

from support.broker.whole_broker import WholeBroker
from support.clusters.cluster_world import ClusterWorld
from support.command import command
from tautolog.core.metadata import data_version
from tautolog.core.runtime.ports import StorageError
from tautolog.net.disk.directory import Refused, claim


def start(root):
    identity, lock = claim(root)
    os.close(lock)
    return identity


def test_newer_directory_is_refused_and_not_changed(tmp_path, monkeypatch):
    start(tmp_path)
    with monkeypatch.context() as newer:
        newer.setattr(data_version, "CURRENT", 99)
        start(tmp_path)
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    with pytest.raises(Refused, match=r"has data version 99, .*: upgrade Tautolog$") as refusal:
        start(tmp_path)
    assert command("fsck", tmp_path) == (64, str(refusal.value))
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


def test_directory_without_a_version_gets_one_and_keeps_its_ids(tmp_path):
    identity, marker = start(tmp_path), tmp_path / "meta.properties"
    text, line = marker.read_text(), f"data.version={data_version.CURRENT}\n"
    assert line in text
    marker.write_text(text.replace(line, ""))
    assert (start(tmp_path), marker.read_text()) == (identity, text)
    marker.write_text(text.replace(line, "data.version=x\n"))
    with pytest.raises(Refused, match="is damaged"):
        start(tmp_path)


def test_unknown_metadata_record_stops_the_node_with_one_sentence():
    world = WholeBroker()
    world.broker.quorum.append([bytes([1, 99, 0])])
    with pytest.raises(StorageError, match=r"type 99 .* a newer Tautolog"):
        world.restart()


def test_follower_does_not_skip_an_unknown_metadata_record(monkeypatch):
    world = ClusterWorld(1).start()
    (newer,) = [process.broker for process in world.processes.values() if process.broker.quorum.leader]
    monkeypatch.setattr(newer, "committing", lambda *_: iter(()))
    newer.quorum.append([bytes([1, 99, 0])])
    with pytest.raises(StorageError, match="a newer Tautolog"):
        world.run(5000)
