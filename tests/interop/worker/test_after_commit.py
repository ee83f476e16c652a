"""An exception after the commit of an attempt is no failure: its effect and its record exist once."""

from __future__ import annotations

import contextlib
import inspect
import sqlite3
from pkgutil import resolve_name

import pytest
import redis

from support.sizes import sweep
from tautolog.worker import TestClient, Worker
from tautolog.worker.store import StoreError

STORE = "tautolog.worker.store."
POINTS = {
    "redis": [
        f"{STORE}redis.commands:RawPipeline._execute_transaction",
        f"{STORE}redis.commands:RawPipeline.execute",
        f"{STORE}redis.store:RedisStore._execute",
        f"{STORE}redis.store:_unwatch",
        f"{STORE}redis.store:_refusal",
        f"{STORE}redis.store:RedisStore._end_hold",
    ],
    "sqlite": [f"{STORE}sqlite.store:SqliteStore._commit", f"{STORE}sqlite.store:SqliteStore._finish"],
    "postgresql": [
        f"{STORE}postgresql.pool:PooledConnection.exchange",
        f"{STORE}postgresql.store:PostgresqlStore._commit",
        f"{STORE}postgresql.pool:ConnectionPool.give_back",
    ],
}
ERRORS = [ValueError, OSError, StoreError, sqlite3.OperationalError, redis.ResponseError]


class Ledger:
    """A store with a table or a list of payments."""

    def __init__(self, kind, request, folder):
        self.kind = kind
        self.path = folder / "ledger.db"
        if kind == "redis":
            self.server = request.getfixturevalue("empty_redis")
        elif kind == "postgresql":
            self.server = request.getfixturevalue("postgresql").schema()
        self.url = f"sqlite:///{self.path}" if kind == "sqlite" else self.server.url
        if kind != "redis":
            self.ask("CREATE TABLE booked (number integer)")

    def ask(self, statement):
        if self.kind == "postgresql":
            return self.server.ask(statement)
        with contextlib.closing(sqlite3.connect(self.path)) as database:
            return database.execute(statement).fetchall()

    def book(self, transaction, number):
        if self.kind == "redis":
            transaction.rpush("booked", number)
        else:
            transaction.execute(f"INSERT INTO booked VALUES ({number})")

    def booked(self):
        if self.kind == "redis":
            return [int(number) for number in self.server.ask("LRANGE", "booked", 0, -1)]
        return sorted(number for (number,) in self.ask("SELECT * FROM booked"))


def raise_after(monkeypatch, point, due_error):
    """Let a function raise the result of `due_error`, if there is one, when it has done its work."""
    owner, name = point.replace(":", ".").rsplit(".", 1)
    original = getattr(resolve_name(owner), name)

    def checked(result):
        if error := due_error():
            raise error
        return result

    def plain(*arguments, **options):
        return checked(original(*arguments, **options))

    async def awaited(*arguments, **options):
        return checked(await original(*arguments, **options))

    monkeypatch.setattr(resolve_name(owner), name, awaited if inspect.iscoroutinefunction(original) else plain)


@sweep(each=["kind"])
@pytest.mark.parametrize(("kind", "point"), [(kind, point) for kind in POINTS for point in POINTS[kind]])
def test_committed_attempt_does_not_run_again(kind, point, request, tmp_path, monkeypatch):
    ledger, worker = Ledger(kind, request, tmp_path), Worker("ledger", guarantee="inbox")
    calls, raised = [], []

    @worker.on("payments")
    def book(payment):
        calls.append(payment.json())
        ledger.book(payment.transaction, payment.json())
        worker.send("receipts", payment.value)

    def due_error():
        if len(raised) < len(calls) and len(raised) in ledger.booked():
            raised.append(ERRORS[len(raised)]("after the commit"))
            return raised[-1]
        return None

    numbers = list(range(len(ERRORS)))
    with TestClient(worker, store=ledger.url) as client:
        raise_after(monkeypatch, point, due_error)
        for number in numbers:
            client.send("payments", number)
    assert len(raised) == len(ERRORS)
    assert (calls, ledger.booked(), client.dead_letters) == (numbers, numbers, [])
    assert [receipt.json() for receipt in client.sent] == numbers


@pytest.mark.parametrize(
    "point", ["handling.effects:_warn_of_records", "handling.effects:EffectsInStore._follow_commit"]
)
def test_error_of_the_worker_after_the_transaction_ends_it_without_a_retry(point, request, tmp_path, monkeypatch):
    ledger, worker = Ledger("sqlite", request, tmp_path), Worker("ledger", guarantee="inbox")

    @worker.on("payments")
    def book(payment):
        ledger.book(payment.transaction, 1)
        worker.send("receipts", payment.value)

    raise_after(monkeypatch, f"tautolog.worker.{point}", lambda: ValueError("after the commit"))
    with pytest.raises(ValueError, match="after the commit"), TestClient(worker, store=ledger.url) as client:
        client.send("payments", 1)
    assert ledger.booked() == [1]


def test_command_that_cannot_be_sent_is_still_a_failed_attempt(empty_redis):
    worker = Worker("ledger", guarantee="inbox")

    @worker.on("payments", retries=1)
    def book(payment):
        payment.transaction.incr("count").set("last", {"a dictionary": "is no value"})

    with TestClient(worker, store=empty_redis.url) as client:
        client.send("payments", 1)
    ((attempt, reason),) = [(letter.attempt, letter.reason) for letter in client.dead_letters]
    assert (attempt, empty_redis.ask("GET", "count")) == (2, None)
    assert "DataError" in reason
