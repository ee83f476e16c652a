"""The worker's examples survive faults at PostgreSQL and Redis, and the popular worker beside them does not."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest

from support.asking import ask_until
from support.sizes import needs_minutes, size
from tautolog.local.programs.names import PAIR
from tautolog.local.python import TAUTOLOG
from tautolog.testing.application.check import Lost

pytestmark = [
    pytest.mark.kafka(partitions=2),
    pytest.mark.filterwarnings("ignore:only the first 20 requests"),  # the worker's polls count too
]

EXAMPLES = {"PYTHONPATH": Path(__file__).parents[3] / "examples"}
QUICK = {"faults": "reset", "moments": "before_response"}
"""A worker needs a second to start, so only the full size has all faults."""


def printed(program):
    return lambda: re.findall(r"(?m)^(\d+)\n", program.output)


@needs_minutes(10)
@pytest.mark.parametrize("store", size(["redis"], ["redis", "postgresql"]))
def test_order_worker_loses_nothing(kafka, request, tmp_path, store):
    if store == "redis":
        server = request.getfixturevalue("empty_redis")
        url = server.url
    else:
        server = request.getfixturevalue("postgresql")
        url = server.schema().url
    kafka.topic("orders", exact=True)
    command = [*TAUTOLOG, "work", "order_worker:worker", "--bootstrap", kafka.bootstrap, "--store", url]
    command += ["--guarantee", "lease"]  # without it, the worker needs no store
    program = kafka.run(command, env=EXAMPLES, cwd=tmp_path, dependencies={store: f"127.0.0.1:{server.port}"})
    struck = program.assert_survives("orders", printed(program), allow="duplicates", seeds=1, **size(QUICK, {}))
    assert struck["reset", "before_response"]


@needs_minutes(15)
def test_shop_takes_the_stock_once_and_reminds_once(kafka, postgresql, tmp_path):
    database = postgresql.schema()
    for topic in ("orders", "reminders"):
        kafka.topic(topic, exact=True)
    program = kafka.run(
        [*TAUTOLOG, "work", "shop:worker"],
        env=EXAMPLES | {"DATABASE_URL": database.url, "REMIND_SECONDS": 0.01},
        cwd=tmp_path,
        dependencies={"db": f"127.0.0.1:{postgresql.port}"},
    )
    ask_until(lambda: database.ask("SELECT to_regclass('orders')") != [(None,)])
    database.ask("INSERT INTO products SELECT generate_series(1, 20000), 100")
    database.ask("INSERT INTO orders (id) SELECT name FROM products")
    done = """
        SELECT id FROM orders JOIN products ON id = name, generate_series(1, greatest(100 - stock, reminders))
        WHERE reminders > 0 AND stock < 100
    """
    struck = program.assert_survives(
        "orders",
        lambda: database.ask(done),
        value='{"id": "{n}", "customer": "ada", "product": "{n}", "quantity": 1}',
        id="id",
        allow="reordering",  # the table has no order
        seeds=1,
        **size(QUICK, {}),
    )
    assert struck["reset", "before_response"]


@needs_minutes(15)
@pytest.mark.parametrize("guarantee", size(["transactional"], ["transactional", "at-least-once", "lease", "inbox"]))
def test_worker_loses_nothing_when_it_is_stopped_during_an_outage(kafka, request, tmp_path, guarantee):
    """With `kill`, the outage lasts until the process has ended. Without it, the worker can stop cleanly."""
    for topic in ("orders", "invoices"):
        kafka.topic(topic, exact=True)
    command = [*TAUTOLOG, "work", "relay_worker:worker", "--bootstrap", kafka.bootstrap, "--guarantee", guarantee]
    dependencies = {}
    if guarantee in {"lease", "inbox"}:
        server = request.getfixturevalue("postgresql")
        command += ["--store", server.schema().url]
        dependencies["db"] = f"127.0.0.1:{server.port}"
    services = {"PYTHONPATH": Path(__file__).parents[2] / "support" / "services"}
    program = kafka.run(command, env=services, cwd=tmp_path, dependencies=dependencies)
    for faults in size([[PAIR]], [[PAIR], ["kill", PAIR]]):
        struck = program.assert_survives(
            "orders",
            results_topics="invoices",
            dead_letters="none",
            allow=() if guarantee == "transactional" else "duplicates",
            faults=faults,
            moments=["before_produce", *(["from_request"] if dependencies else [])],
            seeds=1,
            outage=size(3, None),
        )
        assert struck[PAIR, "before_produce"] == 2
        assert sum(kind == PAIR for kind, _ in struck) == 1 + len(dependencies)


def test_popular_worker_loses_the_order_whose_key_it_has_set(kafka, empty_redis):
    kafka.topic("orders", exact=True)
    code = "import asyncio, sys; from popular_worker import run, show; asyncio.run(run(*sys.argv[1:], show))"
    command = [sys.executable, "-c", code, kafka.bootstrap, empty_redis.url]
    program = kafka.run(command, env=EXAMPLES, dependencies={"redis": f"127.0.0.1:{empty_redis.port}"})
    with pytest.raises(Lost, match="is killed between its request 1 to redis and the response"):
        program.assert_survives("orders", printed(program))
