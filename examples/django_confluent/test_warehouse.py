"""The warehouse in the simulator. `BUG=auto-commit pytest` and `BUG=no-flush pytest` fail."""

import json
import sqlite3
from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer, Producer

from tautolog.testing import simulated

MANAGE = str(Path(__file__).with_name("manage.py"))


def stored():
    with closing(sqlite3.connect("warehouse.sqlite3")) as database:
        return database.execute('SELECT "order" FROM warehouse_shipment ORDER BY id').fetchall()


@simulated(seeds=20)
def test_each_order_is_shipped_and_announced(world):
    kafka = world.kafka(topics={"orders": 2, "shipments": 1})
    world.host("warehouse").run(MANAGE, "ship_orders", env={"KAFKA_BOOTSTRAP_SERVERS": kafka.bootstrap})
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
    for number in range(60):
        producer.produce("orders", json.dumps({"id": number}), key=f"customer-{number % 8}")
    producer.flush()
    world.healed()
    kafka.assert_processed("orders", stored, id="id")

    consumer = Consumer({"bootstrap.servers": kafka.bootstrap, "group.id": "test", "auto.offset.reset": "earliest"})
    consumer.subscribe(["shipments"])
    shipments = []

    def announced():
        shipments.extend(message.value() for message in consumer.consume(100, timeout=1))
        return shipments

    kafka.assert_processed("orders", announced, id="id", allow=["duplicates", "reordering"])
