"""The pytest plugin, in pytest processes of its own."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from support.inner_pytest import AS_A_USER
from support.served import TIMEOUT_S, Program, wait_for

pytest_plugins = ["pytester"]

SEND = """
def send(kafka, topic, value=b"apples"):
    from kafka import KafkaProducer
    producer = KafkaProducer(bootstrap_servers=kafka.bootstrap)
    producer.send(topic, value).get(60)
    producer.close()
"""


@pytest.fixture
def run(pytester):
    """`run(code, *options)` runs a test file, and returns the result."""

    def run(code, *options):
        pytester.makepyfile(f"import os, pytest\n{SEND}\n{code}")
        return pytester.runpytest_subprocess(
            *options, *AS_A_USER, "-p", "no:cacheprovider", "-W", "ignore", timeout=TIMEOUT_S
        )

    return run


def test_each_test_has_its_own_topics_and_settings(run):
    result = run("""
def names(kafka):
    from confluent_kafka.admin import AdminClient
    return set(AdminClient({"bootstrap.servers": kafka.bootstrap}).list_topics(timeout=60).topics)

def test_first(kafka):
    topic = kafka.topic("orders")
    send(kafka, topic)
    send(kafka, "fixed-name")
    assert names(kafka) >= {topic, "fixed-name"}

def test_next_one_finds_no_topics(kafka):
    assert not names(kafka)

@pytest.mark.kafka(partitions=4, config={"message.max.bytes": 1000})
def test_settings(kafka):
    from kafka import KafkaConsumer
    from kafka.errors import MessageSizeTooLargeError
    consumer = KafkaConsumer(bootstrap_servers=kafka.bootstrap)
    assert consumer.partitions_for_topic(kafka.topic("orders")) == {0, 1, 2, 3}
    with pytest.raises(MessageSizeTooLargeError):
        send(kafka, kafka.topic("orders"), b"x" * 2000)

def test_default_settings_again(kafka):
    send(kafka, kafka.topic("orders"), b"x" * 2000)
""")
    result.assert_outcomes(passed=4)


def test_kafka_of_a_module_or_a_session_keeps_its_data_and_loses_the_faults_of_a_test(run, pytester):
    pytester.makepyfile(
        test_later="""
def test_next_module(kafka_session, kafka_module):
    assert [len(one.records("orders")) for one in (kafka_session, kafka_module)] == [1, 0]
"""
    )
    result = run("""
pytestmark = pytest.mark.kafka(partitions=2)

@pytest.fixture(scope="module")
def shop(kafka_cluster_module):
    send(kafka_cluster_module, kafka_cluster_module.topic("orders", exact=True))
    return kafka_cluster_module

def test_fails(shop):
    shop.leader("orders", 1).kill()
    assert not "a bug of the application"

def test_has_the_data_and_all_brokers(shop):
    import socket
    assert len(shop.records("orders")) == 1
    for address in shop.bootstrap.split(","):
        socket.create_connection(tuple(address.split(":"))).close()

def test_fills_two(kafka_session, kafka_module):
    for one in (kafka_session, kafka_module):
        send(one, "orders")

@pytest.mark.kafka(partitions=3)
def test_own_marker(shop): pass
""")
    result.assert_outcomes(passed=3, failed=2)
    result.stdout.fnmatch_lines(["test: * kill: broker ?", "*kafka_cluster_module is shared*"])


def test_broker_and_fixtures_do_not_import_kafka_python(run, pytester):
    pytester.makepyfile(kafka="raise SystemError('kafka-python was imported')")
    result = run("""
def test_it(kafka):
    from confluent_kafka import Producer
    from tautolog.cli.main import COMMANDS, tautolog
    assert all(tautolog.get_command(None, name) for name in COMMANDS)
    producer = Producer({"bootstrap.servers": kafka.bootstrap})
    producer.produce(kafka.topic("orders"), b"apples")
    producer.flush(60)
    assert [record.value for record in kafka.records("orders")] == [b"apples"]
""")
    result.assert_outcomes(passed=1)


def test_failed_test_shows_the_log_and_the_path_of_its_history(run):
    result = run("""
