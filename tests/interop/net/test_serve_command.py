"""The command `tautolog serve`: its output, its refusals, its end."""

import re
import signal
import socket
import subprocess
import sys

import pytest
from click.testing import CliRunner

from support.command import command
from support.served import TIMEOUT_S, Program, wait_for
from support.wire.raw_client import RawClient
from tautolog.cli.main import tautolog
from tautolog.local.served import Served


def serve(*arguments):
    return subprocess.run(
        [sys.executable, "-m", "tautolog", "serve", *arguments],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )


def refused(done):
    """Check for exit code 64 and one sentence on standard error. Return this sentence."""
    assert done.returncode == 64, done
    assert done.stdout == ""
    lines = [line for line in done.stderr.splitlines() if not line.startswith(("Usage:", "Try "))]
    assert len([line for line in lines if line]) == 1, done.stderr
    assert "Traceback" not in done.stderr
    return lines[-1]


def test_prints_one_line_when_ready_and_ends_on_sigterm(tmp_path):
    broker = Served(tmp_path, arguments=("--log-level", "info"))
    broker.launch()
    line = broker.process.output.readline()
    assert re.fullmatch(rf"tautolog: ready on 127\.0\.0\.1:\d+ \(data in {re.escape(str(broker.data))}\)\n", line)
    broker.process.send(signal.SIGTERM)
    assert broker.process.output.read() == ""
    assert broker.ended() == 0
    assert "Traceback" not in broker.log_text()


def test_command_that_the_log_advises_names_this_broker(tmp_path):
    """The reader's shell may be set up for another cluster."""
    with Served(tmp_path):
        pass
    with Served(tmp_path, {"min.insync.replicas": 2}) as broker:
        wait_for(lambda: "tautolog cluster config" in broker.log_text())
    assert f"run: tautolog cluster config min.insync.replicas=2 --bootstrap {broker.bootstrap}\n" in broker.log_text()


def test_command_returns_to_the_default_of_min_insync_replicas_although_no_broker_lists_its_config(tmp_path):
    with Served(tmp_path, {"min.insync.replicas": 2}) as broker:
        config = "cluster", "config", "--bootstrap", broker.bootstrap
        assert "auto" not in command(*config)[1]
        assert "min.insync.replicas\t2\tcluster" in command(*config, "min.insync.replicas")[1]
        assert "min.insync.replicas.auto\tfalse\tcluster" in command(*config, "min.insync.replicas.auto")[1]
        assert "log.removals.paused\tfalse\tdefault" in command(*config, "log.removals.paused")[1]
        assert "rate is not set" in CliRunner().invoke(tautolog, [*config, "leader.replication.throttled.rate"]).stderr
        assert command(*config, "min.insync.replicas=1", "min.insync.replicas.auto=true")[0] == 0
        assert "min.insync.replicas.auto\ttrue\tcluster" in command(*config)[1]
        shown = CliRunner().invoke(tautolog, [*config, "min.insync.replicas"])
        assert "min.insync.replicas\t1\tdefault" in shown.stdout
        assert "2 for a partition with three or more replicas" in shown.stderr


def test_ends_on_sigint(tmp_path):
    with Served(tmp_path) as broker:
        broker.process.send(signal.SIGINT)
        assert broker.ended() == 0


def test_cluster_with_output_to_a_file(tmp_path):
    command = [sys.executable, "-m", "tautolog", "serve", "--brokers", "3", "--listen", "127.0.0.1:0"]
    with (tmp_path / "output").open("wb") as output:
        process = subprocess.Popen([*command, "--data", str(tmp_path / "data")], stdout=output, stderr=output)
    try:
        wait_for(lambda: b"tautolog: ready on " in (tmp_path / "output").read_bytes())
    finally:
        process.terminate()
    assert process.wait(TIMEOUT_S) == 0


def test_waiting_fetch_does_not_delay_the_stop(tmp_path):
    with Served(tmp_path) as broker, RawClient(broker.address) as client:
        client.create("t")
        from support.wire.raw_client import FETCH, fetch_request

        client.send(FETCH, 11, fetch_request("t", 0, wait_ms=30_000))
        assert client.end_offset is not None
        with RawClient(broker.address) as other:
            other.produce("u", [b"x"])
        assert broker.stop() == 0
        with pytest.raises((EOFError, ConnectionResetError)):
            client.exactly(1)


