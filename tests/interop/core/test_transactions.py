"""Exactly-once processing with unmodified clients while brokers are killed: each input has exactly one output."""

import asyncio

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from confluent_kafka import Consumer, KafkaException, Producer

from tautolog.testing import Kafka

pytestmark = pytest.mark.slow

INPUTS = [b"%d" % number for number in range(60)]
STEP = 10
WAIT_S = 60.0


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Kafka(3, partitions=2, folder=tmp_path_factory.mktemp("cluster")) as kafka:
        yield kafka


def write_inputs(cluster, topic):
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for value in INPUTS:
        producer.produce(topic, value)
    assert producer.flush(WAIT_S) == 0


def outputs(cluster, topic):
    """Read everything that is committed."""
    settings = {"group.id": "outputs", "isolation.level": "read_committed", "auto.offset.reset": "earliest"}
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "enable.partition.eof": True} | settings)
    consumer.subscribe([topic])
    found, ended = [], set()
    while len(ended) < 2:
        message = consumer.poll(WAIT_S)
        assert message is not None
        if message.error():
            ended.add(message.partition())
        else:
            found.append(message.value())
    consumer.close()
    return found


def test_librdkafka_processes_each_input_once_while_leaders_are_killed(cluster):
    source, target = cluster.topic("source"), cluster.topic("target")
    write_inputs(cluster, source)
    consumer = Consumer(
        {
            "bootstrap.servers": cluster.bootstrap,
            "group.id": "copy",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
        }
    )
    consumer.subscribe([source])
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "copy"})
    producer.init_transactions(WAIT_S)
    done = 0
    killed = None
    while done < len(INPUTS):
        messages = consumer.consume(STEP, 1.0)
        if not messages:
            continue
        producer.begin_transaction()
        try:
            for message in messages:
                producer.produce(target, message.value())
            if killed is None and done >= STEP:
                killed = cluster.leader("target", 0)
                killed.kill()
            producer.send_offsets_to_transaction(
                consumer.position(consumer.assignment()), consumer.consumer_group_metadata(), WAIT_S
            )
            producer.commit_transaction(WAIT_S)
            done += len(messages)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            producer.abort_transaction(WAIT_S)
            for place in consumer.committed(consumer.assignment(), WAIT_S):
                place.offset = max(place.offset, 0)
                consumer.seek(place)
    consumer.close()
    killed.restart()
    assert sorted(outputs(cluster, target)) == sorted(INPUTS)


def test_aiokafka_commits_and_aborts(cluster):
    topic = cluster.topic("aiokafka")

    async def run():
        async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap, transactional_id="aio") as producer:
            for number in range(4):
                await producer.begin_transaction()
                for partition in (0, 1):
                    await producer.send_and_wait(topic, b"%d" % number, partition=partition)
                if number % 2:
                    await producer.abort_transaction()
                    continue
                await producer.send_offsets_to_transaction({TopicPartition(topic, 0): number}, "aio")
                await producer.commit_transaction()
        consumer = AIOKafkaConsumer(bootstrap_servers=cluster.bootstrap, group_id="aio", enable_auto_commit=False)
        async with consumer:
            return await consumer.committed(TopicPartition(topic, 0))

    assert asyncio.run(run()) == 2
    assert sorted(outputs(cluster, topic)) == [b"0", b"0", b"2", b"2"]


def test_two_brokers_are_enough_for_transactions(tmp_path):
    with Kafka(2, config={"transaction.state.log.num.partitions": 1}, folder=tmp_path) as kafka:
        Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": "two"}).init_transactions(WAIT_S)
