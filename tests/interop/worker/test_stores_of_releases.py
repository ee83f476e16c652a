"""What the workers of each release have stored opens whole today, without a release in between."""

from __future__ import annotations

import contextlib
import os
import sqlite3
import subprocess
import sys

import pytest
from tools.releases import COMMITS

from support.released import released_code
from support.sizes import size
from tautolog.worker.message import DeadLetter
from tautolog.worker.store import Known, Note, Partition, Progress, open_store
from tautolog.worker.store.postgresql.store import MIN_REVISION

RELEASES = {f"0.{minor}": minor for minor in range(2, len(COMMITS) + 1)}  # 0.1 had no worker
ORDERS = Partition("orders", 0)
FINISHED = [range(offset, offset + 1) for offset in range(11, 311, 2)]  # more than PostgreSQL keeps in one row
WRITE = f"""
import asyncio, sys
from tautolog.worker.store import DeadLetter, Partition, Progress, base, open_store

async def write(url, minor, orders=Partition("orders", 0)):
    progress = Progress({{orders: {FINISHED}}}, ["id"], {{orders: {{4: 2}}}}, {{orders: {{8: DeadLetter("dead", 1, "why")}}}})
    if minor >= 3:
        progress.notes[orders] = {{4: base.Note(9.5, 1)}}
        progress.open[orders] = True
    if minor >= 8:
        progress.epochs[orders] = 3
    async with open_store(url, "shop") as store:
        await store.lease(["orders:0"], "release", 600)
        await store.save(progress)
        if minor >= 14:
            await store.record("id", "0123abcd")
        committed = Progress({{orders: [range(2)]}})
        if minor >= 4:
            from tautolog.worker.store.outbox import Entry, stored_headers
            committed.sent = [Entry("mails", b"key", b"\\xff", stored_headers([("a", b"\\0"), ("b", None)]))]
        async with store.transaction(committed, {{}}):
            pass

for url in sys.argv[2:]:
    asyncio.run(write(url, int(sys.argv[1])))
"""
MIGRATE = """
import sys, django
from django.conf import settings
from django.core.management import call_command
from psycopg.conninfo import conninfo_to_dict

options = conninfo_to_dict(sys.argv[2])
settings.configure(INSTALLED_APPS=["tautolog.worker.django"], DATABASES={
    "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": sys.argv[1]},
    "server": {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options},
})
django.setup()
for alias in settings.DATABASES:
    call_command("migrate", database=alias, verbosity=0)
"""


def python(program, *arguments, variables):
    subprocess.run([sys.executable, "-c", program, *map(str, arguments)], env=os.environ | variables, check=True)


async def assert_whole(url, minor):
    expected = Known([range(2), *FINISHED], {4: 2}, {8: DeadLetter("dead", 1, "why")})
    if minor >= 3:
        expected.notes = {4: Note(9.5, 1)}
        expected.open = True
    if minor >= 8:
        expected.epoch = 3
    async with open_store(url, "shop") as store:
        known = (await store.load([ORDERS]))[ORDERS]
        assert known == expected
        assert await store.seen(["id", "other"]) == {"id"}
        assert await store.facts(["id"]) == ({"id": "0123abcd"} if minor >= 14 else {})
        assert await store.lease(["orders:0"], "today", 600) == {}
        records = [(row.key, row.value, row.headers_and_timestamp(0)[0]) for row in await store.outbox.read("mails")]
        assert records == ([(b"key", b"\xff", [("a", b"\0"), ("b", None)])] if minor >= 4 else [])

        await store.save(known.moving(ORDERS))
        await store.save(Progress({ORDERS: [range(2, 3)]}, epochs={ORDERS: 5}))
        expected.finished[0] = range(3)
        expected.epoch = 5
        known = (await store.load([ORDERS]))[ORDERS]
        assert (known, known.inline) == (expected, set())


@pytest.mark.parametrize("release", RELEASES)
def test_stores_open_whole(release, tmp_path, empty_redis, postgresql, run):
    minor = RELEASES[release]
    urls = [f"sqlite:///{tmp_path}/db", empty_redis.url]
    if minor >= 3:
        urls.append(postgresql.schema().url)
    python(WRITE, minor, *urls, variables=released_code(COMMITS[minor - 1]))
    for url in urls:
        run(assert_whole(url, minor))


@pytest.mark.parametrize("release", size(["0.5", "0.8", "0.12"], list(RELEASES)[3:]))  # these have added a migration
def test_django_migrates_the_tables_of_a_release(release, tmp_path, postgresql, run):
    minor, schema = RELEASES[release], postgresql.schema()
    urls = [f"sqlite:///{tmp_path}/db", schema.url]
    variables = released_code(COMMITS[minor - 1])
    python(MIGRATE, tmp_path / "db", schema.url, variables=variables)
    python(WRITE, minor, *urls, variables=variables)
    python(MIGRATE, tmp_path / "db", schema.url, variables={})

    applied = "SELECT name FROM django_migrations ORDER BY name"
    with contextlib.closing(sqlite3.connect(tmp_path / "db")) as database:
        assert database.execute(applied).fetchall() == schema.ask(applied)
    assert schema.ask("SELECT tautolog_revision()") >= [
        (MIN_REVISION,)
    ]  # so the worker needs no right to change tables
    for url in urls:
        run(assert_whole(url, minor))


@pytest.mark.parametrize(("copy", "epoch"), [(None, 3), ("[[0,1]]", -1)], ids=["no copy", "saved later by 0.7"])
def test_epoch_in_redis_counts_unless_its_copy_of_the_offsets_differs(copy, epoch, empty_redis, run):
    async def scenario():
        async with open_store(empty_redis.url, "shop") as store:
            await store.save(Progress({ORDERS: [range(2)]}, epochs={ORDERS: 3}))
            (key,) = empty_redis.ask("KEYS", "*partition:*")
            empty_redis.ask("HDEL", key, "finished_with_epoch")
            if copy:
                empty_redis.ask("HSET", key, "finished_with_epoch", copy)
            assert (await store.load([ORDERS]))[ORDERS].epoch == epoch
            await store.save(Progress({ORDERS: [range(2, 3)]}))
            assert (await store.load([ORDERS]))[ORDERS].epoch == epoch

    run(scenario())
