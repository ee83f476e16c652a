"""Six real clients read each record once from the kinds of log in which a detail of a response can trap them.

The programs are in `tests/support/readers/`. Those that need a compiler, and the same logs on Apache Kafka, run in `make nightly-kafka`.
"""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from confluent_kafka import Producer

from conformance import runner
from support import tiered_topics
from support.raw_client import PRODUCE, RawClient, produce_request
from support.served import TIMEOUT_S, wait_for
from tautolog.experiments.systems.kafka import ApacheKafka, class_path
from tautolog.local.served import Served
from tautolog.protocol.messages.api_keys import INCREMENTAL_ALTER_CONFIGS, LIST_OFFSETS
from tautolog.protocol.records.record import build, records
from tautolog.sim import requests

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("readers")]

PROGRAMS = Path(__file__).parents[2] / "support" / "readers"
KAFKAJS = Path(__file__).parents[3] / "examples" / "node_kafkajs" / "node_modules" / "kafkajs"
SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "log.initial.task.delay.ms": "0",
    "log.cleaner.backoff.ms": "200",
}
KEYS = [*(bytes([key]) for key in b"abzczzzzzzzzdzz"), b"last"]
KEPT = [0, 1, 3, 12, 14, 15]
"""A segment has three records, so two segments lose all of theirs, and two others their last one."""
EARLIEST_LOCAL = -4


def nightly(name):
    return pytest.param(name, marks=pytest.mark.apache_kafka)


def connect(bootstrap):
    return RawClient(("127.0.0.1", int(bootstrap.rpartition(":")[2])))


def configure(client, topic, configs):
    assert client.ask(INCREMENTAL_ALTER_CONFIGS, 1, requests.alter_configs(topic, configs)).responses[0].error_code == 0


def compacted(client, topic):
    """The cleaner begins after the last write. So it runs once, and joins no segments."""
    assert client.create(topic, configs={"internal.segment.bytes": "1024", "retention.ms": "-1"}) == 0
    wait_for(lambda: client.fetch(topic, 0).error_code == 0)
    for key in KEYS:
        answer = client.ask(PRODUCE, 9, produce_request(topic, build([(key, bytes(250))], timestamp=1)))
        assert answer.responses[0].partition_responses[0].error_code == 0
    configure(client, topic, {"cleanup.policy": "compact"})
    wait_for(lambda: 13 not in [record.offset for record in records(client.fetch(topic, 13).records)])


def with_aborted_transactions(bootstrap, client, topic):
    assert client.create(topic) == 0
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": topic, "log_level": 0})
    producer.init_transactions(TIMEOUT_S)
    for key in ("aborted", "first", "aborted", "aborted", "last"):
        producer.begin_transaction()
        producer.produce(topic, b"value", key)
        assert producer.flush(TIMEOUT_S) == 0
        (producer.abort_transaction if key == "aborted" else producer.commit_transaction)(TIMEOUT_S)


@pytest.fixture(scope="module")
def ours(tmp_path_factory):
    """The address of a broker that has all logs."""
    folder = tmp_path_factory.mktemp("ours")
    store = ["--remote-storage", str(tmp_path_factory.mktemp("store"))]
    with (
        Served(folder, SETTINGS | tiered_topics.SETTINGS, arguments=store) as served,
        connect(served.bootstrap) as client,
    ):
        compacted(client, "compacted")
        compacted(client, "tiered")
        configure(
            client, "tiered", {"cleanup.policy": "delete", "remote.storage.enable": "true", "local.retention.bytes": 0}
        )
        with_aborted_transactions(served.bootstrap, client, "aborted")
        local_start = requests.list_offsets("tiered", EARLIEST_LOCAL)
        wait_for(lambda: client.ask(LIST_OFFSETS, 8, local_start).topics[0].partitions[0].offset >= KEPT[-1])
        yield served.bootstrap


@pytest.fixture(scope="module")
def apache_kafka(tmp_path_factory):
    """The same without tiered storage, for which it needs a plugin."""
    runner.need_kafka()
    with ApacheKafka(tmp_path_factory.mktemp("kafka"), settings=SETTINGS) as kafka, connect(kafka.bootstrap) as client:
        compacted(client, "compacted")
        with_aborted_transactions(kafka.bootstrap, client, "aborted")
        yield kafka.bootstrap


@pytest.fixture(scope="module")
def with_go(tmp_path_factory):
    program = tmp_path_factory.mktemp("go") / "reader"
    subprocess.run(["go", "build", "-gcflags=all=-N -l", "-o", program], cwd=PROGRAMS, check=True)  # it builds faster
    return program


@pytest.fixture(
    scope="module", params=["librdkafka", "kafkajs", *map(nightly, ["java", "kafka-go", "franz-go", "sarama"])]
)
def reader(request, tmp_path_factory):
    """The name of a client, and the command of its program."""
    name = request.param
    if name == "librdkafka":
        return name, [sys.executable, PROGRAMS / "with_librdkafka.py"]
    if name == "kafkajs":
        if not (shutil.which("node") and KAFKAJS.exists()):
            pytest.skip("it needs Node.js, and `npm ci` in examples/node_kafkajs")
        return name, ["node", PROGRAMS / "with_kafkajs.js"]
    if name != "java":
        return name, [request.getfixturevalue("with_go"), name]
    runner.need_kafka()
    classes = tmp_path_factory.mktemp("classes")
    subprocess.run(["javac", "-proc:none", "-cp", class_path(), "-d", classes, PROGRAMS / "WithJava.java"], check=True)
    return name, ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{class_path()}:{classes}", "WithJava"]


def read(reader, bootstrap, topic):
    done = subprocess.run(
        [*reader[1], bootstrap, topic], capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    assert done.returncode == 0, done.stderr
    return [int(line) for line in done.stdout.splitlines() if line.isdigit()]


@pytest.mark.parametrize("server", ["ours", nightly("apache_kafka")])
def test_compacted_topic_of_several_segments(reader, server, request):
    assert read(reader, request.getfixturevalue(server), "compacted") == KEPT


def test_tiered_topic_that_was_compacted(reader, ours):
    assert read(reader, ours, "tiered") == KEPT


@pytest.mark.parametrize("server", ["ours", nightly("apache_kafka")])
def test_aborted_transactions(reader, server, request):
    """kafka-go skips neither aborted records nor markers."""
    expected = list(range(9)) if reader[0] == "kafka-go" else [2, 8]
    assert read(reader, request.getfixturevalue(server), "aborted") == expected
