"""Services whose results have no id for each record: `python shaped_program.py MODE`. A mode that ends in `!` has a bug.

* `lines`: two lines in `lines` for each odd order, each with a time.
* `circle`: the same, but it sends order 2 to `orders` again and again.
* `balance`: the sum of the orders of each key in SQLite, each order once.
* `web`: takes orders over HTTP at $PORT, stores a row, and sends a record. The bug has no outbox.
* `late`: copies these records, or those of the topic in its argument, to `lines`. It starts slowly, and begins at the end of its topic.
"""

import json
import os
import socket
import sqlite3
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

mode, has_bug = sys.argv[1].rstrip("!"), sys.argv[1].endswith("!")
kafka = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "reconnect.backoff.max.ms": 200}
producer = Producer(kafka | {"linger.ms": 0}) if mode in {"lines", "circle", "web", "late"} else None
database = sqlite3.connect("shop.db")
database.executescript("""
    PRAGMA synchronous=OFF;
    CREATE TABLE IF NOT EXISTS orders (id UNIQUE, is_sent);
    CREATE TABLE IF NOT EXISTS balances (account UNIQUE, total);
""")


def send(topic, *values):
    errors = []
    for value in values:
        producer.produce(topic, json.dumps(value), on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if any(errors):
        sys.exit(str(errors))


def serve():
    server = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
    server.settimeout(0.05)
    while True:
        for (number,) in database.execute("SELECT id FROM orders WHERE NOT is_sent").fetchall():
            send("events", {"order": number})
            with database:
                database.execute("UPDATE orders SET is_sent = 1 WHERE id = ?", [number])
        try:
            client, _ = server.accept()
        except TimeoutError:
            continue
        with client:
            number = int(client.recv(1000).split()[1].strip(b"/"))
            with database:
                database.execute("INSERT INTO orders VALUES (?, ?)", [number, has_bug])
            if has_bug:
                send("events", {"order": number})
            client.sendall(b"HTTP/1.0 200 OK\r\n\r\nok")


if mode == "web":
    serve()
own = {"group.id": "shop", "auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.wait.max.ms": 50}
if mode == "late":
    health = socket.create_server(("127.0.0.1", 0))
    time.sleep(3)
    own["auto.offset.reset"] = "latest"
consumer = Consumer(kafka | own)
if mode == "late" and not sys.argv[2:]:  # it asks for both ends, as Sarama does
    for partition in range(2):
        consumer.get_watermark_offsets(TopicPartition("events", partition))
consumer.subscribe(sys.argv[2:] or ["events" if mode == "late" else "orders"])
while True:
    order = consumer.poll(0.05)
    if order is None or order.error():
        continue
    number = json.loads(order.value())
    if mode == "circle" and number == 2:
        time.sleep(0.1)
        send("orders", number)
    elif mode == "late":
        send("lines", number)
    elif mode in {"lines", "circle"}:
        send("lines", *({"order": number, "line": line, "at": time.time()} for line in (1, 2) if number % 2))
    else:
        with database:
            if database.execute("INSERT OR IGNORE INTO orders VALUES (?, 0)", [number]).rowcount:
                database.execute("INSERT OR IGNORE INTO balances VALUES (?, 0)", [order.key().decode()])
                database.execute(
                    "UPDATE balances SET total = total + ? WHERE account = ?", [number, order.key().decode()]
                )
    consumer.commit(order, asynchronous=False)
