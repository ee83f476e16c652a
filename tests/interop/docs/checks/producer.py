"""Produces numbers as the guide's application until Ctrl-C. Fails unless each is acknowledged and stored once."""

import signal
import threading
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

PARTITIONS = 3
CONFIG = dict(line.split("=", 1) for line in Path("shop.properties").read_text("utf-8").split())


def produce(producer, number):
    """Send the number to each partition, and wait for the acknowledgements."""
    errors = []
    for partition in range(PARTITIONS):
        producer.produce("orders", str(number), "renewal", partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    assert errors == [None] * PARTITIONS, errors


def stored_numbers():
    consumer = Consumer(CONFIG | {"group.id": "shop", "enable.partition.eof": True, "enable.auto.commit": False})
    consumer.assign([TopicPartition("orders", partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    numbers = [[] for _ in range(PARTITIONS)]
    ended = set()
    while len(ended) < PARTITIONS:
        message = consumer.poll(60)
        if message.error():
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            ended.add(message.partition())
        elif message.key() == b"renewal":
            numbers[message.partition()].append(int(message.value()))
    consumer.close()
    return numbers


def main():
    interrupted = threading.Event()
    signal.signal(signal.SIGINT, lambda *_: interrupted.set())
    assert CONFIG["enable.idempotence"] == "true"  # a retry would otherwise duplicate a record, but only sometimes
    producer = Producer(CONFIG)
    produce(producer, 0)
    print("producing", flush=True)  # noqa: T201  # the reader waits for this line
    count = 1
    is_last = False
    while not is_last:
        is_last = interrupted.wait(0.1)
        produce(producer, count)
        count += 1
    assert stored_numbers() == [list(range(count))] * PARTITIONS


if __name__ == "__main__":
    main()
