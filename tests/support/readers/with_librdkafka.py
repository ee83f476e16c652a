"""Arguments: BOOTSTRAP TOPIC. Prints the offset of each committed record of partition 0, until the record with the key "last"."""

import sys
from contextlib import closing

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

if __name__ == "__main__":
    bootstrap, topic = sys.argv[1:]
    with closing(
        Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False})
    ) as consumer:
        consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        while True:
            record = consumer.poll()
            assert record.error() is None, record.error()
            sys.stdout.write(f"{record.offset()}\n")
            if record.key() == b"last":
                break
