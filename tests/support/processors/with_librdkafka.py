"""A consume-process-produce loop with librdkafka. `tests/interop/core/test_exactly_once.py` describes and runs it."""

import sys

from confluent_kafka import Consumer, Producer, TopicPartition


def main(bootstrap, source, target):
    # librdkafka 2.16 keeps a closed handle of the group's coordinator when it bootstraps again. Then it never sends the offsets.
    common = {"metadata.recovery.strategy": "none", "bootstrap.servers": bootstrap, "reconnect.backoff.max.ms": 500}
    producer = Producer(common | {"transactional.id": "processor"})
    producer.init_transactions()
    member = {"group.id": "processor", "group.instance.id": "processor"}
    consumer = Consumer(common | member | {"auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe([source])
    while True:
        messages = [message for message in consumer.consume(10, 0.2) if not message.error()]
        if not messages:
            continue
        producer.begin_transaction()
        for message in messages:
            producer.produce(target, message.value(), key=message.value())
        producer.flush()
        input("produced\n")
        ends = {message.partition(): message.offset() + 1 for message in messages}
        positions = [TopicPartition(source, partition, end) for partition, end in ends.items()]
        producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), 30)
        input("offsets sent\n")
        producer.commit_transaction()
        input("committed\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
