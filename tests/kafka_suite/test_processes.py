"""What a run of Apache Kafka's tests makes of a process that dies, and of a choice without tests. No JVM is needed."""

import json
import signal
import socket
import subprocess
import sys

import pytest

from kafka_suite import __main__ as command
from kafka_suite import jvm, nodes, results
from kafka_suite.configs import NodeConfigs
from kafka_suite.verdicts import UNEXPECTED, Expected, verdicts
from tautolog.local.process import ChildProcess

TEST = "[engine:junit-jupiter]/[class:k.ATest]/[method:testB()]"
REQUEST = {
    "test": TEST,
    "cluster_id": "a-cluster",
    "configs": {"node.id": "0", "process.roles": "broker", "controller.listener.names": "C", "log.dirs": "data"},
    "listeners": [{"name": "CLIENT", "protocol": "PLAINTEXT", "port": 10_000, "user": "anna"}],
    "voters": {"1": 10_001},
}


def test_entry_does_not_excuse_a_jvm_that_has_died(tmp_path, monkeypatch):
    def start(self):
        self._process = subprocess.Popen(["true"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    monkeypatch.setattr(jvm.Jvm, "_start", start)
    attempts = list(jvm.Jvm(tmp_path, is_control=False).run(TEST, is_soft=False, is_left_out=False))
    expected = Expected('[[entry]]\ncause = "internals"\nwhy = "a reason"\ntests = ["k.ATest"]')
    assert [verdict.outcome for verdict in verdicts(attempts, expected)] == [UNEXPECTED]


@pytest.mark.parametrize("dies", [False, True])
def test_node_that_dies_without_a_traceback_has_crashed(tmp_path, monkeypatch, dies):
    def start(self, *_):
        self.node = ChildProcess("a node", ["sleep", "60"], tmp_path / "log")
        if dies:
            self.node.end(signal.SIGKILL)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(nodes.Lifetime, "start", start)
    ours, theirs = socket.socketpair()
    with ours, theirs, ours.makefile() as replies:
        ours.sendall(f'{json.dumps(REQUEST)}\n{{"kill": true}}\n'.encode())
        nodes.Lifetime(theirs, None, None)
        assert "port" in json.loads(replies.readline())
        assert bool(json.loads(replies.readline())["crashes"]) == dies


def test_ports_of_the_harness_are_distinct_and_below_those_of_the_kernel(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    configs = [NodeConfigs(REQUEST, tmp_path.resolve()) for _ in range(3)]
    ports = [port for node in configs for port in (node.harness_port, node.proxies[10_000].port)]
    assert len(set(ports)) == len(ports)
    assert max(ports) < 32_768


@pytest.mark.parametrize(("status", "code"), [("finished", 0), ("skipped", 1), ("no node", 1)])
def test_run_in_which_no_test_has_run_fails(tmp_path, monkeypatch, status, code):
    (tmp_path / "runs/run").mkdir(parents=True)
    (tmp_path / "methods.txt").write_text(TEST, "utf-8")
    results.append(tmp_path / "runs/run/results.jsonl", results.Result(TEST, status))
    monkeypatch.setattr(jvm, "BUILD", tmp_path)
    monkeypatch.setattr(command, "Expected", lambda *_: Expected())
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    monkeypatch.setattr(sys, "argv", ["kafka_suite", "--report"])
    assert command.main() == code
