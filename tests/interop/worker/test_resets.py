"""After `tautolog group reset`, the handler gets each message again. With "inbox", each has its effect once."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sqlite3
import subprocess
import sys
from functools import partial

import psycopg
import pytest
from click.testing import CliRunner
from tools.releases import COMMITS, since

from support.released import released_code
from support.sizes import sweep
from support.workers import QUICK, Environment, running, until
from tautolog.cli.main import tautolog
from tautolog.local.process import ChildProcess
from tautolog.worker import Reject, WorkerError, once
from tautolog.worker.store.memory import MemoryStore

DURABLE = ["sqlite", "redis", "postgresql"]
APP = """
import os, time
from tautolog.worker import Reject, Worker
worker = Worker({group!r}, bootstrap={bootstrap!r}, store={store!r}, guarantee="inbox", kafka={kafka!r})

if os.environ.get("WITH_DJANGO"):
    import django
    from django.conf import settings
    settings.configure(DATABASES={{"default": {{"ENGINE": "django.db.backends.postgresql", "NAME": "unused"}}}})
    django.setup()
    from django.db import connection
    from tautolog.worker.django import atomic

@worker.on({topic!r}, wait_on=ConnectionError)
def book(payment):
    name = payment.value.decode()
    if name == os.environ.get("WAITING"):
        raise ConnectionError
    if name in os.environ["FAILING"].split():
        raise Reject("a bug")
    if name == os.environ.get("STUCK"):
        open("stuck", "w").close()
        time.sleep(600)
    if os.environ.get("WITH_DJANGO"):
        with atomic(payment), connection.cursor() as cursor:
            cursor.execute("INSERT INTO entries VALUES (%s)", [name])
    elif {store!r}.startswith("redis"):
        payment.transaction.rpush("entries", name)
    else:
        payment.transaction.execute(f"INSERT INTO entries VALUES ('{{name}}')")
