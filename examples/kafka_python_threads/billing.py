"""Charges orders: one thread polls with kafka-python, and a pool of threads charges them in SQLite.

    KAFKA_BOOTSTRAP_SERVERS=127.0.0.1:9092 python billing.py

The environment variable `BUG` turns on a classic bug:

- `auto-commit`: the consumer commits what the pool has not charged yet, so a crash loses orders.
- `key-before-effect`: an order is marked as seen in a transaction of its own, so a crash right after it loses the order.
"""

from __future__ import annotations

import json
import os
import signal
import sqlite3
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

from kafka import KafkaConsumer
from kafka.errors import CommitFailedError

BUG = os.environ.get("BUG")
THREADS = 2

stopping = threading.Event()


def connect() -> sqlite3.Connection:
    """Open the database. Each thread needs its own connection."""
    database = sqlite3.connect("billing.db")
    database.execute("CREATE TABLE IF NOT EXISTS seen (id INTEGER PRIMARY KEY)")
    database.execute("CREATE TABLE IF NOT EXISTS charges (id INTEGER)")
    return database


def charge(order: dict[str, int]) -> None:
    """Charge an order, unless it has been charged before."""
    time.sleep(0.5)  # a check of the customer's credit
    with closing(connect()) as database, database:
        is_new = database.execute("INSERT OR IGNORE INTO seen VALUES (:id)", order).rowcount
        if BUG == "key-before-effect":
            database.commit()
        if is_new:
            database.execute("INSERT INTO charges VALUES (:id)", order)


def charge_all(records: list) -> None:
    """Charge the orders of one partition, one after the other."""
    for record in records:
        charge(json.loads(record.value))


def main() -> None:
    """Charge orders until SIGTERM."""
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    consumer = KafkaConsumer(
        "orders",
        bootstrap_servers=os.environ["KAFKA_BOOTSTRAP_SERVERS"],
        group_id="billing",
        auto_offset_reset="earliest",
        enable_auto_commit=BUG == "auto-commit",
        session_timeout_ms=10_000,
    )
    with closing(consumer), ThreadPoolExecutor(1 if BUG == "auto-commit" else THREADS) as pool:
        while not stopping.is_set():
            work = [pool.submit(charge_all, records) for records in consumer.poll(timeout_ms=2000).values()]
            if work and BUG != "auto-commit":
                for partition in work:
                    partition.result()
                with suppress(CommitFailedError):  # the next owner of the partition gets these orders again
                    consumer.commit()


if __name__ == "__main__":
    main()
