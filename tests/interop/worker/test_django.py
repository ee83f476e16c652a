"""Django's ORM in the transaction of a message. The guide shows the plain case, and `test_pages.py` runs it."""

from __future__ import annotations

import subprocess
import sys

import pytest

from support.sizes import sweep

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
OWN = UNUSED | {"CONN_MAX_AGE": None, "OPTIONS": psycopg.conninfo.conninfo_to_dict(sys.argv[1])}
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


def test_json_time_zones_and_nested_blocks_work_as_on_djangos_own_connection(postgresql):
    schema = postgresql.schema()
    schema.ask("CREATE TABLE entries (id integer PRIMARY KEY, data jsonb, time timestamptz)")
    subprocess.run([sys.executable, "-c", PROGRAM, f"{schema.url}%20-cTimeZone%3DAsia/Tokyo"], check=True)
    assert schema.ask("SELECT id FROM entries") == [(1,)]


AS_IN_A_REQUEST = """
import contextlib, sys, threading
from unittest import TestCase
import django, psycopg, pytest
from django.conf import settings
from django.db import DataError, connection, connections, models, transaction
from tautolog.worker import Reject, TestClient, Worker
from tautolog.worker.django import atomic

case, url, live = sys.argv[1:]
given = psycopg.conninfo.conninfo_to_dict(url)
options = {"options": f"-c search_path={live},public -c statement_timeout=77s", "pool": {"min_size": 1, "max_size": 2, "timeout": 30}}
database = {"NAME": given["dbname"], "USER": given["user"], "HOST": given["host"], "PORT": given["port"], "OPTIONS": options}
if case == "async":
    del options["pool"]
if case == "settings":
    options["isolation_level"] = psycopg.IsolationLevel.SERIALIZABLE
settings.configure(INSTALLED_APPS=["django.contrib.postgres"], DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}})
django.setup()

class Fee(models.Model):
    amount = models.IntegerField()
    class Meta:
        app_label, db_table = "bank", "fees"

def ask(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()

def outside(statement):
    with psycopg.connect(url, autocommit=True) as administrator:
        return administrator.execute(statement).fetchall()

worker, seen = Worker("bank", guarantee="inbox"), []
SETTINGS = "SELECT 'a=>b'::hstore, current_setting('statement_timeout'), current_setting('transaction_isolation')"

@worker.on("settings", retries=0)
def with_settings(message):
    worker.send("out", "before")
    if message.data == "late":
        message.transaction.execute("SELECT 1")
    with atomic(message):
        Fee.objects.create(amount=1)
        seen.append(ask(SETTINGS))
    seen.append(message.transaction.execute("SHOW statement_timeout").fetchone())

@worker.on("sent_on_commit", retries=0)
def with_send_on_commit(message):
    with atomic(message, after="transaction"):
        pass
    transaction.on_commit(lambda: worker.send("out", "late"))

@worker.on("on_commit", retries=0)
def with_on_commit(message):
    with atomic(message):
        Fee.objects.create(amount=1)
        transaction.on_commit(lambda: 1 / 0)
        transaction.on_commit(lambda: seen.append(Fee.objects.count()))
        with contextlib.suppress(KeyError), transaction.atomic():
            transaction.on_commit(lambda: seen.append("undone"))
            worker.send("out", "undone")
            raise KeyError
        worker.send("out", message.data)
    if message.data == "rejected":
        raise Reject

@worker.on("after", retries=0, timeout=30)
def with_writes_after_the_block(message):
    with transaction.atomic() if message.data == "in own transaction" else contextlib.nullcontext():
        with atomic(message, after="transaction"):
            fee = Fee.objects.create(amount=1)
        connection.cursor().execute("INSERT INTO notes VALUES (%s)", [message.data])
        fee.amount = 2
        fee.save()
    assert Fee.objects.filter(pk=fee.pk, amount=2).update(amount=3) == 1
    with pytest.raises(DataError):
        ask("SELECT 1 / 0")
    with contextlib.suppress(KeyError), transaction.atomic(durable=True):
        Fee.objects.create(amount=4)
        worker.send("out", "undone")
        raise KeyError
    connection.close()
    with transaction.atomic():
        Fee.objects.select_for_update().filter(pk=fee.pk).update(amount=models.F("amount") + 10)
    with atomic(message):
        worker.send("out", [one.amount for one in Fee.objects.iterator()])
    seen.append((ask(SETTINGS)[:2], message.transaction.execute("SHOW statement_timeout").fetchone()))
    if message.data == "rejected":
        raise Reject

@worker.on("own", retries=0)
def with_own_connection(message):
    with contextlib.suppress(KeyError), atomic(message):
        raise KeyError
    Fee.objects.create(amount=5)
    raise Reject

together = threading.Barrier(5)

@worker.on("pool", retries=0)
def with_pool(message):
    together.wait(60)  # five threads, and two connections
    Fee.objects.create(amount=1)

@worker.on("async", retries=1)
async def with_async_orm(message):
    await Fee.objects.acreate(amount=1)

with TestClient(worker, store=url) as client:
    if case == "settings":
        client.send("settings", '"first"', headers={"tautolog.id": "1"})
        assert seen == [({"a": "b"}, "77s", "serializable"), ("0",)] and seen[0][:2] == ask(SETTINGS)[:2]
        client.send("settings", '"late"')
        assert "isolation level" in str(client.errors.pop()) and len(client.sent) == 1
    if case == "on_commit":
        client.send_batch("on_commit", ['"rejected"', '"booked"'], key="k")
        assert (seen, [one.value for one in client.sent], type(client.errors.pop())) == ([1], [b"booked"], Reject)
        client.sent.clear()
        with TestCase().assertLogs("tautolog.worker") as logged:
            client.send("sent_on_commit", 1)
        assert "a crash can lose its record for out" in logged.output[0] and len(client.sent) == 1, logged.output
    if case == "after":
        connection.cursor().execute("CREATE TABLE notes (text text)")
        with TestCase().assertLogs("tautolog.worker") as logged:
            client.send_batch("after", ['"in own transaction"', '"rejected"', '"booked"'], key="k")
        (warning,) = [line for line in logged.output if "after atomic(message) are undone" in line]
        assert "after-0 offset 1" in warning
        assert "replace the outer transaction.atomic()" in str(client.errors[0])
        assert ask("SELECT array_agg(text) FROM notes") == (["booked"],)
        assert (seen, [one.data for one in client.sent]) == ([(({"a": "b"}, "77s"), ("0",))] * 2, [[13]]), client.errors
        client.send("own", 1)
        assert [type(client.errors.pop()).__name__ for _ in range(3)] == ["Reject"] * 3
    if case == "pool":
        client.send_batch("pool", range(5))
    if case == "async":
        client.send("async", 0)
        outside(f"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE query LIKE '%INTO _fees_%' AND pid <> pg_backend_pid()")
        client.send_batch("async", range(4))
    if case == "request":
        with contextlib.suppress(KeyError), transaction.atomic():
            worker.send("out", "undone", transaction=connection)
            raise KeyError
        with transaction.atomic():
            Fee.objects.create(amount=1)
            worker.send("out", "sent", key="k", transaction=connections["default"])
        client.advance(0)
        assert [(one.key, one.value) for one in client.sent] == [(b"k", b"sent")]
assert client.errors == [], client.errors
connection.close_pool()
"""


