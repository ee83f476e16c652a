"""Files in the style of Apache Kafka 4: they name the quorum with `controller.quorum.bootstrap.servers`, and have no cluster id."""

import os
import re
import shutil
import subprocess
from contextlib import ExitStack

import pytest
from click.testing import CliRunner

from support.asking import ask_until
from support.forking import Served
from support.observed import get, metrics_urls
from support.served import wait_for
from tautolog.cli.main import tautolog
from tautolog.experiments.systems.kafka import ApacheKafka, class_path
from tautolog.local.ports import free_ports
from tautolog.net.disk.directory import MARKER, check, claim


class Node(Served):
    def __init__(self, folder, **settings):
        folder.mkdir(exist_ok=True)
        super().__init__(folder, settings | {"log_dirs": folder / "data", "controller_listener_names": "CONTROLLER"})

    def command(self):
        file = self.folder / "server.properties"
        file.write_text(
            "".join(f"{name.replace('_', '.')}={value}\n" for name, value in self.settings.items()), "utf-8"
        )
        return [*self.program, "serve", "--config", str(file)]


def start(stack, nodes):
    for node in nodes:
        stack.callback(node.stop)
        node.launch()
    for node in nodes:
        node.await_ready()


def run(node, *arguments, text=None):
    result = CliRunner().invoke(tautolog, [*arguments, "--bootstrap", node.bootstrap], input=text)
    assert result.exit_code == 0, result.output
    return result.output


def test_three_nodes_found_one_cluster(tmp_path):
    ports = free_ports(3)
    nodes = [
        Node(
            tmp_path / str(number),
            node_id=number,
            listeners=f"PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}",
            controller_quorum_bootstrap_servers=",".join(f"127.0.0.1:{port}" for port in ports),
        )
        for number, port in enumerate(ports, 1)
    ]
    with ExitStack() as stack:
        start(stack, nodes)
        run(nodes[0], "topic", "create", "orders", "--replication-factor", "3")
        run(nodes[1], "produce", "orders", text="one\n")
    assert len({check(node.data).cluster_id for node in nodes}) == 1
    with ExitStack() as stack:
        start(stack, nodes[1:])  # only the first start needs all of them
        assert "orders" in run(nodes[2], "topic", "list")
        shutil.rmtree(nodes[0].data)
        start(stack, nodes[:1])
        run(nodes[1], "cluster", "health", "--wait", "60")


def test_brokers_without_a_listener_for_nodes_replicate(tmp_path):
    (port,) = free_ports(1)
    quorum = {"controller_quorum_bootstrap_servers": f"127.0.0.1:{port}"}
    listeners = f"CONTROLLER://127.0.0.1:{port}"
    controller = Node(tmp_path / "1", node_id=1, process_roles="controller", listeners=listeners, **quorum)
    brokers = [
        Node(tmp_path / name, node_id=name, process_roles="broker", listeners="PLAINTEXT://127.0.0.1:0", **quorum)
        for name in "23"
    ]
    with ExitStack() as stack:
        start(stack, [*brokers, controller])
        run(brokers[0], "topic", "create", "orders", "--replication-factor", "2", "--config", "min.insync.replicas=2")
        run(brokers[0], "produce", "orders", text="one\n")
        assert run(brokers[1], "consume", "orders") == "one\n"
        assert "kraft.version\t1\t1\t1" in run(brokers[1], "features")


