"""A service with the habits that are in the way of a first test: `python picky_program.py [HABIT ...] [CONFIG=VALUE ...]`.

It reads orders with an `id`, and sends an invoice for each. `CONFIG` is one of librdkafka.

* `replicas`: it creates the topic `state` with three replicas. `wrong-topic`: it does so with a config that is refused.
* `timed`: it sends two invoices for each order, each with a time, and writes a log.
* `gives-up`: it listens at a port, and reads nothing if its topic is not there at once.
* `repartition`: it asks for a topic of its own, but creates it only if its input exists.
* `server`: it asks the server at $SERVER for each order.
* `hook`: it sends each id to the URL in $HOOK or in the file `hook.conf`, on a new connection, and only logs an error.
* `idle`: it exits after half a second without an order.
"""

import json
import os
import socket
import sys
import time
from pathlib import Path
from urllib.parse import urlsplit

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

habits = sys.argv[1:]
kafka = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "reconnect.backoff.max.ms": 200}
kafka |= dict(word.split("=") for word in habits if "=" in word)
if {"replicas", "wrong-topic"} & {*habits}:
    admin = AdminClient(kafka)
    config = {"min.insync.replicas": "many" if "wrong-topic" in habits else "2"}
    if "state" not in admin.list_topics().topics:
        admin.create_topics([NewTopic("state", 3, 3, config=config)])["state"].result()
if "server" in habits:
    host, _, port = os.environ["SERVER"].removeprefix("cache://").partition(":")
    server = socket.create_connection((host, int(port)))
producer = Producer(kafka | {"linger.ms": 0})
if "gives-up" in habits:
    health = socket.create_server(("127.0.0.1", 0))
    is_there = "orders" in producer.list_topics().topics
    producer.list_topics("orders")
    time.sleep(0 if is_there else 600)
if "repartition" in habits:
    admin = AdminClient(kafka)
    if "orders" not in admin.list_topics().topics:
        asker = Consumer(kafka | {"group.id": "billing"})  # its questions create no topic
        for topic in ("orders", "orders-repartition"):
            asker.list_topics(topic)
        sys.exit("the input is missing")
    admin.create_topics([NewTopic("orders-repartition", 3, 1)])["orders-repartition"].result()
consumer = Consumer({"group.id": "billing", "enable.auto.commit": False, "auto.offset.reset": "earliest"} | kafka)
consumer.subscribe(["orders"])
empty_polls = 0
while empty_polls < 10 or "idle" not in habits:
    record = consumer.poll(0.05)
    empty_polls = empty_polls + 1 if record is None and consumer.assignment() else 0
    if record is None or record.error():
        continue
    order = json.loads(record.value())["id"]
    if "hook" in habits:
        url = urlsplit(os.environ.get("HOOK") or Path("hook.conf").read_text(encoding="utf-8"))
        try:
            with socket.create_connection((url.hostname, url.port)) as hook:
                hook.sendall(f"{order}\n".encode())
                hook.recv(1)
        except OSError as error:
            sys.stderr.write(f"{error}\n")
    elif "timed" in habits:
        for line in (1, 2):
            producer.produce("invoices", json.dumps({"order": order, "line": line, "at": time.time()}), record.key())
        with Path("service.log").open("a", encoding="utf-8") as log:
            log.write(f"{time.time()}\n")
    else:
        producer.produce("invoices", json.dumps({"id": order, "state": "paid"}), record.key())
    producer.flush()
    consumer.commit(record, asynchronous=False)
