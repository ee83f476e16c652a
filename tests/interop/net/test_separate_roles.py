"""Controllers and brokers run as separate processes, as on several hosts. Each has its own configuration file."""

from __future__ import annotations

import re
import signal
from contextlib import ExitStack

import pytest
from click.testing import CliRunner

from support.asking import ask_until
from support.command import command
from support.forking import Served
from support.served import TIMEOUT_S, wait_for
from tautolog.cli.main import tautolog
from tautolog.local.ports import free_ports


class Configured(Served):
    """A node that starts with only its configuration file."""

    def command(self):
        return [*self.program, "serve", "--config", str(self.folder / "node.toml")]


def write(folder, **settings):
    folder.mkdir()
    lines = [f'"{name.replace("_", ".")}" = "{value}"' for name, value in settings.items()]
    (folder / "node.toml").write_text("\n".join(lines), "utf-8")
    return Configured(folder)


def test_brokers_outside_the_quorum_serve_clients(tmp_path):
    controller, *ports = free_ports(7)
    common = {
        "cluster_id": "separate",
        "controller_quorum_voters": f"1@127.0.0.1:{controller}",
        "default_replication_factor": 2,
        "broker_session_timeout_ms": 60_000,
        "delete_topic_enable": "false",
        "log_retention_hours": 1,
    }
    nodes = [
        write(
            tmp_path / "1",
            node_id=1,
            process_roles="controller",
            listeners=f"CONTROLLER://127.0.0.1:{controller}",
            log_dirs=tmp_path / "1" / "data",
            **common,
        )
    ]
    for name, node_id, client_port, node_port in (
        ("2", 2, *ports[:2]),
        ("3", 3, *ports[2:4]),
        ("again", 3, *ports[4:]),
    ):
        listeners = f"PLAINTEXT://127.0.0.1:{client_port},CONTROLLER://127.0.0.1:{node_port}"
        folder = tmp_path / name
        nodes.append(
            write(
                folder,
                node_id=node_id,
                process_roles="broker",
                listeners=listeners,
                log_dirs=folder / "data",
                **common,
            )
        )
    *nodes, duplicate = nodes
    with ExitStack() as stack:
        for node in nodes:
            stack.callback(node.stop)
            node.launch()
        for node in nodes:
            node.await_ready()
        assert (
            "INFO node 1: this node is only a controller; only the brokers use log.retention.hours\n"
            in nodes[0].log_text()
        )
        assert "this node is only a broker; only the controllers use delete.topic.enable;" in nodes[1].log_text()
        run = CliRunner()
        bootstrap = ["--bootstrap", nodes[1].bootstrap]
        made = run.invoke(tautolog, ["topic", "create", "orders", *bootstrap])
        assert made.output == "created topic orders with 1 partition, replication factor 2\n"
        run.invoke(tautolog, ["produce", "orders", *bootstrap], input="one\ntwo\n")
        assert run.invoke(tautolog, ["consume", "orders", *bootstrap]).output == "one\ntwo\n"
        rows = [line.split("\t") for line in run.invoke(tautolog, ["cluster", *bootstrap]).output.splitlines()]
        assert [(row[0], row[3], row[5]) for row in rows] == [
            ("1", "controller", "0"),
            ("2", "up", "1"),
            ("3", "up", "1"),
        ]
        stack.callback(duplicate.stop)
        nodes[2].process.send(signal.SIGSTOP)  # or its response may make the duplicate give up before it registers
        stack.callback(nodes[2].process.send, signal.SIGCONT)
        duplicate.launch()
        wait_for(lambda: "running as broker 3" in duplicate.log_text())


def test_node_says_that_it_waits_for_the_other_controllers(tmp_path):
    own, other = free_ports(2)
    node = write(
        tmp_path / "1",
        cluster_id="alone",
        node_id=1,
        listeners=f"PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{own}",
        controller_quorum_voters=f"1@127.0.0.1:{own},2@127.0.0.1:{other}",
        log_dirs=tmp_path / "1" / "data",
    )
    node.launch()
    wait_for(lambda: "waiting for the cluster: a majority" in node.log_text())
    assert node.stop() == 0


@pytest.mark.parametrize("roles", ["broker", "broker,controller"])
def test_node_that_cannot_create_its_directory_does_not_wait_for_its_cluster(tmp_path, roles):
    own, other = free_ports(2)
    (tmp_path / "volume").symlink_to(tmp_path / "not-mounted")  # modes would not stop root
    node = write(
        tmp_path / "1",
        node_id=1,
        process_roles=roles,
        listeners=f"PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{own}",
        controller_quorum_bootstrap_servers=f"127.0.0.1:{other}",
        log_dirs=tmp_path / "volume" / "data",
    )
    with ExitStack() as stack:
        stack.callback(node.stop)
        node.launch()
        wait_for(node.log_text)
        assert f"the data directory {tmp_path}/volume/data cannot be used" in node.log_text()
        assert node.ended() == 64


@pytest.mark.parametrize(
    ("settings", "complaint"),
    [
        ({"process_roles": "broker"}, "a node with one role needs controller.quorum.voters"),
        (
            {"process_roles": "broker", "controller_quorum_voters": "1@127.0.0.1:1"},
            "node.id 1 must not be among controller.quorum.voters",
        ),
        ({"controller_quorum_voters": "2@127.0.0.1:1"}, "node.id 1 must be among controller.quorum.voters"),
    ],
)
def test_invalid_role_settings_are_refused(tmp_path, settings, complaint):
    listeners = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"
    node = write(tmp_path / "1", node_id=1, listeners=listeners, log_dirs=tmp_path / "1" / "data", **settings)
    node.launch()
    assert node.ended() == 64
    assert complaint in node.log_text()
    assert not (tmp_path / "1" / "data").exists()


def test_founder_that_has_become_only_a_controller_is_removed_as_a_broker_and_keeps_its_vote(tmp_path):
    controller, *ports = free_ports(4)
    common = {
        "cluster_id": "grown",
        "controller_quorum_voters": f"1@127.0.0.1:{controller}",
        "broker_heartbeat_interval_ms": 300,
    }
    of_nodes = f"CONTROLLER://127.0.0.1:{controller}"
    founder = {"node_id": 1, "log_dirs": tmp_path / "data-1", **common}
    first = write(tmp_path / "first", listeners=f"PLAINTEXT://127.0.0.1:{ports[0]},{of_nodes}", **founder)
    later = write(tmp_path / "later", listeners=of_nodes, process_roles="controller", **founder)
    listeners = f"PLAINTEXT://127.0.0.1:{ports[1]},CONTROLLER://127.0.0.1:{ports[2]}"
    own = {"node_id": 2, "process_roles": "broker", "listeners": listeners, "log_dirs": tmp_path / "data-2"}
    broker = write(tmp_path / "2", **own, **common)

    def run(line):
        return command("cluster", *line.split(), "--bootstrap", broker.bootstrap)

    with first, broker:
        assert "is still running" in run("remove 1")[1]
        first.stop()
        with later:
            ask_until(lambda: re.findall(r"\[([a-z-]+)\]", run("health")[1]) == ["broker-down"])
            assert run("remove 1") == (0, "removed node 1 from the brokers\n")
            assert run(f"health --wait {TIMEOUT_S}") == (0, "the cluster is healthy\n")
            assert run("balance") == (0, "the cluster is balanced\n")
            assert "is not a broker, and is still running as a controller" in run("remove 1")[1]
            assert run("voters")[1].startswith("1\tvoter\t")
