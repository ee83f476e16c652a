"""The settings of the fixtures: each has an effect or is named, and no test is disturbed by an earlier one."""

from __future__ import annotations

import socket

import pytest
from confluent_kafka import Producer

from support.inner_pytest import AS_A_USER
from support.served import TIMEOUT_S
from tautolog.local.ports import free_port
from tautolog.testing import Kafka

pytest_plugins = ["pytester"]

SASL = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config": 'PlainLoginModule required user_shop="secret" user_guest="guest";',
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:shop",
}


def run(pytester, code, *options):
    pytester.makepyfile(code)
    return pytester.runpytest_subprocess(*options, *AS_A_USER, "-p", "no:cacheprovider", timeout=TIMEOUT_S)


def test_clients_that_a_test_leaves_open_do_not_block_the_next_one(pytester):
    code = """
import atexit, time
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
OPEN = []
atexit.register(time.sleep, 3.5)  # librdkafka would never end if it began a commit now

def consumer_of(kafka, protocol="classic"):
    config = {"group.id": "billing", "group.protocol": protocol, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 3000}
    OPEN.append(Consumer({"bootstrap.servers": kafka.bootstrap} | config))
    return OPEN[-1]

def test_leaves_offsets_in_an_open_transaction(kafka):
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": "t"})
    producer.init_transactions(30)
    producer.begin_transaction()
    offsets = [TopicPartition(kafka.topic("orders", exact=True), 0, 5)]
    producer.send_offsets_to_transaction(offsets, consumer_of(kafka).consumer_group_metadata(), 30)

@pytest.mark.parametrize("protocol", ["classic", "classic", "consumer", "consumer"])
def test_leaves_a_member(kafka, protocol):
    producer = Producer({"bootstrap.servers": kafka.bootstrap})
    producer.produce(kafka.topic("orders", exact=True), b"apples")
    producer.flush(30)
    consumer_of(kafka, protocol).subscribe(["orders"])
    assert OPEN[-1].poll(25).value() == b"apples"
"""
    run(pytester, code).assert_outcomes(passed=5)


def test_marker_chooses_the_port_and_names_what_it_hides(pytester):
    port = free_port()
    code = f"""
import pytest
pytestmark = pytest.mark.kafka(port={port})

def test_one(kafka):
    assert kafka.bootstrap == "127.0.0.1:{port}"

@pytest.mark.kafka(port={port}, partitions=2)
def test_new_brokers(kafka):
    assert kafka.bootstrap == "127.0.0.1:{port}"

def test_other_fixture(kafka_module):
    assert kafka_module.bootstrap == "127.0.0.1:{port}"

@pytest.mark.kafka(partitions=2)
def test_without_port(kafka):
    pass
"""
    result = run(pytester, code)
    result.assert_outcomes(passed=4, warnings=1)
    result.stdout.fnmatch_lines(["*only the closest*kafka*: repeat port in it*"])


def test_wrong_port_gets_a_sentence():
    with pytest.raises(ValueError, match="port='9092': expected a number"):
        Kafka(port="9092")
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(RuntimeError, match=f"port {port} cannot be used: Address already"), Kafka(port=port):
            pass


def test_no_config_is_ignored_in_silence():
    config = {"listeners": "SASL_PLAINTEXT://:9093", "num.io.threads": 2, "sasl.enabled.mechanisms": "PLAIN"}
    with pytest.warns(UserWarning, match="no effect") as caught, Kafka(config=config) as kafka:  # noqa: PT031  # both calls warn
        kafka.topic("orders", 2, {"preallocate": True})
        assert kafka.topic("orders") == kafka.topic("orders", 2, {"preallocate": "true"})
        for other in ({"partitions": 3}, {"config": {"retention.ms": 1}}):
            with pytest.raises(ValueError, match="exists with other settings"):
                kafka.topic("orders", **other)
    texts = [str(one.message) for one in caught]
    assert [sum(name in text for text in texts) for name in (*config, "preallocate")] == [1, 1, 1, 1]
    with pytest.raises(ValueError, match="give one of them"):
        Kafka(partitions=2, config={"num.partitions": 3})
    tls = {"listener.security.protocol.map": "PLAINTEXT:SSL"}
    with pytest.raises(RuntimeError, match="cannot have TLS"), Kafka(config=tls):
        pass


@pytest.mark.parametrize("brokers", [1, 3])
def test_topics_and_records_work_while_clients_must_log_in(brokers):
    def send(user, password):
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
        login |= {"sasl.username": user, "sasl.password": password, "log_level": 0}
        producer, errors = Producer({"bootstrap.servers": kafka.bootstrap} | login), []
        producer.produce(topic, user, on_delivery=lambda error, _: errors.append(error and error.name()))
        producer.flush(TIMEOUT_S)
        return errors

    with Kafka(brokers, config=SASL) as kafka:
        topic = kafka.topic("orders")
        assert send("shop", "secret") == [None]
        assert send("guest", "guest") == ["TOPIC_AUTHORIZATION_FAILED"]
        assert [record.value for record in kafka.records("orders")] == [b"shop"]


def test_plugin_needs_nothing_that_pytest_6_lacks(pytester):
    pytester.makepyfile(older="import pytest\ndel pytest.StashKey, pytest.Config, pytest.Parser, pytest.FixtureRequest")
    result = run(
        pytester,
        "def test_unrelated(): pass",
        "-p",
        "older",
        "-p",
        "tautolog.testing.plugin",
        "--disable-plugin-autoload",
    )
    result.assert_outcomes(passed=1)
