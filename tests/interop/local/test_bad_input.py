"""`tautolog serve` refuses wrong clusters with one sentence and exit code 64, and changes no file."""

from __future__ import annotations

import socket
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest

from support.served import TIMEOUT_S
from tautolog.local.brokers import NODE_PORTS
from tautolog.local.ports import free_port, reserve
from tautolog.local.served import Served
from tautolog.net.disk.directory import claim


def refused(folder, *arguments):
    """Check that `tautolog serve` refuses to start and changes no file. Return its error message."""
    before = contents(folder)
    command = [sys.executable, "-m", "tautolog", "serve", *arguments]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (result.returncode, result.stdout, result.stderr.count("\n")) == (64, "", 1), result
    assert contents(folder) == before
    return result.stderr


def contents(folder):
    return {path: path.read_bytes() if path.is_file() else None for path in folder.rglob("*")}


def cluster(folder, *arguments, brokers=3):
    return refused(folder, "--brokers", str(brokers), "--data", str(folder), "--listen", "127.0.0.1:0", *arguments)


def node(folder, **settings):
    """The configuration file of one node of a cluster of three."""
    own = free_port()
    known = {
        "cluster_id": "c",
        "node_id": 1,
        "listeners": f"PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{own}",
        "controller_quorum_voters": f"1@127.0.0.1:{own},2@127.0.0.1:2,3@127.0.0.1:3",
        "log_dirs": folder / "data",
    }
    path = folder / "node.toml"
    given = {name: value for name, value in (known | settings).items() if value is not None}
    lines = [f'"{name.replace("_", ".")}" = "{value}"\n' for name, value in given.items()]
    path.write_text("".join(lines), "utf-8")
    return refused(folder, "--config", str(path))


@pytest.mark.parametrize("name", ["default.replication.factor", "offsets.topic.replication.factor"])
def test_more_replicas_than_brokers_are_refused(name, tmp_path):
    assert f"{name}=3 is more than --brokers 2" in cluster(tmp_path, "--set", f"{name}=3", brokers=2)


def test_same_id_for_all_brokers_is_refused(tmp_path):
    assert "--set node.id" in cluster(tmp_path, "--set", "node.id=1")


def test_too_few_advertised_addresses_are_refused(tmp_path):
    assert "--brokers 3 needs 3 addresses" in cluster(tmp_path, "--advertise", "a:9092,b:9092")


def test_port_in_use_is_refused(tmp_path):
    with ExitStack() as stack:
        for first in reserve(20, stack):  # both ports of broker 1 must stay free, or the message would name them
            with suppress(OSError, OverflowError):
                controller = stack.enter_context(socket.socket())
                controller.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                controller.bind(("127.0.0.1", first + NODE_PORTS + 1))
                stack.enter_context(socket.create_server(("127.0.0.1", first + 1)))  # the port of broker 2
                break
        text = cluster(tmp_path, "--listen", f"127.0.0.1:{first}")
        assert f"cannot listen on 127.0.0.1:{first + 1}: address already in use" in text


def test_ports_that_do_not_exist_are_refused(tmp_path):
    assert "the last port is 65535" in cluster(tmp_path, "--listen", "127.0.0.1:65500")


def test_duplicate_voter_id_is_refused(tmp_path):
    text = node(tmp_path, controller_quorum_voters="1@127.0.0.1:1,1@127.0.0.1:2")
    assert "id 1 appears twice" in text


def test_id_of_another_voter_is_refused(tmp_path):
    assert "node.id 2 has port 2" in node(tmp_path, node_id=2)


def test_id_outside_the_voters_is_refused(tmp_path):
    assert "node.id 4 must be among controller.quorum.voters" in node(tmp_path, node_id=4)


def test_voter_without_an_id_is_refused(tmp_path):
    assert "node.id is missing" in node(tmp_path, node_id=None)


def test_new_node_without_a_cluster_id_is_refused(tmp_path):
    assert "cluster.id is missing" in node(tmp_path, cluster_id=None)


@pytest.mark.parametrize(
    ("node_id", "cluster_id", "text"), [(2, "c", "node.id 2, not 1"), (1, "d", "cluster d, not c")]
)
def test_directory_of_another_node_or_cluster_is_refused(node_id, cluster_id, text, tmp_path):
    claim(tmp_path / "data", node_id, cluster_id)
    assert text in node(tmp_path)


def test_cluster_in_directories_of_other_nodes_is_refused(tmp_path):
    claim(tmp_path / "2", 3, "c")
    assert f"{tmp_path / '2'} belongs to node.id 3, not 2" in cluster(tmp_path)


def test_cluster_in_a_directory_of_another_program_is_refused(tmp_path):
    (tmp_path / "3").mkdir()
    (tmp_path / "3" / "thesis.txt").write_text("ten years of work", "utf-8")
    assert "not a Tautolog data directory" in cluster(tmp_path)


def test_smaller_number_of_brokers_is_refused(tmp_path):
    for number in ("1", "4"):
        (tmp_path / number).mkdir()
        (tmp_path / number / "node.toml").write_text('"cluster.id" = "c"\n', "utf-8")
    assert "start it with --brokers 4" in cluster(tmp_path)


def test_cluster_that_already_runs_is_refused(tmp_path):
    config = tmp_path / "data" / "1" / "node.toml"
    with Served(tmp_path, brokers=2):
        before = config.read_bytes()
        again = ("--brokers", "2", "--data", str(tmp_path / "data"), "--listen", "127.0.0.1:0")
        assert "is in use by another broker" in refused(tmp_path / "nowhere", *again)
        assert config.read_bytes() == before
