"""`tautolog.testing.Kafka`: real brokers, and the faults that a test can cause."""

from __future__ import annotations

import time

import pytest
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import KafkaStorageError, KafkaTimeoutError

from support.served import wait_for
from support.wire.raw_client import RawClient
from tautolog.protocol.messages.metadata import MetadataRequest
from tautolog.testing import Kafka
from tautolog.testing.fixtures.last_read import Reader

METADATA = 3, 9, MetadataRequest(None)
SHORT_S, LONG_S = 0.2, 60.0


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three brokers. Their session timeout is longer than any test."""
    config = {"broker.session.timeout.ms": 600_000}
    with Kafka(3, partitions=3, config=config, folder=tmp_path_factory.mktemp("cluster")) as kafka:
        yield kafka


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with Kafka(folder=tmp_path_factory.mktemp("broker")) as kafka:
        yield kafka


def connect(kafka):
    """A connection to the first broker."""
    host, port = kafka.bootstrap.split(",")[0].split(":")
    return RawClient((host, int(port)))


def send(kafka, topic, **options):
    """Send one record, and return its offset."""
    producer = KafkaProducer(bootstrap_servers=kafka.bootstrap, **options)
    try:
        return producer.send(topic, b"apples", partition=0).get(LONG_S).offset
    finally:
        producer.close(timeout=0)


def test_killed_leader_is_replaced_at_once_and_comes_back(cluster):
    topic = cluster.topic("orders")
    first = cluster.leader("orders")
    assert send(cluster, topic) == 0
    first.kill()
    second = cluster.leader("orders", 0)
    assert second.numbers != first.numbers
    assert f"broker {first.numbers[0]} has ended: it is fenced" in cluster.report()
    assert send(cluster, topic) == 1
    first.restart()
    second.kill()
    assert send(cluster, topic) == 2
    second.restart()


def test_partitions_and_configs_of_topics(cluster):
    with connect(cluster) as client:
        cluster.topic("three")
        cluster.topic("five", partitions=5, config={"cleanup.policy": "compact"})
        found = {topic.name.partition("-")[0]: topic.partitions for topic in client.ask(*METADATA).topics}
        assert (len(found["three"]), len(found["five"])) == (3, 5)
        assert cluster.topic("three") == cluster.topic("three")
    with pytest.raises(RuntimeError, match="no partition 3: its partitions are 0 to 2"):
        cluster.leader("three", 3)
    with pytest.raises(RuntimeError, match=r"cleanup\.policy"):
        cluster.topic("wrong", config={"cleanup.policy": "burn"})


@pytest.mark.parametrize("fault", ["pause", "cut_off"])
def test_silent_broker_answers_after_resume(broker, fault):
    with connect(broker) as client:
        client.ask(*METADATA)
        getattr(broker, fault)()
        sent = client.send(*METADATA)
        client.socket.settimeout(SHORT_S)
        with pytest.raises(TimeoutError):
            client.receive(sent)
        broker.resume()
        client.socket.settimeout(LONG_S)
        assert client.receive(sent).brokers


def test_slow_broker_needs_the_delay_for_the_request_and_for_the_answer(broker):
    with connect(broker) as client:
        broker.slow_down(SHORT_S)
        began = time.monotonic()
        client.ask(*METADATA)
        assert time.monotonic() - began >= 2 * SHORT_S
        broker.resume()


def test_full_disk_refuses_records_until_the_broker_restarts(broker):
    topic = broker.topic("orders")
    assert send(broker, topic) == 0
    broker.fill_disk()
    with pytest.raises((KafkaTimeoutError, KafkaStorageError)):  # the time may end during an attempt, or between two
        send(broker, topic, delivery_timeout_ms=1000, request_timeout_ms=500, linger_ms=0)
    broker.restart()
    assert send(broker, topic) == 1


def test_bad_config_and_brokers_that_are_all_down_get_a_sentence(broker):
    with pytest.raises(RuntimeError, match=r"log\.retention\.hours"), Kafka(config={"log.retention.hours": "many"}):
        pass
    broker.kill()
    with pytest.raises(RuntimeError, match=r"no broker is running: call restart\(\) or resume\(\) first"):
        broker.topic("late")
    broker.restart()
    assert broker.topic("late")


def test_missing_topic_has_no_records_and_is_not_created(cluster):
    assert cluster.records("alerts") == []
    with connect(cluster) as client:
        assert "alerts" not in {topic.name for topic in client.ask(*METADATA).topics}
    with pytest.raises(RuntimeError, match="valid topic name"):
        cluster.records("no such name")


def test_topic_can_have_exactly_its_name(broker):
    assert broker.topic("invoices", partitions=2, exact=True) == broker.topic("invoices") == "invoices"
    send(broker, "invoices")
    assert [(one.topic, one.value) for one in broker.records("invoices")] == [("invoices", b"apples")]
    broker.topic("numbered")
    with pytest.raises(ValueError, match="give exact=True in the first call"):
        broker.topic("numbered", exact=True)


def test_records_has_an_isolation_level_and_the_fields_of_a_consumer(broker):
    topic = broker.topic("payments", partitions=1)
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap, transactional_id=topic, compression_type="gzip")
    producer.init_transactions()
    for value, end in ((b"aborted", producer.abort_transaction), (b"committed", producer.commit_transaction)):
        producer.begin_transaction()
        producer.send(topic, value, headers=[("trace", b"\xff")]).get(LONG_S)
        end()
    producer.close()
    assert [one.value for one in broker.records(topic)] == [b"aborted", b"committed"]
    (found,) = broker.records(topic, isolation_level="read_committed")
    consumer = KafkaConsumer(bootstrap_servers=broker.bootstrap)
    consumer.assign([TopicPartition(topic, 0)])
    consumer.seek(TopicPartition(topic, 0), found.offset)
    assert found._asdict() == next(consumer)._asdict() | {"checksum": None}
    consumer.close()
    with pytest.raises(ValueError, match="choose 'read_uncommitted' or 'read_committed'"):
        broker.records(topic, "committed")


def test_reader_fetches_only_new_records_and_misses_none_behind_a_transaction(broker):
    topic, asked = broker.topic("parcels", partitions=2), []
    reader = Reader(lambda *command: asked.append(command[0]) or broker._ask(*command))
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap, transactional_id=topic)
    producer.init_transactions()
    producer.begin_transaction()
    producer.send(topic, b"late", partition=0).get(LONG_S)
    send(broker, topic)
    assert b"late" not in [one.value for one in reader.read(topic)]
    producer.commit_transaction()
    producer.close()
    wait_for(lambda: len(reader.read(topic)) == 2)
    asked.clear()
    assert reader.read(topic) == broker.records(topic, "read_committed")
    assert asked == ["ends"]
