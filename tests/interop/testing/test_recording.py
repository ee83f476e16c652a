"""The history of a test: what the clients of three libraries sent and got. A pytest process of its own, because recording changes the clients."""

from support.inner_pytest import AS_A_USER

pytest_plugins = ["pytester"]

TIMEOUT_S = 300.0
TESTS = """
import asyncio
from collections import Counter

import pytest
from confluent_kafka import Consumer, DeserializingConsumer, Producer, SerializingProducer

from tautolog.testing import assert_holds

VALUES = {b"%d" % number for number in range(20)}


async def aiokafka(bootstrap, topic, fail):
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

    async with AIOKafkaProducer(bootstrap_servers=bootstrap, enable_idempotence=True) as producer:
        await producer.send_and_wait(topic, b"0", headers=[("mine", b"1")])
        fail()
        await asyncio.gather(*[await producer.send(topic, value) for value in VALUES - {b"0"}])
    consumer = AIOKafkaConsumer(topic, bootstrap_servers=bootstrap, group_id="g", auto_offset_reset="earliest")
    async with consumer:
        got = {(await consumer.getone()).value}
        while got < VALUES:
            got |= {record.value for records in (await consumer.getmany(timeout_ms=100)).values() for record in records}


def kafka_python(bootstrap, topic, fail):
    from kafka import KafkaConsumer, KafkaProducer

    producer = KafkaProducer(bootstrap_servers=bootstrap)
    producer.send(topic, b"0", headers=[("mine", b"1")]).get(60)
    killed = fail()
    for value in VALUES - {b"0"}:
        producer.send(topic, value=value)
    producer.close()
    killed.restart()  # this consumer raises an error if it asks a dead broker for its coordinator
    consumer = KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id="g", auto_offset_reset="earliest")
    got = {next(consumer).value}
    while got < VALUES:
        got |= {record.value for records in consumer.poll(100).values() for record in records}
    consumer.close()


def confluent(bootstrap, topic, fail):
    reports = []
    producer = Producer({"bootstrap.servers": bootstrap})
    producer.produce(topic, b"0", headers={"mine": b"1"}, on_delivery=lambda error, message: reports.append(error))
    producer.flush()
    fail()
    for value in VALUES - {b"0"}:
        producer.produce(topic, value, callback=lambda error, message: reports.append(error))
    producer.flush()
    assert reports == [None] * len(VALUES)
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "g", "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    got = set()
    while not got:
        message = consumer.poll(1)
        got |= {message.value()} if message else set()
    while got < VALUES:
        got |= {message.value() for message in consumer.consume(100, 0.1)}
    consumer.close()


@pytest.mark.parametrize("client", [aiokafka, kafka_python, confluent])
def test_client(kafka_cluster, client):
    history = kafka_cluster.history()
    topic = kafka_cluster.topic("orders")

    def fail():
        leader = kafka_cluster.leader("orders")
        leader.kill()
        return leader

    used = client(kafka_cluster.bootstrap, topic, fail)
    if used:
        asyncio.run(used)
    assert_holds(history)
    events = list(history)
    assert Counter(event["type"] for event in events if event["f"] == "send") == {"invoke": 20, "ok": 20}
    names = {event["process"].partition(".")[0] for event in events}
    assert names == {"producer-1", "consumer-1", "last-read", "nemesis", "cluster"}
    first = next(record for record in kafka_cluster.records("orders") if record.value == b"0")
    assert dict(first.headers)["mine"] == b"1"


KEPT = []


def test_empty_history_proves_nothing(kafka):
    with pytest.raises(AssertionError, match="inconclusive"):
        assert_holds(kafka.history())


def test_history_is_not_checked(kafka):
    KEPT.append(kafka.history())


def test_clients_with_serializers_and_a_callback_in_the_config(kafka):
    assert not KEPT[0].recording
    history, topic, reports = kafka.history(), kafka.topic("orders"), []
    config = {"bootstrap.servers": kafka.bootstrap}
    producer = SerializingProducer(config | {"on_delivery": lambda error, message: reports.append(error)})
    producer.produce(topic, value=b"apples")
    producer.flush()
    consumer = DeserializingConsumer(config | {"group.id": "g", "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    assert consumer.poll(60).value() == b"apples"
    consumer.close()
    assert reports == [None]
    assert {event["process"] for event in history.events()} == {"producer-1", "consumer-1"}


def test_consumers_may_skip_aborted_records(kafka):
    from kafka import KafkaConsumer

    history, topic = kafka.history(), kafka.topic("orders")
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": "t", "compression.type": "zstd"})
    producer.init_transactions()
    for end in producer.commit_transaction, producer.abort_transaction, producer.commit_transaction:
        producer.begin_transaction()
        producer.produce(topic, b"apples" * 100)
        producer.flush()
        end()
    consumer = Consumer({"bootstrap.servers": kafka.bootstrap, "group.id": "g", "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    assert len(consumer.consume(2, 60)) == 2
    consumer.close()
    consumer = KafkaConsumer(topic, bootstrap_servers=kafka.bootstrap, auto_offset_reset="earliest", isolation_level="read_committed")
    assert [next(consumer).offset for _ in range(2)] == [0, 4]
    consumer.close()
    assert_holds(history)


class OrderProducer(Producer):
    def order(self, topic, value):
        self.produce(topic, value, b"key", 0, None, lambda error, _: KEPT.append(error), 1234)
        assert self.flush() == 0


class OrderConsumer(Consumer):
    __slots__ = ()


def test_subclasses_that_are_older_than_the_history_and_say_localhost(kafka):
    config = {"bootstrap.servers": kafka.bootstrap.replace("127.0.0.1", "PLAINTEXT://localhost")}
    producer = OrderProducer(config)
    consumer = OrderConsumer(config | {"group.id": "g", "auto.offset.reset": "earliest"})
    history, topic = kafka.history(), kafka.topic("orders")
    producer.order(topic, b"apples")
    consumer.subscribe([topic])
    assert consumer.poll(60).timestamp()[1] == 1234
    consumer.close()
    assert KEPT[-1] is None
    assert isinstance(producer, Producer)
    assert {event["process"] for event in history.events()} == {"producer-1", "consumer-1"}


def test_test_is_told_of_a_client_that_is_not_recorded(kafka, create=Producer):
    history = kafka.history()
    producer = create({"bootstrap.servers": kafka.bootstrap})
    assert "the history does not record a confluent_kafka.Producer" in str(list(history))


def test_test_is_told_of_batches(kafka):
    from aiokafka import AIOKafkaProducer

    async def send_batch():
        async with AIOKafkaProducer(bootstrap_servers=kafka.bootstrap) as producer:
            batch = producer.create_batch()
            batch.append(key=None, value=b"pears", timestamp=None)
            await (await producer.send_batch(batch, topic, partition=0))

    history, topic = kafka.history(), kafka.topic("orders")
    producer = Producer({"bootstrap.servers": kafka.bootstrap})
    producer.produce_batch(topic, [{"value": b"apples"}])
    producer.flush()
    asyncio.run(send_batch())
    gaps = str([event["value"] for event in history if event["f"] == "incomplete"])
    assert "produce_batch" in gaps and "send_batch" in gaps
    assert len(kafka.records("orders")) == 2
"""


def test_what_three_libraries_send_and_get_is_recorded(pytester):
    pytester.makepyfile(TESTS)
    result = pytester.runpytest_subprocess(*AS_A_USER, "-p", "no:cacheprovider", "-W", "ignore", timeout=TIMEOUT_S)
    result.assert_outcomes(passed=10)
