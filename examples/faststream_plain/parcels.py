"""Ships orders: a FastStream application whose handler is a plain function, so it runs in a thread.

    KAFKA_BOOTSTRAP_SERVERS=127.0.0.1:9092 python parcels.py

The environment variable `BUG` turns on a classic bug:

- `ack-first`: the offset is committed while the handler still works, so a crash loses the order. This is FastStream's default.
- `effect-before-key`: an order is marked as seen in a later transaction, so a crash right before that ships it twice.
"""

from __future__ import annotations

import asyncio
import os
import sqlite3
import time
from contextlib import closing

from faststream import AckPolicy, FastStream
from faststream.kafka import KafkaBroker

BUG = os.environ.get("BUG")

broker = KafkaBroker(os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:9092"), logger=None)
app = FastStream(broker, logger=None)


def connect() -> sqlite3.Connection:
    """Open the database. Each thread needs its own connection."""
    database = sqlite3.connect("shipping.db")
    database.execute("CREATE TABLE IF NOT EXISTS seen (id INTEGER PRIMARY KEY)")
    database.execute("CREATE TABLE IF NOT EXISTS parcels (id INTEGER)")
    return database


@broker.subscriber(
    "orders",
    group_id="shipping",
    auto_offset_reset="earliest",
    auto_commit_interval_ms=1000,
    ack_policy=AckPolicy.ACK_FIRST if BUG == "ack-first" else AckPolicy.NACK_ON_ERROR,
)
def ship(order: int) -> None:
    """Ship an order, unless it has been shipped before."""
    time.sleep(0.5)  # the label is printed
    with closing(connect()) as database, database:
        database.execute("BEGIN IMMEDIATE")  # after a rebalance, another instance may have the same order
        if database.execute("SELECT 1 FROM seen WHERE id = ?", [order]).fetchall():
            return
        database.execute("INSERT INTO parcels VALUES (?)", [order])
        if BUG == "effect-before-key":
            database.commit()
        database.execute("INSERT INTO seen VALUES (?)", [order])


if __name__ == "__main__":
    asyncio.run(app.run())
