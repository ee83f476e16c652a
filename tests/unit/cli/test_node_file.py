"""Which directories a broker uses when its `node.toml` was moved or copied."""

import shutil
from pathlib import Path

import pytest

from tautolog.client.config_files import read_settings
from tautolog.local import node_file
from tautolog.net.refused import Refused

URL = "remote.storage.url"


@pytest.fixture(autouse=True)
def _project(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    configs = {"node.id": "3", URL: str(Path("history").absolute()), "audit.log": "/var/log/audit"}
    node_file.write(Path("cluster/3").absolute(), configs, [URL])
    Path("cluster/3/meta.properties").touch()


def read(path, data=None):
    warnings = []
    return node_file.placed(Path(path), read_settings(Path(path)), data, warnings.append), warnings


def below(folder):
    paths = {"log.dirs": str(folder / "cluster/3"), URL: str(folder / "history")}
    return {"node.id": "3", "audit.log": "/var/log/audit"} | paths, []


def test_copied_directory_uses_its_own_data_and_store(tmp_path):
    shutil.copytree(".", tmp_path / "copy")
    assert str(tmp_path) not in Path("cluster/3/node.toml").read_text("utf-8")
    assert read("../copy/cluster/3/node.toml") == below(tmp_path / "copy")


def test_copy_of_the_file_alone_names_the_replaced_disk(tmp_path, monkeypatch):
    shutil.copy("cluster/3/node.toml", "node-3.toml")
    shutil.rmtree("cluster/3")
    assert read("node-3.toml") == below(tmp_path / "project")
    monkeypatch.chdir(tmp_path)
    with pytest.raises(Refused, match="cluster/3, which is not here: give --data"):
        read("project/node-3.toml")
    assert read("project/node-3.toml", Path("project/cluster/3")) == below(tmp_path / "project")


@pytest.mark.parametrize("has_data", [False, True])
def test_file_of_an_older_release_never_founds_a_cluster_at_its_old_path(tmp_path, has_data):
    Path("cluster/3/node.toml").write_text(f'"log.dirs" = "{tmp_path}"', "utf-8")
    if has_data:
        (tmp_path / "meta.properties").touch()
    configs, (warning,) = read("cluster/3/node.toml")
    assert configs == {"log.dirs": str(tmp_path if has_data else tmp_path / "project/cluster/3")}
    assert f"log.dirs={tmp_path}" in warning