@pytest.mark.parametrize(
    ("case", "rows"), [("settings", 1), ("on_commit", 1), ("after", 2), ("pool", 5), ("async", 5), ("request", 1)]
)
def test_django_behaves_as_in_a_request(postgresql, case, rows):
    store, live = postgresql.schema(), postgresql.schema()
    postgresql.ask("CREATE EXTENSION IF NOT EXISTS hstore SCHEMA public")
    for schema in (store, live):
        schema.ask("CREATE TABLE fees (id serial PRIMARY KEY, amount integer)")
    subprocess.run([sys.executable, "-c", AS_IN_A_REQUEST, case, store.url, f"{live.name},{store.name}"], check=True)
    assert [one.ask("SELECT count(*) FROM fees") for one in (store, live)] == [[(0,)], [(rows,)]]


PROJECT = """
import contextlib, sqlite3, sys
import django, psycopg
from django.conf import settings
from django.core.management import call_command
from django.db import connection, connections, transaction

url, apps = sys.argv[1], sys.argv[2:]
if url.startswith("sqlite"):
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": url[10:]}
else:
    given = psycopg.conninfo.conninfo_to_dict(url)
    database = {"ENGINE": "django.db.backends.postgresql", **{name.upper(): given[name] for name in ("user", "host", "port")}}
    database |= {"NAME": given["dbname"], "TEST": {"NAME": f"test_{len(apps)}"}}
settings.configure(INSTALLED_APPS=apps, DATABASES={"default": database, "other": {"ENGINE": "django.db.backends.sqlite3"}})
django.setup()
from django.test import TestCase, TransactionTestCase
from tautolog.worker import SendError, TestClient, Worker

worker = Worker("shop", store=url)

def sign_up(name, fails=False):
    with contextlib.suppress(KeyError), transaction.atomic():
        worker.send("welcomes", name, transaction=connection)
        if fails:
            raise KeyError

class Sending:
    def test_client_has_the_committed_records(self):
        with TestClient(worker) as client:
            sign_up("undone", fails=True)
            client.advance(0)
            with transaction.atomic():
                sign_up("Ada")
                client.advance(0)
                assert client.sent == []
            client.advance(0)
            client.advance(0)
        assert [(one.topic, one.value) for one in client.sent] == [("welcomes", b"Ada")]

class InTransaction(Sending, TestCase):
    pass

if apps:
    class WithCommits(Sending, TransactionTestCase):
        databases = {"default", "other"}

        def test_a_test_needs_no_client(self):
            sign_up("Grace")

        def test_transaction_of_another_database_is_refused(self):
            with transaction.atomic(using="other"), self.assertRaisesRegex(SendError, "database 'other'"):
                worker.send("welcomes", "x", transaction=connection)

if url.startswith("sqlite"):
    if apps:
        call_command("migrate", verbosity=0)
    else:
        with TestClient(worker, store=url):
            sign_up("first")
    with transaction.atomic(), contextlib.closing(sqlite3.connect(url[10:], timeout=0)) as relay:
        connection.cursor().execute("SELECT count(*) FROM tautolog_outbox").fetchall()
        try:
            relay.execute("DELETE FROM tautolog_outbox")
        except sqlite3.OperationalError:
            pass
        else:
            sys.exit("the relay can commit between the read and the write of a request")
call_command("test", "__main__", interactive=False)
"""