def test_used_port_is_refused_and_no_file_is_written(tmp_path):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        sentence = refused(serve("--listen", address, "--data", str(tmp_path / "data")))
    assert address in sentence
    assert "in use" in sentence
    assert not (tmp_path / "data").exists()


def test_directory_in_use_is_refused(tmp_path):
    with Served(tmp_path) as broker:
        assert "in use by another broker" in refused(serve("--listen", "127.0.0.1:0", "--data", str(broker.data)))
        with RawClient(broker.address) as client:
            assert client.create("t") == 0


def test_directory_of_another_program_is_refused_and_not_changed(tmp_path):
    (tmp_path / "thesis.tex").write_text("x")
    assert "not a Tautolog data directory" in refused(serve("--listen", "127.0.0.1:0", "--data", str(tmp_path)))
    assert [path.name for path in tmp_path.iterdir()] == ["thesis.tex"]


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["--set", "no.such.config=1"], "no.such.config"),
        (["--set", "num.partitions=many"], "num.partitions"),
        (["--set", "num.partitions"], "NAME=VALUE"),
        (["--listen", "nowhere"], "HOST:PORT"),
        (["--listen", "127.0.0.1:99999"], "HOST:PORT"),
        (["--listen", "no.such.host.invalid:0"], "cannot listen"),
        (["--fsync", "sometimes"], "sometimes"),
        (["--config", "/no/such/file"], "No such file"),
        (["--set", "listeners=SSL://:9093"], "ssl.keystore.location"),
    ],
)
def test_invalid_options_are_refused_in_one_sentence(tmp_path, arguments, reason):
    listen = [] if "listen" in str(arguments) else ["--listen", "127.0.0.1:0"]
    assert reason in refused(serve("--data", str(tmp_path / "data"), *listen, *arguments))
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (
            "server.properties",
            "# Kafka's own\nnum.partitions=5\nlisteners=PLAINTEXT://127.0.0.1:0\nlog.dirs={data}\nnode.id=7\n",
        ),
        (
            "broker.toml",
            'listeners = "PLAINTEXT://127.0.0.1:0"\nnode.id = 7\n[log]\ndirs = "{data}"\n[num]\npartitions = 5\n',
        ),
    ],
)
def test_options_override_the_config_file(tmp_path, name, text):
    data = tmp_path / "there"
    (tmp_path / name).write_text(text.format(data=data))
    command = [sys.executable, "-m", "tautolog", "serve", "--config", str(tmp_path / name)]
    with Program(command, stdout=subprocess.PIPE, text=True) as process:
        line = process.stdout.readline()
        assert f"data in {data}" in line
        port = int(re.search(r":(\d+) ", line)[1])
        from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

        with RawClient(("127.0.0.1", port)) as client:
            wanted = MetadataRequest(topics=[MetadataRequestTopic(name="auto")], allow_auto_topic_creation=True)
            client.ask(3, 9, wanted)
            answer = client.ask(3, 9, wanted)
        assert [broker.node_id for broker in answer.brokers] == [7]
        assert len(answer.topics[0].partitions) == 5
        process.terminate()
        assert process.wait(TIMEOUT_S) == 0


def test_clients_get_the_advertised_address(tmp_path):
    from tautolog.protocol.messages.metadata import MetadataRequest

    broker = Served(tmp_path, arguments=("--advertise", "queue.example:19092"))
    broker.launch()
    line = broker.process.output.readline()
    try:
        assert "ready on queue.example:19092" in line
        port = int(re.search(r"listening on PLAINTEXT://127\.0\.0\.1:(\d+)", broker.log_text())[1])
        with RawClient(("127.0.0.1", port)) as client:
            broker_info = client.ask(3, 9, MetadataRequest(topics=[])).brokers[0]
        assert (broker_info.host, broker_info.port) == ("queue.example", 19092)
    finally:
        assert broker.stop() == 0
