"""Tests a service in Node.js under faults. Run `npm ci` in this folder first."""

from pathlib import Path

import pytest

SERVICE = Path(__file__).with_name("shipping.js")


@pytest.mark.kafka(partitions=3)
def test_each_order_is_shipped(kafka, tmp_path):
    kafka.topic("orders", exact=True)
    kafka.topic("shipments", exact=True)
    shipping = kafka.run(["node", SERVICE], cwd=tmp_path)
    shipping.assert_survives(
        "orders",
        lambda: kafka.records("shipments"),
        value=lambda number: {"id": number, "product": "apples"},
        id="id",
        allow="duplicates",  # after a crash between the announcement and the mark
    )
