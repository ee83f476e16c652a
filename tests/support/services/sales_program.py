"""Services that once got a wrong verdict, or none: `python sales_program.py MODE [CONFIG=VALUE ...]`. A mode that ends in `!` has a bug.

These read `orders`, and write to the topic `sold`. Their bug is a commit before the work.

* `copy`: a copy of each order.
* `unread`: a copy whose delivery report it never reads. A timer commits.
* `groupless`: a copy, from a consumer that starts at the end and has no group.
* `batch`: twenty lines in `sold.txt` at once.
* `idle`: a copy. It exits after half a second without an order.

And `relay` sends the files of the folder `outbox` to `orders`.
"""

import os
import sys
import time

from confluent_kafka import OFFSET_END, Consumer, Producer, TopicPartition

mode, has_bug = sys.argv[1].rstrip("!"), sys.argv[1].endswith("!")
kafka = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "reconnect.backoff.max.ms": 200}
producer = Producer(kafka | {"linger.ms": 0, "retry.backoff.ms": 10})


def send(topic, value, key=None):
    errors = []
    report = {} if mode == "unread" else {"on_delivery": lambda error, _: errors.append(error)}
    producer.produce(topic, value, key, **report)
    producer.flush()
    if any(errors):
        os._exit(1)


def append(*values):
    with open("sold.txt", "ab") as file:  # noqa: PTH123  # it starts often, and pathlib needs time
        file.write(b"".join(value + b"\n" for value in values))


while mode == "relay":
    for name in sorted(os.listdir("outbox")):  # noqa: PTH208  # same
        send("orders", name, name)
        os.unlink(f"outbox/{name}")  # noqa: PTH108  # same
    time.sleep(0.05)

own = {"group.id": "sales", "auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.wait.max.ms": 50}
if mode == "unread":
    own |= {"enable.auto.commit": True, "enable.auto.offset.store": False, "auto.commit.interval.ms": 1500}
consumer = Consumer(kafka | own | dict(pair.split("=") for pair in sys.argv[2:]))
if mode == "groupless":
    consumer.assign([TopicPartition("orders", number, OFFSET_END) for number in range(2)])
else:
    consumer.subscribe(["orders"])
batch, empty_polls = [], 0
while empty_polls < 10 or mode != "idle":
    order = consumer.poll(0.05)
    empty_polls = empty_polls + 1 if order is None and consumer.assignment() else 0
    if order is None or order.error():
        continue
    if mode == "batch":
        batch.append(order.value())
        if len(batch) == 20:
            append(*batch)
            consumer.commit(asynchronous=False)
            batch = []
        continue
    if has_bug:
        consumer.commit(order, asynchronous=False)
    send("sold", order.value(), order.key())
    if mode == "unread":
        consumer.store_offsets(order)
    elif mode == "groupless":
        time.sleep(0.02)
    elif not has_bug:
        consumer.commit(order, asynchronous=False)
