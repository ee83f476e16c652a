"""A shop whose paid orders must hold their stock: `python stock_program.py MODE`, with `shop.db` in its folder.

It reads `orders`, and reports each to `sold` between its two writes. In the mode `split`, it commits the payment first,
so after a kill it skips the hold. Each order is still paid exactly once.
"""

import os
import sqlite3
import sys

from confluent_kafka import Consumer, Producer

database = sqlite3.connect("shop.db")
database.executescript("CREATE TABLE IF NOT EXISTS paid (id TEXT UNIQUE); CREATE TABLE IF NOT EXISTS holds (id TEXT)")
kafka = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "reconnect.backoff.max.ms": 200}
producer = Producer(kafka | {"linger.ms": 0})
own = {"group.id": "stock", "auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.wait.max.ms": 50}
consumer = Consumer(kafka | own)
consumer.subscribe(["orders"])
while True:
    order = consumer.poll(0.05)
    if order is None or order.error():
        continue
    with database:
        if database.execute("INSERT OR IGNORE INTO paid VALUES (?)", [order.value().decode()]).rowcount:
            if sys.argv[1] == "split":
                database.commit()
            producer.produce("sold", order.value())
            producer.flush()
            database.execute("INSERT INTO holds VALUES (?)", [order.value().decode()])
    consumer.commit(order, asynchronous=False)