@pytest.mark.apache_kafka
def test_tools_of_kafka_use_controllers_that_need_a_login(tmp_path):
    if why := ApacheKafka.missing():
        pytest.skip(why)
    login = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="secret";'
    ports = free_ports(3)
    common = {
        "controller_quorum_bootstrap_servers": ",".join(f"127.0.0.1:{port}" for port in ports),
        "listener_security_protocol_map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT",
        "sasl_mechanism_controller_protocol": "PLAIN",
        "listener_name_controller_plain_sasl_jaas_config": login,
        "authorizer_class_name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super_users": "User:node",
    }
    listeners = [*(f"CONTROLLER://127.0.0.1:{port}" for port in ports), "PLAINTEXT://127.0.0.1:0"]
    nodes = [
        Node(tmp_path / str(number), node_id=number, process_roles=role, listeners=listener, **common)
        for number, listener, role in zip((1, 2, 3, 4), listeners, [*["controller"] * 3, "broker"], strict=True)
    ]
    client = tmp_path / "client.properties"
    client.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}\n", "utf-8")

    def tool(name, line):
        options = f"--bootstrap-controller 127.0.0.1:{ports[2]} --command-config {client}"
        main = f"org.apache.kafka.tools.{name}"
        command = ["java", "-XX:TieredStopAtLevel=1", "-cp", class_path(), main, *line.format(options).split()]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout

    with ExitStack() as stack:
        start(stack, nodes)
        assert re.search(r"LeaderId: +[123]", tool("MetadataQuorumCommand", "{} describe --status"))
        assert re.search(r"kraft.version.*FinalizedVersionLevel: 1", tool("FeatureCommand", "{} describe"))
        assert str(ports[0]) in tool("ClusterTool", "list-endpoints {}")
        tool("AclCommand", "{} --add --allow-principal User:ann --operation Read --topic orders")
        assert "User:ann" in tool("AclCommand", "{} --list")
        entity = "{} --entity-type brokers --entity-name 3"
        tool("ConfigCommand", f"{entity} --alter --add-config max.connections=77")
        assert "max.connections=77" in tool("ConfigCommand", f"{entity} --describe")


def test_node_that_reaches_nobody_writes_nothing_and_says_why(tmp_path):
    own, other = free_ports(2)
    node = Node(
        tmp_path,
        node_id=1,
        listeners=f"PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{own}",
        controller_quorum_bootstrap_servers=f"127.0.0.1:{own},127.0.0.1:{other}",
        metrics="127.0.0.1:0",
    )
    with ExitStack() as stack:
        stack.callback(node.stop)
        node.launch()
        wait_for(lambda: f"127.0.0.1:{other} is not responding" in node.log_text())
        (url,) = metrics_urls(node)
        assert [get(url + path)[0] for path in ("/health", "/ready", "/metrics", "/other")] == [200, 503, 503, 404]
        assert node.stop() == 0
    assert not (node.data / MARKER).exists()


def test_directory_without_voters_does_not_become_a_cluster_of_its_own(tmp_path):
    own, other = free_ports(2)
    node = Node(
        tmp_path,
        node_id=1,
        listeners=f"PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{own}",
        controller_quorum_bootstrap_servers=f"127.0.0.1:{own},127.0.0.1:{other}",
    )
    os.close(claim(node.data)[1])
    node.launch()
    assert node.ended() == 75
    assert "does not name the voters: set controller.quorum.voters" in node.log_text()


def test_single_broker_grows_and_then_loses_its_disk(tmp_path):
    """The first records of its metadata log name its listener for clients, because it had no other one."""
    ports = free_ports(3)
    with Served(tmp_path) as single:
        run(single, "topic", "create", "orders")
        run(single, "produce", "orders", text="3 apples\n")
    nodes = [
        Node(
            tmp_path / str(number),
            node_id=number,
            listeners=f"PLAINTEXT://127.0.0.1:{single.port if number == 1 else 0},CONTROLLER://127.0.0.1:{port}",
            controller_quorum_bootstrap_servers=",".join(f"127.0.0.1:{one}" for one in ports),
            controller_quorum_auto_join_enable=str(number > 1).lower(),
        )
        for number, port in enumerate(ports, 1)
    ]
    single.data.rename(nodes[0].data)
    with ExitStack() as stack:
        start(stack, nodes)
        run(nodes[1], "cluster", "replicate", "3")
        ask_until(lambda: run(nodes[1], "cluster", "voters").count("voter") == 3)
        for node in nodes:
            node.kill()
            shutil.rmtree(node.data)
            node.start()
            assert run(node, "cluster", "health", "--wait", "60").endswith("the cluster is healthy\n")
        assert run(nodes[0], "consume", "orders") == "3 apples\n"
