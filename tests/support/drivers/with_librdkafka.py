"""The driver of librdkafka. `__init__.py` has the commands."""

import os
import secrets
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaException, Producer, ShareConsumer, TopicPartition

READING = {"auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.wait.max.ms": 200}


def say(*words):
    os.write(1, " ".join(map(str, words)).replace("\n", " ").encode() + b"\n")


def deliver(name, record):
    if record.error():
        say("problem", name, record.error())
    else:
        say("record", name, record.partition(), record.offset(), record.key().hex())


class Writer:
    def __init__(self, settings, compression="none", timeout=None):
        settings |= {"enable.idempotence": True, "compression.type": compression}
        if timeout:
            settings |= {"transactional.id": settings["client.id"], "transaction.timeout.ms": timeout}
        self.producer = producer = Producer(settings)
        self.begin, self.close = producer.begin_transaction, producer.close
        self.commit, self.abort = producer.commit_transaction, producer.abort_transaction
        if timeout:
            producer.init_transactions(100)

    def send(self, topic, partition, key, size):
        errors, value = [], secrets.token_hex(int(size) // 2)
        self.producer.produce(topic, value, key, int(partition), on_delivery=lambda error, _: errors.append(error))
        self.producer.flush()
        if errors != [None]:
            raise KafkaException(*errors)


class Member:
    """Only one thread may use a consumer, so polls and commands take turns."""

    def __init__(self, settings, group, topic, *, protocol=None, instance=None, pattern=None, refresh=300_000, **reads):
        settings |= {"isolation.level": reads["isolation"], "max.partition.fetch.bytes": reads["bytes"]}
        settings |= READING | {"group.id": group, "group.instance.id": instance}
        settings |= {"group.protocol": protocol} if protocol else {"heartbeat.interval.ms": 300}
        self.name, self.thread = settings["client.id"], ThreadPoolExecutor(1)
        self.consumer, self.open = Consumer(settings | {"topic.metadata.refresh.interval.ms": refresh}), True
        self.consumer.subscribe([f"^{pattern}" if pattern else topic])
        self.thread.submit(self.poll)

    def poll(self):
        if not self.open:
            return
        self.thread.submit(self.poll)
        if (record := self.consumer.poll(0.1)) is not None:
            deliver(self.name, record)

    def store(self, topic, offsets):
        wanted = [TopicPartition(topic, *map(int, pair.split(":"))) for pair in offsets.split(",")]
        stored = self.thread.submit(self.consumer.commit, offsets=wanted, asynchronous=False).result()
        if errors := [one.error for one in stored if one.error]:
            raise KafkaException(*errors)

    def close(self):
        self.open = False
        self.thread.submit(self.consumer.close).result()


def share(settings, group, topic, records):
    def poll():
        while True:
            for record in consumer.poll(0.1):
                deliver(settings["client.id"], record)

    consumer = ShareConsumer(settings | {"group.id": group, "max.poll.records": records, "fetch.wait.max.ms": 200})
    consumer.subscribe([topic])
    threading.Thread(target=poll, daemon=True).start()


def main(bootstrap):
    clients, kinds = {}, {"producer": Writer, "consumer": Member, "share-consumer": share}
    for line in sys.stdin:
        command, *words = line.split()
        given = dict(word.split("=") for word in words)
        name = given.pop("id")
        try:
            if command in kinds:
                clients[name] = kinds[command]({"bootstrap.servers": bootstrap, "client.id": name}, **given)
            else:
                getattr(clients[name], command)(**given)
        except KafkaException as error:
            say("error", error)
        else:
            say("ok")


if __name__ == "__main__":
    main(sys.argv[1])
