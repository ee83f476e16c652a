"""A reader of `orders` that appends each order to the file `charged`: `python batch_program.py MODE`.

* `batches` asks for the ends of its partitions, and fetches only from those in which records wait, as streamz does.
* `commits-first` does the same, but commits each batch before its work.
* `slow-latest` is an ordinary consumer with `latest`. It first only watches its lag, until the first records have come.
* `latest-in-steps` has `latest`, too. It reads its first partition at once, but for 2 s it only watches the others.
"""

import os
import sys
import time
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition

[mode] = sys.argv[1:]
reset = "latest" if "latest" in mode else "earliest"
own = {"group.id": "billing", "auto.offset.reset": reset, "enable.auto.commit": False, "log_level": 0}
own["fetch.wait.max.ms"] = 50  # a request for the end waits behind a fetch
consumer = Consumer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]} | own)
numbers = consumer.list_topics("orders").topics["orders"].partitions
places = consumer.committed([TopicPartition("orders", number) for number in numbers])


def end_of(place):
    return consumer.get_watermark_offsets(place)[1]


def charge(order):
    with Path("charged").open("ab") as charged:
        charged.write(order.value() + b"\n")


def read_batch(place):
    place.offset = max(0, place.offset)
    if (end := end_of(place)) == place.offset:
        return
    consumer.assign([place])
    orders = consumer.consume(end - place.offset, 10)
    consumer.unassign()
    place.offset += len(orders)
    if mode == "commits-first":
        consumer.commit(offsets=[place], asynchronous=False)
    for order in orders:
        charge(order)
    consumer.commit(offsets=[place], asynchronous=False)


def read_order():
    if (order := consumer.poll(0.1)) is not None and not order.error():
        charge(order)
        consumer.commit(order, asynchronous=False)


if mode == "latest-in-steps":
    consumer.incremental_assign(places[:1])
    until = time.monotonic() + 2
    while time.monotonic() < until:
        for place in places[1:]:
            end_of(place)
        read_order()
    consumer.incremental_assign(places[1:])
    while True:
        read_order()
if mode == "slow-latest":
    until = time.monotonic() + (1 if Path("has-started").exists() else 30)
    while time.monotonic() < until and not sum(map(end_of, places)):
        time.sleep(0.1)
    Path("has-started").touch()
    consumer.assign(places)
    while True:
        read_order()
while True:
    for place in places:
        read_batch(place)
    time.sleep(0.1)
