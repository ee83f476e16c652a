"""The worker of the demo: it counts the orders of each customer, in the database that is also the worker's store."""

from __future__ import annotations

from tautolog.worker import Message, Worker

SCHEMA = "CREATE TABLE totals (customer TEXT PRIMARY KEY, orders INTEGER NOT NULL) WITHOUT ROWID"

worker = Worker("order-processors", guarantee="inbox", kafka={"heartbeat_interval_ms": 500})


@worker.on("orders", batch=500)
async def process(orders: list[Message]) -> None:
    """Write the results in the same transaction as the progress of the worker."""
    for order in orders:
        order.transaction.execute(
            "INSERT INTO totals VALUES (?, 1) ON CONFLICT (customer) DO UPDATE SET orders = orders + 1", (order.key,)
        )
