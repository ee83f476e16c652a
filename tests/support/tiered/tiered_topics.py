"""Tiered topics on real brokers, with the commands and a real client. Each value says which offset it must have."""

import json

from confluent_kafka import Consumer, Producer, TopicPartition

from support.asking import ask_until
from support.command import command
from support.served import TIMEOUT_S

TOPIC = "events"
SETTINGS = {"remote.log.manager.task.interval.ms": 200, "log.retention.check.interval.ms": 200}
CONFIGS = {"remote.storage.enable": "true", "segment.bytes": 1 << 20, "local.retention.bytes": 0}
SIZE = 10_000


def value_of(number, word=b"value"):
    return (b"%s %d " % (word, number)).ljust(SIZE, b".")


def ask(served, *arguments):
    code, text = command(*arguments, "--bootstrap", served.bootstrap)
    assert code == 0, text
    return text


def create(served, configs=None, partitions=1):
    options = [f"--config={name}={value}" for name, value in (CONFIGS | (configs or {})).items()]
    ask(served, "topic", "create", TOPIC, "--partitions", partitions, *options)


def described(served, topic=TOPIC):
    return json.loads(ask(served, "topic", "describe", topic, "--json"))[0]


def partition(served, topic=TOPIC):
    return described(served, topic)["partitions"][0]


def await_upload(served, records):
    """Wait until all but the last two segments of the first partition are only in the store."""

    def done():
        row = partition(served)
        return (row["remote_bytes"] or 0) > records * SIZE - (2 << 20) and (row["local_bytes"] or 0) < 2 << 20

    ask_until(done)


def problems(served):
    _, text = command("cluster", "health", "--json", "--bootstrap", served.bootstrap)
    return {problem["kind"] for problem in json.loads(text)["problems"]}


def producer_of(served, **settings):
    defaults = {
        "bootstrap.servers": served.bootstrap,
        "enable.idempotence": True,
        "batch.size": 200_000,
        "log_level": 0,
    }
    return Producer(defaults | {name.replace("_", "."): value for name, value in settings.items()})


def write(served, numbers, word=b"value", topic=TOPIC):
    producer, errors = producer_of(served), []
    for number in numbers:
        producer.produce(topic, value_of(number, word), partition=0, on_delivery=lambda error, _: errors.append(error))
        while len(producer) > 2000:
            producer.poll(0.01)
    assert producer.flush(TIMEOUT_S) == 0
    assert not any(errors)


def read(served, start, end, topic=TOPIC):
    """Yield the offset and the value of each committed record from `start`, until the one before `end`."""
    settings = {
        "group.id": "unused",
        "enable.auto.commit": False,
        "auto.offset.reset": "error",
        "fetch.queue.backoff.ms": 5,
    }
    consumer = Consumer({"bootstrap.servers": served.bootstrap, "log_level": 0, **settings})
    try:
        consumer.assign([TopicPartition(topic, 0, start)])
        while start < end:
            message = consumer.poll(TIMEOUT_S)
            assert message is not None, f"no record at offset {start}"
            assert message.error() is None
            yield message.offset(), message.value()
            start = message.offset() + 1
    finally:
        consumer.close()


def assert_has(served, numbers, word=b"value", topic=TOPIC):
    for number, found in zip(numbers, read(served, numbers[0], numbers[-1] + 1, topic), strict=True):
        assert found == (number, value_of(number, word))
