"""Which directories a broker uses when its `node.toml` was moved or copied, and which addresses it avoids."""

import shutil
import socket
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from tautolog.client.config_files import read_settings
from tautolog.local import brokers, node_file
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


@pytest.mark.slow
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


def test_copy_of_the_file_in_a_folder_with_the_node_id_is_no_data_directory(tmp_path):
    (tmp_path / "configs/3").mkdir(parents=True)
    shutil.copy("cluster/3/node.toml", tmp_path / "configs/3")
    assert read("../configs/3/node.toml") == below(tmp_path / "project")


def test_emptied_directory_of_a_copied_cluster_stays_in_that_copy(tmp_path):
    shutil.copytree(".", tmp_path / "copy")
    shutil.copytree("cluster/3", tmp_path / "copy/cluster/2")
    (tmp_path / "copy/cluster/3/meta.properties").unlink()
    assert read("../copy/cluster/3/node.toml") == below(tmp_path / "copy")


def test_cluster_in_the_working_directory_is_not_founded_again_in_another_one(tmp_path, monkeypatch):
    node_file.write(Path("1").absolute(), {"node.id": "1"}, [])
    shutil.copy("1/node.toml", tmp_path / "node-1.toml")
    assert read("../node-1.toml")[0]["log.dirs"] == str(tmp_path / "project/1")
    monkeypatch.chdir(tmp_path)
    with pytest.raises(Refused, match="give --data"):
        read("node-1.toml")


@pytest.mark.parametrize("has_data", [False, True])
def test_file_of_an_older_release_never_founds_a_cluster_at_its_old_path(tmp_path, has_data):
    old = tmp_path / "3"
    Path("cluster/3/node.toml").write_text(f'"node.id" = "3"\n"log.dirs" = "{old}"', "utf-8")
    if has_data:
        old.mkdir()
        (old / "meta.properties").touch()
    configs, (warning,) = read("cluster/3/node.toml")
    assert configs["log.dirs"] == str(old if has_data else tmp_path / "project/cluster/3")
    assert f"log.dirs={old}" in warning


def test_new_disk_that_an_operator_wrote_into_a_file_of_an_older_release_is_used(tmp_path):
    Path("cluster/3/node.toml").write_text(f'"node.id" = "3"\n"log.dirs" = "{tmp_path}/new-disk"', "utf-8")
    assert read("cluster/3/node.toml")[0]["log.dirs"] == f"{tmp_path}/new-disk"


def former_after(monkeypatch, *starts):
    """The former addresses after these starts. Each has the host, the port and the advertised host of two brokers."""
    monkeypatch.setattr(socket, "gethostname", lambda: "machine")
    monkeypatch.setattr(
        brokers, "listen", lambda *address: nullcontext([SimpleNamespace(getsockname=lambda: address)])
    )  # nothing is bound
    for host, port, shown in starts:
        advertised = ((shown, port), (shown, port + 1)) if shown else ()
        brokers.configure(brokers.Plan(Path("two").absolute(), host, port, 2, (), advertised, {}, "never", 1, "info"))
    return set(node_file.stored(Path("two/1")).get("controller.former.addresses", "").split(","))


@pytest.mark.parametrize(("shown", "registered"), [("", "machine"), ("127.0.0.1", "127.0.0.1")])
def test_nodes_that_listen_on_all_interfaces_are_known_by_their_registered_host(monkeypatch, shown, registered):
    everywhere, called = ("0.0.0.0", 9092, shown), {f"{registered}:9193", f"{registered}:9194"}
    assert called.isdisjoint(former_after(monkeypatch, (registered, 9092, ""), everywhere))
    assert called <= former_after(monkeypatch, ("127.0.0.1", 7000, ""))
