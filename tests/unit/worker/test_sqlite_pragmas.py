"""A pragma of an "inbox" handler works as on a connection of its own, or is an error."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

from tautolog.worker import TestClient, Worker

ON = "PRAGMA foreign_keys = ON"
ERASE = "DELETE FROM customers WHERE id = (SELECT min(id) FROM customers)"
TABLES = """
CREATE TABLE customers (id INTEGER PRIMARY KEY);
CREATE TABLE orders (customer REFERENCES customers ON DELETE CASCADE);
INSERT INTO customers VALUES (1), (2), (3), (4);
INSERT INTO orders SELECT id FROM customers;
"""


@pytest.fixture
def handle(tmp_path):
    """Sends lists of statements to topics. Returns the errors, and the customers that the orders still name."""
    path = tmp_path / "shop.db"
    worker = Worker("shop", guarantee="inbox")

    def execute(message):
        for statement in message.data:
            if statement == "send":
                worker.send("out", "erased")
            else:
                message.transaction.cursor().execute(statement)

    def handle(*messages):
        with closing(sqlite3.connect(path)) as database:
            database.executescript(TABLES)
            with TestClient(worker, store=f"sqlite:///{path}") as client:
                for topic, statements in messages:
                    client.send(topic, statements)
            return [str(error) for error in client.errors], [row[0] for row in database.execute("SELECT * FROM orders")]

    worker.on("strict", retries=0)(execute)
    worker.on("lax", retries=0)(execute)
    return handle


def test_foreign_keys_apply_to_the_handler_that_switches_them_on_and_to_no_other(handle):
    strict = "strict", ["PRAGMA busy_timeout = 9000", ON, ERASE]
    assert handle(strict, ("lax", [ERASE]), strict, strict) == ([], [2])


def test_handler_can_switch_them_off_again(handle):
    off = "PRAGMA foreign_keys = OFF"
    assert handle(("strict", [ON, ERASE]), ("strict", [off, ERASE]), ("strict", [ON, ERASE])) == ([], [2, 4])


@pytest.mark.parametrize("first", [ERASE, "SELECT * FROM orders", "CREATE TABLE notes (text)", "send"])
def test_late_switch_is_an_error_also_after_a_statement_from_the_cache(handle, first):
    errors, orders = handle(*[("strict", [first, ON, ERASE])] * 2)
    assert (["cannot switch foreign keys" in error for error in errors], orders) == ([True, True], [1, 2, 3, 4])


@pytest.mark.parametrize(
    "pragma", ["journal_mode = delete", "query_only = on", "foreign_keys = onn", "fullfsync = off"]
)
def test_pragma_that_cannot_work_is_an_error_and_harms_no_later_message(handle, pragma):
    (error,), orders = handle(("lax", [f"PRAGMA {pragma}"]), ("strict", ["PRAGMA journal_mode = WAL", ON, ERASE]))
    assert (pragma in error, orders) == (True, [2, 3, 4])


def test_commits_empty_the_cache_of_the_drive_also_in_a_connection_that_replaces_a_kept_one(tmp_path):
    worker = Worker("shop", guarantee="inbox")
    kept, settings = [], []

    @worker.on("orders")
    def keep(message):
        kept.append(message.transaction.cursor())
        settings.extend(kept[-1].execute("PRAGMA fullfsync").fetchone())

    with TestClient(worker, store=f"sqlite:///{tmp_path}/shop.db") as client:
        client.send("orders", 1)
        client.send("orders", 2)
    assert settings == [1, 1]