def test_cluster(kafka_cluster):
    kafka_cluster.history()
    topic = kafka_cluster.topic("orders")
    send(kafka_cluster, topic)
    kafka_cluster.leader("orders", 0).kill()
    assert not "a bug of the application"

def test_next_one_gets_a_new_cluster(kafka_cluster):
    assert len(kafka_cluster.bootstrap.split(",")) == 3
    send(kafka_cluster, kafka_cluster.topic("orders"))
""")
    result.assert_outcomes(passed=1, failed=1)
    output = result.stdout.str()
    result.stdout.fnmatch_lines(
        ["*- Kafka -*", "the end of */broker.log:", "*broker ? is ready", "test: * kill: broker ?"]
    )
    [path] = [line.partition(": ")[2] for line in output.splitlines() if line.startswith("recorded history: ")]
    history = Path(path).read_text(encoding="utf-8")
    assert "apples" in history
    assert '"f": "kill"' in history


def test_wrong_settings_are_explained(run):
    result = run("""
@pytest.mark.kafka(config=["log.retention.hours"])
def test_list_of_configs(kafka): pass

@pytest.mark.kafka(partition=3)
def test_misspelled(kafka): pass

@pytest.mark.kafka(config={"log.retention.hours": "many"})
def test_bad_config(kafka): pass

def test_good_one(kafka):
    send(kafka, kafka.topic("orders"))
""")
    result.assert_outcomes(passed=1, errors=3)
    result.stdout.fnmatch_lines(
        [
            "*the marker*: kafka([*], partitions=1, config={}, port=None, scope='session')*",
            "*log.retention.hours*",
        ]
    )


def test_each_process_of_xdist_has_its_own_brokers(run, pytester):
    result = run(
        """
def test_address(kafka):
    open(os.environ["PYTEST_XDIST_WORKER"], "w").write(kafka.bootstrap)
    send(kafka, kafka.topic("orders"))
""",
        "--dist=each",
        "-n2",
    )
    result.assert_outcomes(passed=2)
    first, second = (pytester.path / f"gw{number}" for number in (0, 1))
    assert first.read_text() != second.read_text()


def test_no_process_is_left_after_pytest_was_killed(pytester):
    path = pytester.makepyfile("""
import signal

def test_waits(kafka_cluster):
    kafka_cluster.leader(kafka_cluster.topic("orders"), 0).pause()
    print("paused", flush=True)
    signal.pause()
""")
    folder = pytester.path / "base"

    def processes():
        """The processes with the folder in their command line: pytest, and those that it started."""
        found = []
        for one in Path("/proc").glob("[0-9]*/cmdline"):
            try:
                found += [one.parent.name] * (str(folder).encode() in one.read_bytes())
            except OSError:  # it has ended
                continue
        return found

    command = [sys.executable, "-m", "pytest", "-s", path, f"--basetemp={folder}", "-p", "no:cacheprovider"]
    with Program(command, stdout=subprocess.PIPE, text=True) as process:
        assert any("paused" in line for line in process.stdout)
        assert len(processes()) == 5  # pytest, the supervisor, and three brokers
        os.kill(process.pid, signal.SIGKILL)
    wait_for(lambda: not processes())


def test_assertions_are_rewritten_in_the_tests_and_not_in_the_broker(run):
    result = run("""
from tautolog.core.replication import truncation

def test_modules():
    assert "@pytest_ar" in globals()
    assert "@pytest_ar" not in vars(truncation)
""")
    result.assert_outcomes(passed=1)


def test_projects_that_do_not_use_it_load_only_the_plugin(run):
    result = run("""
import sys

def test_modules():
    used = {name for name in sys.modules if name.startswith("tautolog")}
    plugin = ("plugin", "simulation", "simulation.sim_options", "simulation.sim_hooks", "application", "application.options", "terminal", "plain_imports")
    assert used == {"tautolog", "tautolog.testing", *(f"tautolog.testing.{name}" for name in plugin)}
""")
    result.assert_outcomes(passed=1)
