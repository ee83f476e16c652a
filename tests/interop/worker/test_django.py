"""Django's ORM in the transaction of a message. The guide shows the plain case, and `test_pages.py` runs it."""

from __future__ import annotations

import subprocess
import sys

import pytest

# Django can be configured only once, so it gets a process of its own.
PROGRAM = """
import asyncio, datetime, sys
import django, psycopg, pytest
from django.conf import settings
from django.db import IntegrityError, connections, models, transaction
from tautolog.worker import Message, TestClient, UsageError, Worker
from tautolog.worker.django import atomic
from tautolog.worker.store import Progress, open_store

UNUSED = {"ENGINE": "django.db.backends.postgresql", "NAME": "unused"}
OWN = UNUSED | {"OPTIONS": psycopg.conninfo.conninfo_to_dict(sys.argv[1])}
settings.configure(DATABASES={"default": UNUSED, "own": OWN}, USE_TZ=True)
django.setup()
NOON = datetime.datetime(2026, 1, 1, 12, tzinfo=datetime.UTC)

class Entry(models.Model):
    data = models.JSONField()
    time = models.DateTimeField()
    class Meta:
        app_label, db_table = "bank", "entries"

def handler(message):
    with atomic(message):
        Entry.objects.create(id=1, data={"a": [1]}, time=NOON)
        with pytest.raises(IntegrityError), transaction.atomic():
            Entry.objects.create(id=1, data={}, time=NOON)
        entry = Entry.objects.select_for_update().get()
        assert (entry.data, entry.time) == ({"a": [1]}, NOON)
    with pytest.raises(transaction.TransactionManagementError, match="on_commit"), atomic(message):
        Entry.objects.create(id=2, data={}, time=NOON)
        transaction.on_commit(print)
    with pytest.raises(transaction.TransactionManagementError, match="rolled back"), atomic(message):
        Entry.objects.create(id=3, data={}, time=NOON)
        with pytest.raises(IntegrityError):
            Entry.objects.create(id=1, data={}, time=NOON)
    assert message.transaction.execute("SELECT data FROM entries").fetchall() == [({"a": [1]},)]
    assert connections["default"].connection is None

def own_connection():
    # The database ends the connection that Django keeps in the thread of a handler.
    worker = Worker("shop")

    @worker.on("orders", retries=1)
    def read(message):
        with connections["own"].cursor() as cursor:
            cursor.execute("SELECT pg_backend_pid()")
            pids.append(cursor.fetchone()[0])

    pids = []
    with TestClient(worker) as client, psycopg.connect(sys.argv[1]) as administrator:
        client.send_batch("orders", [1, 2], key="k")
        administrator.execute("SELECT pg_terminate_backend(%s, 60000)", pids[:1])
        client.send("orders", 3)
    assert client.dead_letters == []
    assert pids[0] == pids[1] != pids[2]

async def main():
    message = Message("orders")
    with pytest.raises(UsageError, match="plain handler"):
        handler(message)
    async with open_store(sys.argv[1], "shop") as store, store.transaction(Progress(), {}) as run:
        message.transaction = run.for_message(0)
        await asyncio.to_thread(handler, message)

asyncio.run(main())
own_connection()
"""


@pytest.mark.slow
def test_json_time_zones_and_nested_blocks_work_as_on_djangos_own_connection(postgresql):
    schema = postgresql.schema()
    schema.ask("CREATE TABLE entries (id integer PRIMARY KEY, data jsonb, time timestamptz)")
    subprocess.run([sys.executable, "-c", PROGRAM, f"{schema.url}%20-cTimeZone%3DAsia/Tokyo"], check=True)
    assert schema.ask("SELECT id FROM entries") == [(1,)]
