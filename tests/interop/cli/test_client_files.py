"""The client file of an application, as `--command-config` of the commands."""

import json

import pytest

from support.command import command
from tautolog.cli.errors import Usage
from tautolog.cli.workers.work_launch import _configure
from tautolog.client import configs
from tautolog.client.errors import InvalidInput
from tautolog.worker import Worker, settings
from tautolog.worker.worker import options_of

JAVA = """\
acks=all
compression.type=none
retries=2147483647
request.timeout.ms=60000
send.buffer.bytes=-1
buffer.memory=33554432
transactional.id=billing-1
key.serializer=org.apache.kafka.common.serialization.StringSerializer
value.serializer=org.apache.kafka.common.serialization.StringSerializer
value.deserializer=org.apache.kafka.common.serialization.StringDeserializer
partition.assignment.strategy=org.apache.kafka.clients.consumer.CooperativeStickyAssignor
metric.reporters=org.apache.kafka.common.metrics.JmxReporter
schema.registry.url=https://registry
group.id=billing
group.instance.id=billing-1
enable.auto.commit=true
auto.offset.reset=latest
isolation.level=read_committed
max.poll.records=1
"""
LIBRDKAFKA = """\
security.protocol=plaintext
request.required.acks=1
compression.codec=lz4
queue.buffering.max.ms=0.5
message.send.max.retries=0
message.timeout.ms=0
max.in.flight=1000000
connections.max.idle.ms=0
partitioner=murmur2_random
socket.keepalive.enable=true
api.version.request=true
enable.partition.eof=false
group.id=billing
auto.offset.reset=smallest
partition.assignment.strategy=range,roundrobin
"""


@pytest.fixture
def run(broker, tmp_path):
    def with_file(text, *arguments, stdin=b"", code=0):
        (file := tmp_path / "client.properties").write_text(text, "utf-8-sig")
        found, out = command(
            *arguments, "--command-config", file, "--bootstrap", f"PLAINTEXT://{broker.bootstrap}", stdin=stdin
        )
        assert found == code, out
        return out

    return with_file


@pytest.mark.parametrize("text", [JAVA, LIBRDKAFKA], ids=["java", "librdkafka"])
def test_commands_work_and_leave_the_group_of_the_application_alone(run, tmp_path, text):
    name = tmp_path.name
    run(text, "topic", "create", name, "--config", "retention.ms=7d")
    run(text, "produce", name, "--key-separator", r"\t", "--header", "a=1", "--header", "a=2", stdin=b"k\tv\n\n")
    assert run(text, "consume", name, "-f", "%k %s %h") == "k v a=1,a=2"
    assert run(text, "consume", name, "--group", name, "-X", "group.id=billing") == "v\n"
    run(text, "backup", name, tmp_path / "backup")
    run(text, "restore", tmp_path / "backup", "--topic", f"{name}-2")
    assert "retention.ms\t604800000" in run(text, "topic", "describe", f"{name}-2", "--configs")
    groups = {group["group"] for group in json.loads(run(text, "group", "list", "--json"))}
    assert groups & {name, "billing"} == {name}


def test_option_wins_over_x_and_x_over_the_file(run, tmp_path):
    wrong = "acks=2\ncompression.type=rar\nisolation.level=none"
    produce = "produce", tmp_path.name
    assert "acks: '2' is not one of" in run(wrong, *produce, code=64)
    assert "compression.type: 'rar' is not one of" in run(wrong, *produce, "-X", "acks=-1", code=64)
    run(wrong, *produce, "-X", "acks=3", "--acks", "all", "--compression", "none", stdin=b"a")
    assert "isolation.level" in run(wrong, "consume", tmp_path.name, code=64)
    assert run(wrong, "consume", tmp_path.name, "--isolation", "read_uncommitted", "-X", "max.poll.records=1") == "a\n"


def test_worker_takes_the_tuning_that_its_program_leaves_open(tmp_path):
    (file := tmp_path / "client.properties").write_text(JAVA + "metadata.broker.list=a:1\nfetch.wait.max.ms=1s")
    worker = Worker("shop", kafka={"max_poll_records": 7})
    assert _configure(worker, configs.read(file)) == ["group.id", "auto.offset.reset"]
    settings.check(options_of(worker))
    assert (worker.group, worker.bootstrap) == ("shop", "a:1")
    from_file = {"request_timeout_ms": 60000, "fetch_max_wait_ms": 1000, "compression_type": None}
    assert worker.kafka == {"max_poll_records": 7, **from_file}


def test_application_that_never_blocks_does_not_stop_produce(run, tmp_path):
    assert run("max.block.ms=0", "produce", tmp_path.name, stdin=b"a").startswith("produced 1 record")


def test_worker_refuses_a_partitioner_that_its_program_has_not_chosen():
    with pytest.raises(Usage, match="keys would go to other partitions"):
        _configure(Worker("shop"), {"partitioner": "consistent_random"})
    with pytest.raises(InvalidInput, match="is not supported"):
        _configure(Worker("shop"), {"partitioner.class": "shop.ByRegion"})
    assert _configure(Worker("shop"), {"partitioner": "murmur2_random"}) == []
    chosen = Worker("shop", kafka={"partitioner": "murmur2_random"})
    assert _configure(chosen, {"partitioner": "consistent_random"}) == ["partitioner"]


def test_timestamp_that_looks_like_seconds_is_kept_with_one_warning(run, tmp_path, monkeypatch):
    warnings = []
    monkeypatch.setattr("tautolog.cli.printing.problem", warnings.append)
    run("", "topic", "create", tmp_path.name, "--config", "retention.ms=-1")
    run("", "produce", tmp_path.name, "--json", stdin=b'{"value": "v", "timestamp": 1767323045}\n' * 2)
    assert ["2026-01-02T03:04:05Z" in text for text in warnings] == [True]
    assert run("", "consume", tmp_path.name, "-f", "%T ") == "1767323045 " * 2


def test_worker_does_not_take_the_default_cluster_for_one_under_another_name():
    from_file = {"spring.kafka.bootstrap.servers": "a:1"}
    with pytest.raises(InvalidInput, match="give --bootstrap"):
        _configure(Worker("shop"), from_file)
    _configure(Worker("shop", bootstrap="b:1"), from_file)
    _configure(Worker("shop"), from_file, "b:1")