@sweep(each=["kind"])
@pytest.mark.parametrize("kind", ["sqlite", "postgresql"])
@pytest.mark.parametrize("apps", [["tautolog.worker.django"], []], ids=["app", "no app"])
def test_project_can_test_what_it_sends(request, tmp_path, kind, apps):
    url = f"sqlite:///{tmp_path}/db" if kind == "sqlite" else request.getfixturevalue("postgresql").url
    done = subprocess.run([sys.executable, "-c", PROJECT, url, *apps], capture_output=True, text=True, check=False)
    assert (done.returncode, f"Ran {4 if apps else 1} test" in done.stderr) == (0, True), done.stderr


WITH_REAL_STORE = """
import sqlite3, sys
import django, psycopg, pytest
from django.conf import settings
from django.core.management import call_command
from django.db import connection

url, other, test_name, *apps = sys.argv[1:]
given = psycopg.conninfo.conninfo_to_dict(url)
database = {"ENGINE": "django.db.backends.postgresql", **{name.upper(): given[name] for name in ("user", "host", "port")}}
database |= {"NAME": given["dbname"], "TEST": {"NAME": test_name}, "CONN_MAX_AGE": 600}
settings.configure(INSTALLED_APPS=apps, DATABASES={"default": database})
django.setup()
from django.test import SimpleTestCase, TransactionTestCase
from tautolog.worker import TestClient, UsageError, Worker
from tautolog.worker.django import atomic

worker = Worker("shop", guarantee="inbox", store=url)

@worker.on("orders", retries=0)
def book(message):
    connection.ensure_connection()  # the test database cannot be dropped while it stays open
    with atomic(message):
        connection.cursor().execute("CREATE TABLE booked ()")

class WithoutDatabase(SimpleTestCase):
    def test_real_databases_are_refused(self):
        sqlite3.connect("real.db").execute("CREATE TABLE django_migrations (name)")
        for store in (url, "sqlite:///real.db"):
            with pytest.raises(UsageError, match="real database"), TestClient(worker, store=store):
                pass

class WithDatabase(TransactionTestCase):
    def test_block_writes_to_the_test_database(self):
        with TestClient(worker, store=worker.store) as client:
            client.send("orders", 1)
        assert "booked" in connection.introspection.table_names()
        with TestClient(worker, store=other) as client:
            client.send("orders", 1)
        assert "would write to postgres" in client.dead_letters[0].reason

for name in ("WithoutDatabase", "WithDatabase"):
    call_command("test", f"__main__.{name}", interactive=False)
"""


@pytest.mark.parametrize(("test_name", "apps"), [("", []), ("trial", []), ("trial", ["tautolog.worker.django"])])
def test_client_never_writes_to_the_real_database(postgresql, tmp_path, test_name, apps):
    other = postgresql.schema()
    postgresql.ask(f"CREATE DATABASE real_{other.name}")
    real = f"{postgresql.url.rpartition('/')[0]}/real_{other.name}"
    subprocess.run([sys.executable, "-c", WITH_REAL_STORE, real, other.url, test_name, *apps], cwd=tmp_path, check=True)
    assert postgresql.ask("SELECT tablename FROM pg_tables WHERE schemaname = 'public'", url=real) == []