"""


class Ledger:
    """A worker with "inbox" that makes an entry for each payment, and its operator."""

    def __init__(self, kind, request):
        self.kind = kind
        self.env = Environment(request.getfixturevalue("broker").bootstrap)
        self.folder = request.getfixturevalue("tmp_path")
        self.end = 0
        self._request = request
        self._stores = 0
        self.replace_store()

    def replace_store(self):
        self._stores += 1
        if self.kind == "redis":
            self._server = self._request.getfixturevalue("empty_redis")
            self._server.ask("FLUSHALL")
            self.url = self._server.url
            return
        if self.kind == "postgresql":
            self._server = self._request.getfixturevalue("postgresql").schema()
            self.url = self._server.url
        else:
            self.url = f"sqlite:///{self.folder}/{self._stores}.db"
        self.sql("CREATE TABLE entries (name text)")

    def sql(self, statement):
        if self.kind == "postgresql":
            return self._server.ask(statement)
        with contextlib.closing(sqlite3.connect(self.url.removeprefix("sqlite:///"))) as database, database:
            return database.execute(statement).fetchall()

    def entries(self):
        if self.kind == "redis":
            return "".join(sorted(self._server.ask("LRANGE", "entries", 0, -1)))
        return "".join(sorted(name for (name,) in self.sql("SELECT name FROM entries")))

    def undo(self, names):
        for name in names:
            if self.kind == "redis":
                self._server.ask("LREM", "entries", 0, name)
            else:
                self.sql(f"DELETE FROM entries WHERE name = '{name}'")

    async def send(self, names, *, with_ids=False):
        """A worker that sends the payments would give them ids."""
        await self.env.send(
            *((b"k", name.encode(), [("tautolog.id", name.encode())] if with_ids else []) for name in names)
        )
        self.end += len(names)

    async def command(self, *words):
        result = await asyncio.to_thread(CliRunner().invoke, tautolog, [*words, "--bootstrap", self.env.bootstrap])
        assert result.exit_code == 0, result.output

    async def reset(self, to, *options):
        await self.command("group", "reset", self.env.group, "--topic", self.env.topic, "--to", str(to), *options)

    async def redrive(self, offset):
        await self.command("dead-letters", "redrive", self.dead_letter, "--offset", str(offset))
        self.end += 1

    @property
    def dead_letter(self):
        return f"{self.env.topic}.dead"

    async def is_drained(self):
        return await self.env.committed() == {0: self.end}

    def worker(self, failing="", **options):
        worker = self.env.worker(store=self.url, guarantee="inbox")

        @worker.on(self.env.topic, dead_letter=self.dead_letter, **options)
        def book(payments):
            for payment in payments if options.get("batch") else [payments]:
                name = payment.value.decode()
                if name in failing:
                    raise Reject("a bug")
                if self.kind == "redis":
                    payment.transaction.rpush("entries", name)
                else:
                    payment.transaction.execute(f"INSERT INTO entries VALUES ('{name}')")

        return worker

    async def drain(self, failing="", **options):
        async with running(self.worker(failing, **options)) as (task,):

            async def has_ended():
                return task.done() or await self.is_drained()

            await until(has_ended)
        return self.entries()

    async def drain_in_process(self, variables, failing="", stuck=""):
        """With `stuck`, kill the worker when it has reached that payment."""
        (self.folder / "app.py").write_text(APP.format(store=self.url, kafka=QUICK, **vars(self.env)))
        command = [sys.executable, "-m", "tautolog", "work", "app:worker"]
        environment = variables | {"FAILING": failing, "STUCK": stuck}
        program = ChildProcess("worker", command, self.folder / "log", environment=environment, folder=self.folder)
        try:
            if stuck:
                await until((self.folder / "stuck").exists)
                (self.folder / "stuck").unlink()
            else:
                await until(self.is_drained)
                await asyncio.to_thread(program.end)
        finally:
            program.end(signal.SIGKILL)
        return self.entries()


@pytest.fixture
def ledger(kind, request, run):
    ledger = Ledger(kind, request)
    run(ledger.env.create())
    return ledger


@pytest.mark.parametrize("guarantee", ["at-least-once", "lease"])
@pytest.mark.parametrize("kind", ["memory", *DURABLE])
@sweep(each=["kind"])
def test_handler_gets_the_records_of_another_worker_again(broker, kind, guarantee, request, monkeypatch, run):
    if kind == "memory":  # it outlives the run, as it does if the worker only loses contact with its group
        store = MemoryStore("group")
        monkeypatch.setattr("tautolog.worker.running.run.open_store", lambda *_: store)
    ledger, handled = Ledger("sqlite" if kind == "memory" else kind, request), []
    worker = ledger.env.worker(store=ledger.url, guarantee=guarantee)
    worker.on(ledger.env.topic)(lambda payment: handled.append(payment.value.decode()))

    async def drain():
        handled.clear()
        async with running(worker):
            await until(ledger.is_drained)
        return "".join(handled)

    async def scenario():
        await ledger.env.create()
        await ledger.send("abbc", with_ids=True)
        assert await drain() == "abc"
        await ledger.reset(1)
        await ledger.send("acd", with_ids=True)
        assert await drain() == "bcd"

    run(scenario())


@pytest.mark.parametrize("kind", DURABLE)
def test_letter_that_a_rebuild_has_processed_has_no_second_effect(ledger, run):
    async def scenario():
        await ledger.send("ab")
        assert await ledger.drain(failing="b") == "a"
        ledger.undo("a")
        await ledger.reset("earliest")
        assert await ledger.drain() == "ab"
        await ledger.redrive(0)
        assert await ledger.drain() == "ab"

    run(scenario())


@pytest.mark.parametrize("batch", [None, 10])
@pytest.mark.parametrize("kind", DURABLE)
@sweep(each=["kind"])
def test_redriven_message_has_one_effect_in_each_rebuild(ledger, batch, run):
    async def scenario():
        await ledger.send("abc")
        assert await ledger.drain(failing="b", batch=batch) == "ac"
        await ledger.redrive(0)
        assert await ledger.drain(batch=batch) == "abc"

        ledger.undo("abc")
        await ledger.reset("earliest")
        assert await ledger.drain(failing="b", batch=batch) == "ac"
        await ledger.redrive(1)
        assert await ledger.drain(batch=batch) == "abc", "it has failed in the rebuild"

        ledger.replace_store()
        await ledger.reset("earliest")
        assert await ledger.drain(batch=batch) == "abc"

    run(scenario())


@pytest.mark.parametrize("kind", DURABLE)
def test_reset_between_two_copies_keeps_the_effect_of_the_first(ledger, run):
    async def scenario():
        await ledger.send("abac", with_ids=True)
        assert await ledger.drain() == "abc"
        for _ in range(2):
            ledger.undo("bc")
            await ledger.reset(1)
            assert await ledger.drain() == "abc"

    run(scenario())


@pytest.mark.parametrize("kind", ["sqlite"])
def test_letter_that_is_redriven_from_its_source_runs_after_a_rebuild(ledger, run, monkeypatch):
    monkeypatch.setattr(Ledger, "dead_letter", f"failed-{ledger.env.topic}")

    async def scenario():
        await ledger.send("a", with_ids=True)
        assert await ledger.drain() == "a"
        ledger.undo("a")
        await ledger.reset("earliest")
        assert await ledger.drain(failing="a") == ""
        await ledger.redrive(0)
        assert await ledger.drain() == "a"

    run(scenario())


@pytest.mark.parametrize("kind", ["sqlite"])
def test_id_of_the_user_outlasts_a_reset(ledger, run):
    async def scenario():
        await ledger.send("ab", with_ids=True)
        assert await ledger.drain(failing="b", id=lambda payment: payment.value) == "a"
        await ledger.reset("earliest")
        assert await ledger.drain(id=lambda payment: payment.value) == "ab"

    run(scenario())


@pytest.mark.parametrize("kind", DURABLE)
def test_worker_stops_on_an_emptied_store_until_the_operator_chooses(ledger, run):
    async def scenario():
        await ledger.send("ab")
        assert await ledger.drain() == "ab"
        ledger.replace_store()
        await ledger.send("c")
        for _ in range(2):
            with pytest.raises(
                WorkerError, match=r"emptied.*rebuild.*--to earliest.*accept the loss.*:0 --to current --keep"
            ):
                await ledger.drain()
        assert (ledger.entries(), await ledger.env.committed()) == ("", {0: 2})
        await ledger.reset("current", "--keep")
        assert await ledger.drain() == "c"

    run(scenario())


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["sqlite"])
def test_supervisor_does_not_restart_a_worker_whose_store_is_emptied(ledger, run):
    run(ledger.send("a"))
    run(ledger.drain())
    ledger.replace_store()
    (ledger.folder / "app.py").write_text(APP.format(store=ledger.url, kafka=QUICK, **vars(ledger.env)))
    command = [sys.executable, "-m", "tautolog", "work", "app:worker", "--scale", "1..2"]
    ended = subprocess.run(command, cwd=ledger.folder, capture_output=True, text=True, timeout=40, check=False)
    assert (ended.returncode, ended.stderr.count("has been emptied")) == (64, 1)


@pytest.mark.parametrize("kind", ["sqlite"])
def test_new_store_is_not_emptied_if_another_guarantee_has_committed(ledger, run):
    before = ledger.env.worker()
    before.on(ledger.env.topic)(lambda _: None)

    async def scenario():
        await ledger.send("ab")
        async with running(before):
            await until(ledger.is_drained)
        await ledger.send("c")
        assert await ledger.drain() == "c"

    run(scenario())


def test_default_store_that_has_lost_its_ids_stops_the_worker(broker, tmp_path, monkeypatch, run):
    env, handled = Environment(broker.bootstrap), []

    async def work(folder, count, identify=lambda order: order.value, **settings):
        (tmp_path / folder).mkdir(exist_ok=True)
        monkeypatch.chdir(tmp_path / folder)
        worker = env.worker(**{"store": "sqlite:///tautolog-worker.sqlite", **settings})
        worker.on(env.topic, id=identify)(handled.append)
        await env.send((None, b"%d" % count))
        async with running(worker) as (task,):
            await until(lambda: task.done() or len(handled) == count)

    async def scenario():
        await env.create()
        await work("first", 1)
        await work("first", 2)
        with pytest.raises(WorkerError, match=r"the default store.*id= would not recognise"):
            await work("second", 3)
        await work("second", 3, store="sqlite:///chosen.db")
        await work("third", 4, identify=None)

    run(scenario())


@pytest.mark.parametrize("kind", ["postgresql"])
def test_rebuild_with_django(ledger, run):
    variables = {"WITH_DJANGO": "1"}

    async def scenario():
        await ledger.send("a", with_ids=True)
        await ledger.send("b")
        assert await ledger.drain(failing="b") == "a"
        await ledger.redrive(0)
        assert await ledger.drain() == "ab"
        ledger.undo("ab")
        await ledger.reset("earliest")
        assert await ledger.drain_in_process(variables) == "ab"

    run(scenario())


@pytest.mark.parametrize("kind", DURABLE)
@sweep()
def test_store_of_0_14_in_the_middle_of_a_rebuild_opens_whole(ledger, run):
    release = released_code("940bc4b2")

    async def scenario():
        await ledger.send("abca", with_ids=True)
        assert await ledger.drain_in_process(release) == "abc"
        ledger.undo("abc")
        await ledger.reset("earliest")
        ledger.end = 2
        assert await ledger.drain_in_process(release | {"WAITING": "c"}, failing="b") == "a"
        ledger.end = 4
        await ledger.redrive(0)
        assert await ledger.drain() == "abc"

        ledger.undo("bc")
        await ledger.reset(2)
        with pytest.raises(WorkerError, match="from before the upgrade"):
            await ledger.drain()
        ledger.undo("a")
        await ledger.reset("earliest", "--again")
        assert await ledger.drain() == "abc"
        ledger.undo("bc")
        await ledger.reset(1)
        assert await ledger.drain() == "abc", "the rebuild has given all ids their places"

    run(scenario())


@pytest.mark.parametrize("kind", DURABLE)
@sweep()
def test_ids_and_letters_of_the_last_release_count_in_a_rebuild_and_after_a_rollback(ledger, run):
    release = released_code(COMMITS[-1])

    async def scenario():
        await ledger.send("a", with_ids=True)
        await ledger.send("b")
        assert await ledger.drain_in_process(release, failing="b") == "a"
        await ledger.send("a", with_ids=True)
        assert await ledger.drain() == "a"
        ledger.undo("a")
        await ledger.reset("earliest")
        assert await ledger.drain() == "ab"
        await ledger.redrive(0)
        await ledger.send("ac", with_ids=True)
        assert await ledger.drain_in_process(release) == "abc"
        ledger.replace_store()
        await ledger.send("d")
        with pytest.raises(WorkerError, match="emptied"):
            await ledger.drain()

    run(scenario())


@pytest.mark.parametrize("release", since(14))
@pytest.mark.parametrize("kind", DURABLE)
@sweep(each=["release"])
def test_rebuild_that_a_release_has_begun_is_finished(ledger, release, run):
    """The store has a whole and a partial reset of the release, which is killed in the middle of the second."""
    variables = released_code(release)

    async def scenario():
        await ledger.send("abcade", with_ids=True)
        assert await ledger.drain_in_process(variables, failing="e") == "abcd"
        ledger.undo("abcd")
        await ledger.reset("earliest")
        assert await ledger.drain_in_process(variables) == "abcde"
        ledger.undo("bcde")
        await ledger.reset(1)
        assert await ledger.drain_in_process(variables, stuck="c") == "ab"
        assert await ledger.drain() == "abcde"
        await ledger.redrive(0)
        await ledger.send("bf", with_ids=True)
        assert await ledger.drain() == "abcdef"

    run(scenario())


def book_once(url, payment):
    with psycopg.connect(url) as connection, once(payment, connection) as is_new:
        if is_new:
            connection.execute("INSERT INTO entries VALUES (%s)", [payment.value.decode()])


def worker_with_once(ledger, **options):
    worker = ledger.env.worker(store=ledger.url)
    worker.on(ledger.env.topic, **options)(partial(book_once, ledger.url))
    return worker


def back_up(ledger):
    """Return a function that restores the backup."""
    tables = "entries", "tautolog_partitions", "tautolog_commits", "tautolog_ids"
    ledger.sql(";".join(f"CREATE TABLE backup_{name} AS TABLE {name}" for name in tables))
    return lambda: ledger.sql(
        ";".join(f"DELETE FROM {name}; INSERT INTO {name} TABLE backup_{name}" for name in tables)
    )


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("kind", ["postgresql"])
def test_effects_of_once_return_after_a_restore_of_its_database(ledger, restarts, run):
    async def book(names):
        await ledger.send(names)
        await until(ledger.is_drained)

    async def scenario():
        async with running(worker_with_once(ledger)):
            await book("a")
            restore = back_up(ledger)
            await book("b")
            if not restarts:
                restore()
                await book("c")
        if restarts:
            restore()
            async with running(worker_with_once(ledger)):
                await book("c")
        assert ledger.entries() == "abc"

    run(scenario())


@pytest.mark.parametrize("kind", ["postgresql"])
def test_effects_of_once_behind_a_waiting_message_return_after_a_restore(ledger, run):
    """The commit stays at the waiting message, and the save after it covers all that were finished meanwhile."""
    worker, is_free = ledger.env.worker(store=ledger.url), asyncio.Event()

    @worker.on(ledger.env.topic)
    async def book(payment):
        if payment.value == b"a":
            await is_free.wait()
        await asyncio.to_thread(book_once, ledger.url, payment)

    def is_saved(offset):
        return bool(ledger.sql(f"SELECT 1 FROM tautolog_partitions WHERE finished @> {offset}::bigint"))

    async def scenario():
        async with running(worker):
            await ledger.env.send((b"1", b"a"), (b"2", b"b"))
            await until(lambda: ledger.entries() == "b" and is_saved(1))
            restore = back_up(ledger)
            await ledger.send("c")
            await until(lambda: is_saved(2))
            restore()
            is_free.set()
            await until(lambda: ledger.entries() == "abc")

    run(scenario())


@pytest.mark.parametrize(
    "options", [{"id": lambda payment: payment.value}, {"processes": 1}], ids=["id", "place in a process"]
)
@pytest.mark.parametrize("kind", ["postgresql"])
def test_once_recognises_the_records_of_a_restored_topic_after_keep(ledger, options, run):
    async def drain():
        async with running(worker_with_once(ledger, **options)) as (task,):

            async def has_ended():
                return task.done() or await ledger.is_drained()

            await until(has_ended)

    async def scenario():
        topic, backup = ledger.env.topic, str(ledger.folder / "backup.jsonl.gz")
        await ledger.send("ab")
        await drain()
        await ledger.send("c")
        for words in (["backup", topic, backup], ["topic", "delete", topic], ["restore", backup]):
            await ledger.command(*words)
        with pytest.raises(WorkerError, match="was replaced"):
            await drain()
        await ledger.reset("current", "--keep")
        await drain()
        assert ledger.entries() == "abc"

    run(scenario())
