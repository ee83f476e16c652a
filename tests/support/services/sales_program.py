"""Services that once got a wrong verdict, or none: `python sales_program.py MODE [CONFIG=VALUE ...]`. A mode that ends in `!` has a bug.

These read `orders`, and write to the topic `sold`. Their bug is a commit before the work.

* `copy`: a copy of each order.
* `kinds`: an event with a random id, and one of three kinds.
* `changelog`: a copy, and another in a changelog to which it subscribes, and which it pauses. `recovers` fetches it at its start.
* `twice`: a copy, and a line in the file `sold.txt`. Its bug is a commit between the two.
* `rejects`: a dead letter for each order.
* `unread`: a copy whose delivery report it never reads. A timer commits.
* `groupless`: a copy, from a consumer that starts at the end and has no group.
* `batch`: twenty lines in `sold.txt` at once.
* `idle`: a copy. It exits after half a second without an order.

And `relay` sends the files of the folder `outbox` to `orders`. It claims each one with a lease of $LEASE seconds, every $POLL seconds.
"""

import json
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
        number, _, claimed = name.partition("-")
        if not claimed or time.time() > float(claimed) + float(os.environ["LEASE"]):
            os.rename(f"outbox/{name}", row := f"outbox/{number}-{time.time()}")  # noqa: PTH104  # same
            send("orders", number, number)
            os.unlink(row)  # noqa: PTH108  # same
    time.sleep(float(os.environ.get("POLL", "0.05")))


def assigned(consumer, partitions):
    consumer.assign(partitions)
    if mode == "changelog":
        consumer.pause([partition for partition in partitions if partition.topic == "changelog"])


own = {"group.id": "sales", "auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.wait.max.ms": 50}
if mode == "unread":
    own |= {"enable.auto.commit": True, "enable.auto.offset.store": False, "auto.commit.interval.ms": 1500}
consumer = Consumer(kafka | own | dict(pair.split("=") for pair in sys.argv[2:]))
if mode == "groupless":
    consumer.assign([TopicPartition("orders", number, OFFSET_END) for number in range(2)])
else:
    consumer.subscribe(["orders", *["changelog"] * (mode in {"changelog", "recovers"})], on_assign=assigned)
batch, empty_polls = [], 0
while empty_polls < 10 or mode != "idle":
    order = consumer.poll(0.05)
    empty_polls = empty_polls + 1 if order is None and consumer.assignment() else 0
    if order is None or order.error() or order.topic() != "orders":
        continue
    if mode == "recovers":
        consumer.pause([partition for partition in consumer.assignment() if partition.topic == "changelog"])
    if mode == "batch":
        batch.append(order.value())
        if len(batch) == 20:
            append(*batch)
            consumer.commit(asynchronous=False)
            batch = []
        continue
    if mode == "twice":
        append(order.value())
    if has_bug:
        consumer.commit(order, asynchronous=False)
    if mode == "kinds":
        send("sold", json.dumps({"event": os.urandom(8).hex(), "kind": int(order.value()) % 3}))
    else:
        send("dead" if mode == "rejects" else "sold", order.value(), order.key())
    if mode in {"changelog", "recovers"}:
        send("changelog", order.value(), order.key())
    if mode == "unread":
        consumer.store_offsets(order)
    elif mode == "groupless":
        time.sleep(0.02)
    elif not has_bug:
        consumer.commit(order, asynchronous=False)
