"""A consumer of `orders` for the tests of `kafka.run`: `python billing_program.py MODE [CONFIG=VALUE ...]`.

It appends each order to the file `charged`, or in the mode `transaction` to the topic `invoices`.
"""

import os
import signal
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

mode, *pairs = sys.argv[1:]
kafka = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "reconnect.backoff.max.ms": 200}
own = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.wait.max.ms": 50}
consumer = Consumer(kafka | own | dict(pair.split("=") for pair in pairs))
if mode == "transaction":
    producer = Producer(kafka | {"transactional.id": f"billing-{os.getpid()}", "linger.ms": 0, "retry.backoff.ms": 10})
    producer.init_transactions()
consumer.subscribe(["orders"])
signal.signal(signal.SIGTERM, lambda *_: globals().update(stopping=True))
stopping = False
uncommitted = 100 * (mode == "late" and not os.path.exists("charged"))  # noqa: PTH110  # pathlib needs time

while not stopping:
    order = consumer.poll(0.05)
    if order is None or order.error():
        continue
    if mode == "transaction":
        producer.begin_transaction()
        producer.produce("invoices", order.value(), order.key())
        done = TopicPartition("orders", order.partition(), order.offset() + 1)
        producer.send_offsets_to_transaction([done], consumer.consumer_group_metadata())
        producer.commit_transaction()
        continue
    if mode == "commit-first":
        consumer.commit(order, asynchronous=False)
    with open("charged", "ab") as charged:  # noqa: PTH123  # it starts often, and pathlib needs time
        charged.write(order.value() + b"\n")
    uncommitted -= 1
    if mode != "commit-first" and uncommitted < 0:
        consumer.commit(order, asynchronous=False)
    time.sleep(0.005)
consumer.close()
print("closed in order")  # noqa: T201  # the test reads it
